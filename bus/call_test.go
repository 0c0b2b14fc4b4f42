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

// reply answers with the payload.
func reply(_ context.Context, e *bus.Envelope) error {
	e.Reply(e.Payload)
	return nil
}

func TestCallReturnsTheReply(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, reply)
		bustest.Stage(t, b, "silent", bus.StageConfig{}, acknowledge)
		bustest.Stage(t, b, "last", bus.StageConfig{Retry: retry.Policy{MaxAttempts: 2}}, func(_ context.Context, e *bus.Envelope) error {
			e.Reply(fmt.Sprint("last of ", e.Payload, ", attempt ", e.Attempt()))
			if e.Attempt() == 1 {
				return errFails
			}
			return nil
		})
		bustest.Start(t, b)
		n, _, err := s.CallAs[int](t.Context(), &bus.Envelope{Payload: 42})
		require.NoError(t, err)
		require.Equal(t, 42, n)
		var viaCallback bus.Result
		r, err := s.Call(t.Context(), &bus.Envelope{
			Payload: 1, Slip: bus.Via("silent"), Meta: &bus.Meta{ID: "text"}, OnDone: func(r bus.Result) { viaCallback = r },
		})
		require.NoError(t, err)
		require.Equal(t, bus.Result{ID: r.ID, TextID: "text", End: bus.Completed, Stage: "silent", Reply: 1, Attempts: 1}, r, "the last reply that was set")
		synctest.Wait()
		require.Equal(t, r.ID, viaCallback.ID)
		text, r, err := s.CallAs[string](t.Context(), &bus.Envelope{Payload: 2, Slip: bus.Via("silent", "last")})
		require.NoError(t, err)
		require.Equal(t, "last of 2, attempt 2", text)
		require.Equal(t, bus.Result{ID: r.ID, End: bus.Completed, Stage: "last", Reply: text, Attempts: 2}, r)
		require.NotZero(t, r.ID)
		shown, _, err := s.CallAs[fmt.Stringer](t.Context(), &bus.Envelope{Payload: time.Second})
		require.NoError(t, err, "an interface")
		require.Equal(t, "1s", shown.String())
		require.NoError(t, s.TryPublish(&bus.Envelope{Payload: 3}), "a reply that nobody waits for does nothing")
	})
}

func TestCallWithoutTheRightReply(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, reply)
		silent := bustest.Stage(t, b, "silent", bus.StageConfig{}, acknowledge)
		failing := bustest.Stage(t, b, "failing", bus.StageConfig{}, fails)
		drop := bustest.Stage(t, b, "drop", bus.StageConfig{}, func(context.Context, *bus.Envelope) error { return bus.Discard("old") })
		topic := topicOf(t, b, bus.StageConfig{})
		subscribe(t, topic, "s", bus.StageConfig{}, bus.LagWait, reply)
		bustest.Start(t, b)
		_, r, err := s.CallAs[string](t.Context(), &bus.Envelope{Payload: 1})
		require.ErrorIs(t, err, bus.ErrType)
		require.Equal(t, 1, r.Reply, "the work is done, and its reply is not lost")
		require.ErrorContains(t, err, "replied with int, not string")
		_, _, err = s.CallAs[fmt.Stringer](t.Context(), &bus.Envelope{Payload: 1})
		require.ErrorContains(t, err, "replied with int, not fmt.Stringer")
		_, _, err = silent.CallAs[string](t.Context(), &bus.Envelope{})
		require.ErrorIs(t, err, bus.ErrType)
		require.ErrorContains(t, err, "must call Envelope.Reply")
		require.NotContains(t, err.Error(), "subscriber")
		_, _, err = topic.CallAs[string](t.Context(), &bus.Envelope{Payload: "lost"})
		require.ErrorIs(t, err, bus.ErrType)
		require.ErrorContains(t, err, "a subscriber cannot reply")
		_, _, err = silent.CallAs[string](t.Context(), &bus.Envelope{Payload: "lost", Slip: bus.Via(topic.Name())})
		require.ErrorContains(t, err, "a subscriber cannot reply")
		_, r, err = failing.CallAs[string](t.Context(), &bus.Envelope{})
		require.ErrorIs(t, err, errFails)
		end, ok := errors.AsType[*bus.EndError](err)
		require.True(t, ok)
		require.Equal(t, bus.DeadLettered, end.Result.End)
		require.Equal(t, reason.Attempts, end.Result.Reason)
		require.Equal(t, end.Result, r)
		require.ErrorContains(t, err, "after 1 attempt: ")
		_, _, err = drop.CallAs[string](t.Context(), &bus.Envelope{})
		end, ok = errors.AsType[*bus.EndError](err)
		require.True(t, ok)
		require.Equal(t, bus.Dropped, end.Result.End)
		_, _, err = s.CallAs[string](t.Context(), nil)
		require.ErrorIs(t, err, bus.ErrInvalid)
		_, err = s.Call(nil, &bus.Envelope{}) //nolint:staticcheck // what bad input gets
		require.ErrorIs(t, err, bus.ErrInvalid)
	})
}

func TestCallWhoseContextEnds(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		gate := bustest.NewGate()
		s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: 1}, func(_ context.Context, e *bus.Envelope) error {
			e.Reply("too late")
			return gate.Wait(context.Background())
		})
		bustest.Start(t, b)
		cause := errors.New("the client has gone")
		ctx, cancel := context.WithCancelCause(t.Context())
		var got ended
		time.AfterFunc(time.Second, func() { cancel(cause) })
		r, err := s.Call(ctx, &bus.Envelope{OnDone: got.add})
		require.ErrorIs(t, err, cause)
		require.ErrorIs(t, err, context.Canceled)
		require.NotErrorIs(t, err, bus.ErrRejected, "it was accepted")
		require.Zero(t, r)
		require.Len(t, s.InFlight(), 1, "the envelope lives on")

		deadline, stop := context.WithTimeout(t.Context(), time.Second)
		defer stop()
		_, err = s.Call(deadline, &bus.Envelope{OnDone: got.add})
		require.ErrorIs(t, err, context.DeadlineExceeded)
		_, err = s.Call(deadline, &bus.Envelope{})
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorIs(t, err, bus.ErrRejected)
		gate.Open()
		synctest.Wait()
		require.Len(t, got.results, 2)
		require.Equal(t, bus.Completed, got.results[0].End)
		require.Equal(t, reason.Expired, got.results[1].Reason, "the deadline of the context was its own")
		bustest.RequireBalanced(t, b)
	})
}

func TestCallTakesTheDeadlineOver(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
			if d, ok := e.Deadline(); ok {
				e.Reply(time.Until(d))
			}
			return nil
		})
		bustest.Start(t, b)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		e := bus.Envelope{}
		left, _, err := s.CallAs[time.Duration](ctx, &e)
		require.NoError(t, err)
		require.Equal(t, time.Minute, left)
		_, ok := e.Deadline()
		require.False(t, ok, "the caller's envelope is not written to")
		e.SetDeadline(time.Now().Add(time.Second))
		left, _, err = s.CallAs[time.Duration](ctx, &e)
		require.NoError(t, err)
		require.Equal(t, time.Second, left, "its own stands")
		r, err := s.Call(t.Context(), &bus.Envelope{})
		require.NoError(t, err)
		require.Nil(t, r.Reply)
	})
}

func TestCallIsAnsweredAtTheEndOfTheBus(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		gate := bustest.NewGate()
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
			_ = gate.Wait(context.Background())
			e.Reply("late")
			return nil
		})
		bustest.Start(t, b)
		answers := make(chan bus.Result, 2)
		for range 2 { // one in the handler, one queued
			go func() {
				r, err := s.Call(context.Background(), &bus.Envelope{})
				if err != nil {
					t.Error(err)
				}
				answers <- r
			}()
			synctest.Wait()
		}
		require.ErrorIs(t, b.Close(), bus.ErrNotDrained)
		for range 2 {
			r := <-answers
			require.Equal(t, bus.Abandoned, r.End)
			require.Equal(t, reason.Shutdown, r.Reason)
			require.Nil(t, r.Reply)
		}
		gate.Open()
	})
}

func TestCallOfATopic(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		topic := bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub}, nil)
		for name, h := range map[string]bus.Handler{"good": reply, "bad": fails} {
			_, err := topic.Subscribe(name, bus.StageConfig{}, bus.LagWait, h)
			require.NoError(t, err)
		}
		bustest.Start(t, b)
		r, err := topic.Call(t.Context(), &bus.Envelope{})
		require.NoError(t, err)
		require.Equal(t, bus.DeadLettered, r.End)
		failed := 0
		for _, c := range r.Copies {
			require.Equal(t, c.Stage == "topic.bad", c.End == bus.DeadLettered, c.Stage)
			if c.End == bus.DeadLettered {
				failed++
			}
		}
		require.Equal(t, 1, failed)
		require.NoError(t, topic.Unsubscribe("bad"))
		r, err = topic.Call(t.Context(), &bus.Envelope{})
		require.NoError(t, err)
		require.Equal(t, bus.Completed, r.End)
	})
}

// Two stages that call each other from inside need no more than what they have.
func TestCallFromInside(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		inner := bustest.Stage(t, b, "inner", bus.StageConfig{}, reply)
		outer := bustest.Stage(t, b, "outer", bus.StageConfig{}, func(ctx context.Context, e *bus.Envelope) error {
			n, _, err := inner.CallAs[int](ctx, &bus.Envelope{Payload: e.Payload})
			e.Reply(n + 1)
			return err
		})
		bustest.Start(t, b)
		for i := range 100 {
			n, _, err := outer.CallAs[int](t.Context(), &bus.Envelope{Payload: i})
			require.NoError(t, err)
			require.Equal(t, i+1, n)
		}
	})
}

// What the handler of the called stage has asked for was meant for its own envelope.
func TestTheEndOfACallIsAPlainFailure(t *testing.T) {
	for _, asked := range []error{bus.Discard("inner"), bus.RetryAfter(time.Minute), bus.DeadLetter("inner")} {
		bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
			inner := bustest.Stage(t, b, "inner", bus.StageConfig{Retry: retry.Policy{MaxElapsed: time.Second}},
				func(context.Context, *bus.Envelope) error { return asked })
			outer := bustest.Stage(t, b, "outer", bus.StageConfig{Retry: retry.Policy{MaxAttempts: 2}}, func(ctx context.Context, _ *bus.Envelope) error {
				_, _, err := inner.CallAs[int](ctx, &bus.Envelope{})
				return err
			})
			bustest.Start(t, b)
			var got ended
			require.NoError(t, outer.TryPublish(&bus.Envelope{OnDone: got.add}))
			synctest.Sleep(time.Hour)
			require.Len(t, got.results, 1, asked)
			require.Equal(t, reason.Attempts, got.results[0].Reason, asked)
			require.Equal(t, 2, got.results[0].Attempts, asked)
		})
	}
}

// Else calls for a stuck next stage would use up the credits of all others.
func TestACallWaitsAtTheDoorForASlowBranch(t *testing.T) {
	for _, shards := range []int{0, 1} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			gate := bustest.NewGate()
			s := bustest.Stage(t, b, "s", credit(8), ack)
			bustest.Stage(t, b, "stuck", bus.StageConfig{Capacity: 1, Concurrency: 1, Blocking: true}, gate.Handler(nil))
			bustest.Start(t, b)
			publish(t, s, bus.Slip{}, nil, 0)
			for range 20 {
				go func() { _, _ = s.Call(t.Context(), &bus.Envelope{Slip: bus.Via("stuck")}) }()
				synctest.Wait()
			}
			require.NoError(t, s.TryPublish(&bus.Envelope{}))
			gate.Open()
			time.Sleep(time.Second)
			require.EqualValues(t, 22, finish(t, b).Stats.Completed)
		})
	}
}

func TestAnOutcomeCountsBesideTheEndOfACall(t *testing.T) {
	for name, join := range map[string]func(end, own error) error{
		"before":       func(end, own error) error { return errors.Join(own, end) },
		"behind":       func(end, own error) error { return fmt.Errorf("%w: %w", end, own) },
		"behind twice": func(end, own error) error { return fmt.Errorf("both: %w", errors.Join(end, end, own)) },
	} {
		bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
			inner := bustest.Stage(t, b, "inner", bus.StageConfig{}, bus.Bool(func(context.Context, *bus.Envelope) bool { return false }))
			outer := bustest.Stage(t, b, "outer", bus.StageConfig{}, func(ctx context.Context, _ *bus.Envelope) error {
				_, _, err := inner.CallAs[int](ctx, &bus.Envelope{})
				return join(err, bus.Discard("outer"))
			})
			bustest.Start(t, b)
			r, err := outer.Call(t.Context(), &bus.Envelope{})
			require.NoError(t, err)
			require.Equal(t, reason.Discarded, r.Reason, name)
		})
	}
}

func TestTheEndsOfTwoCallsAreAPlainFailure(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		inner := bustest.Stage(t, b, "inner", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
			err, _ := e.Payload.(error)
			return err
		})
		outer := bustest.Stage(t, b, "outer", bus.StageConfig{}, func(ctx context.Context, _ *bus.Envelope) error {
			_, _, first := inner.CallAs[int](ctx, &bus.Envelope{Payload: errFails})
			_, _, second := inner.CallAs[int](ctx, &bus.Envelope{Payload: bus.Discard("inner")})
			return errors.Join(first, second)
		})
		bustest.Start(t, b)
		r, err := outer.Call(t.Context(), &bus.Envelope{})
		require.NoError(t, err)
		require.Equal(t, reason.Attempts, r.Reason)
	})
}

// The envelope has the context's deadline, so both end the wait at the same moment.
func TestACallThatFindsNoRoomInTimeIsRefusedLikeAPublish(t *testing.T) {
	for name, c := range map[string]struct {
		config bus.StageConfig
		meta   *bus.Meta
		is     error
		why    reason.Reason
	}{
		"block":    {bus.StageConfig{Capacity: 1}, nil, bus.ErrFull, reason.Full},
		"credit":   {bus.StageConfig{Capacity: 1, Full: bus.Credit}, nil, bus.ErrNoCredit, reason.NoCredit},
		"busy key": {bus.StageConfig{Capacity: 1, DedupWindow: 8}, &bus.Meta{Idempotency: "k"}, bus.ErrFull, reason.Full},
	} {
		t.Run(name, func(t *testing.T) {
			bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
				c.config.NoHandler = bus.NoHandlerHold
				s := bustest.Stage(t, b, "s", c.config, nil)
				bustest.Start(t, b)
				require.NoError(t, s.TryPublish(&bus.Envelope{}))
				go func() { _ = s.Publish(t.Context(), &bus.Envelope{Meta: c.meta}) }()
				synctest.Wait()
				const calls = 20
				for range calls {
					ctx, stop := context.WithTimeout(t.Context(), time.Second)
					_, err := s.Call(ctx, &bus.Envelope{Meta: c.meta})
					stop()
					require.ErrorIs(t, err, c.is)
					require.ErrorIs(t, err, context.DeadlineExceeded)
				}
				require.EqualValues(t, calls, bustest.RequireBalanced(t, b).Refused[c.why])

				ctx, stop := context.WithTimeout(t.Context(), time.Minute)
				defer stop()
				sooner := bus.Envelope{Meta: c.meta}
				sooner.SetDeadline(time.Now().Add(time.Second))
				_, err := s.Call(ctx, &sooner)
				require.ErrorIs(t, err, bus.ErrExpired)
				require.ErrorIs(t, b.Close(), bus.ErrNotDrained)
			})
		})
	}
}
