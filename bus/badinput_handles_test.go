package bus_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// In sharded mode a producer has a handle for each shard, made when it is first needed.
func TestAProducerClosedBeforeItsFirstUseGetsNoCredits(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Full: bus.Credit}, func(context.Context, *bus.Envelope) error { return nil })
		p := s.Producer()
		p.Close()
		require.ErrorIs(t, p.TryAcquire(1), bus.ErrInvalid)
		require.ErrorContains(t, p.Acquire(t.Context(), 1), "Producer is closed")
		for _, key := range []string{"", "a", "b", "c", "d"} {
			require.NoError(t, p.Publish(t.Context(), &bus.Envelope{Key: key}))
		}
		require.Zero(t, p.Credits())
		require.EqualValues(t, 5, bustest.Drain(t, b).Stats.Completed)
	})
}

// copyOf copies by value where go vet does not see it.
func copyOf[T any](p *T) *T {
	c := *p
	return &c
}

func TestACopyOfALeaseSettlesNothing(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Pull: true}, nil)
		require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
		l, err := s.TryReceive()
		require.NoError(t, err)
		for _, other := range []*bus.Lease{copyOf(l), {}, nil} {
			require.ErrorIs(t, other.Ack(), bus.ErrInvalid)
			require.ErrorIs(t, other.Nack(nil), bus.ErrInvalid)
			require.ErrorContains(t, other.Extend(time.Second), "that Receive has returned")
		}
		require.NoError(t, l.Ack())
		require.EqualValues(t, 1, bustest.Drain(t, b).Stats.Completed)
	})
}

// A batch hands its chunk to the queue, of which a copy would not know.
func TestCopiesOfABatchOrAProducerLoseNothing(t *testing.T) {
	const n = 40
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Pull: true}, nil)
		fill := func(batch *bus.Batch) *bus.Batch {
			for range n {
				batch.Next().Payload = "work"
			}
			return batch
		}
		p := s.Producer()
		defer p.Close()
		accepted, err := fill(copyOf(p.Begin(n))).Publish(t.Context())
		require.ErrorIs(t, err, bus.ErrInvalid)
		require.Zero(t, accepted)
		for _, q := range []*bus.Producer{copyOf(p), p} {
			_, err := fill(q.Begin(n)).Publish(t.Context())
			require.NoError(t, err)
		}
		for range 2 * n {
			l, err := s.TryReceive()
			require.NoError(t, err)
			require.Equal(t, "work", l.Envelope().Payload)
			require.NoError(t, l.Ack())
		}
		require.EqualValues(t, 2*n, bustest.Drain(t, b).Stats.Completed)
	})
}

func TestANilYieldIsToldOfNothing(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: 1}, func(context.Context, *bus.Envelope) error { return nil })
		var local bus.Local[int]
		require.NoError(t, local.Attach(s))
		require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
		total := &bustest.Drain(t, b).Stats.Stages[0].Total
		require.NotZero(t, total.Count())
		assert.NotPanics(t, func() { total.Buckets(nil) })
		assert.NotPanics(t, func() { local.All(nil) })
	})
}
