package bus_test

import (
	"context"
	"fmt"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// A suspension may find a retry claimed and not started. No test can make it meet that
// moment, so there are thousands of both.
func TestARetryThatIsTakenBackKeepsNoKeyForGood(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(max(2, runtime.GOMAXPROCS(0))))
	for name, c := range map[string]bus.StageConfig{
		"unordered": {Concurrency: 8},
		"singly":    {Concurrency: 8, Batch: 1},
		"by key":    {Concurrency: 8, Order: bus.ByKey},
		"classes":   {Concurrency: 8, Classes: []bus.Class{{Name: "a"}, {Name: "b"}}},
	} {
		for _, shards := range []int{0, 2} {
			onShards(t, fmt.Sprint(name, ", ", shards, " shards"), shards, func(t *testing.T, b *bus.Bus) {
				var mended atomic.Bool
				s := bustest.Stage(t, b, "s", c, func(context.Context, *bus.Envelope) error {
					if mended.Load() {
						return nil
					}
					runtime.Gosched() // else the test gets a processor only when one is preempted
					return bus.RetryNow()
				})
				const n = 12
				for i := range n {
					require.NoError(t, s.TryPublish(&bus.Envelope{Key: []string{"", "a", "b", "c"}[i%4]}))
				}
				for range repeats(2000) {
					s.Suspend(bus.Hold{})
					runtime.Gosched()
					s.Resume("")
					runtime.Gosched()
				}
				mended.Store(true)
				require.EqualValues(t, n, bustest.Drain(t, b).Stats.Completed)
			})
		}
	}
}

// What the handlers depend on hangs, so the watchdog cuts all their claims at one look.
func TestClaimsThatAreCutTogetherReturnInTheirOrder(t *testing.T) {
	const handlers, capacity = 3, 200
	for _, shards := range []int{0, 1} {
		onShards(t, fmt.Sprint(shards, " shards"), shards, func(t *testing.T, b *bus.Bus) {
			gate := bustest.NewGate()
			defer gate.Open()
			c := bus.StageConfig{Concurrency: handlers, Batch: 8, Capacity: capacity, Full: bus.DropOldest}
			s := bustest.Stage(t, b, "s", c, gate.Handler(nil))
			s.Suspend(bus.Hold{})
			var got ended
			for range capacity {
				require.NoError(t, s.TryPublish(&bus.Envelope{OnDone: got.add}))
				synctest.Sleep(time.Second)
			}
			s.Resume("")
			synctest.Sleep(time.Second)
			calls := s.InFlight()
			require.Len(t, calls, handlers)
			var st bus.StageStats
			s.ReadStats(&st)
			require.Equal(t, capacity*time.Second, st.OldestWaiting, "that of the second")

			for range handlers + 1 {
				require.NoError(t, s.TryPublish(&bus.Envelope{}))
			}
			synctest.Wait()
			require.Len(t, got.results, 1)
			require.Equal(t, calls[0].ID+1, got.results[0].ID, "the second is evicted")
			gate.Open()
			bustest.Drain(t, b)
		})
	}
}
