package bus_test

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// Half of the handlers are its due. Below that it refuses next to nothing, and above it keeps a short queue.
func TestAQuickStageWaitsForTheHandlersThatASlowOneHasTaken(t *testing.T) {
	const handlers, call, count = 8, 2 * shortCall, 6000
	for _, shards := range []int{0, 2} {
		for _, full := range []bus.FullPolicy{bus.Reject, bus.Credit} {
			t.Run(fmt.Sprint(shards, "/", full), func(t *testing.T) {
				bustest.Run(t, bus.Config{Shards: shards, MaxHandlers: handlers}, func(t *testing.T, b *bus.Bus) {
					bustest.Start(t, b)
					c := bus.StageConfig{Concurrency: handlers, Full: full}
					if full == bus.Reject {
						c.Shedder = shell(t, nil)
					}
					quick, random := newSleeper(t, b, "quick", c, call), rand.New(rand.NewPCG(1, 2))
					saturate(newSleeper(t, b, "slow", bus.StageConfig{Concurrency: handlers}, 30*time.Millisecond).Publish, 0)
					offer := func(n int, load float64) (refused int) {
						for range n {
							if quick.TryPublish(new(bus.Envelope)) != nil {
								refused++
							}
							time.Sleep(time.Duration(random.ExpFloat64() * float64(call) / handlers / load))
						}
						return refused
					}
					offer(count, 0.3)
					require.Less(t, offer(count, 0.3), count/50)
					offer(5*count, 0.7)
					require.Less(t, quick.read().Depth, 8*handlers)
				})
			})
		}
	}
}
