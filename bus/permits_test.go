package bus_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

func TestMaxHandlersBoundsAllStages(t *testing.T) {
	bustest.Run(t, bus.Config{MaxHandlers: 3}, func(t *testing.T, b *bus.Bus) {
		var now, most atomic.Int64
		var ends endLog
		var stages []*bus.Stage
		for i := range 5 {
			stages = append(stages, bustest.Stage(t, b, fmt.Sprint("s", i), bus.StageConfig{Concurrency: 4}, func(context.Context, *bus.Envelope) error {
				if n := now.Add(1); n > most.Load() {
					most.Store(n)
				}
				time.Sleep(time.Millisecond)
				now.Add(-1)
				return nil
			}))
		}
		bustest.Start(t, b)
		for range 40 {
			for i, s := range stages {
				e := &bus.Envelope{Slip: bus.Via(fmt.Sprint("s", (i+1)%5)), OnDone: ends.done}
				require.NoError(t, s.TryPublish(e))
			}
		}
		bustest.Drain(t, b)
		require.Equal(t, 200, ends.count(bus.Completed))
		require.LessOrEqual(t, most.Load(), int64(3))
		require.EqualValues(t, 3, most.Load())
	})
}

func TestNoStageStarves(t *testing.T) {
	for _, limit := range []int{1, 2, 3} {
		t.Run(fmt.Sprint(limit), func(t *testing.T) {
			bustest.Run(t, bus.Config{MaxHandlers: limit}, func(t *testing.T, b *bus.Bus) {
				work := func(context.Context, *bus.Envelope) error {
					time.Sleep(time.Millisecond)
					return nil
				}
				greedy := bustest.Stage(t, b, "greedy", bus.StageConfig{Concurrency: 8, Capacity: 5000}, work)
				var ends endLog
				var others []*bus.Stage
				for i := range 4 {
					others = append(others, bustest.Stage(t, b, fmt.Sprint("o", i), bus.StageConfig{}, work))
				}
				bustest.Start(t, b)
				for range 2000 {
					require.NoError(t, greedy.TryPublish(&bus.Envelope{}))
				}
				for _, s := range others {
					require.NoError(t, s.TryPublish(&bus.Envelope{OnDone: ends.done}))
				}
				synctest.Sleep(30 * time.Millisecond)
				require.Len(t, ends.all(), 4, "each got its turn long before the greedy one was done")
			})
		})
	}
}

func TestMaxHandlersLive(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		gate := bustest.NewGate()
		s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: 8}, gate.Handler(nil))
		other := bustest.Stage(t, b, "other", bus.StageConfig{}, gate.Handler(nil))
		bustest.Start(t, b)
		for range 60 {
			require.NoError(t, s.TryPublish(&bus.Envelope{}))
		}
		settle()
		require.Equal(t, 8, gate.Waiting())
		limit := func(n int) {
			require.NoError(t, b.Tune(func(c *bus.Config) { c.MaxHandlers = n }))
			settle()
		}
		limit(2)
		require.Equal(t, 8, gate.Waiting(), "lowering cancels nothing")
		for waiting := 7; waiting >= 2; waiting-- {
			gate.Pass(1)
			settle()
			require.Equal(t, waiting, gate.Waiting())
		}
		require.NoError(t, other.TryPublish(&bus.Envelope{}))
		settle()
		gate.Pass(1)
		settle()
		require.Equal(t, 1, readStage(other).InFlight, "its reserved share")
		require.Equal(t, 2, gate.Waiting())
		limit(5)
		require.Equal(t, 5, gate.Waiting(), "raising starts what waits")
		limit(0)
		require.Equal(t, 9, gate.Waiting())
		gate.Open()
		bustest.Drain(t, b)
	})
}

// One worker: publishes from inside handlers and hops make progress.
func TestOneWorkerMakesProgress(t *testing.T) {
	bustest.Run(t, bus.Config{MaxHandlers: 1}, func(t *testing.T, b *bus.Bus) {
		var ends endLog
		next := bustest.Stage(t, b, "next", bus.StageConfig{Capacity: 1, HopTimeout: time.Millisecond}, ack)
		refused := 0
		a := bustest.Stage(t, b, "a", bus.StageConfig{Concurrency: 4}, func(ctx context.Context, _ *bus.Envelope) error {
			for range 3 {
				if next.Publish(ctx, &bus.Envelope{OnDone: ends.done}) != nil {
					refused++
				}
			}
			return nil
		})
		bustest.Start(t, b)
		for range 10 {
			require.NoError(t, a.TryPublish(&bus.Envelope{Slip: bus.Via("next"), OnDone: ends.done}))
		}
		bustest.Drain(t, b)
		require.Len(t, ends.all(), 40-refused)
	})
}

// Calls of 50 ms and of 2 ms: by turns the former would have all handlers but the reserved one.
func TestASlowStageLeavesOthersTheirPartOfMaxHandlers(t *testing.T) {
	for _, shards := range []int{0, 2, 16} {
		t.Run(fmt.Sprint(shards), func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: shards, MaxHandlers: 8}, func(t *testing.T, b *bus.Bus) {
				c := bus.StageConfig{Concurrency: 8, Capacity: 2000, Blocking: true}
				slow := bustest.Stage(t, b, "slow", c, pause(50*time.Millisecond))
				quick := bustest.Stage(t, b, "quick", c, pause(2*time.Millisecond))
				bustest.Start(t, b)
				for range 200 {
					require.NoError(t, slow.TryPublish(&bus.Envelope{}))
				}
				time.Sleep(time.Millisecond)
				for range 1200 {
					require.NoError(t, quick.TryPublish(&bus.Envelope{}))
				}
				time.Sleep(200 * time.Millisecond)
				was := [...]uint64{caseStats(slow).Completed, caseStats(quick).Completed}
				time.Sleep(300 * time.Millisecond)
				require.InEpsilon(t, 4*300/50, caseStats(slow).Completed-was[0], 0.1)
				require.InEpsilon(t, 4*300/2, caseStats(quick).Completed-was[1], 0.1)
			})
		})
	}
}

// Nobody waits for the handler that is to be kept free.
func TestAReservedHandlerComesFreeUnderALoweredLimit(t *testing.T) {
	bustest.Run(t, bus.Config{MaxHandlers: 8}, func(t *testing.T, b *bus.Bus) {
		busy := bustest.Stage(t, b, "busy", bus.StageConfig{Concurrency: 8}, pause(time.Second))
		bustest.Stage(t, b, "idle", bus.StageConfig{}, ack)
		bustest.Start(t, b)
		for range 30 {
			require.NoError(t, busy.TryPublish(&bus.Envelope{}))
		}
		time.Sleep(time.Millisecond)
		require.NoError(t, b.Tune(func(c *bus.Config) { c.MaxHandlers = 4 }))
		time.Sleep(time.Second)
		require.Equal(t, 3, caseStats(busy).InFlight)
		time.Sleep(10 * time.Second)
	})
}
