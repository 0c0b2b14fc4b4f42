package windowed_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
	"github.com/sedabus/seda/shedder/windowed"
)

func TestASuspendedStageFillsToItsCapacity(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		shed, err := shedder.New(shedder.Config{Policy: policy(t, windowed.Config{})})
		require.NoError(t, err)
		const capacity = 500
		s := bustest.Stage(t, b, "work", bus.StageConfig{Shedder: shed, Capacity: capacity}, func(context.Context, *bus.Envelope) error {
			time.Sleep(time.Millisecond)
			return nil
		})
		bustest.Start(t, b)
		for range 100 {
			require.NoError(t, s.TryPublish(&bus.Envelope{}))
			time.Sleep(2 * time.Millisecond)
		}
		require.True(t, s.ShedderState().Warm)

		s.Suspend(bus.Hold{})
		for i := range capacity {
			require.NoError(t, s.TryPublish(&bus.Envelope{}), "with %d waiting", i)
		}
		require.ErrorIs(t, s.TryPublish(&bus.Envelope{}), bus.ErrFull)
		s.Resume("")
		require.ErrorIs(t, s.TryPublish(&bus.Envelope{}), bus.ErrShed, "now it is a backlog")
		bustest.Drain(t, b)
	})
}
