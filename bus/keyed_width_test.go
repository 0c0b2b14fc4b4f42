package bus_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// An ordered stage leaves swift handlers to one executor, and takes more as soon as they
// are worth it.
func TestOrderedStageFollowsThePaceOfItsHandlers(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		var running, beside atomic.Int32
		s := bustest.Stage(t, b, "s", bus.StageConfig{Order: bus.ByKey, Concurrency: 4},
			bus.Typed(func(_ context.Context, d time.Duration, _ *bus.Envelope) error {
				if running.Add(1) > 1 {
					beside.Add(1)
				}
				time.Sleep(d)
				running.Add(-1)
				return nil
			}))
		bustest.Start(t, b)
		const n = 2500
		parallel := func(d time.Duration) int { // calls of a second round that began beside another
			for range 2 {
				beside.Store(0)
				for i := range n {
					require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: fmt.Sprint(i % 64), Payload: d}))
				}
				time.Sleep(time.Minute)
			}
			return int(beside.Load())
		}
		for _, slower := range []time.Duration{2 * time.Microsecond, 5 * time.Millisecond} {
			require.Zero(t, parallel(quickCall))
			require.Greater(t, parallel(slower), n/2, "with handlers of %v", slower)
		}
	})
}

// Handlers may take long only because they run side by side. Whether they do, a trial tells.
func TestOrderedStageTriesOneExecutor(t *testing.T) {
	const n, shared, moment = 40_000, 220 * time.Nanosecond, time.Nanosecond
	for name, tc := range map[string]struct {
		alone       time.Duration
		least, most int32 // calls that begin beside another
	}{
		"and keeps it if that is swift": {quickCall, 0, n / 4},
		"but not if it is only quicker": {145 * time.Nanosecond, n * 7 / 10, n},
		"and seldom if it is as slow":   {shared, n * 7 / 10, n},
	} {
		t.Run(name, func(t *testing.T) {
			bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
				var running, calls, beside atomic.Int32
				s := bustest.Stage(t, b, "s", bus.StageConfig{Order: bus.ByKey, Concurrency: 2}, func(context.Context, *bus.Envelope) error {
					defer running.Add(-1)
					running.Add(1)
					// Calls in lock step end and begin at one instant, in any order: look a moment later.
					time.Sleep(moment)
					alone := running.Load() == 1
					if !alone {
						beside.Add(1)
					}
					switch {
					case calls.Add(1) < 2000: // it begins with several slots
						time.Sleep(2*shared - moment)
					case alone:
						time.Sleep(tc.alone - moment)
					default:
						time.Sleep(shared - moment)
					}
					return nil
				})
				bustest.Start(t, b)
				publishOverKeys(t, s, n)
				bustest.Drain(t, b)
				require.GreaterOrEqual(t, beside.Load(), tc.least)
				require.LessOrEqual(t, beside.Load(), tc.most)
			})
		})
	}
}

func quickAck(context.Context, *bus.Envelope) error {
	time.Sleep(quickCall)
	return nil
}

// publishOverKeys publishes the numbers below n, with 256 keys.
func publishOverKeys(t *testing.T, s *bus.Stage, n int) {
	t.Helper()
	for i := range n {
		require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: fmt.Sprint(i % 256), Payload: i}))
	}
}

// To change the slots copies all that waits, so that a long backlog stays where it is.
func TestOrderedStageSharesALongBacklog(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		const n = 12_000
		s := bustest.Stage(t, b, "s", bus.StageConfig{Order: bus.ByKey, Concurrency: 4, Capacity: n}, quickAck)
		bustest.Start(t, b)
		publishOverKeys(t, s, n)
		time.Sleep(n * quickCall / 2)
		require.EqualValues(t, n, bustest.RequireBalanced(t, b).Completed)
	})
}

// Eviction and statistics look for the oldest at the front.
func TestOrderedStageKeepsTheOldestFirstWhenItGetsSwift(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		const n = 1000
		var calls atomic.Int32
		var order [n]int
		s := bustest.Stage(t, b, "s", bus.StageConfig{Order: bus.ByKey, Concurrency: 2, Batch: 8},
			bus.Typed(func(ctx context.Context, i int, e *bus.Envelope) error {
				order[calls.Add(1)-1] = i
				return quickAck(ctx, e)
			}))
		bustest.Start(t, b)
		publishOverKeys(t, s, n)
		bustest.Drain(t, b)
		require.IsIncreasing(t, order[n/2:])
	})
}

func TestOneKeyWhoseNextStageIsFullDoesNotStopASwiftStage(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		gate := bustest.NewGate()
		defer gate.Open()
		s := bustest.Stage(t, b, "s", bus.StageConfig{Order: bus.ByKey, Concurrency: 4}, quickAck)
		bustest.Stage(t, b, "full", bus.StageConfig{Capacity: 1}, gate.Handler(ack))
		bustest.Start(t, b)
		publishOverKeys(t, s, 3000)
		time.Sleep(time.Second)
		for range 20 {
			require.NoError(t, s.TryPublish(&bus.Envelope{Key: "x", Slip: bus.Via("full")}))
		}
		publishOverKeys(t, s, 256)
		time.Sleep(time.Second)
		require.Greater(t, bustest.RequireBalanced(t, b).Completed, uint64(3000+256/2))
	})
}
