package bus_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// The change comes at the instant at which handlers end, and their shards borrow from each other.
func TestLoweringAWindowLetsNoMoreIn(t *testing.T) {
	const wide, narrow = 20, 10
	bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
		c := credit(wide)
		c.Concurrency = 4
		s := newSleeper(t, b, "s", c, time.Millisecond)
		bustest.Start(t, b)
		for range 3 {
			saturate(s.Producer().Publish, 0)
		}
		for i := range 100 {
			time.Sleep(5 * time.Millisecond)
			require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Credit.Window = []int{narrow, wide}[i%2] }))
			synctest.Wait()
			st := s.read()
			require.LessOrEqual(t, st.Depth+st.InFlight, wide, "after change %d", i)
		}
	})
}
