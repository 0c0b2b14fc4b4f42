package bus_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// callFromHandler publishes to a stage whose handler calls one that takes a minute, and
// returns how that call has ended within an hour.
func callFromHandler(t *testing.T, b *bus.Bus) (took time.Duration, err error) {
	t.Helper()
	c := bus.StageConfig{Blocking: true, Concurrency: 2}
	inner := bustest.Stage(t, b, "inner", c, func(context.Context, *bus.Envelope) error {
		time.Sleep(time.Minute)
		return nil
	})
	outer := bustest.Stage(t, b, "outer", c, func(ctx context.Context, e *bus.Envelope) error {
		if e.Payload == nil {
			return nil
		}
		began := time.Now()
		_, err = inner.Call(ctx, &bus.Envelope{})
		took = time.Since(began)
		return nil
	})
	bustest.Start(t, b)
	require.NoError(t, outer.TryPublish(&bus.Envelope{Payload: "call"}))
	time.Sleep(time.Second)
	require.NoError(t, outer.TryPublish(&bus.Envelope{})) // it waits for the limit, too
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	r, ended := b.Shutdown(ctx)
	require.NoError(t, ended)
	require.EqualValues(t, 3, r.Stats.Completed)
	return took, err
}

func TestCallOfTheOnlyWorkerEnds(t *testing.T) {
	for _, shards := range []int{0, 4} {
		t.Run(fmt.Sprint(shards), func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: shards, MaxHandlers: 1}, func(t *testing.T, b *bus.Bus) {
				took, err := callFromHandler(t, b)
				require.ErrorIs(t, err, context.DeadlineExceeded)
				require.ErrorContains(t, err, "MaxHandlers")
				require.Equal(t, 5*time.Second, took)
			})
		})
	}
}

func TestCallUnderMaxHandlersWaitsForWhatRuns(t *testing.T) {
	for _, shards := range []int{0, 4} {
		t.Run(fmt.Sprint(shards), func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: shards, MaxHandlers: 2}, func(t *testing.T, b *bus.Bus) {
				took, err := callFromHandler(t, b)
				require.NoError(t, err)
				require.Equal(t, time.Minute, took)
			})
		})
	}
}

// callOwnStage has a handler of "s" call with e, for which it takes a minute, and returns how that has ended.
func callOwnStage(t *testing.T, b *bus.Bus, c bus.StageConfig, at string, e bus.Envelope) (took time.Duration, err error) {
	t.Helper()
	bustest.Stage(t, b, "before", bus.StageConfig{Blocking: true}, ack)
	s := bustest.Stage(t, b, "s", c, func(ctx context.Context, got *bus.Envelope) error {
		if got.Payload == nil {
			time.Sleep(time.Minute)
			return nil
		}
		began := time.Now()
		to, _ := b.Lookup(at)
		_, err = to.Call(ctx, &e)
		took = time.Since(began)
		return nil
	})
	bustest.Start(t, b)
	require.NoError(t, s.TryPublish(&bus.Envelope{Key: "k", Payload: "call"}))
	time.Sleep(time.Hour)
	require.EqualValues(t, 2, bustest.RequireBalanced(t, b).Completed)
	return took, err
}

func TestCallThatWaitsForItsOwnHandlerEnds(t *testing.T) {
	for name, tc := range map[string]struct {
		c  bus.StageConfig
		at string
		e  bus.Envelope
	}{
		"its place":           {bus.StageConfig{Concurrency: 1}, "s", bus.Envelope{}},
		"its place, blocking": {bus.StageConfig{Concurrency: 1, Blocking: true}, "s", bus.Envelope{}},
		"its place, by a hop": {bus.StageConfig{Concurrency: 1, Blocking: true}, "before", bus.Envelope{Slip: bus.Via("s")}},
		"its key":             {bus.StageConfig{Concurrency: 8, Blocking: true, Order: bus.ByKey}, "s", bus.Envelope{Key: "k"}},
		"its order":           {bus.StageConfig{Concurrency: 8, Order: bus.InOrder}, "s", bus.Envelope{}},
	} {
		for _, shards := range []int{0, 4} {
			t.Run(fmt.Sprint(name, "/", shards), func(t *testing.T) {
				bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
					took, err := callOwnStage(t, b, tc.c, tc.at, tc.e)
					require.ErrorIs(t, err, context.DeadlineExceeded)
					require.ErrorContains(t, err, "its own stage")
					require.Equal(t, 5*time.Second, took)
				})
			})
		}
	}
}

func TestCallToTheOwnStageWaitsForAnotherHandler(t *testing.T) {
	for _, shards := range []int{0, 4} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			took, err := callOwnStage(t, b, bus.StageConfig{Concurrency: 2, Blocking: true}, "s", bus.Envelope{})
			require.NoError(t, err)
			require.Equal(t, time.Minute, took)
		})
	}
}

// Others of its handlers get on, so the envelope has its turn in the end.
func TestCallToTheOwnStageWaitsBehindABacklog(t *testing.T) {
	for _, shards := range []int{0, 1, 2, 4} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			err := context.Canceled
			var s *bus.Stage
			s = bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: 2, Blocking: true}, func(ctx context.Context, e *bus.Envelope) error {
				time.Sleep(time.Second)
				if e.Payload != nil {
					_, err = s.Call(ctx, &bus.Envelope{})
				}
				return nil
			})
			bustest.Start(t, b)
			require.NoError(t, s.TryPublish(&bus.Envelope{Payload: "call"}))
			for range 60 {
				require.NoError(t, s.TryPublish(&bus.Envelope{}))
			}
			time.Sleep(time.Hour)
			require.EqualValues(t, 62, bustest.RequireBalanced(t, b).Completed)
			require.NoError(t, err)
		})
	}
}

// callRound has the handlers of n stages call the next one, and the last one the first, for which it then takes a minute.
// It returns the errors of these calls.
func callRound(t *testing.T, b *bus.Bus, n int, c bus.StageConfig) []error {
	t.Helper()
	stages, errs := make([]*bus.Stage, n), make([]error, n)
	for i := range n {
		stages[i] = bustest.Stage(t, b, fmt.Sprint("s", i), c, func(ctx context.Context, e *bus.Envelope) error {
			if e.Payload == n {
				time.Sleep(time.Minute)
				return nil
			}
			_, errs[i] = stages[(i+1)%n].Call(ctx, &bus.Envelope{Key: e.Key, Payload: i + 1})
			return nil
		})
	}
	key := ""
	if c.Order == bus.ByKey {
		key = "k"
	}
	require.NoError(t, stages[0].TryPublish(&bus.Envelope{Key: key}))
	time.Sleep(time.Hour)
	require.EqualValues(t, n+1, bustest.RequireBalanced(t, b).Completed)
	return errs
}

func TestCallsInARingEnd(t *testing.T) {
	for name, c := range map[string]bus.StageConfig{
		"a place": {Concurrency: 1, Blocking: true},
		"a key":   {Concurrency: 8, Blocking: true, Order: bus.ByKey},
	} {
		for _, shards := range []int{0, 4} {
			for _, n := range []int{2, 5} {
				onShards(t, fmt.Sprint(name, "/", shards, "/", n), shards, func(t *testing.T, b *bus.Bus) {
					errs := callRound(t, b, n, c)
					require.ErrorIs(t, errs[n-1], context.DeadlineExceeded)
					require.ErrorContains(t, errs[n-1], `handlers of stage "s0"`)
					require.NoError(t, errors.Join(errs[:n-1]...), "one is enough")
				})
			}
		}
	}
}

func TestCallsInARingWaitWhileItHasRoom(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		require.NoError(t, errors.Join(callRound(t, b, 3, bus.StageConfig{Concurrency: 2, Blocking: true})...))
	})
}

// With shards a handler that began without a limit does not count against it, and is in nobody's way.
func TestCallSeesMaxHandlersThatIsSetWhileItWaits(t *testing.T) {
	onShards(t, "unsharded", 0, func(t *testing.T, b *bus.Bus) {
		var err error
		c := bus.StageConfig{Concurrency: 1, Blocking: true}
		inner := bustest.Stage(t, b, "inner", c, ack)
		outer := bustest.Stage(t, b, "outer", c, func(ctx context.Context, _ *bus.Envelope) error {
			_, err = inner.Call(ctx, &bus.Envelope{})
			return nil
		})
		inner.Suspend(bus.Hold{For: time.Minute})
		require.NoError(t, outer.TryPublish(&bus.Envelope{}))
		time.Sleep(time.Second)
		require.NoError(t, b.Tune(func(c *bus.Config) { c.MaxHandlers = 1 }))
		time.Sleep(time.Hour)
		require.EqualValues(t, 2, bustest.RequireBalanced(t, b).Completed)
		require.ErrorContains(t, err, "MaxHandlers")
	})
}

func TestShutdownWithAHandlersContextEndsAfterTheGrace(t *testing.T) {
	bustest.Run(t, bus.Config{Grace: time.Minute}, func(t *testing.T, b *bus.Bus) {
		var report bus.Report
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(ctx context.Context, _ *bus.Envelope) (err error) {
			report, err = b.Shutdown(ctx)
			return err
		})
		bustest.Start(t, b)
		require.NoError(t, s.TryPublish(&bus.Envelope{}))
		synctest.Sleep(time.Hour)
		require.Equal(t, time.Minute, report.Took)
		require.Len(t, report.Stuck, 1)
	})
}

func TestShutdownFromInsideWithAnotherContextEndsAfterTheGrace(t *testing.T) {
	for _, from := range []string{"handler", "callback", "drop hook", "letter hook"} {
		for _, shards := range []int{0, 4} {
			t.Run(fmt.Sprint(from, "/", shards), func(t *testing.T) {
				var shutDown func(where string)
				hooks := bus.Hooks{
					Drop:       func([]bus.DropInfo) { shutDown("drop hook") },
					DeadLetter: func(bus.LetterInfo) { shutDown("letter hook") },
				}
				bustest.Run(t, bus.Config{Shards: shards, Grace: time.Minute, Hooks: hooks}, func(t *testing.T, b *bus.Bus) {
					ended := make(chan error, 1)
					shutDown = func(where string) {
						if where == from {
							_, err := b.Shutdown(context.Background())
							ended <- err
						}
					}
					s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error {
						shutDown("handler")
						return map[string]error{"drop hook": bus.Discard(""), "letter hook": errFails}[from]
					})
					bustest.Start(t, b)
					require.NoError(t, s.TryPublish(&bus.Envelope{OnDone: func(bus.Result) { shutDown("callback") }}))
					time.Sleep(59 * time.Second)
					require.Empty(t, ended)
					time.Sleep(5 * time.Second)
					require.Len(t, ended, 1)
					require.ErrorIs(t, <-ended, bus.ErrNotDrained)
				})
			})
		}
	}
}

func TestShutdownThatAHandlerLeavesToAGoroutineHasNoLimit(t *testing.T) {
	bustest.Run(t, bus.Config{Grace: time.Second}, func(t *testing.T, b *bus.Bus) {
		ended := make(chan error)
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error {
			go func() {
				_, err := b.Shutdown(context.Background())
				ended <- err
			}()
			time.Sleep(time.Hour)
			return nil
		})
		bustest.Start(t, b)
		require.NoError(t, s.TryPublish(&bus.Envelope{}))
		require.NoError(t, <-ended)
	})
}

// A handler that has left the Call to a goroutine, and has returned, is in the way of nothing.
func TestCallThatOutlivesItsHandlerWaits(t *testing.T) {
	for name, most := range map[string]int{"other": 1, "s": 0} {
		for _, shards := range []int{0, 4} {
			t.Run(fmt.Sprint(name, "/", shards), func(t *testing.T) {
				bustest.Run(t, bus.Config{Shards: shards, MaxHandlers: most}, func(t *testing.T, b *bus.Bus) {
					called := make(chan error, 1)
					h := func(ctx context.Context, e *bus.Envelope) error {
						if to, ok := e.Payload.(*bus.Stage); ok {
							go func() {
								_, err := to.Call(context.WithoutCancel(ctx), &bus.Envelope{})
								called <- err
							}()
						}
						time.Sleep(time.Second)
						return nil
					}
					c := bus.StageConfig{Concurrency: 1, Blocking: true}
					s := bustest.Stage(t, b, "s", c, h)
					bustest.Stage(t, b, "other", c, h)
					bustest.Start(t, b)
					to, _ := b.Lookup(name)
					require.NoError(t, s.TryPublish(&bus.Envelope{Payload: to}))
					for range 20 {
						require.NoError(t, to.TryPublish(&bus.Envelope{}))
						require.NoError(t, s.TryPublish(&bus.Envelope{}))
					}
					time.Sleep(time.Hour)
					require.NoError(t, <-called)
					require.EqualValues(t, 42, bustest.RequireBalanced(t, b).Completed)
				})
			})
		}
	}
}

// The stage that is called does not ask for the shard: it has it, and has gone along with the hop.
func TestCallBackToTheStageBeforeOnAPinnedShardEnds(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 1, Pin: pinAnywhere}, func(t *testing.T, b *bus.Bus) {
		var took time.Duration
		var err error
		before := bustest.Stage(t, b, "before", bus.StageConfig{}, ack)
		bustest.Stage(t, b, "s", bus.StageConfig{}, func(ctx context.Context, _ *bus.Envelope) error {
			began := time.Now()
			_, err = before.Call(ctx, &bus.Envelope{})
			took = time.Since(began)
			return nil
		})
		bustest.Start(t, b)
		require.NoError(t, before.TryPublish(&bus.Envelope{Slip: bus.Via("s")}))
		time.Sleep(time.Hour)
		require.EqualValues(t, 2, bustest.RequireBalanced(t, b).Completed)
		require.ErrorContains(t, err, "holds up its shard")
		require.Equal(t, 5*time.Second, took)
	})
}

// The thief has gone along with a hop, so it is as held up as the handler there.
func TestCallsOfAHandlerAndBehindItsThiefEnd(t *testing.T) {
	for _, keys := range []string{"ab", "ac", "ad", "ba", "ca", "da"} { // in some the first is of the shard of "before", and the second is not
		key, next := keys[:1], keys[1:]
		onShards(t, keys, 2, func(t *testing.T, b *bus.Bus) {
			before := bustest.Stage(t, b, "before", bus.StageConfig{Concurrency: 1, Blocking: true}, ack)
			var s *bus.Stage
			s = bustest.Stage(t, b, "s", bus.StageConfig{}, func(ctx context.Context, e *bus.Envelope) error {
				time.Sleep(time.Second)
				if e.Slip.Len() > 0 {
					e.Rekey(next)
				} else if e.Payload != nil {
					_, _ = s.Call(ctx, &bus.Envelope{Key: key})
				}
				return nil
			})
			require.NoError(t, s.TryPublish(&bus.Envelope{Key: key, Payload: "call"}))
			time.Sleep(500 * time.Millisecond)
			require.NoError(t, before.TryPublish(&bus.Envelope{Payload: "call", Slip: bus.Via("s", "s")}))
			time.Sleep(time.Hour)
			require.EqualValues(t, 4, bustest.RequireBalanced(t, b).Completed)
		})
	}
}

// The stage that is called has another shard by now, and its only handler has gone along with the hop.
func TestCallBackToTheStageBeforeThatHasMovedEnds(t *testing.T) {
	callBackAfterMove(t, bus.Config{Shards: 2}, nil)
	callBackAfterMove(t, bus.Config{Shards: 2, Pin: pinAnywhere}, context.DeadlineExceeded)
}

func callBackAfterMove(t *testing.T, c bus.Config, want error) {
	t.Helper()
	bustest.Run(t, c, func(t *testing.T, b *bus.Bus) {
		bustest.Start(t, b)
		var err error
		bustest.Stage(t, b, "first", bus.StageConfig{Concurrency: 1}, ack)
		before := bustest.Stage(t, b, "before", bus.StageConfig{Concurrency: 1}, ack)
		bustest.Stage(t, b, "s", bus.StageConfig{}, func(ctx context.Context, _ *bus.Envelope) error {
			time.Sleep(2 * time.Second)
			_, err = before.Call(ctx, &bus.Envelope{})
			return nil
		})
		require.NoError(t, before.TryPublish(&bus.Envelope{Slip: bus.Via("s")}))
		time.Sleep(time.Second)
		require.NoError(t, b.Tune(func(c *bus.Config) { c.Shards = 1 }))
		time.Sleep(time.Hour)
		require.EqualValues(t, 2, bustest.RequireBalanced(t, b).Completed)
		require.ErrorIs(t, err, want)
	})
}

func TestCallOfASubscriberThatWaitsForItsOwnCopyEnds(t *testing.T) {
	for _, at := range []string{"topic", "before"} {
		for _, shards := range []int{0, 4} {
			bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
				var err error
				bustest.Stage(t, b, "before", bus.StageConfig{}, ack)
				topic := must(b.Stage("topic", bus.StageConfig{Delivery: bus.PubSub}))
				inner := must(topic.Subscribe("inner", bus.StageConfig{Delivery: bus.PubSub}, bus.LagWait, nil))
				must(inner.Subscribe("s", bus.StageConfig{Concurrency: 1, Blocking: true}, bus.LagWait, func(ctx context.Context, got *bus.Envelope) error {
					if got.Payload != nil {
						e := &bus.Envelope{}
						if at == "before" {
							e.Push("topic")
						}
						to, _ := b.Lookup(at)
						_, err = to.Call(ctx, e)
					}
					return nil
				}))
				bustest.Start(t, b)
				require.NoError(t, topic.TryPublish(&bus.Envelope{Payload: "call"}))
				time.Sleep(time.Hour)
				require.EqualValues(t, 2, bustest.RequireBalanced(t, b).Completed)
				require.ErrorContains(t, err, "its own stage")
			})
		}
	}
}

// Nobody knows when the Call is made that its envelope will come to a stage that waits for it.
func TestCallsInARingThatANewSlipClosesEnd(t *testing.T) {
	c := bus.StageConfig{Concurrency: 1, Blocking: true}
	for name, ring := range map[string]func(t *testing.T, b *bus.Bus, s *bus.Stage, failed chan<- error){
		"a handler": func(t *testing.T, b *bus.Bus, _ *bus.Stage, _ chan<- error) {
			t.Helper()
			bustest.Stage(t, b, "called", c, pushesTo("s"))
		},
		"late, at its second stage": func(t *testing.T, b *bus.Bus, _ *bus.Stage, _ chan<- error) {
			t.Helper()
			bustest.Stage(t, b, "called", c, pushesTo("second"))
			bustest.Stage(t, b, "second", c, func(_ context.Context, e *bus.Envelope) error {
				time.Sleep(11 * time.Second)
				e.Push("s")
				return nil
			})
		},
		"a consumer": func(t *testing.T, b *bus.Bus, _ *bus.Stage, _ chan<- error) {
			t.Helper()
			called := bustest.Stage(t, b, "called", bus.StageConfig{Pull: true}, nil)
			go func() {
				l := must(called.Receive(t.Context()))
				l.Envelope().Push("s")
				_ = l.Ack()
			}()
		},
		"a handler that replaces the slip": func(t *testing.T, b *bus.Bus, _ *bus.Stage, _ chan<- error) {
			t.Helper()
			bustest.Stage(t, b, "called", c, func(_ context.Context, e *bus.Envelope) error {
				e.Slip = bus.Via("s")
				return nil
			})
		},
		"a consumer that replaces the slip": func(t *testing.T, b *bus.Bus, _ *bus.Stage, _ chan<- error) {
			t.Helper()
			called := bustest.Stage(t, b, "called", bus.StageConfig{Pull: true}, nil)
			go func() {
				l := must(called.Receive(t.Context()))
				l.Envelope().Slip = bus.Via("s")
				_ = l.Ack()
			}()
		},
		"to one that pushes on and calls back": func(t *testing.T, b *bus.Bus, s *bus.Stage, failed chan<- error) {
			t.Helper()
			bustest.Stage(t, b, "called", c, pushesTo("second"))
			bustest.Stage(t, b, "third", c, ack)
			bustest.Stage(t, b, "second", c, func(ctx context.Context, e *bus.Envelope) error {
				e.Push("third")
				if _, err := s.Call(ctx, &bus.Envelope{}); err != nil {
					failed <- err
				}
				return nil
			})
		},
	} {
		for _, shards := range []int{0, 4} {
			onShards(t, fmt.Sprint(name, "/", shards), shards, func(t *testing.T, b *bus.Bus) {
				failed := make(chan error, 2)
				s := bustest.Stage(t, b, "s", c, callsOnce(b, failed))
				ring(t, b, s, failed)
				require.NoError(t, s.TryPublish(&bus.Envelope{Payload: "call"}))
				time.Sleep(21 * time.Second)
				require.Len(t, failed, 1)
				require.ErrorIs(t, <-failed, context.DeadlineExceeded)
				require.Zero(t, bustest.RequireBalanced(t, b).Pending)
			})
		}
	}
}

// callsOnce is a handler that calls the stage "called" for an envelope with a payload.
func callsOnce(b *bus.Bus, failed chan<- error) bus.Handler {
	return func(ctx context.Context, e *bus.Envelope) error {
		if to, _ := b.Lookup("called"); e.Payload != nil {
			if _, err := to.Call(ctx, &bus.Envelope{}); err != nil {
				failed <- err
			}
		}
		return nil
	}
}

func TestCallThatIsPushedElsewhereWaits(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		c, failed := bus.StageConfig{Concurrency: 1, Blocking: true}, make(chan error, 2)
		s := bustest.Stage(t, b, "s", c, callsOnce(b, failed))
		bustest.Stage(t, b, "called", c, pushesTo("slow"))
		bustest.Stage(t, b, "slow", c, ack).Suspend(bus.Hold{For: time.Minute})
		for range 2 {
			require.NoError(t, s.TryPublish(&bus.Envelope{Payload: "call"}))
		}
		time.Sleep(time.Hour)
		require.Empty(t, failed)
		require.EqualValues(t, 4, bustest.RequireBalanced(t, b).Completed)
	})
}

// The slip is that of the calling handler's own envelope, which has that handler's stage behind it.
func TestCallThatGetsTheRestOfAnotherSlipWaits(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		c := bus.StageConfig{Concurrency: 1, Blocking: true}
		called := bustest.Stage(t, b, "called", c, bus.Typed(func(_ context.Context, rest bus.Slip, e *bus.Envelope) error {
			e.Slip = rest
			return nil
		}))
		bustest.Stage(t, b, "s", c, func(ctx context.Context, e *bus.Envelope) error {
			return callStage(called, ctx, &bus.Envelope{Payload: e.Slip})
		})
		bustest.Stage(t, b, "slow", c, ack).Suspend(bus.Hold{For: time.Minute})
		first := bustest.Stage(t, b, "first", c, ack)
		for range 2 {
			require.NoError(t, first.TryPublish(&bus.Envelope{Slip: bus.Via("s", "slow")}))
		}
		time.Sleep(time.Hour)
		require.EqualValues(t, 4, bustest.RequireBalanced(t, b).Completed)
	})
}

func pushesTo(stages ...string) bus.Handler {
	return func(_ context.Context, e *bus.Envelope) error {
		e.Push(stages...)
		return nil
	}
}

// The bus cannot tell a handler that waits for a lock from one that works, so no Call is ended for it.
func TestCallsUnderALockThatALoweredMaxHandlersHoldsUpGoOn(t *testing.T) {
	for name, timeout := range map[string]time.Duration{"when it is raised": 0, "after the HandlerTimeout": 2 * time.Hour} {
		t.Run(name, func(t *testing.T) {
			inBothModes(t, func(t *testing.T, b *bus.Bus) {
				callee, lock := bustest.Stage(t, b, "callee", bus.StageConfig{Blocking: true}, ack), make(chan struct{}, 1)
				c := bus.StageConfig{Concurrency: 4, Blocking: true, HandlerTimeout: timeout}
				s := bustest.Stage(t, b, "s", c, func(ctx context.Context, _ *bus.Envelope) error {
					time.Sleep(time.Second)
					lock <- struct{}{}
					defer func() { <-lock }()
					_, err := callee.Call(ctx, &bus.Envelope{})
					return err
				})
				for range 4 {
					require.NoError(t, s.TryPublish(&bus.Envelope{}))
				}
				synctest.Wait()
				require.NoError(t, b.Tune(func(c *bus.Config) { c.MaxHandlers = 2 }))
				time.Sleep(time.Hour)
				require.Len(t, s.InFlight(), 4)
				if timeout == 0 {
					require.NoError(t, b.Tune(func(c *bus.Config) { c.MaxHandlers = 5 }))
				}
				bustest.Drain(t, b)
			})
		})
	}
}
