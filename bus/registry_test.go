package bus_test

import (
	"fmt"
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
)

func TestALateStageCostsNoMoreThanAnEarlyOne(t *testing.T) {
	b := newBus(t, bus.Config{})
	var all []*bus.Stage
	bytesFor := func(n int) uint64 {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		for range n {
			s := must(b.Stage(fmt.Sprint("s", len(all)), bus.StageConfig{}))
			all = append(all, s)
			found, _ := b.Lookup(s.Name())
			require.Same(t, s, found)
		}
		runtime.ReadMemStats(&after)
		return after.TotalAlloc - before.TotalAlloc
	}
	early := bytesFor(500)
	bytesFor(2000)
	require.Less(t, bytesFor(500), 2*early)

	for i, s := range b.Stages() {
		require.Same(t, all[i], s)
		require.Same(t, s, must(b.Stage(s.Name(), bus.StageConfig{})))
	}
	finish(t, b)
}
