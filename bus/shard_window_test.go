package bus_test

import (
	"fmt"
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

// While the places are dealt out, the parts seem to have fewer together than the stage has.
func TestAnAcquireOutlastsAChangeOfShards(t *testing.T) {
	const capacity, n = 64, 48
	for _, window := range []int{0, capacity} {
		t.Run(fmt.Sprint("window ", window), func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: 1}, func(t *testing.T, b *bus.Bus) {
				c := credit(window)
				c.Capacity = capacity
				s := newSleeper(t, b, "s", c, time.Millisecond)
				bustest.Start(t, b)
				s.Suspend(bus.Hold{})
				p, got := s.Producer(), make(chan error, 1)
				defer p.Close()
				go func() { got <- p.Acquire(t.Context(), n) }()
				for _, shards := range []int{4, 2, 8, 1, 3} {
					synctest.Wait()
					require.NoError(t, b.Tune(func(c *bus.Config) { c.Shards = shards }))
				}
				s.Resume("")
				require.NoError(t, <-got)
			})
		})
	}
}
