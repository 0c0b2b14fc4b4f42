package bus_test

import (
	"context"
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/retry"
)

// The stage needs an eighth of the shards' time. A quarter of its work fails once, which is beyond the budget.
func TestWhatWaitsForATurnIsNoOverloadToTheRetryBudget(t *testing.T) {
	const shards, count = 4, 2000
	bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
		bustest.Start(t, b)
		saturate(newSleeper(t, b, "slow", bus.StageConfig{}, 3*longCall).Publish, 0)
		c := bus.StageConfig{Shedder: shell(t, nil), Retry: retry.Policy{MaxAttempts: 2, Kind: retry.Exponential, Base: longCall}}
		quick := bustest.Stage(t, b, "quick", c, func(_ context.Context, e *bus.Envelope) error {
			if time.Sleep(shortCall); e.Payload == true && e.Attempt() == 1 {
				return io.ErrUnexpectedEOF
			}
			return nil
		})
		for i := range count {
			_ = quick.TryPublish(&bus.Envelope{Payload: i > count/4 && i%4 == 0})
			time.Sleep(10 * shortCall / shards)
		}
		var st bus.StageStats
		quick.ReadStats(&st)
		require.Zero(t, st.DeadLettered)
	})
}
