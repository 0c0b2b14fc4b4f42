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
				synctest.Sleep(70 * time.Microsecond)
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

// A claim is of one if only one place was free ahead. It keeps that place, also in a stage that is known to be slow.
func TestASlowHandlerDoesNotKeepTheLastPlaceOfItsNextStage(t *testing.T) {
	for _, capacity := range []int{1, 8} {
		inBothModes(t, func(t *testing.T, b *bus.Bus) {
			next := bustest.Stage(t, b, "next", bus.StageConfig{Capacity: capacity, Full: bus.Reject}, ack)
			up := bustest.Stage(t, b, "up", bus.StageConfig{Concurrency: 1, Batch: 8}, takesTime(time.Minute))
			for range capacity - 1 {
				must(next.PublishAfter(t.Context(), time.Hour, &bus.Envelope{}))
			}
			const hops = 6
			for range hops {
				require.NoError(t, up.TryPublish(&bus.Envelope{Slip: bus.Via("next")}))
			}
			time.Sleep(time.Minute / 2)
			for i := range hops {
				assert.NoError(t, next.TryPublish(&bus.Envelope{}), "during call %d, at a depth of %d", i, readStage(next).Depth)
				time.Sleep(time.Minute)
			}
			finish(t, b)
		})
	}
}

// A reading does not show the place that is reserved for a hop, so a publish may be refused below the capacity.
func TestAPlaceThatIsReservedForALongCallIsFreeAfterTwoMilliseconds(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		next := bustest.Stage(t, b, "next", bus.StageConfig{Capacity: 1, Concurrency: 1}, ack)
		up := bustest.Stage(t, b, "up", bus.StageConfig{Concurrency: 1, Batch: 8}, takesTime(time.Minute))
		up.Suspend(bus.Hold{By: "test"}) // only who claims several reserves
		for range 2 {
			require.NoError(t, up.TryPublish(&bus.Envelope{Slip: bus.Via("next")}))
		}
		up.Resume("test")
		synctest.Wait()
		require.Zero(t, readStage(next).Depth)
		require.ErrorIs(t, next.TryPublish(&bus.Envelope{}), bus.ErrFull)

		synctest.Sleep(2 * time.Millisecond)
		require.NoError(t, next.TryPublish(&bus.Envelope{}))
		finish(t, b)
	})
}
