package bus_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/retry"
	"github.com/sedabus/seda/shedder"
)

func TestBatchesInANearlyIdleStageKeepTheirRetries(t *testing.T) {
	for _, shards := range []int{0, 2} {
		bustest.Run(t, bus.Config{Shards: shards, NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
			began := time.Now()
			c := bus.StageConfig{Retry: retry.Policy{MaxAttempts: 10, Kind: retry.Exponential}}
			s := bustest.Stage(t, b, "s", c, func(context.Context, *bus.Envelope) error {
				if time.Sleep(2 * time.Millisecond); time.Since(began)/(3*time.Second) == 1 {
					return errors.New("down")
				}
				return nil
			})
			bustest.Start(t, b)
			for range 7 {
				require.Zero(t, offerEvenly(s, 10, 0))
				time.Sleep(time.Second)
			}
			require.EqualValues(t, 70, bustest.Drain(t, b).Stats.Completed)
		})
	}
}
