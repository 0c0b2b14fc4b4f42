package bus_test

import (
	"context"
	"testing"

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
