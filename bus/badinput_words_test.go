package bus_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// inBothModes runs f on a started bus without shards, and on one with four.
func inBothModes(t *testing.T, f func(t *testing.T, b *bus.Bus)) {
	t.Helper()
	for _, shards := range []int{0, 4} {
		onShards(t, fmt.Sprint(shards, " shards"), shards, f)
	}
}

// Who has chosen to wait and is refused all the same is told by which bound.
func TestRefusalNamesWhatEndedTheWait(t *testing.T) {
	for _, full := range []bus.FullPolicy{bus.Block, bus.Credit} {
		inBothModes(t, func(t *testing.T, b *bus.Bus) {
			gate := bustest.NewGate()
			defer gate.Open()
			c := bus.StageConfig{Capacity: 1, Concurrency: 1, Blocking: true, Full: full, MaxWaiters: 1, HopTimeout: 3 * time.Second}
			s := bustest.Stage(t, b, "s", c, gate.Handler(nil))
			for s.TryPublish(&bus.Envelope{}) == nil {
				synctest.Wait()
			}
			inside := make(chan error, 1)
			from := bustest.Stage(t, b, "from", bus.StageConfig{Blocking: true}, func(ctx context.Context, _ *bus.Envelope) error {
				inside <- s.Publish(ctx, &bus.Envelope{})
				return nil
			})
			require.NoError(t, from.TryPublish(&bus.Envelope{}))
			synctest.Wait()
			err := s.Publish(t.Context(), &bus.Envelope{})
			require.ErrorIs(t, err, bus.ErrRejected)
			require.ErrorContains(t, err, "MaxWaiters of 1")
			require.Same(t, err, s.Publish(t.Context(), &bus.Envelope{}), "shared, so that it allocates nothing")
			require.NotContains(t, s.TryPublish(&bus.Envelope{}).Error(), "MaxWaiters")
			err = <-inside
			require.ErrorIs(t, err, bus.ErrRejected)
			require.ErrorContains(t, err, "HopTimeout of 3s")
		})
	}
}
