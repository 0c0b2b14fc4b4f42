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
	"github.com/sedabus/seda/retry"
)

// A consumer that writes to its envelope does not know that the lease has
// lapsed, or that the bus was closed: what goes on is what was handed out.
func TestWritesAfterTheLeaseReachNobody(t *testing.T) {
	for _, end := range []string{"lapse", "cancel", "close"} {
		t.Run(end, func(t *testing.T) {
			bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
				s := bustest.Stage(t, b, "s", bus.StageConfig{Pull: true, Lease: time.Second, Retry: retry.Policy{MaxAttempts: 2}}, nil)
				bustest.Start(t, b)
				require.NoError(t, s.TryPublish(&bus.Envelope{Payload: "work"}))
				l, err := s.Receive(t.Context())
				require.NoError(t, err)
				written := make(chan struct{})
				go func() {
					defer close(written)
					l.Envelope().SetHeader("by", "a late consumer")
					l.Envelope().Payload = nil
				}()
				switch end {
				case "lapse":
					time.Sleep(time.Second)
					again, err := s.Receive(t.Context())
					require.NoError(t, err)
					require.Equal(t, "work", again.Envelope().Payload)
					require.Empty(t, again.Envelope().Headers)
					require.NoError(t, again.Ack())
				case "cancel":
					require.True(t, s.Cancel(l.Envelope().ID()))
				case "close":
					require.ErrorContains(t, b.Close(), "1 abandoned")
				}
				<-written
				require.ErrorIs(t, l.Ack(), map[string]error{"lapse": bus.ErrLeaseExpired, "cancel": context.Canceled, "close": bus.ErrClosed}[end])
			})
		})
	}
}

// An Extend that says yes at the moment at which the lease would lapse holds.
func TestExtendAtTheLastMoment(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Pull: true, Lease: time.Second, Retry: retry.Policy{MaxAttempts: 2}}, nil)
		bustest.Start(t, b)
		for range 2000 {
			require.NoError(t, s.TryPublish(&bus.Envelope{}))
			l, err := s.Receive(t.Context())
			require.NoError(t, err)
			time.Sleep(time.Second)
			if l.Extend(time.Hour) == nil {
				synctest.Wait()
				require.NoError(t, l.Ack())
				continue
			}
			l, err = s.Receive(t.Context())
			require.NoError(t, err)
			require.NoError(t, l.Ack())
		}
	})
}

// A late consumer's reply belongs to nobody; that of the one who settles is returned.
func TestReplyOfALateConsumer(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Pull: true, Lease: time.Second, Retry: retry.Policy{MaxAttempts: 2}}, nil)
		bustest.Start(t, b)
		got := make(chan any)
		go func() {
			r, err := s.Call(t.Context(), &bus.Envelope{})
			if err != nil {
				got <- err
				return
			}
			got <- r.Reply
		}()
		late, err := s.Receive(t.Context())
		require.NoError(t, err)
		time.Sleep(time.Second)
		l, err := s.Receive(t.Context())
		require.NoError(t, err)
		l.Envelope().Reply("in time")
		go late.Envelope().Reply("late")
		require.NoError(t, l.Ack())
		require.Equal(t, "in time", <-got)
	})
}

type valueKey struct{}

// The context of a delivery lives as long as the lease, whatever becomes of the one
// that the consumer waited with.
func TestContextOfALease(t *testing.T) {
	ends := map[string]struct {
		end   func(*testing.T, *bus.Bus, *bus.Stage, *bus.Lease)
		cause error
	}{
		"settled":  {func(t *testing.T, _ *bus.Bus, _ *bus.Stage, l *bus.Lease) { require.NoError(t, l.Nack(errFails)) }, nil},
		"lapsed":   {func(*testing.T, *bus.Bus, *bus.Stage, *bus.Lease) { time.Sleep(time.Hour) }, bus.ErrLeaseExpired},
		"deadline": {func(*testing.T, *bus.Bus, *bus.Stage, *bus.Lease) { time.Sleep(time.Minute) }, context.DeadlineExceeded},
		"canceled": {func(t *testing.T, _ *bus.Bus, s *bus.Stage, l *bus.Lease) {
			require.True(t, s.Cancel(l.Envelope().ID()))
		}, context.Canceled},
		"closed": {func(t *testing.T, b *bus.Bus, _ *bus.Stage, _ *bus.Lease) {
			require.ErrorContains(t, b.Close(), "1 abandoned")
		}, bus.ErrClosed},
	}
	for name, v := range ends {
		t.Run(name, func(t *testing.T) {
			bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
				s := bustest.Stage(t, b, "s", bus.StageConfig{Pull: true, Lease: time.Hour}, nil)
				bustest.Start(t, b)
				e := &bus.Envelope{Meta: &bus.Meta{Values: func(any) any { return "of the envelope" }}}
				if name == "deadline" {
					e.SetDeadline(time.Now().Add(time.Minute))
				}
				require.NoError(t, s.TryPublish(e))
				ctx, cancel := context.WithCancel(context.WithValue(t.Context(), valueKey{}, "of the consumer"))
				l, err := s.Receive(ctx)
				cancel()
				require.NoError(t, err)
				work := l.Context()
				require.NoError(t, work.Err())
				require.Equal(t, "of the consumer", work.Value(valueKey{}))
				require.Equal(t, "of the envelope", work.Value(0))
				v.end(t, b, s, l)
				synctest.Wait()
				require.Error(t, work.Err())
				require.Error(t, l.Context().Err())
				if v.cause != nil {
					require.ErrorIs(t, context.Cause(work), v.cause)
				}
			})
		})
	}
}

func TestContextOfALeaseThatWasTakenAway(t *testing.T) {
	pullBus(t, bus.StageConfig{}, func(t *testing.T, b *bus.Bus, s *bus.Stage) {
		put(t, s, 1, 2)
		canceled, abandoned := take(t, s), take(t, s)
		require.True(t, s.Cancel(canceled.Envelope().ID()))
		require.ErrorIs(t, context.Cause(canceled.Context()), context.Canceled)
		require.ErrorIs(t, b.Close(), bus.ErrNotDrained)
		require.ErrorIs(t, context.Cause(abandoned.Context()), bus.ErrClosed)
	})
}

// consumes hands the deliveries of s to h, one after the other.
func consumes(t *testing.T, b *bus.Bus, c bus.StageConfig, h func(context.Context, *bus.Stage) error) *bus.Stage {
	t.Helper()
	c.Pull = true
	s := bustest.Stage(t, b, "s", c, nil)
	go consumeLikeHandler(s, func(ctx context.Context, _ *bus.Envelope) error { return h(ctx, s) })
	return s
}

func TestB001_ConsumerPublishesToItsOwnFullStage(t *testing.T) {
	for _, shards := range []int{0, 2} {
		onShards(t, fmt.Sprint(shards), shards, func(t *testing.T, b *bus.Bus) {
			refused := make(chan error, 1)
			s := consumes(t, b, bus.StageConfig{Capacity: 4, HopTimeout: time.Second}, func(ctx context.Context, s *bus.Stage) error {
				for len(refused) == 0 {
					if err := s.Publish(ctx, &bus.Envelope{}); err != nil {
						refused <- err
					}
				}
				return nil
			})
			put(t, s, 1)
			time.Sleep(time.Minute)
			require.Len(t, refused, 1)
			require.EqualValues(t, 5, bustest.Drain(t, b).Stats.Completed)
			require.ErrorIs(t, <-refused, bus.ErrFull)
		})
	}
}

func TestB013_ConsumerPublishesDuringAShutdown(t *testing.T) {
	for _, shards := range []int{0, 2} {
		onShards(t, fmt.Sprint(shards), shards, func(t *testing.T, b *bus.Bus) {
			results := bustest.Stage(t, b, "results", bus.StageConfig{}, acknowledge)
			s := consumes(t, b, bus.StageConfig{}, func(ctx context.Context, _ *bus.Stage) error {
				time.Sleep(time.Second)
				return results.Publish(ctx, &bus.Envelope{})
			})
			put(t, s, 1, 2, 3)
			st := bustest.Drain(t, b).Stats
			require.Zero(t, st.DeadLettered)
			require.EqualValues(t, 6, st.Completed)
		})
	}
}

func TestAHandlerThatPullsFromAnotherBusStaysInsideItsOwn(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		other := bustest.New(t, bus.Config{})
		source := bustest.Stage(t, other, "source", bus.StageConfig{Pull: true}, nil)
		results := bustest.Stage(t, b, "results", bus.StageConfig{}, acknowledge)
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(ctx context.Context, _ *bus.Envelope) error {
			l := must(source.Receive(ctx))
			defer func() { _ = l.Ack() }()
			time.Sleep(time.Second) // the shutdown begins
			return results.Publish(l.Context(), &bus.Envelope{})
		})
		bustest.Start(t, other)
		bustest.Start(t, b)
		put(t, source, 1)
		put(t, s, 1)
		st := bustest.Drain(t, b).Stats
		bustest.Drain(t, other)
		require.EqualValues(t, 2, st.Completed)
	})
}

func TestTheCauseOfALeaseIsTheSameWheneverItIsAsked(t *testing.T) {
	for _, closes := range []bool{false, true} {
		for _, held := range []time.Duration{time.Millisecond, 2 * time.Second} {
			bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
				s := must(b.Stage("s", bus.StageConfig{Pull: true, Concurrency: 2}))
				bustest.Start(t, b)
				receive := func() *bus.Lease {
					var e bus.Envelope
					e.SetDeadline(time.Now().Add(time.Second))
					require.NoError(t, s.TryPublish(&e))
					return must(s.Receive(t.Context()))
				}
				early, late := receive(), receive()
				ctx := early.Context()
				if time.Sleep(held); closes {
					_ = b.Close() // it tells of the two
				}
				require.Equal(t, early.Ack(), late.Ack())
				time.Sleep(2 * time.Second)
				require.Equal(t, context.Cause(ctx), context.Cause(late.Context()), "closes %v, held %v", closes, held)
			})
		}
	}
}

func TestALeaseThatWasCancelledSaysSoAfterTheEndOfTheBus(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := must(b.Stage("s", bus.StageConfig{Pull: true}))
		bustest.Start(t, b)
		require.NoError(t, s.TryPublish(&bus.Envelope{}))
		l := must(s.Receive(t.Context()))
		require.True(t, s.Cancel(l.Envelope().ID()))
		require.NoError(t, b.Close())
		require.ErrorIs(t, context.Cause(l.Context()), context.Canceled)
		require.ErrorIs(t, l.Ack(), context.Canceled)
	})
}

func TestALeaseHasOneContext(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Pull: true}, nil)
		require.NoError(t, s.TryPublish(&bus.Envelope{Meta: &bus.Meta{ID: "without values"}}))
		l := take(t, s)
		first, second := l.Context(), l.Context()
		require.Nil(t, first.Value(t))
		require.NoError(t, l.Ack())
		require.ErrorIs(t, context.Cause(first), bus.ErrSettled)
		require.ErrorIs(t, context.Cause(second), bus.ErrSettled)
	})
}

// The consumer has lost the delivery, however long it takes to tell others of that.
func TestContextOfALeaseEndsBeforeTheJournalAndHooksAreTold(t *testing.T) {
	configs := map[string]bus.Config{
		"hook": {Hooks: bus.Hooks{DeadLetter: func(bus.LetterInfo) { time.Sleep(time.Minute) }}},
		"journal": {Journal: new(journalFunc(func(es []bus.Entry) error {
			if es[0].Op != bus.OpAccept {
				time.Sleep(time.Minute)
			}
			return nil
		}))},
	}
	for name, c := range configs {
		for _, cause := range []error{bus.ErrLeaseExpired, context.Canceled} {
			t.Run(fmt.Sprint(name, "/", cause), func(t *testing.T) {
				bustest.Run(t, c, func(t *testing.T, b *bus.Bus) {
					s := bustest.Stage(t, b, "s", bus.StageConfig{Pull: true, Lease: time.Second}, nil)
					bustest.Start(t, b)
					require.NoError(t, s.TryPublish(&bus.Envelope{}))
					l, began, want := take(t, s), time.Now(), time.Second
					ctx := l.Context()
					if errors.Is(cause, context.Canceled) {
						want = 0
						go s.Cancel(l.Envelope().ID())
					}
					<-ctx.Done()
					require.Equal(t, want, time.Since(began))
					require.ErrorIs(t, context.Cause(ctx), cause)
					bustest.Drain(t, b)
				})
			})
		}
	}
}

// Others who work in the context learn of a settlement when it counts, and a deadline that passes afterwards is not the cause.
func TestContextOfALeaseEndsBeforeItsSettlementIsTold(t *testing.T) {
	slow := journalFunc(func(es []bus.Entry) error {
		if es[0].Op != bus.OpAccept {
			time.Sleep(time.Minute)
		}
		return nil
	})
	hooks := bus.Hooks{DeadLetter: func(bus.LetterInfo) { time.Sleep(time.Minute) }}
	cases := map[string]struct {
		config bus.Config
		settle func(*bus.Lease) error
	}{
		"ack":    {bus.Config{Journal: &slow}, (*bus.Lease).Ack},
		"retry":  {bus.Config{Journal: &slow}, func(l *bus.Lease) error { return l.RetryAfter(time.Millisecond) }},
		"letter": {bus.Config{Hooks: hooks, Shards: 2}, func(l *bus.Lease) error { return l.DeadLetter("no") }},
	}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			bustest.Run(t, c.config, func(t *testing.T, b *bus.Bus) {
				s := bustest.Stage(t, b, "s", bus.StageConfig{Pull: true}, nil)
				bustest.Start(t, b)
				var e bus.Envelope
				e.SetDeadline(time.Now().Add(time.Second))
				require.NoError(t, s.TryPublish(&e))
				l, began, settled := take(t, s), time.Now(), make(chan error, 1)
				ctx := l.Context()
				go func() { settled <- c.settle(l) }()
				<-ctx.Done()
				took := time.Since(began)
				require.NoError(t, <-settled)
				bustest.Drain(t, b)
				require.Zero(t, took)
				require.ErrorIs(t, context.Cause(ctx), bus.ErrSettled)
			})
		})
	}
}
