package bus_test

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/retry"
)

// spans is a tracer that keeps what it sees; its funcs may be nil.
type spans struct {
	mu      sync.Mutex
	log     []string
	errs    []error
	misdeed func(where string)
	mark    bool // writes headers
}

type spanKey struct{}

func (s *spans) add(text string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.log = append(s.log, text)
}

func (s *spans) fail(where string) {
	if s.misdeed != nil {
		s.misdeed(where)
	}
}

func (s *spans) Publish(ctx context.Context, stage string, e *bus.Envelope) {
	s.fail("publish")
	if from, ok := ctx.Value(spanKey{}).(string); ok {
		stage += " from " + from
	}
	s.add("publish " + stage)
	e.SetHeader("trace", "from the publish")
}

func (s *spans) Handle(ctx context.Context, stage string, e *bus.Envelope, waited time.Duration) (context.Context, func(error)) {
	s.fail("handle")
	id, _ := e.Header("trace")
	s.add("handle " + stage + " " + id + " after " + waited.Round(time.Second).String())
	if s.mark {
		e.SetHeader("handled by", stage)
	}
	return context.WithValue(ctx, spanKey{}, stage), func(err error) {
		s.fail("done")
		if s.mark {
			e.SetHeader("done by", stage)
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.errs = append(s.errs, err)
	}
}

func TestTracerSeesPublishesAndCalls(t *testing.T) {
	tr := &spans{}
	bustest.Run(t, bus.Config{Tracer: tr}, func(t *testing.T, b *bus.Bus) {
		var inside []any
		s := bustest.Stage(t, b, "s", bus.StageConfig{Retry: retry.Policy{MaxAttempts: 2}, HandlerTimeout: time.Hour}, func(ctx context.Context, e *bus.Envelope) error {
			inside = append(inside, ctx.Value(spanKey{}))
			if e.Attempt() == 1 {
				return errFails
			}
			return nil
		})
		bustest.Stage(t, b, "next", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
			panic(e.Payload)
		})
		bustest.Start(t, b)
		mine := &bus.Envelope{Payload: "value", Slip: bus.Via("next")}
		s.Suspend(bus.Hold{})
		require.NoError(t, s.Publish(context.WithValue(t.Context(), spanKey{}, "caller"), mine))
		time.Sleep(time.Minute)
		s.Resume("")
		synctest.Wait()
		require.Empty(t, mine.Headers, "the publisher's own envelope is not written to")
		require.Equal(t, []string{
			"publish s from caller", "handle s from the publish after 1m0s", "handle s from the publish after 1m0s", "handle next from the publish after 0s",
		}, tr.log)
		require.Equal(t, []any{"s", "s"}, inside)
		require.Len(t, tr.errs, 3)
		require.ErrorIs(t, tr.errs[0], errFails)
		require.NoError(t, tr.errs[1])
		require.Error(t, tr.errs[2], "a panic is no success")
		require.ErrorContains(t, tr.errs[2], "panicked")
	})
}

// However a delivery to a consumer ends, the tracer is told once, and what it writes to
// the headers goes on with the envelope.
func TestTracerSeesLeases(t *testing.T) {
	lapse := func(*bus.Bus, *bus.Stage, *bus.Lease) error { time.Sleep(time.Hour); return nil }
	ends := map[string]struct {
		end  func(*bus.Bus, *bus.Stage, *bus.Lease) error
		told error
		next bool // another delivery follows
	}{
		"ack":    {func(_ *bus.Bus, _ *bus.Stage, l *bus.Lease) error { return l.Ack() }, nil, true},
		"nack":   {func(_ *bus.Bus, _ *bus.Stage, l *bus.Lease) error { return l.Nack(errFails) }, errFails, true},
		"lapse":  {lapse, bus.ErrLeaseExpired, true},
		"cancel": {func(_ *bus.Bus, s *bus.Stage, l *bus.Lease) error { s.Cancel(l.Envelope().ID()); return nil }, context.Canceled, false},
		"close":  {func(b *bus.Bus, _ *bus.Stage, _ *bus.Lease) error { _ = b.Close(); return nil }, bus.ErrClosed, false},
	}
	for name, v := range ends {
		t.Run(name, func(t *testing.T) {
			tr := &spans{mark: true}
			bustest.Run(t, bus.Config{Tracer: tr}, func(t *testing.T, b *bus.Bus) {
				s := bustest.Stage(t, b, "s", bus.StageConfig{Pull: true, Lease: time.Hour, Retry: retry.Policy{MaxAttempts: 2}}, nil)
				next := bustest.Stage(t, b, "next", bus.StageConfig{Pull: true}, nil)
				bustest.Start(t, b)
				require.NoError(t, s.TryPublish(&bus.Envelope{Slip: bus.Via("next")}))
				time.Sleep(time.Minute)
				l, err := s.Receive(t.Context())
				require.NoError(t, err)
				require.Equal(t, "s", l.Context().Value(spanKey{}))
				by, _ := l.Envelope().Header("handled by")
				require.Equal(t, "s", by)
				require.NoError(t, v.end(b, s, l))
				synctest.Wait()
				require.Equal(t, []string{"publish s", "handle s from the publish after 1m0s"}, tr.log)
				require.Len(t, tr.errs, 1)
				require.ErrorIs(t, tr.errs[0], v.told)
				_ = l.Ack()
				require.Len(t, tr.errs, 1, "told once")
				if !v.next {
					return
				}
				if name == "ack" {
					s = next
				}
				l, err = s.Receive(t.Context())
				require.NoError(t, err)
				by, _ = l.Envelope().Header("done by")
				require.Equal(t, "s", by)
				require.NoError(t, l.DeadLetter("enough"))
			})
		})
	}
}

// A tracer may take its time, and others may end the lease meanwhile.
func TestLeasesThatEndWhileTheTracerIsTold(t *testing.T) {
	for _, other := range []string{"cancel", "close"} {
		t.Run(other, func(t *testing.T) {
			slow := false
			tr := &spans{misdeed: func(at string) {
				if at == "done" && slow {
					time.Sleep(time.Minute)
				}
			}}
			bustest.Run(t, bus.Config{Tracer: tr}, func(t *testing.T, b *bus.Bus) {
				s := bustest.Stage(t, b, "s", bus.StageConfig{Pull: true}, nil)
				bustest.Start(t, b)
				var end bus.Result
				require.NoError(t, s.TryPublish(&bus.Envelope{OnDone: func(r bus.Result) { end = r }}))
				l, err := s.Receive(t.Context())
				require.NoError(t, err)
				slow = true
				said := make(chan error, 1)
				go func() { said <- l.Ack() }()
				synctest.Wait()
				if other == "close" {
					require.ErrorContains(t, b.Close(), "1 abandoned")
				} else {
					require.True(t, s.Cancel(l.Envelope().ID()))
				}
				require.Error(t, <-said, "what was given up is not acknowledged")
				synctest.Wait()
				require.NotEqual(t, bus.Completed, end.End)
				require.Len(t, tr.errs, 1)
			})
		})
	}
}

// A tracer that ends its goroutine takes neither the consumer nor the delivery along.
func TestTheTracerHearsWhyALeaseHasEndedWhileItsSpanBegan(t *testing.T) {
	for other, want := range map[string]error{"cancel": context.Canceled, "close": bus.ErrClosed, "lapse": bus.ErrLeaseExpired} {
		t.Run(other, func(t *testing.T) {
			tr := &spans{misdeed: func(at string) {
				if at == "handle" {
					time.Sleep(time.Minute)
				}
			}}
			bustest.Run(t, bus.Config{Tracer: tr}, func(t *testing.T, b *bus.Bus) {
				s := bustest.Stage(t, b, "s", bus.StageConfig{Pull: true, Lease: time.Second}, nil)
				bustest.Start(t, b)
				require.NoError(t, s.TryPublish(&bus.Envelope{}))
				var consumer sync.WaitGroup
				consumer.Go(func() { _, _ = s.Receive(t.Context()) })
				synctest.Wait()
				switch other {
				case "cancel":
					require.True(t, s.Cancel(s.InFlight()[0].ID))
				case "close":
					require.ErrorContains(t, b.Close(), "1 abandoned")
				}
				consumer.Wait()
				require.Len(t, tr.errs, 1)
				require.ErrorIs(t, tr.errs[0], want)
			})
		})
	}
}

func TestGoexitInTheTracerOfALease(t *testing.T) {
	for _, where := range []string{"handle", "done"} {
		t.Run(where, func(t *testing.T) {
			tr := &spans{misdeed: func(at string) {
				if at == where {
					runtime.Goexit()
				}
			}}
			bustest.Run(t, bus.Config{Tracer: tr}, func(t *testing.T, b *bus.Bus) {
				s := bustest.Stage(t, b, "s", bus.StageConfig{Pull: true}, nil)
				bustest.Start(t, b)
				require.NoError(t, s.TryPublish(&bus.Envelope{}))
				settled := false
				var consumer sync.WaitGroup
				consumer.Go(func() {
					if l, err := s.Receive(t.Context()); err == nil {
						settled = l.Ack() == nil
					}
				})
				consumer.Wait()
				require.True(t, settled)
			})
		})
	}
}

func TestTheAnswerOfAHandlerCountsAlthoughTheTracerCallsGoexit(t *testing.T) {
	for _, c := range []struct {
		shards  int
		timeout time.Duration
	}{{0, 0}, {0, time.Hour}, {2, 0}} {
		tr := &spans{misdeed: func(at string) {
			if at == "done" {
				runtime.Goexit()
			}
		}}
		bustest.Run(t, bus.Config{Tracer: tr, Shards: c.shards}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{Retry: retry.Policy{MaxAttempts: 2}, HandlerTimeout: c.timeout}, func(_ context.Context, e *bus.Envelope) error {
				switch {
				case e.Payload == "discard":
					return bus.Discard("asked for")
				case e.Payload == "fail" && e.Attempt() == 1:
					return errFails
				case e.Payload == "goexit":
					runtime.Goexit()
				}
				return nil
			})
			bustest.Start(t, b)
			for _, what := range []string{"fine", "discard", "fail", "goexit", "fine"} {
				require.NoError(t, s.TryPublish(&bus.Envelope{Payload: what}))
			}
			time.Sleep(time.Minute)
			synctest.Wait() // calls are counted when their claim has ended
			st := bustest.RequireBalanced(t, b)
			require.EqualValues(t, 3, st.Completed)
			require.EqualValues(t, 1, st.DeadLettered)
			require.EqualValues(t, 7, st.Stages[0].Delivered)
			require.EqualValues(t, 2, st.Stages[0].Panics, "only its own")
		})
	}
}

// Whatever a tracer does, the work goes on and is done once.
func TestPanicsInTheTracerAreContained(t *testing.T) {
	for _, where := range []string{"publish", "handle", "done"} {
		t.Run(where, func(t *testing.T) {
			tr := &spans{misdeed: func(at string) {
				if at == where {
					panic("tracer")
				}
			}}
			bustest.Run(t, bus.Config{Tracer: tr}, func(t *testing.T, b *bus.Bus) {
				handled := 0
				s := bustest.Stage(t, b, "s", bus.StageConfig{Retry: retry.Policy{MaxAttempts: 3}}, func(ctx context.Context, _ *bus.Envelope) error {
					handled++
					return ctx.Err()
				})
				bustest.Start(t, b)
				for range 5 {
					require.NoError(t, s.TryPublish(&bus.Envelope{}))
				}
				r := bustest.Drain(t, b)
				require.Equal(t, 5, handled)
				require.EqualValues(t, 5, r.Stats.Completed)
				require.EqualValues(t, 5, r.Stats.Panics)
				require.Zero(t, r.Stats.Stages[0].Panics, "the handler is not to blame")
			})
		})
	}
}

// quiet is a tracer that gives nothing back.
type quiet struct{ _ int }

func (*quiet) Publish(context.Context, string, *bus.Envelope) {}

func (*quiet) Handle(context.Context, string, *bus.Envelope, time.Duration) (context.Context, func(error)) {
	return nil, nil
}

func TestTracerMayReturnNothing(t *testing.T) {
	bustest.Run(t, bus.Config{Tracer: &quiet{}}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(ctx context.Context, _ *bus.Envelope) error {
			if ctx == nil {
				return errors.New("no context")
			}
			return ctx.Err()
		})
		bustest.Start(t, b)
		r, err := s.Call(t.Context(), &bus.Envelope{})
		require.NoError(t, err)
		require.Equal(t, bus.Completed, r.End)
	})
}

func TestALapsedLeaseThatIsTracedSharesNoRoomForHeaders(t *testing.T) {
	bustest.Run(t, bus.Config{Tracer: &quiet{}}, func(t *testing.T, b *bus.Bus) {
		first := bustest.Stage(t, b, "first", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
			e.Headers = make([]bus.Header, 0, 4)
			return nil
		})
		s := bustest.Stage(t, b, "s", bus.StageConfig{Pull: true, Lease: time.Minute, Retry: retry.Policy{MaxAttempts: 2}}, nil)
		bustest.Start(t, b)
		require.NoError(t, first.TryPublish(&bus.Envelope{Slip: bus.Via("s")}))
		lapsed, err := s.Receive(t.Context())
		require.NoError(t, err)
		held, err := s.Receive(t.Context())
		require.NoError(t, err)
		held.Envelope().Headers = append(held.Envelope().Headers, bus.Header{Name: "by", Value: "holder"})
		lapsed.Envelope().Headers = append(lapsed.Envelope().Headers, bus.Header{Name: "by", Value: "latecomer"})
		by, _ := held.Envelope().Header("by")
		require.Equal(t, "holder", by)
		require.NoError(t, held.Ack())
	})
}

func TestGoexitInTheTracerOfAPublishLeavesNothingAtTheDoor(t *testing.T) {
	tracer := &spans{}
	bustest.Run(t, bus.Config{Tracer: tracer}, func(t *testing.T, b *bus.Bus) {
		policy := &asked{}
		s := bustest.Stage(t, b, "s", bus.StageConfig{Shedder: shell(t, policy)}, acknowledge)
		bustest.Start(t, b)
		tracer.misdeed = func(string) { runtime.Goexit() }
		for range 5 {
			go func() { _ = s.TryPublish(&bus.Envelope{}) }()
			synctest.Wait()
		}
		tracer.misdeed = nil
		require.NoError(t, s.TryPublish(&bus.Envelope{}))
		require.Zero(t, policy.asks[5].Waiting)
		require.Equal(t, 5, policy.undone)
	})
}

// tardyTracer takes a minute for the end of a delivery.
type tardyTracer struct{}

func (tardyTracer) Publish(context.Context, string, *bus.Envelope) {}

func (tardyTracer) Handle(ctx context.Context, _ string, _ *bus.Envelope, _ time.Duration) (context.Context, func(error)) {
	return ctx, func(error) { time.Sleep(time.Minute) }
}

func TestShutdownKeepsItsDeadlineBesideATracerThatHangs(t *testing.T) {
	bustest.Run(t, bus.Config{Tracer: tardyTracer{}}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Pull: true}, nil)
		bustest.Start(t, b)
		var got ended
		require.NoError(t, s.TryPublish(&bus.Envelope{OnDone: got.add}))
		l, err := s.TryReceive()
		require.NoError(t, err)
		r := shutdownWithLeftovers(t, b)
		require.Equal(t, time.Minute+time.Second, r.Took)
		require.Equal(t, 1, r.Untold)
		require.ErrorIs(t, context.Cause(l.Context()), bus.ErrClosed)
		synctest.Sleep(time.Hour)
		require.Len(t, got.results, 1)
	})
}
