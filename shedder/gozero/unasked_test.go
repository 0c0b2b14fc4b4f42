package gozero_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
	"github.com/sedabus/seda/shedder/gozero"
)

// More calls end than publishes are let in, and still the queue grows.
func TestCallsThatWereNotAskedAboutHideNoBacklog(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		shed, err := shedder.New(shedder.Config{Policy: policy(t, gozero.Config{CPUThreshold: -1})})
		require.NoError(t, err)
		s := bustest.Stage(t, b, "work", bus.StageConfig{Capacity: 500, Full: bus.Reject, Shedder: shed},
			func(context.Context, *bus.Envelope) error {
				time.Sleep(10 * time.Millisecond)
				return nil
			})
		other := bustest.Stage(t, b, "other", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
			e.Push("work")
			return nil
		})
		bustest.Start(t, b)
		for range 2000 { // each way brings two thirds of what can be done
			require.NoError(t, other.TryPublish(&bus.Envelope{}))
			if err := s.TryPublish(&bus.Envelope{}); !errors.Is(err, bus.ErrShed) {
				require.NoError(t, err)
			}
			time.Sleep(15 * time.Millisecond)
		}
		bustest.Drain(t, b)
	})
}
