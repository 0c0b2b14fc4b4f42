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

func TestTheStateOfAnIdleStageIsColdAgain(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		shed, err := shedder.New(shedder.Config{Policy: policy(t, windowed.Config{})})
		require.NoError(t, err)
		s := bustest.Stage(t, b, "work", bus.StageConfig{Shedder: shed}, func(context.Context, *bus.Envelope) error {
			time.Sleep(time.Millisecond)
			return nil
		})
		bustest.Start(t, b)
		for range 100 {
			require.NoError(t, s.TryPublish(&bus.Envelope{}))
			time.Sleep(2 * time.Millisecond)
		}
		time.Sleep(windowed.DefaultWindow / 2)
		require.True(t, s.ShedderState().Warm)

		time.Sleep(windowed.DefaultWindow)
		st := s.ShedderState()
		require.False(t, st.Warm)
		require.Zero(t, st.Bound)
		require.Zero(t, st.DrainRate)
		bustest.Drain(t, b)
	})
}

func TestToInspectAStuckStageLiftsNoLimit(t *testing.T) {
	in(t, windowed.Config{}, 4, func(r *rig) {
		r.saturate()
		time.Sleep(time.Minute)
		var st shedder.State
		r.p.Inspect(r.now(), &st)
		require.Equal(t, 48, r.limit())
		r.p.Inspect(r.now(), &st)
		require.True(t, st.Warm)
	})
}
