package bus_test

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// Nothing comes or goes, so there is one right Depth, however a reading and a move meet.
func TestAReadingDuringAReshardCountsEachEnvelopeOnce(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 8}, func(t *testing.T, b *bus.Bus) {
		const n = 100
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, ack)
		bustest.Start(t, b)
		s.Suspend(bus.Hold{})
		for i := range n {
			require.NoError(t, s.TryPublish(&bus.Envelope{Key: fmt.Sprint(i)}))
		}
		var over atomic.Bool
		var wg sync.WaitGroup
		wg.Go(func() {
			defer over.Store(true)
			for i := range 400 {
				assert.NoError(t, b.Tune(func(c *bus.Config) { c.Shards = 1 + i%2*7 }))
			}
		})
		depths := map[int]bool{n: true}
		for st := new(bus.StageStats); !over.Load(); {
			s.ReadStats(st)
			depths[st.Depth] = true
		}
		wg.Wait()
		require.Equal(t, map[int]bool{n: true}, depths)
		s.Resume("")
		require.EqualValues(t, n, bustest.Drain(t, b).Stats.Completed)
	})
}
