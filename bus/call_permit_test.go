package bus_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// callFromHandler publishes to a stage whose handler calls one that takes a minute, and
// returns how that call has ended within an hour.
func callFromHandler(t *testing.T, b *bus.Bus) (took time.Duration, err error) {
	t.Helper()
	c := bus.StageConfig{Blocking: true, Concurrency: 2}
	inner := bustest.Stage(t, b, "inner", c, func(context.Context, *bus.Envelope) error {
		time.Sleep(time.Minute)
		return nil
	})
	outer := bustest.Stage(t, b, "outer", c, func(ctx context.Context, e *bus.Envelope) error {
		if e.Payload == nil {
			return nil
		}
		began := time.Now()
		_, err = inner.Call(ctx, &bus.Envelope{})
		took = time.Since(began)
		return nil
	})
	bustest.Start(t, b)
	require.NoError(t, outer.TryPublish(&bus.Envelope{Payload: "call"}))
	time.Sleep(time.Second)
	require.NoError(t, outer.TryPublish(&bus.Envelope{})) // it waits for the limit, too
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	r, ended := b.Shutdown(ctx)
	require.NoError(t, ended)
	require.EqualValues(t, 3, r.Stats.Completed)
	return took, err
}

func TestCallOfTheOnlyWorkerEnds(t *testing.T) {
	for _, shards := range []int{0, 4} {
		t.Run(fmt.Sprint(shards), func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: shards, MaxHandlers: 1}, func(t *testing.T, b *bus.Bus) {
				took, err := callFromHandler(t, b)
				require.ErrorIs(t, err, context.DeadlineExceeded)
				require.ErrorContains(t, err, "MaxHandlers")
				require.Equal(t, 5*time.Second, took)
			})
		})
	}
}

func TestCallUnderMaxHandlersWaitsForWhatRuns(t *testing.T) {
	for _, shards := range []int{0, 4} {
		t.Run(fmt.Sprint(shards), func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: shards, MaxHandlers: 2}, func(t *testing.T, b *bus.Bus) {
				took, err := callFromHandler(t, b)
				require.NoError(t, err)
				require.Equal(t, time.Minute, took)
			})
		})
	}
}
