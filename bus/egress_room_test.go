package bus_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// sendVia publishes, and waits until a quick stage has dealt with that.
func sendVia(t *testing.T, s *bus.Stage, key string, via ...string) {
	t.Helper()
	require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: key, Slip: bus.Via(via...)}))
	synctest.Sleep(5 * time.Millisecond)
}

// The long call has the whole egress cap, and nothing is parked by whose leaving the stage would hear of room.
func TestWorkBesideALongCallStartsWhenTheNextStageHasRoomAgain(t *testing.T) {
	for _, shards := range []int{0, 1} {
		for _, order := range []bus.Order{bus.Unordered, bus.ByKey} {
			onShards(t, fmt.Sprint(shards, order), shards, func(t *testing.T, b *bus.Bus) {
				c := bus.StageConfig{Concurrency: 4, EgressCap: 1, Order: order, Blocking: true}
				front := bustest.Stage(t, b, "front", c, func(_ context.Context, e *bus.Envelope) error {
					if e.Key == "long" {
						time.Sleep(time.Minute)
					}
					return nil
				})
				next := newSleeper(t, b, "next", bus.StageConfig{Concurrency: 1, Capacity: 1, Blocking: true}, 100*time.Millisecond)
				for range 4 { // the last is parked: from then on there is a cap
					sendVia(t, front, "first", "next")
				}
				time.Sleep(time.Second)
				sendVia(t, front, "long", "next")
				for range 2 {
					sendVia(t, next.Stage, "")
				}
				sendVia(t, front, "short", "next")
				time.Sleep(time.Second)
				calls, _ := next.counts()
				require.Equal(t, 4+2+1, calls)
			})
		}
	}
}

// Some key, and so some shard, of the next stage has borrowed all places and needs them no more.
func TestWorkBesideALongCallStartsIfAnotherShardHasRoom(t *testing.T) {
	for key := range 4 {
		onShards(t, fmt.Sprint(key), 2, func(t *testing.T, b *bus.Bus) {
			front := bustest.Stage(t, b, "front", bus.StageConfig{Concurrency: 4, EgressCap: 1, Blocking: true}, bus.Typed(func(_ context.Context, d time.Duration, _ *bus.Envelope) error {
				time.Sleep(d)
				return nil
			}))
			next := newSleeper(t, b, "next", bus.StageConfig{Concurrency: 2, Capacity: 2, Blocking: true}, 100*time.Millisecond)
			p := front.Producer() // all that it publishes comes to one shard
			send := func(n int, takes time.Duration) {
				for range n {
					require.NoError(t, p.Publish(t.Context(), &bus.Envelope{Payload: takes, Slip: bus.Via("next")}))
				}
				time.Sleep(time.Second)
			}
			send(8, time.Millisecond)
			send(1, time.Minute)
			for range 3 {
				sendVia(t, next.Stage, fmt.Sprint(key))
			}
			time.Sleep(time.Second)
			send(1, time.Millisecond)
			calls, _ := next.counts()
			require.Equal(t, 8+3+1, calls)
		})
	}
}

func TestAnOrderedQueueGoesOnWhenWhatHeldItUpIsEvicted(t *testing.T) {
	for _, shards := range []int{0, 2} {
		onShards(t, fmt.Sprint(shards), shards, func(t *testing.T, b *bus.Bus) {
			front := newSleeper(t, b, "front", bus.StageConfig{Order: bus.InOrder, Capacity: 3, Full: bus.DropOldest}, 0)
			newSleeper(t, b, "next", bus.StageConfig{Concurrency: 1, Capacity: 1, Blocking: true}, time.Second)
			for range 5 { // three get in, one is parked, one cannot start
				sendVia(t, front.Stage, "", "next")
			}
			sendVia(t, front.Stage, "")
			_, err := front.PublishAfter(t.Context(), time.Minute, &bus.Envelope{})
			require.NoError(t, err)
			require.EqualValues(t, 1, front.read().Completed)
		})
	}
}

// While a stage has more than its capacity its shards wait for each other. That is no ring, towards which each shard has the whole cap.
func TestALoweredCapacityLeavesTheEgressCapOfALineAsItIs(t *testing.T) {
	const shards = 4
	onShards(t, "four", shards, func(t *testing.T, b *bus.Bus) {
		front := newSleeper(t, b, "front", bus.StageConfig{Capacity: 64, EgressCap: shards}, 50*time.Microsecond)
		middle := newSleeper(t, b, "middle", bus.StageConfig{Capacity: 32}, 50*time.Microsecond)
		last := newSleeper(t, b, "last", bus.StageConfig{Capacity: 4, Blocking: true}, 10*time.Millisecond)
		last.Suspend(bus.Hold{For: 200 * time.Millisecond})
		saturate(front.Publish, 100, "middle", "last")
		time.Sleep(100 * time.Millisecond)
		require.NoError(t, middle.Tune(func(c *bus.StageConfig) { c.Capacity = 8 }))
		require.Greater(t, middle.read().Depth, 8)
		time.Sleep(500 * time.Millisecond)
		require.LessOrEqual(t, front.read().Parked, shards)
	})
}

// One in 64 goes to the small stage, for which a claim must not reserve a place for each of its envelopes.
func TestRareHopsLeaveTheRoomOfAStageToItsPublishers(t *testing.T) {
	for _, shards := range []int{0, 2} {
		for _, full := range []bus.FullPolicy{bus.Reject, bus.DropNewest} {
			onShards(t, fmt.Sprint(shards, full), shards, func(t *testing.T, b *bus.Bus) {
				front := newSleeper(t, b, "front", bus.StageConfig{Concurrency: 1}, time.Microsecond)
				small := newSleeper(t, b, "small", bus.StageConfig{Capacity: 32, Full: full, Blocking: true}, time.Microsecond)
				for i := range 512 {
					var e bus.Envelope
					if i%64 == 0 {
						e.Slip = bus.Via("small")
					}
					require.NoError(t, front.TryPublish(&e))
				}
				for range 25 {
					time.Sleep(20 * time.Microsecond)
					require.NoError(t, small.TryPublish(&bus.Envelope{}))
				}
			})
		}
	}
}
