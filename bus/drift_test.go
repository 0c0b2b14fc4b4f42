package bus_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// Keys never fall evenly on slots or shards.
func TestABacklogDoesNotStayWithSomeKeysOfAFullStage(t *testing.T) {
	const capacity, n = 200, 3000
	for shards, far := range map[int]int{0: 250, 8: 650} {
		t.Run(fmt.Sprint(shards, " shards"), func(t *testing.T) {
			// Which keys share a slot is left to chance, so two of three runs decide.
			for good, bad := 0, 0; good < 2; {
				passed := 0
				bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
					var mu sync.Mutex
					started := 0
					c := bus.StageConfig{Capacity: capacity, Concurrency: max(2, shards), Order: bus.ByKey, Blocking: true}
					s := bustest.Stage(t, b, "s", c, bus.Typed(func(_ context.Context, i int, _ *bus.Envelope) error {
						mu.Lock()
						started++
						if started-i > far {
							passed++
						}
						mu.Unlock()
						time.Sleep(time.Millisecond + rand.N(time.Millisecond))
						return nil
					}))
					bustest.Start(t, b)
					for i := range n {
						require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: fmt.Sprint(i % 400), Payload: i}))
					}
					bustest.Drain(t, b)
				})
				if passed < n/100 {
					good++
				} else {
					bad++
				}
				require.Less(t, bad, 2, "%d were passed by over %d others", passed, far)
			}
		})
	}
}

func TestABatchGetsNoMoreCreditsThanAProducerOfTheSameWeight(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		var done [2]atomic.Int64
		s := bustest.Stage(t, b, "s", bus.StageConfig{Full: bus.Credit, Concurrency: 4}, bus.Typed(func(_ context.Context, who int, _ *bus.Envelope) error {
			time.Sleep(400*time.Microsecond + rand.N(400*time.Microsecond))
			done[who].Add(1)
			return nil
		}))
		bustest.Start(t, b)
		creditSink{s, t}.busy(2, func(ctx context.Context, who int, p *bus.Producer) {
			if who == 0 {
				_ = p.Publish(ctx, &bus.Envelope{Payload: who})
				return
			}
			batch := p.Begin(32)
			for range 32 {
				batch.Next().Payload = who
			}
			_, _ = batch.Publish(ctx)
		})
		require.InEpsilon(t, done[0].Load(), done[1].Load(), 0.2)
	})
}
