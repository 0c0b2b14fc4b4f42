package bus_test

import (
	"context"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// Each credit that is carried to a shard passes those who wait there, so that it always owes them its next one.
func TestCreditsThatAreCarriedBetweenShardsStarveNoOtherShard(t *testing.T) {
	const call = 5 * time.Millisecond
	bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
		c := bus.StageConfig{Full: bus.Credit, Capacity: 4, Concurrency: 4, Blocking: true}
		s := bustest.Stage(t, b, "s", c, func(context.Context, *bus.Envelope) error {
			time.Sleep(call)
			return nil
		})
		bustest.Start(t, b)
		flood, stop := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		for first := range 12 {
			wg.Go(func() {
				p := s.Producer()
				defer p.Close()
				for i := first; p.Acquire(flood, 1) == nil; i++ {
					_ = p.Publish(flood, &bus.Envelope{Key: "0-" + strconv.Itoa(i%3)}) // three shards; refused at the end only
				}
			})
		}
		for i := range 16 {
			time.Sleep(10 * call)
			ctx, cancel := context.WithTimeout(t.Context(), 200*call)
			assert.NoError(t, s.Publish(ctx, &bus.Envelope{Key: strconv.Itoa(i)}), "key %d", i)
			cancel()
		}
		stop()
		wg.Wait()
		bustest.Drain(t, b)
	})
}
