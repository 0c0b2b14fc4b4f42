package rate_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
	"github.com/sedabus/seda/shedder/rate"
)

// The same key comes every 10 ms to a stage that takes five a second.
func TestB035_RefusalsDoNotLengthenTheWait(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		limit, err := rate.New(rate.Config{By: rate.ByKey, EachRate: 5, EachBurst: 1})
		require.NoError(t, err)
		shell, err := shedder.New(shedder.Config{Policy: limit})
		require.NoError(t, err)
		var calls []time.Time
		s := bustest.Stage(t, b, "s", bus.StageConfig{Shedder: shell}, func(context.Context, *bus.Envelope) error {
			calls = append(calls, time.Now())
			return nil
		})
		bustest.Start(t, b)
		for range 1000 {
			if err := s.TryPublish(&bus.Envelope{Key: "k"}); err != nil {
				require.ErrorIs(t, err, bus.ErrShed)
			}
			time.Sleep(10 * time.Millisecond)
		}
		bustest.Drain(t, b)
		require.InDelta(t, 50, len(calls), 2)
		for i := 1; i < len(calls); i++ {
			require.InDelta(t, 200*time.Millisecond, calls[i].Sub(calls[i-1]), float64(10*time.Millisecond))
		}
	})
}
