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

// doorTracer keeps a publish for as long as its payload says, after that has passed the gates.
type doorTracer struct{ idleTracer }

func (doorTracer) Publish(_ context.Context, _ string, e *bus.Envelope) {
	d, _ := e.Payload.(time.Duration)
	time.Sleep(d)
}

func TestAPublishThatAShutdownOvertakesIsRefused(t *testing.T) {
	for name, c := range map[string]bus.StageConfig{
		"no handler": {NoHandler: bus.NoHandlerDeadLetter},
		"no copies":  {Delivery: bus.PubSub},
		"block":      {NoHandler: bus.NoHandlerHold},
		"credit":     {NoHandler: bus.NoHandlerHold, Full: bus.Credit},
		"pull":       {Pull: true},
	} {
		for i := range 8 {
			config := bus.Config{Tracer: doorTracer{}, Shards: 2 * (i % 2), Journal: []bus.Journal{nil, quietJournal{}}[i/2%2]}
			late := []time.Duration{2 * time.Second, time.Hour}[i/4] // while it drains, and after its end
			t.Run(fmt.Sprint(name, i), func(t *testing.T) {
				bustest.Run(t, config, func(t *testing.T, b *bus.Bus) {
					s := bustest.Stage(t, b, "s", c, nil)
					busy := newSleeper(t, b, "busy", bus.StageConfig{}, time.Minute)
					bustest.Start(t, b)
					require.NoError(t, busy.TryPublish(&bus.Envelope{}))
					answers := make(chan error, 3)
					go func() { answers <- s.Publish(t.Context(), &bus.Envelope{Payload: late}) }()
					go func() { answers <- s.TryPublish(&bus.Envelope{Payload: late}) }()
					go func() { answers <- s.Producer().Publish(t.Context(), &bus.Envelope{Payload: late}) }()
					time.Sleep(time.Second)
					bustest.Drain(t, b)
					for range cap(answers) {
						require.ErrorIs(t, <-answers, bus.ErrClosed)
					}
					require.EqualValues(t, 1, bustest.RequireBalanced(t, b).Accepted)
				})
			})
		}
	}
}

func TestAHandlerMayPublishToAStageWithoutOneDuringAShutdown(t *testing.T) {
	onShards(t, "", 0, func(t *testing.T, b *bus.Bus) {
		to := bustest.Stage(t, b, "to", bus.StageConfig{}, nil)
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(ctx context.Context, _ *bus.Envelope) error {
			time.Sleep(time.Second)
			return to.Publish(ctx, &bus.Envelope{})
		})
		require.NoError(t, s.TryPublish(&bus.Envelope{}))
		require.EqualValues(t, 2, bustest.Drain(t, b).Stats.Accepted)
	})
}

func TestCloseAbandonsWhatIsBetweenTwoShards(t *testing.T) {
	for _, held := range []time.Duration{time.Millisecond, time.Minute} {
		onShards(t, held.String(), 4, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{}, ack)
			var ends atomic.Int32
			for i := range 16 {
				must(s.PublishAfter(t.Context(), time.Second, &bus.Envelope{Key: fmt.Sprint(i), OnDone: func(bus.Result) { ends.Add(1) }}))
			}
			require.NoError(t, b.Tune(func(c *bus.Config) { c.Shards = 1 }))
			release := s.HoldStrays()
			time.Sleep(time.Minute)
			time.AfterFunc(held, release)
			began := time.Now()
			require.ErrorIs(t, b.Close(), bus.ErrNotDrained)
			require.Equal(t, min(held, time.Second), time.Since(began))
			time.Sleep(time.Hour)
			require.EqualValues(t, 16, ends.Load())
		})
	}
}

func TestCloseWaitsUntilCopiesAreBooked(t *testing.T) {
	onShards(t, "", 0, func(t *testing.T, b *bus.Bus) {
		topic := bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub}, nil)
		time.AfterFunc(time.Millisecond, must(topic.Subscribe("s", bus.StageConfig{}, bus.LagWait, ack)).HoldCopy(topic))
		require.NoError(t, b.Close())
		require.Zero(t, must(b.Shutdown(t.Context())).Stats.Copies.Pending)
	})
}

func TestAPublishThatAPauseOvertakesDoesNotWait(t *testing.T) {
	for _, full := range []bus.FullPolicy{bus.Block, bus.Credit} {
		for _, shards := range []int{0, 2} {
			bustest.Run(t, bus.Config{Shards: shards, Tracer: doorTracer{}}, func(t *testing.T, b *bus.Bus) {
				s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: 1, Full: full, NoHandler: bus.NoHandlerHold}, nil)
				bustest.Start(t, b)
				require.NoError(t, s.TryPublish(&bus.Envelope{}))
				answer := make(chan error, 1)
				go func() { answer <- s.Publish(t.Context(), &bus.Envelope{Payload: 2 * time.Second}) }()
				time.Sleep(time.Second)
				b.Pause(bus.Hold{})
				time.Sleep(time.Hour)
				require.NoError(t, s.Handle(ack))
				require.ErrorIs(t, <-answer, bus.ErrPaused)
			})
		}
	}
}

func TestAReportNamesCopiesThatCameAtTheEnd(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		topic := topicOf(t, b, bus.StageConfig{})
		subscribe(t, topic, "sub", bus.StageConfig{}, bus.LagWait, ack)
		bustest.Start(t, b)
		var told atomic.Bool
		require.NoError(t, topic.TryPublish(&bus.Envelope{
			Payload: stuckClone{func() { time.Sleep(1500 * time.Millisecond) }},
			OnDone:  func(bus.Result) { time.Sleep(time.Millisecond); told.Store(true) },
		}))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		r, _ := b.Shutdown(ctx)
		inTime := told.Load()
		time.Sleep(time.Second)
		require.EqualValues(t, 1, r.Stats.Abandoned)
		require.Len(t, r.Abandoned, 1)
		require.True(t, inTime, "its callback is waited for")
	})
}

func TestASecondShutdownDoesNotWaitForWhatIsDueAfterItsDeadline(t *testing.T) {
	for name, first := range map[string]time.Duration{"none": 0, "later": 2 * time.Hour} {
		t.Run(name, func(t *testing.T) {
			bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
				s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error { return nil })
				bustest.Start(t, b)
				for _, d := range []time.Duration{2 * time.Second, time.Hour} {
					_, err := s.PublishAfter(t.Context(), d, &bus.Envelope{})
					require.NoError(t, err)
				}
				patient := t.Context()
				if first > 0 {
					var stop context.CancelFunc
					patient, stop = context.WithTimeout(patient, first)
					defer stop()
				}
				go func() { _, _ = b.Shutdown(patient) }()
				time.Sleep(time.Second)
				ctx, stop := context.WithTimeout(t.Context(), time.Minute)
				defer stop()
				r, err := b.Shutdown(ctx)
				require.ErrorIs(t, err, bus.ErrNotDrained)
				require.EqualValues(t, 1, r.Stats.Completed)
				require.Less(t, r.Took, 3*time.Second)
			})
		})
	}
}

// A look for each of them is quadratic where there are thousands of stages.
func TestAbandonedHandlersReturnWithoutALookAtAllStages(t *testing.T) {
	for i := range 8 {
		config, c := bus.Config{Shards: 2 * (i % 2), MaxHandlers: 100 * (i / 2 % 2)}, bus.StageConfig{Blocking: i/4 == 1}
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			bustest.Run(t, config, func(t *testing.T, b *bus.Bus) {
				const stages = 8
				other := bustest.Stage(t, b, "other", bus.StageConfig{}, ack)
				bustest.Start(t, b)
				for n := range stages {
					s := bustest.Stage(t, b, fmt.Sprint("s", n), c, func(ctx context.Context, _ *bus.Envelope) error {
						<-ctx.Done()
						time.Sleep(time.Duration(1+n) * time.Minute)
						return []error{nil, ctx.Err()}[n%2]
					})
					require.NoError(t, s.TryPublish(&bus.Envelope{Key: fmt.Sprint(n)}))
				}
				time.Sleep(time.Minute)
				require.ErrorIs(t, b.Close(), bus.ErrNotDrained)
				time.Sleep(time.Second)
				other.LookedAt()
				looks := 0
				for range stages {
					if time.Sleep(time.Minute); other.LookedAt() {
						looks++
					}
				}
				require.Zero(t, looks)
				require.EqualValues(t, stages, bustest.RequireBalanced(t, b).Abandoned)
			})
		})
	}
}

// The end waits a second for a journal that is slow; abandoned handlers must not go on meanwhile.
func TestHandlersAreCancelledBeforeTheJournalKnowsOfTheCut(t *testing.T) {
	slow := journalFunc(func(es []bus.Entry) error {
		if es[0].Op != bus.OpAccept {
			time.Sleep(900 * time.Millisecond)
		}
		return nil
	})
	for _, shards := range []int{0, 2} {
		bustest.Run(t, bus.Config{Shards: shards, Journal: &slow}, func(t *testing.T, b *bus.Bus) {
			began, ran := time.Now(), make(chan time.Duration, 1)
			s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(ctx context.Context, _ *bus.Envelope) error {
				<-ctx.Done()
				ran <- time.Since(began)
				return ctx.Err()
			})
			bustest.Start(t, b)
			require.NoError(t, s.TryPublish(&bus.Envelope{}))
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			r, err := b.Shutdown(ctx)
			require.ErrorIs(t, err, bus.ErrNotDrained)
			require.Equal(t, time.Minute, <-ran)
			require.EqualValues(t, 1, r.Stats.Abandoned)
			require.Zero(t, r.Stats.DeadLettered)
			require.Zero(t, r.Untold)
			bustest.RequireBalanced(t, b)
		})
	}
}
