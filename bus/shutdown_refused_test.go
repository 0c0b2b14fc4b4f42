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
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/retry"
)

// A TryPublish has no context that says that it comes from inside, so a shutdown refuses it.
func TestB013_RefusedByTheDrainIsNoFailure(t *testing.T) {
	c := bus.StageConfig{Order: bus.ByKey, Retry: retry.Policy{MaxAttempts: 3}}
	for name, stage := range map[string]func(*testing.T, *bus.Bus, bus.Handler) *bus.Stage{
		"handler": func(t *testing.T, b *bus.Bus, h bus.Handler) *bus.Stage {
			t.Helper()
			return bustest.Stage(t, b, "s", c, h)
		},
		"consumer": func(t *testing.T, b *bus.Bus, h bus.Handler) *bus.Stage {
			t.Helper()
			pulled := c
			pulled.Pull = true
			s := bustest.Stage(t, b, "s", pulled, nil)
			go func() {
				for l, err := s.Receive(t.Context()); err == nil; l, err = s.Receive(t.Context()) {
					_ = l.Nack(h(t.Context(), l.Envelope()))
				}
			}()
			return s
		},
		"subscriber": func(t *testing.T, b *bus.Bus, h bus.Handler) *bus.Stage {
			t.Helper()
			topic := bustest.Stage(t, b, "t", bus.StageConfig{Delivery: bus.PubSub}, nil)
			require.NoError(t, topic.SubscribeStage(bustest.Stage(t, b, "s", c, h), bus.LagWait))
			return topic
		},
	} {
		for _, shards := range []int{0, 2} {
			onShards(t, fmt.Sprint(name, shards), shards, func(t *testing.T, b *bus.Bus) {
				out := bustest.Stage(t, b, "out", bus.StageConfig{}, acknowledge)
				s := stage(t, b, func(context.Context, *bus.Envelope) error {
					time.Sleep(time.Second)
					return fmt.Errorf("handing on: %w", out.TryPublish(&bus.Envelope{}))
				})
				ends := make(chan bus.Result, 2)
				for range 2 {
					require.NoError(t, s.TryPublish(&bus.Envelope{Key: "k", OnDone: func(r bus.Result) { ends <- r }}))
				}
				r, err := b.Shutdown(context.Background())
				require.Zero(t, r.Stats.Letters.Added)
				require.ErrorIs(t, err, bus.ErrNotDrained)
				require.EqualValues(t, 2, r.Stats.Abandoned)
				require.Len(t, r.Abandoned, 2)
				require.Empty(t, r.Stuck)
				for i := range 2 {
					end := <-ends
					require.Equal(t, bus.Abandoned, end.End)
					require.Equal(t, reason.Shutdown, end.Reason)
					require.ErrorIs(t, end.Err, bus.ErrClosed)
					require.Equal(t, "s", r.Abandoned[i].Stage)
				}
				for i := range r.Stats.Stages {
					require.Zero(t, r.Stats.Stages[i].Nacked+r.Stats.Stages[i].Retried)
				}
			})
		}
	}
}

func TestOtherFailuresCountBesideADrain(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, bus.Typed(func(_ context.Context, err error, _ *bus.Envelope) error {
			time.Sleep(time.Second)
			return err
		}))
		bustest.Start(t, b)
		put(t, s, bus.ErrClosed) // of another bus, while this one runs
		synctest.Sleep(time.Minute)
		put(t, s, errFails, errors.Join(bus.ErrClosed, bus.DeadLetter("asked for")))
		require.EqualValues(t, 3, bustest.Drain(t, b).Stats.DeadLettered)
	})
}

func TestAReportNamesAPublishByItsCopies(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		topic := must(b.Stage("topic", bus.StageConfig{Delivery: bus.PubSub}))
		must(topic.Subscribe("sub", bus.StageConfig{Pull: true}, bus.LagWait, nil))
		done := make(chan bus.Result, 1)
		require.NoError(t, topic.TryPublish(&bus.Envelope{Meta: &bus.Meta{ID: "order"}, OnDone: func(r bus.Result) { done <- r }}))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		report, err := b.Shutdown(ctx)
		require.Error(t, err)
		require.Equal(t, []bus.AbandonedInfo{{Stage: "topic.sub", ID: (<-done).Copies[0].ID, TextID: "order"}}, report.Abandoned)
	})
}

// The end comes between the checks and the look for room.
func TestAPublishThatAShutdownOvertakesIsRefusedAsClosedNotAsFull(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Pull: true, Capacity: 1, Full: bus.Reject}, nil)
		put(t, s, 1)
		shutdown := func() {
			go func() { _, _ = b.Shutdown(t.Context()) }()
			synctest.Wait()
		}
		require.ErrorIs(t, s.Publish(interrupted{t.Context(), shutdown}, &bus.Envelope{}), bus.ErrClosed)
		require.NoError(t, take(t, s).Ack())
		finish(t, b)
	})
}

// The journal lets a hop go only while Close waits for a callback. Who redoes what is listed would else lose it.
func TestTheReportListsWhatIsAbandonedDuringTheWaitForCallbacks(t *testing.T) {
	for _, shards := range []int{0, 2} {
		journal := journalFunc(func(es []bus.Entry) error {
			if es[0].Op == bus.OpAdvance {
				time.Sleep(1500 * time.Millisecond)
			}
			return nil
		})
		synctest.Test(t, func(t *testing.T) {
			b := newBus(t, bus.Config{Shards: shards, Journal: &journal})
			first := addStage(t, b, "first", bus.StageConfig{}, acknowledge)
			then := addStage(t, b, "then", bus.StageConfig{NoHandler: bus.NoHandlerHold}, nil)
			require.NoError(t, b.Start())
			slow := func(bus.Result) { time.Sleep(time.Minute) }
			require.NoError(t, then.Publish(t.Context(), &bus.Envelope{Meta: &bus.Meta{ID: "queued"}, OnDone: slow}))
			require.NoError(t, first.Publish(t.Context(), &bus.Envelope{Meta: &bus.Meta{ID: "late"}, Slip: bus.Via("then")}))
			synctest.Wait()
			require.ErrorIs(t, b.Close(), bus.ErrNotDrained)
			r, _ := b.Shutdown(t.Context())
			time.Sleep(time.Hour)
			var listed []string
			for _, a := range r.Abandoned {
				listed = append(listed, a.TextID)
			}
			require.EqualValues(t, 2, r.Stats.Abandoned)
			require.Equal(t, []string{"queued", "late"}, listed)
			require.NoError(t, r.Stats.Check())
		})
	}
}

// Nothing is abandoned here. Who exits after Shutdown would else lose the Result, and be told that its callback hangs.
func TestShutdownWaitsForTheCallbackOfAnEndThatIsRecordedAfterItsDeadline(t *testing.T) {
	for _, shards := range []int{0, 2} {
		journal := journalFunc(func(es []bus.Entry) error {
			if es[0].Op == bus.OpSettle {
				time.Sleep(20 * time.Millisecond)
			}
			return nil
		})
		synctest.Test(t, func(t *testing.T) {
			b := newBus(t, bus.Config{Shards: shards, Journal: &journal})
			s := addStage(t, b, "s", bus.StageConfig{}, acknowledge)
			require.NoError(t, b.Start())
			told := make(chan bus.End, 1)
			done := func(r bus.Result) { time.Sleep(time.Millisecond); told <- r.End }
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{OnDone: done}))
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
			defer cancel()
			r, err := b.Shutdown(ctx)
			before := len(told)
			require.Equal(t, bus.Completed, <-told)
			require.NoError(t, err)
			require.Equal(t, 1, before)
			require.NoError(t, r.Stats.Check())
		})
	}
}
