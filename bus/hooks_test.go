package bus_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/retry"
)

// dropLog keeps what a drop hook was told.
type dropLog struct {
	mu      sync.Mutex
	infos   []bus.DropInfo
	batches int
}

func (l *dropLog) hook(ds []bus.DropInfo) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.infos = append(l.infos, ds...)
	l.batches++
}

func TestDropHookIsToldEveryDrop(t *testing.T) {
	var l dropLog
	bustest.Run(t, bus.Config{Hooks: bus.Hooks{Drop: l.hook}}, func(t *testing.T, b *bus.Bus) {
		oldest := bustest.Stage(t, b, "oldest", bus.StageConfig{Capacity: 1, Full: bus.DropOldest, NoHandler: bus.NoHandlerHold}, nil)
		hold := bustest.Stage(t, b, "hold", bus.StageConfig{NoHandler: bus.NoHandlerHold}, nil)
		discard := bustest.Stage(t, b, "discard", bus.StageConfig{}, func(context.Context, *bus.Envelope) error { return bus.Discard("") })
		topic := bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub}, nil)
		gate := bustest.NewGate()
		_, err := topic.Subscribe("sub", bus.StageConfig{Capacity: 1}, bus.LagDrop, gate.Handler(nil))
		require.NoError(t, err)
		bustest.Start(t, b)
		require.NoError(t, oldest.TryPublish(&bus.Envelope{Payload: "evicted", Key: "k", Headers: []bus.Header{{Name: "a"}}}))
		require.NoError(t, oldest.TryPublish(&bus.Envelope{}))
		require.NoError(t, discard.TryPublish(&bus.Envelope{Payload: "discarded"}))
		e := bus.Envelope{Payload: "expired"}
		e.SetDeadline(time.Now().Add(time.Second))
		require.NoError(t, hold.TryPublish(&e))
		id, err := hold.PublishAfter(t.Context(), time.Hour, &bus.Envelope{Payload: "canceled"})
		require.NoError(t, err)
		require.True(t, hold.CancelDelayed(id))
		for range 3 {
			require.NoError(t, topic.TryPublish(&bus.Envelope{Payload: "lag"}))
			synctest.Wait()
		}
		time.Sleep(time.Second)
		require.NoError(t, hold.Handle(acknowledge))
		synctest.Wait()
		want := map[any]string{
			"evicted": "oldest evicted", "discarded": "discard discarded", "expired": "hold expired",
			"canceled": "hold canceled", "lag": "topic.sub lag",
		}
		require.Len(t, l.infos, len(want))
		for _, d := range l.infos {
			require.Equal(t, want[d.Envelope.Payload], d.Stage+" "+d.Reason.String())
			require.NotZero(t, d.Envelope.ID())
			if d.Reason == reason.Evicted {
				require.Equal(t, "k", d.Envelope.Key)
				require.Len(t, d.Envelope.Headers, 1)
			}
		}
		bustest.RequireBalanced(t, b)
		gate.Open()
		require.NoError(t, oldest.Handle(acknowledge))
	})
}

func TestDropHookGetsBatchesOffThePublisher(t *testing.T) {
	var l dropLog
	release := make(chan struct{})
	hook := func(ds []bus.DropInfo) {
		<-release
		l.hook(ds)
	}
	synctest.Test(t, func(t *testing.T) {
		release = make(chan struct{})
		b := bustest.New(t, bus.Config{Hooks: bus.Hooks{Drop: hook}})
		s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: 1, Full: bus.DropOldest, NoHandler: bus.NoHandlerHold}, nil)
		bustest.Start(t, b)
		for i := range 101 {
			require.NoError(t, s.TryPublish(&bus.Envelope{Payload: i}), "the hook holds up nobody")
			if i < 2 {
				synctest.Wait()
			}
		}
		close(release)
		synctest.Wait()
		require.Len(t, l.infos, 100)
		require.Equal(t, 2, l.batches, "what has come meanwhile comes together")
		for i := range l.infos {
			require.Equal(t, i, l.infos[i].Envelope.Payload, "in order")
		}
		require.NoError(t, s.Handle(acknowledge))
		bustest.Drain(t, b)
	})
}

// A hook may call back into the bus, whatever that does.
func TestHooksMayCallTheBus(t *testing.T) {
	var stage atomic.Pointer[bus.Stage]
	var lost atomic.Pointer[bus.Bus]
	var unbalanced, calls atomic.Int64
	look := func(still bool) { // still: nothing but the hook is moving
		b, s := lost.Load(), stage.Load()
		if b == nil {
			return
		}
		calls.Add(1)
		var st bus.Stats
		b.ReadStats(&st)
		if still && st.Check() != nil {
			unbalanced.Add(1)
		}
		s.InFlight()
		s.Delayed()
		b.Letters().List(bus.LetterFilter{})
	}
	hooks := bus.Hooks{
		Drop: func(ds []bus.DropInfo) {
			look(false)
			for range ds { // again, in another stage
				_ = lost.Load().Publish(context.Background(), "fine", &bus.Envelope{})
			}
		},
		DeadLetter: func(i bus.LetterInfo) {
			look(true)
			_ = stage.Load().TryPublish(&bus.Envelope{Payload: "after a letter"})
		},
		Panic: func(bus.PanicInfo) {
			look(true)
			stage.Load().Suspend(bus.Hold{By: "panic hook", For: time.Second})
		},
		State: func(bus.StateInfo) { look(false) },
	}
	bustest.Run(t, bus.Config{Hooks: hooks}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
			switch e.Payload {
			case "letter":
				return errFails
			case "drop":
				return bus.Discard("")
			case "panic":
				panic("handler")
			}
			return nil
		})
		bustest.Stage(t, b, "fine", bus.StageConfig{}, acknowledge)
		stage.Store(s)
		lost.Store(b)
		bustest.Start(t, b)
		for _, p := range []string{"letter", "drop", "panic"} {
			require.NoError(t, s.TryPublish(&bus.Envelope{Payload: p}))
			time.Sleep(time.Minute)
		}
		s.Suspend(bus.Hold{})
		s.Resume("")
		r := bustest.Drain(t, b)
		require.EqualValues(t, 6, r.Stats.Accepted)
		require.EqualValues(t, 2, r.Stats.DeadLettered)
		require.EqualValues(t, 3, r.Stats.Completed)
		require.Greater(t, calls.Load(), int64(8))
		require.Zero(t, unbalanced.Load(), "no hook runs in the middle of an update")
	})
}

func TestDeadLetterHook(t *testing.T) {
	var mu sync.Mutex
	var infos []bus.LetterInfo
	told := map[uint64]bool{}
	hook := func(i bus.LetterInfo) {
		mu.Lock()
		defer mu.Unlock()
		infos = append(infos, i)
	}
	bustest.Run(t, bus.Config{Hooks: bus.Hooks{DeadLetter: hook}}, func(t *testing.T, b *bus.Bus) {
		cause := errors.New("its cause")
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error { return cause })
		hop := bustest.Stage(t, b, "hop", bus.StageConfig{}, acknowledge)
		bustest.Start(t, b)
		done := func(r bus.Result) {
			mu.Lock()
			defer mu.Unlock()
			for _, i := range infos {
				told[r.ID] = told[r.ID] || i.ID == r.ID
			}
		}
		require.NoError(t, s.TryPublish(&bus.Envelope{Meta: &bus.Meta{ID: "text"}, OnDone: done}))
		synctest.Wait()
		require.NoError(t, hop.TryPublish(&bus.Envelope{Slip: bus.Via("nowhere"), OnDone: done}))
		synctest.Wait()
		require.Len(t, infos, 2)
		require.Len(t, told, 2)
		for id, before := range told {
			require.True(t, before, "envelope %d: the hook comes before the result", id)
		}
		first := infos[0]
		require.NotZero(t, first.ID)
		first.ID = 0
		require.Equal(t, bus.LetterInfo{Stage: "s", Reason: reason.Attempts, TextID: "text", Err: cause}, first)
		require.Equal(t, "nowhere", infos[1].Stage)
		require.Equal(t, reason.NoStage, infos[1].Reason)
		require.ErrorIs(t, infos[1].Err, bus.ErrNoStage)
	})
}

func TestPanicHook(t *testing.T) {
	var mu sync.Mutex
	var infos []bus.PanicInfo
	hook := func(i bus.PanicInfo) {
		mu.Lock()
		defer mu.Unlock()
		infos = append(infos, i)
	}
	bustest.Run(t, bus.Config{Hooks: bus.Hooks{Panic: hook}}, func(t *testing.T, b *bus.Bus) {
		cause := errors.New("an error as the value")
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error { panic(e.Payload) })
		bustest.Start(t, b)
		var got ended
		require.NoError(t, s.TryPublish(&bus.Envelope{Payload: cause, OnDone: got.add}))
		synctest.Wait()
		require.Len(t, infos, 1)
		require.Equal(t, "handler", infos[0].Where)
		require.Equal(t, "s", infos[0].Stage)
		require.Equal(t, got.results[0].ID, infos[0].ID)
		require.Equal(t, cause, infos[0].Err.Value)
		require.Contains(t, string(infos[0].Err.Stack), "hooks_test.go", "the stack of the panic is kept")
		require.ErrorIs(t, got.results[0].Err, cause)
		p, ok := errors.AsType[*bus.PanicError](got.results[0].Err)
		require.True(t, ok)
		require.NotEmpty(t, p.Stack)
		require.EqualValues(t, 1, bustest.RequireBalanced(t, b).Stages[0].Panics)
	})
}

func TestStateHookIsToldEveryChange(t *testing.T) {
	var mu sync.Mutex
	var states []string
	hook := func(i bus.StateInfo) {
		mu.Lock()
		defer mu.Unlock()
		states = append(states, i.Stage+":"+i.State+":"+i.By)
	}
	bustest.Run(t, bus.Config{Hooks: bus.Hooks{State: hook}}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, acknowledge)
		expect := func(want ...string) {
			t.Helper()
			synctest.Wait()
			mu.Lock()
			defer mu.Unlock()
			require.Equal(t, want, states)
			states = nil
		}
		bustest.Start(t, b)
		expect(":started:")
		b.Pause(bus.Hold{})
		b.Pause(bus.Hold{By: "second"})
		b.Resume("")
		require.False(t, b.Resume("third"))
		b.Resume("second")
		expect(":paused:operator", ":resumed:second")
		s.Suspend(bus.Hold{By: "ops", For: time.Second})
		time.Sleep(time.Second)
		expect("s:suspended:ops", "s:resumed:ops")
		require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Capacity = 5 }))
		require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Capacity = 5 }), "no change, no call")
		require.Error(t, s.Tune(func(c *bus.StageConfig) { c.Capacity = -5 }))
		expect("s:tuned:")
		bustest.Drain(t, b)
		bustest.Drain(t, b)
		expect(":draining:", ":closed:")
	})
}

// A shutdown waits for the drop hook as for callbacks.
func TestShutdownWaitsForTheDropHook(t *testing.T) {
	var l dropLog
	hook := func(ds []bus.DropInfo) {
		time.Sleep(time.Second)
		l.hook(ds)
	}
	bustest.Run(t, bus.Config{Hooks: bus.Hooks{Drop: hook}}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error { return bus.Discard("") })
		bustest.Start(t, b)
		for range 10 {
			require.NoError(t, s.TryPublish(&bus.Envelope{}))
			synctest.Wait()
		}
		bustest.Drain(t, b)
		require.Len(t, l.infos, 10)
	})
}

// A drop hook that does not return costs bounded memory, and what it misses is
// counted.
func TestASlowDropHookMissesDrops(t *testing.T) {
	told := 0
	hook := func(drops []bus.DropInfo) {
		told += len(drops)
		time.Sleep(time.Second)
	}
	bustest.Run(t, bus.Config{Hooks: bus.Hooks{Drop: hook}}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: 1, Full: bus.DropOldest, NoHandler: bus.NoHandlerHold}, nil)
		bustest.Start(t, b)
		require.NoError(t, s.TryPublish(&bus.Envelope{}))
		require.NoError(t, s.TryPublish(&bus.Envelope{}))
		synctest.Wait() // the hook has the first
		const most, more = 1 << 16, 10
		for range most + more {
			require.NoError(t, s.TryPublish(&bus.Envelope{}))
		}
		require.EqualValues(t, more, bustest.RequireBalanced(t, b).DropsUntold)
		synctest.Sleep(time.Minute)
		require.Equal(t, 1+most, told)
		require.NoError(t, s.Handle(acknowledge))
	})
}

// A hook that takes no time is not too slow because its goroutine has yet to get a processor.
func TestAQuickDropHookMissesNothingOfABurst(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	const subscribers, each = 8, 1000
	batches := 50
	if underRace { // too slow to do it in one time slice
		batches = 9
	}
	told := 0
	hook := func(drops []bus.DropInfo) { told += len(drops) }
	bustest.Run(t, bus.Config{Hooks: bus.Hooks{Drop: hook}}, func(t *testing.T, b *bus.Bus) {
		gate := bustest.NewGate()
		topic := bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub}, nil)
		for i := range subscribers {
			_, err := topic.Subscribe(fmt.Sprint("s", i), bus.StageConfig{Capacity: 1}, bus.LagDrop, gate.Handler(nil))
			require.NoError(t, err)
		}
		bustest.Start(t, b)
		batch := make([]bus.Envelope, each)
		for range batches {
			_, err := topic.PublishBatch(t.Context(), batch, nil)
			require.NoError(t, err)
		}
		synctest.Wait()
		gate.Open()
		st := bustest.Drain(t, b).Stats
		require.Zero(t, st.DropsUntold)
		require.EqualValues(t, st.Copies.Dropped[reason.Lag], told)
		require.Greater(t, told, 1<<16, "more than may wait for the hook")
	})
}

// Who discards an envelope says why, and so does a handler that was cancelled or ran
// out of time: the text gets to the publisher and to the hook.
func TestDropsSayWhatTheHandlerSaid(t *testing.T) {
	failed := errors.New("too late for that")
	for _, shards := range []int{0, 2} {
		var l dropLog
		bustest.Run(t, bus.Config{Shards: shards, Hooks: bus.Hooks{Drop: l.hook}}, func(t *testing.T, b *bus.Bus) {
			handler := bustest.Stage(t, b, "handler", bus.StageConfig{Retry: retry.Policy{MaxAttempts: 2, Kind: retry.Constant, Base: time.Hour}}, func(_ context.Context, e *bus.Envelope) error {
				return e.Payload.(error)
			})
			pull := bustest.Stage(t, b, "pull", bus.StageConfig{Pull: true}, nil)
			bustest.Start(t, b)
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			for _, why := range []error{bus.Discard("nobody waits"), failed} {
				r, err := handler.Call(ctx, &bus.Envelope{Payload: why})
				require.NoError(t, err)
				require.Equal(t, bus.Dropped, r.End)
				require.ErrorIs(t, r.Error(), why)
			}
			done := make(chan bus.Result, 1)
			require.NoError(t, pull.Publish(ctx, &bus.Envelope{OnDone: func(r bus.Result) { done <- r }}))
			lease, err := pull.Receive(ctx)
			require.NoError(t, err)
			require.NoError(t, lease.Nack(bus.Discard("old")))
			r := <-done
			require.ErrorContains(t, r.Err, "old")
			synctest.Wait()
			require.Len(t, l.infos, 3)
			require.ErrorContains(t, l.infos[0].Err, "nobody waits")
			require.ErrorIs(t, l.infos[1].Err, failed)
			require.Equal(t, r.Err, l.infos[2].Err)
		})
	}
}

// What a hook is shown can be published again: as a new envelope, of whose end the
// first publisher is not told.
func TestWhatWasDroppedCanBePublishedAgain(t *testing.T) {
	var again *bus.Stage
	hook := func(ds []bus.DropInfo) {
		for i := range ds {
			assert.NoError(t, again.TryPublish(&ds[i].Envelope))
		}
	}
	bustest.Run(t, bus.Config{Hooks: bus.Hooks{Drop: hook}}, func(t *testing.T, b *bus.Bus) {
		var got []any
		again = bustest.Stage(t, b, "again", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
			got = append(got, e.Payload)
			return nil
		})
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error { return bus.Discard("") })
		bustest.Start(t, b)
		ends := 0
		require.NoError(t, s.TryPublish(&bus.Envelope{Payload: 1, OnDone: func(bus.Result) { ends++ }}))
		synctest.Wait()
		require.Equal(t, []any{1}, got)
		require.Equal(t, 1, ends)
	})
}

func TestShutdownWaitsForTheDropHookBesideWhatIsLate(t *testing.T) {
	hook := func([]bus.DropInfo) { time.Sleep(time.Second) }
	bustest.Run(t, bus.Config{Hooks: bus.Hooks{Drop: hook}}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error { return bus.Discard("") })
		bustest.Start(t, b)
		_, err := s.PublishAfter(t.Context(), time.Hour, &bus.Envelope{})
		require.NoError(t, err)
		require.NoError(t, s.TryPublish(&bus.Envelope{}))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		r, err := b.Shutdown(ctx)
		time.Sleep(time.Minute)
		require.ErrorIs(t, err, bus.ErrNotDrained)
		require.Zero(t, r.Untold)
		require.Equal(t, time.Second, r.Took)
	})
}

func TestShutdownEndsThoughTheStateHookDoesNot(t *testing.T) {
	for _, state := range []string{"draining", "closed"} {
		bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{Pull: true}, nil)
			bustest.Start(t, b)
			b.WatchStates(func(i bus.StateInfo) {
				if i.State == state {
					time.Sleep(time.Hour)
				}
			})
			require.NoError(t, s.TryPublish(&bus.Envelope{}))
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			began := time.Now()
			r, err := b.Shutdown(ctx)
			took := time.Since(began)
			time.Sleep(time.Hour)
			require.ErrorIs(t, err, bus.ErrNotDrained)
			require.Equal(t, time.Minute, r.Took)
			require.Equal(t, time.Minute+time.Second, took)
		})
	}
}

// A change may come upon work that becomes a dead letter; the hook may make a change in turn.
func TestADeadLetterHookMayChangeWhatIsBeingChanged(t *testing.T) {
	for _, shards := range []int{0, 2} {
		for _, way := range []string{"room", "concurrency", "subscriber"} {
			t.Run(fmt.Sprint(way, shards), func(t *testing.T) {
				var change func() error
				told := make(chan error, 2)
				hooks := bus.Hooks{DeadLetter: func(bus.LetterInfo) { told <- change() }}
				bustest.Run(t, bus.Config{Shards: shards, Hooks: hooks}, func(t *testing.T, b *bus.Bus) {
					gate := bustest.NewGate()
					defer gate.Open()
					topic, c := topicOf(t, b, bus.StageConfig{}), bus.StageConfig{Batch: 2, Capacity: 2, Concurrency: 1}
					s := subscribe(t, topic, "s", c, bus.LagWait, gate.Handler(nil))
					bustest.Start(t, b)
					change = func() error { return s.Tune(func(c *bus.StageConfig) { c.Capacity, c.EgressCap = 3, 7 }) }
					if way == "room" { // a publisher waits at a stage that has lost its handler since
						for range 2 {
							_, err := s.PublishAfter(t.Context(), time.Hour, &bus.Envelope{})
							require.NoError(t, err)
						}
						go func() { _ = s.Publish(t.Context(), &bus.Envelope{}) }()
						synctest.Wait()
						require.NoError(t, s.RemoveHandler())
					} else { // the first of a claim is handled, and not settled yet
						s.Suspend(bus.Hold{})
						require.NoError(t, s.TryPublish(&bus.Envelope{Slip: bus.Via("nowhere")}))
						require.NoError(t, s.TryPublish(&bus.Envelope{}))
						s.Resume("")
						gate.Pass(1)
						synctest.Wait()
					}
					if way == "subscriber" {
						require.NoError(t, topic.Unsubscribe("s"))
						change = func() error { return topic.SubscribeStage(bustest.Stage(t, b, "other", c, acknowledge), bus.LagWait) }
						subscribe(t, topic, "s", c, bus.LagWait, acknowledge)
					} else {
						require.NoError(t, change())
					}
					require.NoError(t, <-told)
				})
			})
		}
	}
}

func TestJoinedHooksAreAllCalled(t *testing.T) {
	var mu sync.Mutex
	told := map[string]string{}
	hooks := func(who string) bus.Hooks {
		note := func(what string) {
			mu.Lock()
			defer mu.Unlock()
			told[what] += who
		}
		return bus.Hooks{
			Drop:  func([]bus.DropInfo) { note("drop") },
			Panic: func(bus.PanicInfo) { note("panic") },
			State: func(info bus.StateInfo) { note(info.State) },
			DeadLetter: func(bus.LetterInfo) {
				if note("letter"); who == "a" {
					panic("the first")
				}
			},
		}
	}
	var none bus.Hooks
	require.Zero(t, none.Join(none))
	bustest.Run(t, bus.Config{Hooks: none.Join(hooks("a")).Join(none).Join(hooks("b"))}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, bus.Typed(func(_ context.Context, err error, _ *bus.Envelope) error { return err }))
		bustest.Start(t, b)
		put(t, s, bus.Discard(""), errFails)
		bustest.Drain(t, b)
	})
	require.Equal(t, map[string]string{"started": "ab", "drop": "ab", "letter": "ab", "panic": "ab", "draining": "ab", "closed": "ab"}, told)
}

func TestAGoexitInThePanicHookIsCounted(t *testing.T) {
	hooks := bus.Hooks{Panic: func(bus.PanicInfo) { runtime.Goexit() }}
	bustest.Run(t, bus.Config{Hooks: hooks}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error { panic("broken") })
		bustest.Start(t, b)
		require.NoError(t, s.TryPublish(&bus.Envelope{}))
		require.EqualValues(t, 1, bustest.Drain(t, b).Stats.Panics)
	})
}

func TestWatchersOfStatesComeAndGoByThemselves(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		var first, second []string
		stop := b.WatchStates(func(i bus.StateInfo) { first = append(first, i.State) })
		defer b.WatchStates(func(i bus.StateInfo) { second = append(second, i.State) })()
		bustest.Start(t, b)
		stop()
		b.Pause(bus.Hold{})
		require.Equal(t, []string{"started"}, first)
		require.Equal(t, []string{"started", "paused"}, second)
	})
}
