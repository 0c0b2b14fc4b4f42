package bus_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/reason"
)

// holder is what a bus and a stage have in common here.
type holder interface {
	Resume(by string) bool
	Holds() []bus.Hold
}

// bothHolders runs f for the bus's admission and for a stage; held says
// whether it is kept from its work.
func bothHolders(t *testing.T, f func(t *testing.T, h holder, hold func(bus.Hold), held func() bool)) {
	t.Helper()
	run := func(name string, pick func(b *bus.Bus, s *bus.Stage) (holder, func(bus.Hold), func() bool)) {
		t.Run(name, func(t *testing.T) {
			bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
				s := bustest.Stage(t, b, "s", bus.StageConfig{}, acknowledge)
				bustest.Start(t, b)
				h, hold, held := pick(b, s)
				f(t, h, hold, held)
			})
		})
	}
	run("bus", func(b *bus.Bus, s *bus.Stage) (holder, func(bus.Hold), func() bool) {
		return b, b.Pause, func() bool {
			err := s.TryPublish(&bus.Envelope{})
			if err != nil {
				require.ErrorIs(t, err, bus.ErrPaused)
			}
			synctest.Wait()
			return err != nil
		}
	})
	run("stage", func(b *bus.Bus, s *bus.Stage) (holder, func(bus.Hold), func() bool) {
		return s, s.Suspend, func() bool {
			before := readStage(s)
			require.NoError(t, s.TryPublish(&bus.Envelope{}))
			synctest.Wait()
			st := readStage(s)
			require.Equal(t, st.Suspended, st.Completed == before.Completed)
			return st.Suspended
		}
	})
}

func TestHoldsOfSeveralHolders(t *testing.T) {
	bothHolders(t, func(t *testing.T, h holder, hold func(bus.Hold), held func() bool) {
		require.Empty(t, h.Holds())
		require.False(t, held())
		since := time.Now()
		hold(bus.Hold{Why: "release"})
		time.Sleep(time.Minute)
		hold(bus.Hold{By: "shedder", Why: "too much", For: time.Hour})
		list := h.Holds()
		require.Len(t, list, 2)
		for i := range list {
			require.WithinDuration(t, since.Add(time.Duration(i)*time.Minute), list[i].Since, 0)
			list[i].Since = time.Time{}
		}
		require.WithinDuration(t, since.Add(time.Hour+time.Minute), list[1].Until, 0)
		list[1].Until = time.Time{}
		require.Equal(t, []bus.Hold{
			{By: "operator", Why: "release"},
			{By: "shedder", Why: "too much", For: time.Hour},
		}, list)
		require.True(t, held())
		require.False(t, h.Resume("nobody"))
		require.True(t, h.Resume("shedder"))
		require.False(t, h.Resume("shedder"))
		require.True(t, held(), "what an operator holds, nobody else resumes")
		require.True(t, h.Resume(""))
		require.False(t, held())
		require.Empty(t, h.Holds())
	})
}

func TestHoldEndsByItself(t *testing.T) {
	bothHolders(t, func(t *testing.T, h holder, hold func(bus.Hold), held func() bool) {
		hold(bus.Hold{By: "timed", For: time.Minute})
		time.Sleep(time.Minute - 1)
		require.True(t, held())
		synctest.Sleep(1)
		require.False(t, held())
		require.Empty(t, h.Holds())
		require.False(t, h.Resume("timed"))

		hold(bus.Hold{})
		hold(bus.Hold{By: "timed", For: time.Minute})
		synctest.Sleep(time.Hour)
		require.Len(t, h.Holds(), 1)
		require.True(t, held(), "a manual hold outlives the timed one")
		require.True(t, h.Resume("operator"))
	})
}

func TestHoldIsReplacedByItsHolder(t *testing.T) {
	bothHolders(t, func(t *testing.T, h holder, hold func(bus.Hold), held func() bool) {
		hold(bus.Hold{For: time.Minute, Why: "first"})
		hold(bus.Hold{For: time.Hour, Why: "longer"})
		require.Len(t, h.Holds(), 1)
		require.Equal(t, "longer", h.Holds()[0].Why)
		synctest.Sleep(time.Minute)
		require.True(t, held(), "the end of the first one is void")
		hold(bus.Hold{For: time.Second, Why: "shorter"})
		synctest.Sleep(time.Second)
		require.False(t, held())
		hold(bus.Hold{For: time.Minute})
		hold(bus.Hold{}) // for good
		synctest.Sleep(time.Hour)
		require.True(t, held())
		require.True(t, h.Resume(""))
		hold(bus.Hold{For: time.Minute}) // and the end of one that was resumed
		require.True(t, h.Resume(""))
		hold(bus.Hold{By: "other", For: 2 * time.Minute})
		synctest.Sleep(time.Minute)
		require.True(t, held())
		require.True(t, h.Resume("other"))
	})
}

func TestPauseAnswersWaiters(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		gate := bustest.NewGate()
		s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: 1}, gate.Handler(nil))
		bustest.Start(t, b)
		for range 2 {
			require.NoError(t, s.TryPublish(&bus.Envelope{Slip: bus.Via("s")}))
			synctest.Wait()
		}
		answers := make(chan error, 3)
		for range 3 {
			go func() { answers <- s.Publish(context.Background(), &bus.Envelope{}) }()
		}
		synctest.Wait()
		require.Empty(t, answers)
		b.Pause(bus.Hold{})
		for range 3 {
			require.ErrorIs(t, <-answers, bus.ErrPaused)
		}
		_, err := s.PublishAfter(t.Context(), time.Hour, &bus.Envelope{})
		require.ErrorIs(t, err, bus.ErrPaused)
		later := bustest.Stage(t, b, "later", bus.StageConfig{}, acknowledge)
		require.ErrorIs(t, later.TryPublish(&bus.Envelope{}), bus.ErrPaused, "a new stage is paused as well")
		gate.Open() // what was accepted goes on, hops included
		synctest.Wait()
		st := bustest.RequireBalanced(t, b)
		require.EqualValues(t, 2, st.Completed)
		require.EqualValues(t, 2, st.Stages[0].Hopped)
		require.EqualValues(t, 5, st.Refused[reason.Paused])
		require.True(t, b.Resume(""))
		require.NoError(t, later.TryPublish(&bus.Envelope{}))
	})
}

func TestSuspendedStageKeepsItsQueue(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		gate := bustest.NewGate()
		handled := 0
		s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: 5, Full: bus.Reject}, gate.Handler(func(context.Context, *bus.Envelope) error {
			handled++
			return nil
		}))
		bustest.Start(t, b)
		require.NoError(t, s.TryPublish(&bus.Envelope{}))
		synctest.Wait()
		s.Suspend(bus.Hold{})
		for range 5 {
			require.NoError(t, s.TryPublish(&bus.Envelope{}), "as long as there is room")
		}
		require.ErrorIs(t, s.TryPublish(&bus.Envelope{}), bus.ErrFull)
		gate.Open()
		synctest.Wait()
		require.Equal(t, 1, handled, "what ran goes on, nothing starts")
		st := bustest.RequireBalanced(t, b).Stages[0]
		require.Equal(t, 5, st.Depth)
		require.True(t, st.Suspended)
		s.Resume("")
		synctest.Wait()
		require.Equal(t, 6, handled)
	})
}

// A shutdown does not lift holds: what they keep is abandoned at its deadline.
func TestShutdownOfASuspendedStage(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, acknowledge)
		other := bustest.Stage(t, b, "other", bus.StageConfig{}, acknowledge)
		bustest.Start(t, b)
		s.Suspend(bus.Hold{})
		other.Suspend(bus.Hold{For: time.Second})
		require.NoError(t, s.TryPublish(&bus.Envelope{}))
		require.NoError(t, other.TryPublish(&bus.Envelope{}))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		r, err := b.Shutdown(ctx)
		require.ErrorIs(t, err, bus.ErrNotDrained)
		require.EqualValues(t, 1, r.Stats.Abandoned)
		require.EqualValues(t, 1, r.Stats.Completed)
		require.True(t, r.Stats.Stages[0].Suspended)
	})
}

func TestTheEndOfAShortHoldIsToldAfterItsBeginning(t *testing.T) {
	for _, shards := range []int{0, 2} {
		slow := bus.Hooks{State: func(i bus.StateInfo) {
			if i.State == "paused" || i.State == "suspended" {
				time.Sleep(time.Second)
			}
		}}
		bustest.Run(t, bus.Config{Shards: shards, Hooks: slow}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{}, acknowledge)
			bustest.Start(t, b)
			told := make(chan string, 4)
			defer b.WatchStates(func(i bus.StateInfo) { told <- i.State })()
			b.Pause(bus.Hold{For: time.Millisecond})
			require.Empty(t, b.Holds(), "it does not last longer for that")
			require.Equal(t, []string{"paused", "resumed"}, []string{<-told, <-told})
			s.Suspend(bus.Hold{For: -1})
			require.Equal(t, []string{"suspended", "resumed"}, []string{<-told, <-told})
		})
	}
}

// No call of the program waits for these, so it could not tell when its hook is done.
func TestClosedIsToldAfterWhatATimerHasChanged(t *testing.T) {
	for _, c := range []struct {
		state string
		begin func(*bus.Bus, *bus.Stage)
	}{
		{"resumed", func(b *bus.Bus, _ *bus.Stage) { b.Pause(bus.Hold{For: time.Millisecond}) }},
		{"resumed", func(_ *bus.Bus, s *bus.Stage) { s.Suspend(bus.Hold{For: time.Millisecond}) }},
		{"stalled", func(_ *bus.Bus, s *bus.Stage) { _ = s.TryPublish(&bus.Envelope{}) }},
	} {
		bustest.Run(t, bus.Config{Shards: 2, Stall: time.Millisecond}, func(t *testing.T, b *bus.Bus) {
			defer time.Sleep(time.Second) // after a failure the hook is still at work
			s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error {
				time.Sleep(10 * time.Millisecond)
				return nil
			})
			bustest.Start(t, b)
			told := make(chan string, 2)
			b.WatchStates(func(i bus.StateInfo) {
				if i.State == c.state {
					time.Sleep(100 * time.Millisecond)
				} else if i.State != "closed" {
					return
				}
				told <- i.State
			})
			c.begin(b, s)
			time.Sleep(20 * time.Millisecond)
			bustest.Drain(t, b)
			require.Len(t, told, 2)
			require.Equal(t, []string{c.state, "closed"}, []string{<-told, <-told})
		})
	}
}

// The timer waits for the hook, also for that of the beginning.
func TestAStateHookThatEndsTheBusDoesNotWaitForItsTimer(t *testing.T) {
	for _, state := range []string{"paused", "resumed"} {
		bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
			bustest.Start(t, b)
			var closed atomic.Bool
			took := make(chan time.Duration)
			b.WatchStates(func(i bus.StateInfo) {
				switch i.State {
				case "closed":
					closed.Store(true)
				case state:
					time.Sleep(2 * time.Millisecond)
					began := time.Now()
					_, _ = b.Shutdown(context.Background()) // Drain gets the same report
					took <- time.Since(began)
				}
			})
			go b.Pause(bus.Hold{For: time.Millisecond})
			require.Zero(t, <-took, state)
			require.True(t, closed.Load())
			bustest.Drain(t, b)
		})
	}
}

// The end of the hold may be due on a new shard while that is being made.
func TestAHoldEndsWhileShardsAreAdded(t *testing.T) {
	for range 100 {
		bustest.Run(t, bus.Config{Shards: 1}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{}, acknowledge)
			bustest.Start(t, b)
			s.Suspend(bus.Hold{For: time.Second})
			time.Sleep(time.Second)
			require.NoError(t, b.Tune(func(c *bus.Config) { c.Shards = 8 }))
			synctest.Wait()
			require.False(t, s.Resume(""), "a shard has stayed suspended")
			bustest.Drain(t, b)
		})
	}
}

// The last that the hooks are told must be what holds.
func TestTheEndOfAShortHoldIsNotToldAfterTheNextHasBegun(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, acknowledge)
		told := make(chan string, 4)
		for _, hold := range []func(bus.Hold){b.Pause, s.Suspend} {
			stop := b.WatchStates(func(i bus.StateInfo) {
				if told <- i.Why; i.Why == "short" {
					time.Sleep(time.Second)
					hold(bus.Hold{Why: "long"})
				}
			})
			hold(bus.Hold{Why: "short", For: time.Millisecond})
			synctest.Wait()
			stop()
			require.Len(t, told, 2)
			require.Equal(t, []string{"short", "long"}, []string{<-told, <-told})
		}
	})
}

func TestAStageIsResumedByItsLastHolder(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, acknowledge)
		s.Suspend(bus.Hold{By: "a"})
		s.Suspend(bus.Hold{By: "b"})
		var told []string
		defer b.WatchStates(func(i bus.StateInfo) { told = append(told, i.State+" by "+i.By) })()
		for _, by := range []string{"a", "nobody", "b"} {
			s.Resume(by)
		}
		require.Equal(t, []string{"resumed by b"}, told)
	})
}

// Whoever follows the states, such as a readiness probe, would else be left with the wrong one for good.
func TestTheLastStateToldIsTheCurrentOneIfAChangeOfHoldsOvertakesASlowHook(t *testing.T) {
	overtakes := map[string]func(hold func(bus.Hold), h holder) (held bool){
		"a resume its beginning": func(hold func(bus.Hold), h holder) bool {
			time.AfterFunc(time.Millisecond, func() { h.Resume("slow") })
			hold(bus.Hold{By: "slow"})
			return false
		},
		"a hold a resume": func(hold func(bus.Hold), h holder) bool {
			hold(bus.Hold{By: "slow"})
			time.AfterFunc(time.Millisecond, func() { hold(bus.Hold{}) })
			h.Resume("slow")
			return true
		},
		"a hold the end of a timed one": func(hold func(bus.Hold), _ holder) bool {
			time.AfterFunc(time.Minute+time.Millisecond, func() { hold(bus.Hold{}) })
			hold(bus.Hold{By: "slow", For: time.Minute})
			return true
		},
	}
	for name, overtake := range overtakes {
		t.Run(name, func(t *testing.T) {
			for _, shards := range []int{0, 2} {
				bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
					s := bustest.Stage(t, b, "s", bus.StageConfig{}, acknowledge)
					bustest.Start(t, b)
					var saysHeld, slowed atomic.Bool
					defer b.WatchStates(func(i bus.StateInfo) {
						held := i.State == "paused" || i.State == "suspended"
						if held == (name == "a resume its beginning") && i.By == "slow" && !slowed.Swap(true) {
							time.Sleep(time.Second)
						}
						saysHeld.Store(held)
					})()
					for h, hold := range map[holder]func(bus.Hold){b: b.Pause, s: s.Suspend} {
						slowed.Store(false)
						held := overtake(hold, h)
						time.Sleep(time.Hour)
						require.Equal(t, held, saysHeld.Load(), "%T", h)
						require.Equal(t, held, h.Resume(""))
					}
					bustest.Drain(t, b)
				})
			}
		})
	}
}

// On another goroutine the bus cannot tell that the hook is the caller.
func TestAShutdownThatAStateHookWaitsForEnds(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		bustest.Start(t, b)
		took := make(chan time.Duration)
		b.WatchStates(func(i bus.StateInfo) {
			if i.State == "resumed" {
				began := time.Now()
				var wg sync.WaitGroup
				wg.Go(func() { _, _ = b.Shutdown(context.Background()) }) // Drain gets the same report
				wg.Wait()
				took <- time.Since(began)
			}
		})
		b.Pause(bus.Hold{For: time.Millisecond})
		require.Equal(t, time.Second, <-took)
		bustest.Drain(t, b)
	})
}
