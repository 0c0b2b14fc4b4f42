package bus_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/retry"
	"github.com/sedabus/seda/shedder"
)

func keyed(key string) *bus.Envelope { return &bus.Envelope{Meta: &bus.Meta{Idempotency: key}} }

func TestDuplicatesAreRefused(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		handled := 0
		count := func(context.Context, *bus.Envelope) error { handled++; return nil }
		s := bustest.Stage(t, b, "s", bus.StageConfig{DedupWindow: 10}, count)
		off := bustest.Stage(t, b, "off", bus.StageConfig{}, acknowledge)
		bustest.Start(t, b)
		require.NoError(t, s.Publish(t.Context(), keyed("a")))
		for name, publish := range map[string]func() error{
			"publish": func() error { return s.Publish(t.Context(), keyed("a")) },
			"try":     func() error { return s.TryPublish(keyed("a")) },
			"later":   func() error { _, err := s.PublishAfter(t.Context(), time.Hour, keyed("a")); return err },
			"call":    func() error { _, err := s.Call(t.Context(), keyed("a")); return err },
			"batch":   func() error { _, err := s.PublishBatch(t.Context(), []bus.Envelope{*keyed("a")}, nil); return err },
		} {
			err := publish()
			require.ErrorIs(t, err, bus.ErrDuplicate, name)
			require.ErrorIs(t, err, bus.ErrRejected, name)
			synctest.Wait() // also when the first has long ended
		}
		for range 3 {
			require.NoError(t, s.TryPublish(keyed("")), "without a key there is nothing to compare")
			require.NoError(t, s.TryPublish(&bus.Envelope{}))
			require.NoError(t, off.TryPublish(keyed("a")))
		}
		require.NoError(t, s.TryPublish(keyed("b")))
		synctest.Wait()
		require.Equal(t, 8, handled)
		st := bustest.RequireBalanced(t, b)
		require.EqualValues(t, 5, st.Stages[0].Refused[reason.Duplicate])
	})
}

func TestDedupNeverEatsARetry(t *testing.T) {
	c := bus.StageConfig{DedupWindow: 10, Retry: retry.Policy{MaxAttempts: 5, Kind: retry.Constant, Base: time.Second}}
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		attempts := 0
		s := bustest.Stage(t, b, "s", c, func(_ context.Context, e *bus.Envelope) error {
			if attempts++; attempts == 1 {
				e.Push("s") // comes back by itself
			}
			if e.Attempt() < 4 {
				return errFails
			}
			return nil
		})
		bustest.Start(t, b)
		r, err := s.Call(t.Context(), keyed("a"))
		require.NoError(t, err)
		require.Equal(t, bus.Completed, r.End)
		require.Equal(t, 8, attempts)
	})
}

func TestDedupWindowIsBounded(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{DedupWindow: 100, Capacity: 1 << 20}, acknowledge)
		bustest.Start(t, b)
		key := func(i int) *bus.Envelope { return keyed(fmt.Sprint("key ", i)) }
		for i := range 1000 {
			require.NoError(t, s.TryPublish(key(i)))
		}
		for i := 900; i < 1000; i++ {
			require.ErrorIs(t, s.TryPublish(key(i)), bus.ErrDuplicate, "the latest are remembered")
		}
		require.NoError(t, s.TryPublish(key(0)), "the oldest are forgotten")
		synctest.Wait()
	})
}

// A publish that fails for another reason has not been seen.
func TestDedupForgetsWhatWasRefused(t *testing.T) {
	for name, c := range map[string]struct {
		refuse func(b *bus.Bus, s *bus.Stage, r *bustest.Refuse)
		admit  func(b *bus.Bus, s *bus.Stage, r *bustest.Refuse)
		want   error
	}{
		"full": {
			func(_ *bus.Bus, s *bus.Stage, _ *bustest.Refuse) {
				s.Suspend(bus.Hold{})
				_, _ = s.TryPublish(&bus.Envelope{}), s.TryPublish(&bus.Envelope{})
			},
			func(_ *bus.Bus, s *bus.Stage, _ *bustest.Refuse) { s.Resume(""); synctest.Wait() },
			bus.ErrFull,
		},
		"shed": {
			func(_ *bus.Bus, _ *bus.Stage, r *bustest.Refuse) { r.Shed() },
			func(_ *bus.Bus, _ *bus.Stage, r *bustest.Refuse) { r.With(shedder.Verdict{}) },
			bus.ErrShed,
		},
		"paused": {
			func(b *bus.Bus, _ *bus.Stage, _ *bustest.Refuse) { b.Pause(bus.Hold{}) },
			func(b *bus.Bus, _ *bus.Stage, _ *bustest.Refuse) { b.Resume("") },
			bus.ErrPaused,
		},
		"no handler": {
			func(_ *bus.Bus, s *bus.Stage, _ *bustest.Refuse) { _ = s.RemoveHandler() },
			func(_ *bus.Bus, s *bus.Stage, _ *bustest.Refuse) { _ = s.Handle(acknowledge) },
			bus.ErrNoHandler,
		},
	} {
		t.Run(name, func(t *testing.T) {
			bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
				r := &bustest.Refuse{}
				s := bustest.Stage(t, b, "s", bus.StageConfig{
					DedupWindow: 10, Capacity: 2, Full: bus.Reject, Shedder: r.Shedder(), NoHandler: bus.NoHandlerReject,
				}, acknowledge)
				bustest.Start(t, b)
				c.refuse(b, s, r)
				require.ErrorIs(t, s.TryPublish(keyed("a")), c.want)
				require.ErrorIs(t, s.TryPublish(keyed("a")), c.want)
				c.admit(b, s, r)
				require.NoError(t, s.TryPublish(keyed("a")))
				require.ErrorIs(t, s.TryPublish(keyed("a")), bus.ErrDuplicate)
				synctest.Wait()
			})
		})
	}
}

func TestOneOfManyDuplicatesIsAccepted(t *testing.T) {
	b := bustest.New(t, bus.Config{})
	s := bustest.Stage(t, b, "s", bus.StageConfig{DedupWindow: 1000}, acknowledge)
	bustest.Start(t, b)
	var accepted atomic.Int64
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			for i := range 100 {
				if s.Publish(context.Background(), keyed(fmt.Sprint(i))) == nil {
					accepted.Add(1)
				}
			}
		})
	}
	wg.Wait()
	require.EqualValues(t, 100, accepted.Load())
	r := bustest.Drain(t, b)
	require.EqualValues(t, 100, r.Stats.Completed)
	require.EqualValues(t, 700, r.Stats.Refused[reason.Duplicate])
}

// A redrive that keeps its idempotency key is no duplicate.
func TestDedupLetsRedrivesIn(t *testing.T) {
	broken(t, bus.StageConfig{DedupWindow: 10}, func(t *testing.T, b *bus.Bus, m *brokenStage) {
		letter(t, m.s, *keyed("a"))
		m.mended.Store(true)
		require.Equal(t, 1, redrive(t, b, bus.RedriveOptions{Identity: bus.NewID}).Redriven)
		require.Len(t, m.seen, 1)
		require.ErrorIs(t, m.s.TryPublish(keyed("a")), bus.ErrDuplicate)
	})
}

// A key counts as seen once its envelope was accepted: who is told of a duplicate
// relies on the other one.
func TestTheFirstOfAKeyMayStillGiveUp(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{DedupWindow: 10, Capacity: 1}, acknowledge)
		bustest.Start(t, b)
		s.Suspend(bus.Hold{})
		require.NoError(t, s.TryPublish(&bus.Envelope{}))
		patience := func(d time.Duration) context.Context {
			ctx, cancel := context.WithTimeout(t.Context(), d)
			t.Cleanup(cancel)
			return ctx
		}
		told := make(chan error, 3)
		go func() { told <- s.Publish(patience(time.Minute), keyed("a")) }()
		synctest.Wait()
		require.ErrorIs(t, s.TryPublish(keyed("a")), bus.ErrFull, "it may be worth to try again")
		require.ErrorIs(t, s.Publish(patience(time.Second), keyed("a")), context.DeadlineExceeded)
		late := keyed("a")
		late.SetDeadline(time.Now().Add(time.Second))
		require.ErrorIs(t, s.Publish(t.Context(), late), bus.ErrExpired)
		for range 2 {
			go func() { told <- s.Publish(t.Context(), keyed("a")) }()
		}
		require.ErrorIs(t, <-told, context.DeadlineExceeded, "the first gives up")
		synctest.Wait()
		s.Resume("")
		one, other := <-told, <-told
		if one != nil {
			one, other = other, one
		}
		require.NoError(t, one)
		require.ErrorIs(t, other, bus.ErrDuplicate)
		synctest.Wait()
		require.EqualValues(t, 2, bustest.RequireBalanced(t, b).Completed)
	})
}

// A handler that publishes the key that somebody outside waits with cannot wait for
// that for ever: it may be the one who makes room.
func TestAKeyThatWaitsForItsOwnHandler(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		var inside error
		c := bus.StageConfig{DedupWindow: 10, Capacity: 1, HopTimeout: time.Second}
		var s *bus.Stage
		s = bustest.Stage(t, b, "s", c, func(ctx context.Context, e *bus.Envelope) error {
			if e.Payload == "first" {
				time.Sleep(time.Minute)
				inside = s.Publish(ctx, keyed("a"))
			}
			return nil
		})
		bustest.Start(t, b)
		require.NoError(t, s.TryPublish(&bus.Envelope{Payload: "first"}))
		synctest.Wait()
		require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
		require.NoError(t, s.Publish(t.Context(), keyed("a")))
		synctest.Wait()
		require.ErrorIs(t, inside, bus.ErrFull)
	})
}

// Who waited for the outcome of another publish is refused like that one when the bus
// is paused meanwhile.
func TestAKeyThatWaitsWhileTheBusIsPaused(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{DedupWindow: 10, Capacity: 1}, acknowledge)
		bustest.Start(t, b)
		s.Suspend(bus.Hold{})
		require.NoError(t, s.TryPublish(&bus.Envelope{}))
		told := make(chan error, 2)
		for range 2 {
			go func() { told <- s.Publish(t.Context(), keyed("a")) }()
			synctest.Wait()
		}
		b.Pause(bus.Hold{})
		synctest.Wait()
		require.Len(t, told, 2, "nobody waits on")
		require.ErrorIs(t, <-told, bus.ErrPaused)
		require.ErrorIs(t, <-told, bus.ErrPaused)
		b.Resume("")
		s.Resume("")
		synctest.Wait()
		require.EqualValues(t, 1, bustest.RequireBalanced(t, b).Completed)
	})
}

func TestHandlersWithOneKeyWaitForOneHopTimeout(t *testing.T) {
	for _, shards := range []int{0, 4} {
		onShards(t, fmt.Sprint(shards, " shards"), shards, func(t *testing.T, b *bus.Bus) {
			const limit = 5 * time.Second
			to := bustest.Stage(t, b, "to", bus.StageConfig{DedupWindow: 10, Capacity: 1, HopTimeout: limit}, ack)
			to.Suspend(bus.Hold{})
			put(t, to, 0)
			waited := make(chan time.Duration, 4)
			from := bustest.Stage(t, b, "from", bus.StageConfig{Concurrency: 16, Blocking: true}, func(ctx context.Context, _ *bus.Envelope) error {
				began := time.Now()
				defer func() { waited <- time.Since(began) }()
				return to.Publish(ctx, keyed("a"))
			})
			for range cap(waited) {
				put(t, from, 0)
				time.Sleep(time.Second)
			}
			for range cap(waited) {
				require.Equal(t, limit, <-waited)
			}
			to.Resume("")
			require.EqualValues(t, cap(waited), bustest.Drain(t, b).Stats.Refused[reason.Full])
		})
	}
}

func TestARefusalForAKeyThatIsBeingPublishedSaysSo(t *testing.T) {
	for _, full := range []bus.FullPolicy{bus.Block, bus.Credit} {
		bustest.Run(t, bus.Config{Journal: &tardy{where: "journal accept"}}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{DedupWindow: 10, Full: full}, acknowledge)
			bustest.Start(t, b)
			first := make(chan error)
			go func() { first <- s.Publish(t.Context(), keyed("a")) }()
			synctest.Wait()
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			tried, waited := s.TryPublish(keyed("a")), s.Publish(ctx, keyed("a"))
			require.NoError(t, <-first)
			st := bustest.Drain(t, b).Stats
			require.EqualValues(t, 2, st.Refused[reason.Full]+st.Refused[reason.NoCredit])
			require.ErrorIs(t, waited, context.DeadlineExceeded)
			for _, err := range []error{tried, waited} {
				require.ErrorContains(t, err, "another publish of its idempotency key")
				require.NotContains(t, err.Error(), "raise")
			}
		})
	}
}

func TestABatchFromInsideWaitsOnceForKeysThatAreBeingPublished(t *testing.T) {
	keys := []string{"a", "b", "c"}
	for _, full := range []bus.FullPolicy{bus.Block, bus.Reject, bus.DropNewest, bus.DropOldest, bus.Credit} {
		t.Run(full.String(), func(t *testing.T) {
			journal := &tardy{}
			bustest.Run(t, bus.Config{Journal: journal}, func(t *testing.T, b *bus.Bus) {
				to := bustest.Stage(t, b, "to", bus.StageConfig{DedupWindow: 10, Full: full}, ack)
				var waited time.Duration
				from := bustest.Stage(t, b, "from", bus.StageConfig{}, func(ctx context.Context, _ *bus.Envelope) error {
					time.Sleep(time.Second)
					var es []bus.Envelope
					for _, key := range keys {
						es = append(es, *keyed(key))
					}
					began := time.Now()
					_, _ = to.PublishBatch(ctx, es, nil) // the account has the verdicts
					waited = time.Since(began)
					return nil
				})
				bustest.Start(t, b)
				put(t, from, 0)
				synctest.Wait()
				journal.where = "journal accept"
				for _, key := range keys {
					go func() { _ = to.TryPublish(keyed(key)) }()
				}
				time.Sleep(time.Hour)
				st := bustest.Drain(t, b).Stats
				require.EqualValues(t, 1+len(keys), st.Completed)
				require.EqualValues(t, len(keys), st.Refused[reason.Full]+st.Refused[reason.NoCredit])
				require.Equal(t, 5*time.Second, waited.Truncate(time.Microsecond))
			})
		})
	}
}

// slowPublisher is a tracer that holds each publish up for a minute.
type slowPublisher struct{}

func (slowPublisher) Publish(context.Context, string, *bus.Envelope) { time.Sleep(time.Minute) }

func (slowPublisher) Handle(ctx context.Context, _ string, _ *bus.Envelope, _ time.Duration) (context.Context, func(error)) {
	return ctx, nil
}

// The other publish is not one that they end.
func TestWhoWaitsForItsKeyIsAnsweredByPauseAndShutdown(t *testing.T) {
	for name, c := range map[string]struct {
		do   func(*bus.Bus)
		want reason.Reason
	}{
		"pause":    {func(b *bus.Bus) { b.Pause(bus.Hold{}) }, reason.Paused},
		"shutdown": {func(b *bus.Bus) { _, _ = b.Shutdown(context.Background()) }, reason.Closed},
		"close":    {func(b *bus.Bus) { _ = b.Close() }, reason.Closed},
	} {
		eachMode(t, func(t *testing.T, shards int) {
			bustest.Run(t, bus.Config{Shards: shards, Tracer: slowPublisher{}}, func(t *testing.T, b *bus.Bus) {
				defer time.Sleep(time.Hour)
				s := bustest.Stage(t, b, "s", bus.StageConfig{DedupWindow: 10}, acknowledge)
				bustest.Start(t, b)
				answers := make(chan error, 3)
				for range 3 {
					go func() { answers <- s.Publish(t.Context(), keyed("a")) }()
				}
				synctest.Wait()
				c.do(b)
				synctest.Wait()
				require.Len(t, answers, 2, name)
				require.EqualValues(t, 2, bustest.RequireBalanced(t, b).Refused[c.want], name)
			})
		})
	}
}

// A pause and a drain are not for it, and do not prolong its wait. The end of the bus is.
func TestWhoWaitsForItsKeyFromInsideOutlastsPauseAndDrain(t *testing.T) {
	for grace, want := range map[time.Duration]error{time.Second: bus.ErrClosed, time.Hour: bus.ErrFull} {
		eachMode(t, func(t *testing.T, shards int) {
			bustest.Run(t, bus.Config{Shards: shards, Tracer: slowPublisher{}}, func(t *testing.T, b *bus.Bus) {
				defer time.Sleep(time.Hour)
				s := bustest.Stage(t, b, "s", bus.StageConfig{DedupWindow: 10}, acknowledge)
				var took time.Duration
				answer := make(chan error)
				from := bustest.Stage(t, b, "from", bus.StageConfig{Blocking: true}, func(ctx context.Context, _ *bus.Envelope) error {
					go func() { _ = s.Publish(t.Context(), keyed("a")) }()
					time.Sleep(time.Second)
					began := time.Now()
					err := s.Publish(context.WithoutCancel(ctx), keyed("a"))
					took = time.Since(began)
					answer <- err
					return nil
				})
				bustest.Start(t, b)
				require.NoError(t, from.TryPublish(&bus.Envelope{}))
				time.Sleep(2 * time.Second)
				b.Pause(bus.Hold{})
				time.Sleep(time.Second)
				ctx, cancel := context.WithTimeout(t.Context(), grace)
				defer cancel()
				go func() { _, _ = b.Shutdown(ctx) }()
				require.ErrorIs(t, <-answer, want)
				require.Equal(t, min(2*time.Second+grace, 5*time.Second), took)
				time.Sleep(time.Hour)
				bustest.RequireBalanced(t, b)
			})
		})
	}
}

func TestTheHookOfALetterFindsItsKeyAccepted(t *testing.T) {
	for _, shards := range []int{0, 2} {
		var s *bus.Stage
		var again error
		hooks := bus.Hooks{DeadLetter: func(bus.LetterInfo) {
			ctx, cancel := context.WithTimeout(context.Background(), time.Hour)
			defer cancel()
			again = s.Publish(ctx, keyed("a"))
		}}
		bustest.Run(t, bus.Config{Shards: shards, Hooks: hooks}, func(t *testing.T, b *bus.Bus) {
			s = must(b.Stage("without-handler", bus.StageConfig{DedupWindow: 10}))
			bustest.Start(t, b)
			require.NoError(t, s.Publish(t.Context(), keyed("a")))
			require.ErrorIs(t, again, bus.ErrDuplicate)
		})
	}
}

func TestABusyKeyIsRefusedByThePolicyInForce(t *testing.T) {
	for _, shards := range []int{0, 2} {
		bustest.Run(t, bus.Config{Shards: shards, Journal: &tardy{where: "journal accept"}}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{DedupWindow: 10, Full: bus.Credit}, acknowledge)
			bustest.Start(t, b)
			require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Full = bus.Block }))
			first := make(chan error)
			go func() { first <- s.Publish(t.Context(), keyed("a")) }()
			synctest.Wait()
			second := s.TryPublish(keyed("a"))
			require.NoError(t, <-first)
			require.ErrorIs(t, second, bus.ErrFull)
		})
	}
}

// Envelopes without an idempotency key take the short ways past the window, and those with one do not.
func TestEnvelopesWithAndWithoutAKeyKeepTheirOrder(t *testing.T) {
	const rounds, size = 40, 32
	ways := map[string]func(ctx context.Context, s *bus.Stage, p *bus.Producer, es []bus.Envelope){
		"producer": func(ctx context.Context, _ *bus.Stage, p *bus.Producer, es []bus.Envelope) {
			for i := range es {
				_ = p.Publish(ctx, &es[i])
			}
		},
		"batch": func(ctx context.Context, _ *bus.Stage, p *bus.Producer, es []bus.Envelope) {
			batch := p.Begin(len(es))
			for _, e := range es {
				*batch.Next() = e
			}
			_, _ = batch.Publish(ctx)
		},
		"slice": func(ctx context.Context, s *bus.Stage, _ *bus.Producer, es []bus.Envelope) {
			_, _ = s.PublishBatch(ctx, es, nil)
		},
	}
	for name, publish := range ways {
		t.Run(name, func(t *testing.T) {
			inBothModes(t, func(t *testing.T, b *bus.Bus) {
				var got, want []any
				s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: 1, DedupWindow: size}, func(_ context.Context, e *bus.Envelope) error {
					got = append(got, e.Payload)
					return nil
				})
				p := s.Producer()
				defer p.Close()
				for round := range rounds {
					es := make([]bus.Envelope, size)
					for i := range es {
						if es[i].Payload = round*size + i; i%10 == 9 {
							es[i].Meta = &bus.Meta{Idempotency: fmt.Sprint(round)}
						}
						if i%10 != 9 || i == 9 {
							want = append(want, es[i].Payload)
						}
					}
					publish(t.Context(), s, p, es)
				}
				bustest.Drain(t, b)
				require.Equal(t, want, got)
			})
		})
	}
}

// It waits for room, or for another publish of its key that does.
func TestAWaitFromInsideEndsAtTheDeadlineOrTheHopTimeout(t *testing.T) {
	for _, key := range []string{"", "busy"} {
		for left, want := range map[time.Duration]error{time.Second: bus.ErrExpired, time.Hour: bus.ErrFull} {
			inBothModes(t, func(t *testing.T, b *bus.Bus) {
				to := bustest.Stage(t, b, "to", bus.StageConfig{DedupWindow: 10, Capacity: 1, HopTimeout: time.Minute}, ack)
				to.Suspend(bus.Hold{For: 2 * time.Minute})
				put(t, to, 0)
				other := make(chan error, 1)
				go func() { other <- to.Publish(t.Context(), keyed("busy")) }()
				synctest.Wait()
				from := bustest.Stage(t, b, "from", bus.StageConfig{}, func(ctx context.Context, _ *bus.Envelope) error {
					e := keyed(key)
					e.SetDeadline(time.Now().Add(left))
					return to.Publish(ctx, e)
				})
				began := time.Now()
				require.ErrorIs(t, must(from.Call(t.Context(), &bus.Envelope{})).Err, want)
				require.Equal(t, min(left, time.Minute), time.Since(began))
				require.NoError(t, <-other)
			})
		}
	}
}

func TestALetterWithoutAKeyTakesNoPlaceInTheWindow(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{DedupWindow: 1}, nil)
		require.NoError(t, s.TryPublish(keyed("a")))
		require.NoError(t, s.TryPublish(keyed("")))
		require.ErrorIs(t, s.TryPublish(keyed("a")), bus.ErrDuplicate)
		require.NoError(t, bustest.Stage(t, b, "no-window", bus.StageConfig{}, nil).TryPublish(keyed("a")))
	})
}
