package bus_test

import (
	"context"
	"fmt"
	"runtime"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// While a publisher looks at one shard after the other, places and envelopes to evict come
// and go. Handlers have far fewer in hand than the capacity, so there is always either.
func TestDropOldestRefusesNothingWhileShardsFillAndDrain(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(4))
	b := bustest.New(t, bus.Config{Shards: 2})
	s := bustest.Stage(t, b, "s", bus.StageConfig{Full: bus.DropOldest, Capacity: 32, Batch: 4}, ack)
	bustest.Start(t, b)
	each := 50_000
	if underRace {
		each = 3_000
	}
	var all sync.WaitGroup
	for range 4 {
		all.Go(func() {
			for i := range each {
				_ = s.TryPublish(&bus.Envelope{Key: "abcdefgh"[i/40%8:]})
				if i%50 == 0 {
					runtime.Gosched()
				}
			}
		})
	}
	all.Wait()
	bustest.Drain(t, b)
	require.Zero(t, bustest.RequireBalanced(t, b).Refused)
}

// Each client has one envelope at a time, so one of as many places is free whenever it publishes.
func TestAsManyClientsAsPlacesAreNeverTurnedAway(t *testing.T) {
	const clients = 8
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(4))
	each := 10_000
	if underRace {
		each = 500
	}
	for _, full := range []bus.FullPolicy{bus.Reject, bus.DropOldest} {
		b := bustest.New(t, bus.Config{Shards: 8})
		s := bustest.Stage(t, b, "s", bus.StageConfig{Full: full, Capacity: clients}, ack)
		bustest.Start(t, b)
		var all sync.WaitGroup
		for c := range clients {
			all.Go(func() {
				for i := range each {
					_, _ = s.Call(t.Context(), &bus.Envelope{Key: strconv.Itoa(7*c + i)})
				}
			})
		}
		all.Wait()
		bustest.Drain(t, b)
		require.EqualValues(t, clients*each, bustest.RequireBalanced(t, b).Completed, "with %v", full)
	}
}

// Places that a producer has leased on one shard, and does not use, are room on all.
func TestAwaitRoomFindsPlacesThatAreLeasedOnAnotherShard(t *testing.T) {
	const capacity = 64
	for filled := capacity / 2; filled < capacity; filled++ {
		bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: capacity}, ack)
			bustest.Start(t, b)
			s.Suspend(bus.Hold{})
			defer s.Resume("")
			p := s.Producer()
			defer p.Close()
			require.NoError(t, p.TryPublish(&bus.Envelope{}))
			for range filled - 1 {
				require.NoError(t, s.TryPublish(&bus.Envelope{Key: "k"}))
			}
			s.Producer().Close() // shards are dealt out in turn: the next is not that of p
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			require.NoError(t, s.AwaitRoom(ctx), "with %d of %d", filled, capacity)
		})
	}
}

// The places are with the parts: the assertion build must not count those of the whole.
func TestShardedTopicTakesSubscribersAfterItsCapacityWasLowered(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 2}, func(t *testing.T, b *bus.Bus) {
		topic := bustest.Stage(t, b, "t", bus.StageConfig{Delivery: bus.PubSub}, nil)
		bustest.Start(t, b)
		require.NoError(t, topic.Tune(func(c *bus.StageConfig) { c.Capacity = 10 }))
		_, err := topic.Subscribe("s", bus.StageConfig{}, bus.LagWait, ack)
		require.NoError(t, err)
	})
}

// The shard of the retry has no place left, but another one has.
func TestARetryTakesTheLastPlaceOfAnyShard(t *testing.T) {
	for _, shards := range []int{0, 2, 8} {
		for _, key := range []string{"a", "b", "c", "d"} {
			onShards(t, fmt.Sprint(shards, key), shards, func(t *testing.T, b *bus.Bus) {
				s := bustest.Stage(t, b, "s", bus.StageConfig{Pull: true, Capacity: 2}, nil)
				require.NoError(t, s.TryPublish(&bus.Envelope{Key: "a"}))
				l, err := s.TryReceive()
				require.NoError(t, err)
				require.NoError(t, s.TryPublish(&bus.Envelope{Key: "a"}))
				require.NoError(t, l.RetryAfter(time.Second))
				require.Equal(t, 2, readStage(s).Depth)
				require.ErrorIs(t, s.TryPublish(&bus.Envelope{Key: key}), bus.ErrFull)
				for range 2 {
					l, err = s.Receive(t.Context())
					require.NoError(t, err)
					require.NoError(t, l.Ack())
				}
				bustest.Drain(t, b)
			})
		}
	}
}

func TestThePlaceOfAVictimLeavesItsShard(t *testing.T) {
	onShards(t, "2 shards", 2, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: 8, Full: bus.DropOldest, NoHandler: bus.NoHandlerHold}, nil)
		for _, home := range []int{0, 1, 0} {
			for range 20 {
				require.NoError(t, s.TryPublish(&bus.Envelope{Key: keyOnShard(home, 2)}))
				time.Sleep(time.Second)
			}
			var own, other bus.StageStats
			require.True(t, s.ReadShard(home, &own) && s.ReadShard(1-home, &other))
			require.Equal(t, []int{8, 8, 0, 0}, []int{own.Depth, own.Capacity, other.Depth, other.Capacity})
		}
		require.NoError(t, s.Handle(ack))
		require.EqualValues(t, 8, finish(t, b).Stats.Completed)
	})
}

// All places are with a shard that stands, so the hops of the other enter above the capacity, one after the other.
func TestHopsGoOnAfterTheOneAboveCapacityHasPaidForALowerOne(t *testing.T) {
	onShards(t, "2 shards", 2, func(t *testing.T, b *bus.Bus) {
		stands, goes := keyOnShard(0, 2), keyOnShard(1, 2)
		gates := map[string]*bustest.Gate{stands: bustest.NewGate(), goes: bustest.NewGate()}
		to := bustest.Stage(t, b, "to", bus.StageConfig{Capacity: 4, Order: bus.ByKey, HopTimeout: time.Hour},
			func(ctx context.Context, e *bus.Envelope) error { return gates[e.Key].Wait(ctx) })
		from := bustest.Stage(t, b, "from", bus.StageConfig{Blocking: true}, func(_ context.Context, e *bus.Envelope) error {
			e.Push("to")
			return nil
		})
		for to.TryPublish(&bus.Envelope{Key: stands}) == nil {
			settle()
		}
		for range 5 {
			require.NoError(t, from.TryPublish(&bus.Envelope{Key: goes}))
			settle()
		}
		require.Equal(t, 1, gates[goes].Waiting())
		require.NoError(t, to.Tune(func(c *bus.StageConfig) { c.Capacity = 3 }))
		gates[goes].Open()
		time.Sleep(time.Minute)
		passed := gates[goes].Passed()
		gates[stands].Open()
		require.Equal(t, 5, passed)
		finish(t, b)
	})
}
