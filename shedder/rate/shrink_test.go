package rate_test

import (
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/internal/memtest"
	"github.com/sedabus/seda/shedder"
	"github.com/sedabus/seda/shedder/rate"
)

func TestALowerMaxKeysGivesTheMemoryBack(t *testing.T) {
	const n = 100_000
	c := rate.Config{By: rate.ByKey, EachRate: 1, MaxKeys: n}
	p, err := rate.New(c)
	require.NoError(t, err)
	admit := func(key int) shedder.Action { return p.Admit(&shedder.Request{Key: strconv.Itoa(key)}).Action }
	before := memtest.Live()
	for i := range n {
		admit(i)
	}
	c.MaxKeys = 10
	require.NoError(t, p.Tune(c))
	require.Less(t, memtest.Live()-before, int64(n*5))
	require.Equal(t, shedder.Refuse, admit(n-1), "the newest are remembered")
	require.Equal(t, rate.Keys{Remembered: 10, Max: 10}, p.Keys())
}
