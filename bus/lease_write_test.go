package bus_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/retry"
)

// Who waits for an envelope, and what it is known by, is not the consumer's to change.
func TestAConsumerThatReplacesItsEnvelopeLosesNoResult(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		s := must(b.Stage("s", bus.StageConfig{Pull: true}))
		bustest.Stage(t, b, "next", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
			e.Reply(e.Payload)
			return nil
		})
		ends := make(chan bus.Result, 2)
		require.NoError(t, s.TryPublish(&bus.Envelope{OnDone: func(r bus.Result) { ends <- r }}))
		for _, call := range []bool{false, true} {
			if call {
				go func() { ends <- must(s.Call(t.Context(), &bus.Envelope{})) }()
			}
			l := must(s.Receive(t.Context()))
			id := l.Envelope().ID()
			*l.Envelope() = bus.Envelope{Payload: "new", Slip: bus.Via("next")}
			require.NoError(t, l.Ack())
			synctest.Wait()
			require.Len(t, ends, 1)
			r := <-ends
			require.Equal(t, []any{id, bus.Completed, "next"}, []any{r.ID, r.End, r.Stage})
			if call {
				require.Equal(t, "new", r.Reply)
			}
		}
	})
}

func TestAConsumerThatWritesTheKeyDoesNotHoldItForGood(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		s := must(b.Stage("s", bus.StageConfig{Pull: true, Order: bus.ByKey, Retry: retry.Policy{MaxAttempts: 2}}))
		for i := range 2 {
			require.NoError(t, s.TryPublish(&bus.Envelope{Key: "a", Payload: i}))
		}
		l := must(s.TryReceive())
		l.Envelope().Key = "b"
		require.NoError(t, l.Nack(nil))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		var got []any
		for range 2 {
			l, err := s.Receive(ctx)
			require.NoError(t, err)
			got = append(got, l.Envelope().Key, l.Envelope().Payload)
			require.NoError(t, l.Ack())
		}
		require.Equal(t, []any{"a", 0, "a", 1}, got)
	})
}

func TestExtendSaysWhyALeaseIsOverAsASettlementDoes(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		s := must(b.Stage("s", bus.StageConfig{Pull: true}))
		for _, c := range []struct {
			end  func(id uint64)
			want error
		}{
			{func(id uint64) { require.True(t, s.Cancel(id)) }, context.Canceled},
			{func(uint64) { require.Error(t, b.Close()) }, bus.ErrClosed},
		} {
			require.NoError(t, s.TryPublish(&bus.Envelope{}))
			l := must(s.TryReceive())
			c.end(l.Envelope().ID())
			require.ErrorIs(t, l.Extend(time.Second), c.want)
			require.NotErrorIs(t, l.Extend(time.Second), bus.ErrLeaseExpired, "which says that it comes again")
		}
		require.Zero(t, bustest.RequireBalanced(t, b).Stages[0].Late)
	})
}
