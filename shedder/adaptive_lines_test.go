package shedder_test

import (
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/shedder"
)

func TestAdaptiveFollowsABoundedNumberOfLongLines(t *testing.T) {
	const workers, keys, line, followed = 256, 40, 50, 32
	a, now := warmed(t, workers, 10*ms, 2000)
	refused := 0
	for range 450 { // so long that a burst for the stage is used up
		now += 100 * ms
		refused = 0
		for k := range keys {
			l := shedder.Load{Waiting: keys * line, Ahead: keys * line, Busy: keys, Concurrency: workers, Capacity: 3 * keys * line}
			if a.Admit(&shedder.Request{Now: now, Key: strconv.Itoa(k), Behind: line, Load: l}).Rule == shedder.RuleKey {
				refused++
			}
		}
	}
	require.Equal(t, followed, refused)
}
