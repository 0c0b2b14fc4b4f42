package bustest_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

func TestGateHoldsHandlers(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		gate := bustest.NewGate()
		s := bustest.Stage(t, b, "work", bus.StageConfig{Concurrency: 2, Capacity: 1, Full: bus.Reject}, gate.Handler(nil))
		bustest.Start(t, b)
		for range 3 { // two in handlers, one queued
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
			synctest.Wait() // the handler has it
		}
		require.ErrorIs(t, s.TryPublish(&bus.Envelope{}), bus.ErrFull)
		require.Equal(t, 2, gate.Waiting())
		st := bustest.RequireBalanced(t, b)
		require.EqualValues(t, 3, st.Pending)
		gate.Pass(1)
		synctest.Wait()
		require.Equal(t, 1, gate.Passed())
		require.Equal(t, 2, gate.Waiting())
		gate.Open()
		gate.Pass(3)
		r := bustest.Drain(t, b)
		require.EqualValues(t, 3, r.Stats.Completed)
	})
}

func TestRefuseSheds(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		refuse := &bustest.Refuse{}
		s := bustest.Stage(t, b, "work", bus.StageConfig{Shedder: refuse.Shedder(), NoHandler: bus.NoHandlerHold}, nil)
		bustest.Start(t, b)
		require.NoError(t, s.TryPublish(&bus.Envelope{}))
		refuse.Shed()
		err := s.TryPublish(&bus.Envelope{})
		require.ErrorIs(t, err, bus.ErrShed)
		require.ErrorIs(t, err, bus.ErrRejected)
		rejected, ok := errors.AsType[*bus.RejectedError](err)
		require.True(t, ok)
		require.Equal(t, "work", rejected.Stage)
		require.Equal(t, 2, refuse.Asked())
		require.Error(t, b.Close())
	})
}

func TestRunEndsTheBusOfASkippedTest(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "work", bus.StageConfig{}, bustest.NewGate().Handler(nil))
		bustest.Start(t, b)
		require.NoError(t, s.TryPublish(&bus.Envelope{}))
		synctest.Wait()
		bustest.RequireBalanced(t, b)
		t.Skip("a handler that is left at its gate would be a deadlock of the bubble")
	})
}

// A failure of the real testing.T cannot be taken back, so it happens in a process of its own.
func TestRunClosesTheBusOfAFailedTest(t *testing.T) {
	const child = "SEDA_FAIL_ON_PURPOSE"
	if os.Getenv(child) == "" {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestRunClosesTheBusOfAFailedTest$")
		cmd.Env = append(os.Environ(), child+"=1")
		out, err := cmd.CombinedOutput()
		require.Error(t, err)
		require.Contains(t, string(out), "closed after 0s")
		return
	}
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "work", bus.StageConfig{}, bustest.NewGate().Handler(nil))
		bustest.Start(t, b)
		require.NoError(t, s.TryPublish(&bus.Envelope{}))
		began := time.Now()
		t.Cleanup(func() {
			bustest.RequireBalanced(t, b)
			t.Log(b.Phase(), "after", time.Since(began))
		})
		t.Error("on purpose, and f returns")
	})
}

// Virtual time stops with the test. A deadlock of the bubble is a panic, after which no other test runs.
func TestRunLetsHandlersFinishTheirSleepInASkippedTest(t *testing.T) {
	for _, shards := range []int{0, 4} {
		t.Run(fmt.Sprint(shards), func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
				s := bustest.Stage(t, b, "work", bus.StageConfig{Concurrency: 2}, bus.Typed(func(_ context.Context, d time.Duration, _ *bus.Envelope) error {
					time.Sleep(d)
					return nil
				}))
				bustest.Start(t, b)
				for _, d := range []time.Duration{time.Millisecond, 59 * time.Minute} {
					require.NoError(t, s.TryPublish(&bus.Envelope{Payload: d}))
				}
				synctest.Wait()
				require.Equal(t, 2, bustest.RequireBalanced(t, b).Stages[0].InFlight)
				t.Skip("on purpose: Run ends a skipped test as it does a failed one")
			})
		})
	}
}

// The same holds for a test that passes, and for whatever else the bus has called.
func TestRunLetsWhatOutlivesTheBusFinishItsSleep(t *testing.T) {
	for _, shards := range []int{0, 4} {
		for _, sleeper := range []string{"handler", "callback", "hook"} {
			t.Run(fmt.Sprint(sleeper, " on ", shards), func(t *testing.T) {
				woke := false
				sleep := func(who string) {
					if who == sleeper {
						time.Sleep(time.Minute)
						woke = true
					}
				}
				c := bus.Config{Shards: shards, Hooks: bus.Hooks{Drop: func([]bus.DropInfo) { sleep("hook") }}}
				bustest.Run(t, c, func(t *testing.T, b *bus.Bus) {
					s := bustest.Stage(t, b, "work", bus.StageConfig{}, func(context.Context, *bus.Envelope) error {
						sleep("handler")
						return bus.Discard("for the hook")
					})
					bustest.Start(t, b)
					require.NoError(t, s.TryPublish(&bus.Envelope{OnDone: func(bus.Result) { sleep("callback") }}))
					synctest.Wait()
					require.ErrorIs(t, b.Close(), bus.ErrNotDrained)
				})
				require.True(t, woke)
			})
		}
	}
}

func TestAnOpenGateLetsNobodyThroughWhoseContextIsOver(t *testing.T) {
	gate := bustest.NewGate()
	gate.Open()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for range 64 { // a select would toss a coin
		require.ErrorIs(t, gate.Wait(ctx), context.Canceled)
	}
	require.Equal(t, 64, gate.Passed())
}

// failing is a test whose failure is expected.
type failing struct {
	testing.TB

	text string
}

func (f *failing) Fatalf(format string, args ...any) {
	f.text = fmt.Sprintf(format, args...)
	runtime.Goexit()
}

func TestDrainFailsTheTestThatHasLeftAGateClosed(t *testing.T) {
	for _, c := range []bus.Config{{}, {Shards: 4, Stall: time.Minute}} {
		bustest.Run(t, c, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "work", bus.StageConfig{}, bustest.NewGate().Handler(nil))
			bustest.Start(t, b)
			require.NoError(t, s.TryPublish(&bus.Envelope{}))
			f, began := &failing{TB: t}, time.Now()
			var wg sync.WaitGroup
			wg.Go(func() { bustest.Drain(f, b) })
			wg.Wait()
			require.Contains(t, f.text, "nothing has moved")
			require.Contains(t, f.text, `stuck: stage "work"`)
			require.InDelta(t, 24, time.Since(began).Hours(), 1, "on shards each day takes real time")
		})
	}
}

func TestDrainWaitsAsLongAsWorkGoesOnOrIsDue(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "work", bus.StageConfig{}, func(context.Context, *bus.Envelope) error {
			time.Sleep(23 * time.Hour)
			return nil
		})
		bustest.Start(t, b)
		for range 4 {
			_, err := s.PublishAfter(t.Context(), 100*time.Hour, &bus.Envelope{})
			require.NoError(t, err)
		}
		require.EqualValues(t, 4, bustest.Drain(t, b).Stats.Completed)
	})
}

func TestDrainWaitsAsLongAsCallbacksGoOn(t *testing.T) {
	for _, c := range []bus.Config{{}, {Shards: 4}} {
		bustest.Run(t, c, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "work", bus.StageConfig{}, func(context.Context, *bus.Envelope) error { return nil })
			bustest.Start(t, b)
			for range 100 {
				require.NoError(t, s.TryPublish(&bus.Envelope{OnDone: func(bus.Result) { time.Sleep(30 * time.Minute) }}))
			}
			require.EqualValues(t, 100, bustest.Drain(t, b).Stats.CallbacksBegun)
		})
	}
}

func TestDrainWaitsForTheEndOfATimedSuspension(t *testing.T) {
	for _, c := range []bus.Config{{}, {Shards: 4}} {
		bustest.Run(t, c, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "work", bus.StageConfig{}, func(context.Context, *bus.Envelope) error { return nil })
			bustest.Start(t, b)
			s.Suspend(bus.Hold{For: 100 * time.Hour})
			require.NoError(t, s.TryPublish(&bus.Envelope{}))
			require.EqualValues(t, 1, bustest.Drain(t, b).Stats.Completed)
		})
	}
}

func TestDrainGivesUpOnASuspensionThatIsRenewedForEver(t *testing.T) {
	for _, c := range []bus.Config{{}, {Shards: 4}} {
		bustest.Run(t, c, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "work", bus.StageConfig{}, func(context.Context, *bus.Envelope) error { return nil })
			bustest.Start(t, b)
			s.Suspend(bus.Hold{For: 2 * time.Hour})
			require.NoError(t, s.TryPublish(&bus.Envelope{}))
			f := &failing{TB: t}
			var wg sync.WaitGroup
			wg.Go(func() { bustest.Drain(f, b) })
			for i := 0; i < 1000 && b.Phase() != "closed"; i++ { // long enough for ever
				time.Sleep(time.Hour)
				s.Suspend(bus.Hold{For: 2 * time.Hour})
			}
			wg.Wait()
			require.Contains(t, f.text, "nothing has moved")
		})
	}
}

// Virtual time is not free: on shards a handler behind a gate is looked at all the while, and years of that never end.
func TestDrainDoesNotSitOutASuspensionThatWasLifted(t *testing.T) {
	const day = 24 * time.Hour
	for _, c := range []bus.Config{{}, {Shards: 4}} {
		bustest.Run(t, c, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "work", bus.StageConfig{}, func(context.Context, *bus.Envelope) error { return nil })
			bustest.Start(t, b)
			s.Suspend(bus.Hold{By: "for good"})
			s.Suspend(bus.Hold{For: 1000 * day})
			require.NoError(t, s.TryPublish(&bus.Envelope{}))
			f := &failing{TB: t}
			var wg sync.WaitGroup
			wg.Go(func() { bustest.Drain(f, b) })
			time.Sleep(10*day + time.Hour)
			require.Equal(t, "draining", b.Phase())
			s.Resume("")
			lifted := time.Now()
			wg.Wait()
			require.Less(t, time.Since(lifted), 2*day)
			require.Contains(t, f.text, "nothing has moved")
		})
	}
}

// Nor do the years of what is held or delayed beside that handler. Stall only makes the test cheap.
func TestDrainGivesUpOnACallThatStandsOnShardsWhateverElseWaits(t *testing.T) {
	const day = 24 * time.Hour
	for _, delayed := range []bool{false, true} {
		bustest.Run(t, bus.Config{Shards: 4, Stall: time.Hour}, func(t *testing.T, b *bus.Bus) {
			gate := bustest.NewGate()
			defer gate.Open()
			gated := bustest.Stage(t, b, "gated", bus.StageConfig{}, gate.Handler(nil))
			s := bustest.Stage(t, b, "work", bus.StageConfig{}, func(context.Context, *bus.Envelope) error { return nil })
			bustest.Start(t, b)
			require.NoError(t, gated.TryPublish(&bus.Envelope{}))
			if delayed {
				_, err := s.PublishAfter(t.Context(), 100*day, &bus.Envelope{})
				require.NoError(t, err)
			} else {
				s.Suspend(bus.Hold{For: 100 * day})
				require.NoError(t, s.TryPublish(&bus.Envelope{}))
			}
			f, began := &failing{TB: t}, time.Now()
			var wg sync.WaitGroup
			wg.Go(func() { bustest.Drain(f, b) })
			wg.Wait()
			require.Contains(t, f.text, "nothing has moved")
			require.Contains(t, f.text, `stuck: stage "gated"`)
			require.Greater(t, time.Since(began), 7*day)
			require.Less(t, time.Since(began), 9*day)
		})
	}
}
