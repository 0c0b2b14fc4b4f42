package bus_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// briefCall is short enough for claims of many.
const briefCall = 2 * time.Microsecond

// countBriefly is a handler of that time, which counts its call in the payload if there is one.
func countBriefly(_ context.Context, e *bus.Envelope) error {
	time.Sleep(briefCall)
	if n, ok := e.Payload.(*atomic.Int64); ok {
		n.Add(1)
	}
	return nil
}

// Publishers take each place as it comes: hops or copies that waited for a lot of them would get none.
func TestWorkUnderWayEntersAFloodedStageOfQuickHandlers(t *testing.T) {
	for _, shards := range []int{0, 2} {
		for _, full := range []bus.FullPolicy{bus.Reject, bus.DropOldest, bus.Block, bus.Credit} {
			for _, topic := range []bool{false, true} {
				onShards(t, fmt.Sprint(shards, "/", full, "/topic=", topic), shards, func(t *testing.T, b *bus.Bus) {
					next := bustest.Stage(t, b, "next", bus.StageConfig{Capacity: 16, Concurrency: 1, Blocking: true, Full: full}, countBriefly)
					first, e := bustest.Stage(t, b, "first", bus.StageConfig{Concurrency: 1}, quickAck), bus.Envelope{Slip: bus.Via("next")}
					if topic {
						first, e = bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub}, nil), bus.Envelope{}
						require.NoError(t, first.SubscribeStage(next, bus.LagWait))
					}
					defer floodBriefly(t.Context(), next)()
					const n = 400
					var ended atomic.Int64 // DropOldest may evict it, once it is in
					e.OnDone = func(bus.Result) { ended.Add(1) }
					for range n {
						require.NoError(t, first.TryPublish(&e))
						time.Sleep(4 * briefCall)
					}
					least := int64(n * 8 / 10)
					if full == bus.Credit && !topic {
						least = n * 6 / 10 // these get about three quarters
					}
					require.Greater(t, ended.Load(), least)
				})
			}
		}
	}
}

func TestHopsEnterInBurstsBesideRefusedPublishes(t *testing.T) {
	for _, shards := range []int{0, 2} {
		onShards(t, fmt.Sprint(shards), shards, func(t *testing.T, b *bus.Bus) {
			first := bustest.Stage(t, b, "first", bus.StageConfig{Concurrency: 1}, quickAck)
			next := bustest.Stage(t, b, "next", bus.StageConfig{Capacity: 16, Concurrency: 1, Blocking: true, Full: bus.Reject}, countBriefly)
			const hops = 500
			var handled atomic.Int64
			for range hops / 4 {
				for range 4 {
					require.NoError(t, first.TryPublish(&bus.Envelope{Payload: &handled, Slip: bus.Via("next")}))
				}
				for range 48 {
					_ = next.TryPublish(&bus.Envelope{})
					time.Sleep(briefCall / 3)
				}
			}
			require.Greater(t, handled.Load(), int64(hops*9/10))
		})
	}
}

// floodBriefly has many publishers offer s three times what one handler of briefCall takes, until stop is called.
func floodBriefly(ctx context.Context, s *bus.Stage) (stop func()) {
	const publishers = 48
	ctx, cancel := context.WithCancel(ctx)
	var all sync.WaitGroup
	for range publishers {
		all.Go(func() {
			for ctx.Err() == nil {
				_ = s.Publish(ctx, &bus.Envelope{}) // most are refused
				time.Sleep(publishers * briefCall / 3)
			}
		})
		time.Sleep(briefCall / 3)
	}
	time.Sleep(200 * briefCall)
	return func() {
		cancel()
		all.Wait()
	}
}

// A stage waits as a whole for a quick next one, but not so that a backlog for that holds up its other ways.
func TestForkPassesABacklogForAQuickStage(t *testing.T) {
	for name, classes := range map[string][]bus.Class{"plain": nil, "classes": {{Name: "high"}, {Name: "low"}}} {
		onShards(t, name, 0, func(t *testing.T, b *bus.Bus) {
			const backlog = 5000
			fork := bustest.Stage(t, b, "fork", bus.StageConfig{Capacity: 2 * backlog, Classes: classes}, quickAck)
			for _, name := range []string{"full", "free"} {
				bustest.Stage(t, b, name, bus.StageConfig{Capacity: 256, Concurrency: 1}, countBriefly)
			}
			for i, slip := 0, bus.Via("full"); i < backlog; i++ {
				require.NoError(t, fork.TryPublish(&bus.Envelope{Slip: slip}))
				time.Sleep(briefCall / 10)
			}
			began := time.Now()
			must(fork.Call(t.Context(), &bus.Envelope{Slip: bus.Via("free")}))
			require.Less(t, time.Since(began), backlog*briefCall/5)
		})
	}
}

func TestForkPassesAnOverloadedStageBesideTheLoops(t *testing.T) {
	for _, width := range []int{1, 5} {
		t.Run(fmt.Sprint(width), func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: 2}, func(t *testing.T, b *bus.Bus) {
				fork := bustest.Stage(t, b, "fork", bus.StageConfig{Capacity: 4096, Concurrency: width}, quickAck)
				for _, name := range []string{"full", "free"} {
					bustest.Stage(t, b, name, bus.StageConfig{Capacity: 64, Concurrency: 1, Blocking: true}, countBriefly)
				}
				bustest.Start(t, b)
				const passing = 300
				var handled atomic.Int64
				for range passing {
					require.NoError(t, fork.TryPublish(&bus.Envelope{Payload: &handled, Slip: bus.Via("free")}))
					for range 8 {
						require.NoError(t, fork.TryPublish(&bus.Envelope{Slip: bus.Via("full")}))
						time.Sleep(briefCall / 2)
					}
				}
				require.Greater(t, handled.Load(), int64(passing*9/10))
			})
		})
	}
}

// What was set aside for the next stage must not get behind those that wait for its key.
func TestClassesKeepKeyOrderBeforeAStageBesideTheLoops(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 1}, func(t *testing.T, b *bus.Bus) {
		const keys = 4
		classes := []bus.Class{{Name: "high"}, {Name: "low", MinShare: 30}}
		var last [2][keys]int // guarded by the order of the stage
		var late atomic.Int64
		first := bustest.Stage(t, b, "first", bus.StageConfig{Capacity: 32, Concurrency: 4, Classes: classes},
			bus.Typed(func(_ context.Context, m rusher, _ *bus.Envelope) error {
				if time.Sleep(briefCall); m.seq < last[m.producer][m.key] {
					late.Add(1)
				}
				last[m.producer][m.key] = m.seq
				return nil
			}))
		bustest.Stage(t, b, "next", bus.StageConfig{Capacity: 16, Blocking: true},
			bus.Typed(func(_ context.Context, m rusher, _ *bus.Envelope) error {
				if time.Sleep(quickCall); m.seq%50 == 0 {
					time.Sleep(100 * time.Microsecond)
				}
				return nil
			}))
		bustest.Start(t, b)
		var all sync.WaitGroup
		for i, class := range classes {
			all.Go(func() {
				for seq := range 2000 {
					m := rusher{i, seq * seq / 7 % keys, seq}
					e := bus.Envelope{Payload: m, Key: rushKey(m.key), Slip: bus.Via("next"), Meta: &bus.Meta{Class: class.Name}}
					assert.NoError(t, first.Publish(t.Context(), &e))
				}
			})
		}
		all.Wait()
		bustest.Drain(t, b)
		require.Zero(t, late.Load())
	})
}
