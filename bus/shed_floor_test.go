package bus_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
)

// Hops park at the policy's bound, or are still on their way, so that the stage itself stays below the floor.
func TestFloorInFlightCountsWorkOnItsWay(t *testing.T) {
	for name, c := range map[string]struct {
		transit time.Duration
		inside  bool
	}{
		"parked":            {},
		"slow way":          {transit: 500 * time.Millisecond},
		"slow way, refused": {transit: 500 * time.Millisecond, inside: true},
	} {
		t.Run(name, func(t *testing.T) {
			bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
				shed, err := shedder.New(shedder.Config{Guards: shedder.Guards{FloorInFlight: 16}})
				require.NoError(t, err)
				takes := func(d time.Duration) bus.Handler {
					return func(context.Context, *bus.Envelope) error { time.Sleep(d); return nil }
				}
				bustest.Stage(t, b, "last", bus.StageConfig{Shedder: shed, ShedInside: c.inside, Concurrency: 4}, takes(20*time.Millisecond))
				first := bustest.Stage(t, b, "first", bus.StageConfig{Concurrency: 1000}, takes(c.transit))
				bustest.Start(t, b)
				for range 10_000 { // five times what it gets done
					_ = first.TryPublish(&bus.Envelope{Slip: bus.Via("last")})
					time.Sleep(time.Millisecond)
				}
				st := bustest.Drain(t, b).Stats
				require.InDelta(t, 2000, st.Completed, 100, "ten seconds' worth, and no backlog")
				require.Less(t, st.DeadLettered, uint64(600), "only what came before the policy was warm")
			})
		})
	}
}
