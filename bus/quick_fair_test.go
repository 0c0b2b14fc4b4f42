package bus_test

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// Where two stages take turns, the room that the second has made is gone by the turn of the first.
func TestHopsEnterAFloodedStageThatTheyTakeTurnsWith(t *testing.T) {
	for name, cfg := range map[string]bus.Config{"loop": {Shards: 1}, "permit": {MaxHandlers: 1}} {
		for _, full := range []bus.FullPolicy{bus.Reject, bus.DropOldest, bus.Block, bus.Credit} {
			t.Run(fmt.Sprint(name, "/", full), func(t *testing.T) {
				bustest.Run(t, cfg, func(t *testing.T, b *bus.Bus) {
					const n, capacity = 400, 32
					first := bustest.Stage(t, b, "first", bus.StageConfig{}, quickAck)
					next := bustest.Stage(t, b, "next", bus.StageConfig{Capacity: capacity, Full: full}, countBriefly)
					bustest.Start(t, b)
					stop := floodBriefly(t.Context(), next)
					defer stop()
					var ended atomic.Int64
					e := bus.Envelope{Slip: bus.Via("next"), OnDone: func(bus.Result) { ended.Add(1) }}
					for range n {
						require.NoError(t, first.TryPublish(&e))
						time.Sleep(5 * briefCall)
					}
					require.Greater(t, ended.Load(), int64(n*2/3))

					for range n {
						require.NoError(t, first.TryPublish(&e))
					}
					time.Sleep(4 * capacity * briefCall)
					first.Suspend(bus.Hold{By: "test"})
					defer first.Resume("test")
					stop()
					time.Sleep(6 * time.Millisecond)
					for range capacity {
						_, err := next.PublishAfter(t.Context(), time.Millisecond, &bus.Envelope{})
						require.NoError(t, err)
					}
					require.Len(t, next.Delayed(), capacity, "places that nobody came for are free again")
				})
			})
		}
	}
}

// keepFull publishes e without a pause, until stop is called.
func keepFull(ctx context.Context, s *bus.Stage, e *bus.Envelope) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var all sync.WaitGroup
	all.Go(func() {
		for ctx.Err() == nil {
			_ = s.Publish(ctx, e) // the last one is refused
		}
	})
	return func() {
		cancel()
		all.Wait()
	}
}

func TestTopicDoesNotLoseEveryRaceForRoom(t *testing.T) {
	bustest.Run(t, bus.Config{MaxHandlers: 1}, func(t *testing.T, b *bus.Bus) {
		first := bustest.Stage(t, b, "first", bus.StageConfig{Capacity: 16, Concurrency: 2}, quickAck)
		next := bustest.Stage(t, b, "next", bus.StageConfig{Capacity: 16}, countBriefly)
		topic := bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub}, nil)
		require.NoError(t, topic.SubscribeStage(next, bus.LagWait))
		bustest.Start(t, b)
		defer keepFull(t.Context(), first, &bus.Envelope{Slip: bus.Via("next")})()
		time.Sleep(500 * briefCall)
		const n = 300
		var handled atomic.Int64
		for range n {
			require.NoError(t, topic.TryPublish(&bus.Envelope{Payload: &handled}))
			time.Sleep(20 * briefCall)
		}
		require.Greater(t, handled.Load(), int64(n*2/3))
	})
}

// Publishers are woken when half of the queue is free, which it never is here.
func TestPublisherGetsTheLittleRoomOfAStageThatStaysAtWork(t *testing.T) {
	for _, shards := range []int{0, 1} {
		for _, full := range []bus.FullPolicy{bus.Block, bus.Credit} {
			onShards(t, fmt.Sprint(shards, full), shards, func(t *testing.T, b *bus.Bus) {
				ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
				defer cancel()
				round := bus.Via("s")
				s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: 64, Full: full}, func(_ context.Context, e *bus.Envelope) error {
					if time.Sleep(briefCall); e.Payload != nil && ctx.Err() == nil {
						e.Slip = round
					}
					return nil
				})
				for range 40 {
					must(s.PublishAfter(ctx, 30*time.Millisecond, &bus.Envelope{}))
				}
				require.NoError(t, s.Publish(ctx, &bus.Envelope{Payload: "goes round"}))
				for range 100 {
					require.NoError(t, s.Publish(ctx, &bus.Envelope{}))
				}
			})
		}
	}
}

func TestHopsOfOneKeyLeavePlacesToOtherShards(t *testing.T) {
	for _, call := range []time.Duration{briefCall, time.Millisecond} {
		for _, full := range []bus.FullPolicy{bus.Block, bus.Credit} {
			onShards(t, fmt.Sprint(call, full), 4, func(t *testing.T, b *bus.Bus) {
				slip := bus.Via("next")
				first := bustest.Stage(t, b, "first", bus.StageConfig{Capacity: 64, Blocking: true}, func(_ context.Context, e *bus.Envelope) error {
					time.Sleep(call / 10)
					e.Slip = slip
					return nil
				})
				next := newSleeper(t, b, "next", bus.StageConfig{Capacity: 16, Full: full}, call)
				defer keepFull(t.Context(), first, &bus.Envelope{Key: "hot"})()
				time.Sleep(200 * call)
				entered := 0
				for key := range 16 {
					ctx, cancel := context.WithTimeout(t.Context(), 50*call)
					if next.Publish(ctx, &bus.Envelope{Key: fmt.Sprint(key)}) == nil {
						entered++
					}
					cancel()
				}
				require.GreaterOrEqual(t, entered, 8, "only those on the shard of the hops come after them")
			})
		}
	}
}

func TestLowerMaxHandlersHoldsForTheNextCall(t *testing.T) {
	for _, shards := range []int{0, 2, 8} {
		for _, call := range []time.Duration{briefCall, time.Millisecond} {
			onShards(t, fmt.Sprint(shards, "/", call), shards, func(t *testing.T, b *bus.Bus) {
				var running, beside, calls atomic.Int64
				handler := func(context.Context, *bus.Envelope) error {
					if running.Add(1) > 1 {
						beside.Add(1)
					}
					time.Sleep(call * time.Duration(1+calls.Add(1)%5))
					running.Add(-1)
					return nil
				}
				first := bustest.Stage(t, b, "first", bus.StageConfig{Capacity: 2000, Concurrency: max(2, shards)}, handler)
				bustest.Stage(t, b, "next", bus.StageConfig{}, handler)
				for range 1000 {
					require.NoError(t, first.TryPublish(&bus.Envelope{Slip: bus.Via("next")}))
				}
				time.Sleep(300*call + call/2)
				require.NoError(t, b.Tune(func(c *bus.Config) { c.MaxHandlers = 1 }))
				require.Positive(t, beside.Swap(0))
				time.Sleep(time.Minute)
				require.Zero(t, beside.Load())
				require.EqualValues(t, 2000, calls.Load())
			})
		}
	}
}

func TestNewMaxHandlersHoldsForShardsThatAreAboutToStart(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // so that none runs before the change
	onShards(t, "8", 8, func(t *testing.T, b *bus.Bus) {
		var calls atomic.Int64
		s := bustest.Stage(t, b, "s", bus.StageConfig{Batch: 32}, countBriefly)
		for range 800 {
			require.NoError(t, s.TryPublish(&bus.Envelope{Payload: &calls}))
		}
		require.NoError(t, b.Tune(func(c *bus.Config) { c.MaxHandlers = 1 }))
		time.Sleep(20 * briefCall)
		require.LessOrEqual(t, calls.Load(), int64(20+8))
	})
}
