package bus_test

import (
	"context"
	"fmt"
	"runtime"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// One piece of work goes round, against the order in which the stages are read.
func TestPendingIsNotZeroWhileWorkGoesRound(t *testing.T) {
	const stages, rounds = 8, 200
	for _, shards := range []int{0, 3} {
		for _, how := range []string{"publish", "hop"} {
			t.Run(fmt.Sprint(how, " on ", shards, " shards"), func(t *testing.T) {
				b, err := bus.New(bus.Config{Shards: shards})
				require.NoError(t, err)
				var ring [stages]*bus.Stage
				var calls atomic.Int64
				for i := range ring {
					ring[i] = bustest.Stage(t, b, fmt.Sprint("s", i), bus.StageConfig{}, func(ctx context.Context, e *bus.Envelope) error {
						next := ring[(i+stages-1)%stages]
						switch {
						case calls.Add(1) >= stages*rounds:
							return nil
						case how == "hop" && i > 0:
							e.Push(next.Name())
							return nil
						}
						return next.Publish(ctx, &bus.Envelope{})
					})
				}
				bustest.Start(t, b)
				require.NoError(t, ring[0].Publish(t.Context(), &bus.Envelope{}))
				var st bus.Stats
				for b.ReadStats(&st); st.Pending > 0; b.ReadStats(&st) {
					runtime.Gosched()
				}
				done := calls.Load()
				bustest.Drain(t, b)
				require.EqualValues(t, stages*rounds, done)
			})
		}
	}
}
