package bus_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

func TestAClaimThatGoesSeveralWaysReservesOnlyWhatItBrings(t *testing.T) {
	const capacity, burst, every = 64, 128, 16
	for _, full := range []bus.FullPolicy{bus.Block, bus.Credit, bus.Reject} {
		for _, shards := range []int{0, 4} {
			onShards(t, fmt.Sprint(full, "/", shards), shards, func(t *testing.T, b *bus.Bus) {
				c := bus.StageConfig{Capacity: capacity, Full: full, Pull: true}
				if full == bus.Credit {
					c.Credit.Window = capacity
				}
				rare, err := b.Stage("rare", c)
				require.NoError(t, err)
				up := bustest.Stage(t, b, "up", bus.StageConfig{Concurrency: 1, Batch: 64}, takesTime(time.Microsecond))
				for i := range burst {
					var e bus.Envelope
					if i%every == 0 {
						e.Slip = bus.Via("rare")
					}
					require.NoError(t, up.TryPublish(&e))
				}
				time.Sleep(70 * time.Microsecond)
				synctest.Wait()
				accepted := 0
				for rare.TryPublish(&bus.Envelope{}) == nil {
					accepted++
				}
				assert.GreaterOrEqual(t, accepted, capacity-burst/every)
				for range accepted + burst/every {
					l, err := rare.Receive(t.Context())
					require.NoError(t, err)
					require.NoError(t, l.Ack())
				}
			})
		}
	}
}
