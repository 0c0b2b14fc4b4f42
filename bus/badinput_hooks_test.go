package bus_test

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"runtime"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/shedder"
)

// misdeeds are what user code may do instead of returning.
var misdeeds = map[string]func(){
	"panic":  func() { panic("misbehaved") },
	"goexit": runtime.Goexit,
}

// TestHooksThatMisbehave lets every hook panic, or end its goroutine, each time.
func TestHooksThatMisbehave(t *testing.T) {
	for name, misdeed := range misdeeds {
		t.Run(name, func(t *testing.T) {
			var drops, letters, panics, states atomic.Int64
			hooks := bus.Hooks{
				Drop:       func(ds []bus.DropInfo) { drops.Add(int64(len(ds))); misdeed() },
				DeadLetter: func(bus.LetterInfo) { letters.Add(1); misdeed() },
				Panic:      func(bus.PanicInfo) { panics.Add(1); misdeed() },
				State:      func(bus.StateInfo) { states.Add(1); misdeed() },
			}
			bustest.Run(t, bus.Config{Hooks: hooks}, func(t *testing.T, b *bus.Bus) {
				s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: 2}, func(_ context.Context, e *bus.Envelope) error {
					switch e.Payload {
					case "drop":
						return bus.Discard("asked for")
					case "letter":
						return errors.New("no")
					case "misbehave":
						misdeed()
					}
					return nil
				})
				bustest.Start(t, b)
				var ends [4]atomic.Int64
				done := func(r bus.Result) { ends[r.End].Add(1); misdeed() }
				for range 5 {
					for _, what := range []string{"drop", "letter", "misbehave", "fine"} {
						require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Payload: what, OnDone: done}))
					}
				}
				s.Suspend(bus.Hold{})
				require.True(t, s.Resume(""))
				require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Capacity = 9 }))
				synctest.Wait()
				st := bustest.RequireBalanced(t, b)
				require.EqualValues(t, 20, ends[bus.Completed].Load()+ends[bus.Dropped].Load()+ends[bus.DeadLettered].Load())
				require.EqualValues(t, 5, ends[bus.Completed].Load())
				require.EqualValues(t, 5, ends[bus.Dropped].Load())
				require.EqualValues(t, 10, ends[bus.DeadLettered].Load())
				require.EqualValues(t, 5, drops.Load())
				require.EqualValues(t, 10, letters.Load())
				require.EqualValues(t, 4, states.Load())
				require.Zero(t, st.Pending)
				require.Zero(t, st.Stages[0].Executors, "nobody is left at work")
				require.EqualValues(t, 5, st.Stages[0].Panics)
				require.GreaterOrEqual(t, panics.Load(), int64(20+10+4+5))
				require.Len(t, b.Letters().List(bus.LetterFilter{}), 10)
				bustest.Drain(t, b)
			})
		})
	}
}

// TestStateHookMayCallTheBus: no lock is held during a hook, also not that of
// Tune.
func TestStateHookMayCallTheBus(t *testing.T) {
	var stage atomic.Pointer[bus.Stage]
	var tuned atomic.Int64
	hooks := bus.Hooks{State: func(info bus.StateInfo) {
		if s := stage.Load(); s != nil && info.State == "tuned" && tuned.Add(1) == 1 {
			_ = s.Tune(func(c *bus.StageConfig) { c.Concurrency++ })
		}
	}}
	bustest.Run(t, bus.Config{Hooks: hooks}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, acknowledge)
		stage.Store(s)
		bustest.Start(t, b)
		require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Concurrency = 3 }))
		require.Equal(t, 4, s.Config().Concurrency)
		require.NoError(t, b.Tune(func(c *bus.Config) { c.MaxHandlers = 2 }))
		require.EqualValues(t, 3, tuned.Load())
	})
}

// hostileError is an error whose methods misbehave.
type hostileError struct{ text, unwrap, is bool }

func (e *hostileError) Error() string {
	if e == nil || e.text { // a nil pointer in an error is the usual way to get here
		panic("Error")
	}
	return "hostile"
}

func (e *hostileError) Unwrap() error {
	if e == nil || e.unwrap {
		panic("Unwrap")
	}
	return nil
}

func (e *hostileError) As(any) bool {
	if e == nil || e.is {
		panic("As")
	}
	return false
}

// TestErrorsThatMisbehave: methods of a handler's error are user code; a panic
// in one may neither end the stage nor count for more than a nack.
func TestErrorsThatMisbehave(t *testing.T) {
	for name, hostile := range map[string]*hostileError{
		"text": {text: true}, "unwrap": {unwrap: true}, "as": {is: true}, "nil": nil, "all": {true, true, true},
	} {
		t.Run(name, func(t *testing.T) {
			bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
				refuse := func(context.Context, *bus.Envelope) error { return hostile }
				thrown := func(context.Context, *bus.Envelope) error { panic(hostile) }
				s := bustest.Stage(t, b, "s", bus.StageConfig{}, refuse)
				p := bustest.Stage(t, b, "p", bus.StageConfig{}, thrown)
				pull := bustest.Stage(t, b, "pull", bus.StageConfig{Pull: true}, nil)
				bustest.Start(t, b)
				for _, st := range []*bus.Stage{s, p, pull} {
					for range 3 {
						require.NoError(t, st.Publish(t.Context(), &bus.Envelope{}))
					}
				}
				for range 3 {
					l, err := pull.Receive(t.Context())
					require.NoError(t, err)
					require.NoError(t, l.Nack(hostile))
				}
				synctest.Wait()
				st := bustest.RequireBalanced(t, b)
				for _, stage := range st.Stages {
					require.EqualValues(t, 3, stage.DeadLettered, stage.Name)
					require.EqualValues(t, 3, stage.Nacked, stage.Name)
					require.EqualValues(t, 3, stage.Delivered, stage.Name)
				}
				require.Len(t, b.Letters().List(bus.LetterFilter{Reason: reason.Attempts}), 9)
			})
		})
	}
}

// badPolicy answers with what is no reason, or not at all.
type badPolicy struct {
	shedder.Passive

	answer func() shedder.Verdict
}

func (p *badPolicy) Admit(*shedder.Request) shedder.Verdict { return p.answer() }

func TestPoliciesThatMisbehave(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		p := &badPolicy{answer: func() shedder.Verdict { return shedder.Verdict{Action: shedder.Refuse, Reason: 250} }}
		s := bustest.Stage(t, b, "s", bus.StageConfig{Shedder: shell(t, p)}, acknowledge)
		bustest.Start(t, b)
		requireRefused(t, s.TryPublish(&bus.Envelope{}), "s", reason.Shed, bus.ErrShed)
		p.answer = func() shedder.Verdict { panic("no answer") }
		require.NoError(t, s.TryPublish(&bus.Envelope{}), "a panic admits")
		synctest.Wait()
		st := bustest.RequireBalanced(t, b)
		requireRefusals(t, st.Refused, map[reason.Reason]uint64{reason.Shed: 1})
		require.EqualValues(t, 1, s.ShedderState().Panics)
	})
}

// hostileLog is a log handler that panics.
type hostileLog struct{ slog.Handler }

func (hostileLog) Handle(context.Context, slog.Record) error { panic("log") }

func TestLoggersThatMisbehave(t *testing.T) {
	log := slog.New(hostileLog{slog.NewTextHandler(&logBuffer{}, nil)})
	bustest.Run(t, bus.Config{Logger: log}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error { panic("handler") })
		bustest.Start(t, b)
		require.NoError(t, s.TryPublish(&bus.Envelope{}))
		synctest.Wait()
		require.EqualValues(t, 1, bustest.RequireBalanced(t, b).DeadLettered)
		bustest.Drain(t, b)
	})
}

// deserter ends the goroutine that calls it as a log handler or as an error, as a failed assertion in a test does.
type deserter struct{ slog.Handler }

func (deserter) Handle(context.Context, slog.Record) error { runtime.Goexit(); return nil }
func (deserter) Error() string                             { runtime.Goexit(); return "" }
func (deserter) Unwrap() error                             { runtime.Goexit(); return nil }

func TestLoggersAndErrorsThatCallGoexit(t *testing.T) {
	log := slog.New(deserter{slog.NewTextHandler(&logBuffer{}, nil)})
	failsOnce := func(t *testing.T, b *bus.Bus, s *bus.Stage) {
		t.Helper()
		var got ended
		require.NoError(t, s.TryPublish(&bus.Envelope{OnDone: got.add}))
		time.Sleep(time.Minute)
		require.EqualValues(t, 1, bustest.RequireBalanced(t, b).Stages[0].Nacked)
		require.EqualValues(t, 1, bustest.Drain(t, b).Stats.DeadLettered)
		require.Len(t, got.results, 1)
	}
	for name, h := range map[string]bus.Handler{
		"an error":        func(context.Context, *bus.Envelope) error { return struct{ error }{deserter{}} },
		"a panic's value": func(context.Context, *bus.Envelope) error { panic(deserter{}) },
	} {
		onShards(t, name, 0, func(t *testing.T, b *bus.Bus) { failsOnce(t, b, bustest.Stage(t, b, "s", bus.StageConfig{}, h)) })
	}
	t.Run("the log", func(t *testing.T) {
		bustest.Run(t, bus.Config{Logger: log}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error { panic("handler") })
			go func() { _ = b.Start() }()
			synctest.Wait()
			go s.Suspend(bus.Hold{For: time.Second})
			synctest.Wait()
			failsOnce(t, b, s)
		})
	})
}

func TestHoldsOfAnyLength(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, acknowledge)
		bustest.Start(t, b)
		b.Pause(bus.Hold{By: "late", For: -time.Second})
		s.Suspend(bus.Hold{By: "late", For: -1})
		b.Pause(bus.Hold{By: "short", For: 1})
		s.Suspend(bus.Hold{By: "long", For: 1<<63 - 1})
		synctest.Sleep(time.Millisecond)
		require.Empty(t, b.Holds())
		require.Len(t, s.Holds(), 1)
		require.False(t, s.Resume("nobody"))
		require.False(t, b.Resume(""))
		require.True(t, s.Resume("long"))
		require.NoError(t, s.TryPublish(&bus.Envelope{}))
	})
}

// misbehaving is a journal that does what it is told, and then something else.
type misbehaving struct {
	logbook

	misdeed func()
}

func (m *misbehaving) Append(entries []bus.Entry) error {
	err := m.logbook.Append(entries)
	if entries[0].Op != bus.OpAccept {
		m.misdeed()
	}
	return err
}

// A journal that panics or ends its goroutine takes no Result and no handler along.
func TestJournalsThatMisbehave(t *testing.T) {
	for name, misdeed := range misdeeds {
		t.Run(name, func(t *testing.T) {
			j := &misbehaving{misdeed: misdeed}
			bustest.Run(t, bus.Config{Journal: j}, func(t *testing.T, b *bus.Bus) {
				s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
					switch e.Payload {
					case "drop":
						return bus.Discard("asked for")
					case "letter":
						return errors.New("no")
					}
					return nil
				})
				bustest.Stage(t, b, "next", bus.StageConfig{}, acknowledge)
				bustest.Start(t, b)
				var got ended
				for range 5 {
					for _, what := range []string{"drop", "letter", "fine"} {
						require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Payload: what, OnDone: got.add, Slip: bus.Via("next")}))
					}
				}
				r := bustest.Drain(t, b)
				require.Len(t, got.results, 15)
				require.Positive(t, r.Stats.JournalErrors)
			})
		})
	}
}

// namesOnly is a context that takes all keys for strings.
type namesOnly struct{ context.Context }

func (namesOnly) Value(key any) any { return key.(string) }

func TestValuesThatKnowNoKeysOfTheBus(t *testing.T) {
	for name, ctx := range map[string]context.Context{"of the envelope": nil, "of a context": namesOnly{context.Background()}} {
		onShards(t, name, 0, func(t *testing.T, b *bus.Bus) {
			full := bustest.Stage(t, b, "full", bus.StageConfig{Capacity: 1}, acknowledge)
			full.Suspend(bus.Hold{For: time.Second})
			put(t, full, 1)
			s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(own context.Context, _ *bus.Envelope) error {
				return full.Publish(cmp.Or(ctx, own), &bus.Envelope{})
			})
			r := must(s.Call(t.Context(), &bus.Envelope{Meta: &bus.Meta{Values: namesOnly{}.Value}}))
			require.NoError(t, r.Error())
			require.EqualValues(t, 3, bustest.Drain(t, b).Stats.Completed)
		})
	}
}

func TestPanicHookOfNewShedderMayCallTheBus(t *testing.T) {
	var topic *bus.Stage
	var told []string
	c := bus.Config{NewShedder: func(string) *shedder.Shedder { panic("bad settings") }}
	c.Hooks.Panic = func(info bus.PanicInfo) {
		told = append(told, info.Stage)
		must(topic.Subscribe(strconv.Itoa(len(told)), bus.StageConfig{Delivery: bus.PubSub}, bus.LagWait, nil))
	}
	bustest.Run(t, c, func(t *testing.T, b *bus.Bus) {
		topic = bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub}, nil)
		must(topic.Subscribe("s", bus.StageConfig{}, bus.LagWait, acknowledge))
		bustest.Stage(t, b, "s", bus.StageConfig{}, acknowledge)
		require.Equal(t, []string{"topic.s", "s"}, told)
		require.EqualValues(t, 2, bustest.RequireBalanced(t, b).Panics)
	})
}
