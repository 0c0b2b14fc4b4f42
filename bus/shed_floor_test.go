package bus_test

import (
	"context"
	"errors"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/retry"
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

// What waits behind a retry is not in Load.Waiting, so that the stage looks empty while it fills up.
func TestFloorInFlightDoesNotLetKeysThatAreDownFillTheStage(t *testing.T) {
	for _, c := range []struct{ floor, keys, shards int }{{1, 1, 0}, {16, 20, 0}, {16, 20, 4}} {
		bustest.Run(t, bus.Config{Shards: c.shards}, func(t *testing.T, b *bus.Bus) {
			shed, err := shedder.New(shedder.Config{Guards: shedder.Guards{FloorInFlight: c.floor}})
			require.NoError(t, err)
			back := time.Now().Add(9 * time.Second)
			s := bustest.Stage(t, b, "keyed", bus.StageConfig{
				Shedder: shed, Concurrency: 8, Capacity: 200, Order: bus.ByKey,
				Retry: retry.Policy{MaxAttempts: 2, Kind: retry.Constant, Base: 10 * time.Second, Budget: 1000},
			}, func(_ context.Context, e *bus.Envelope) error {
				time.Sleep(5 * time.Millisecond)
				if e.Payload == "down" && time.Now().Before(back) {
					return errors.New("down")
				}
				return nil
			})
			bustest.Start(t, b)
			refused := 0
			for i := range 800 {
				_ = s.TryPublish(&bus.Envelope{Key: "down" + strconv.Itoa(i%c.keys), Payload: "down"})
				time.Sleep(3 * time.Millisecond)
				if s.TryPublish(&bus.Envelope{Key: strconv.Itoa(i)}) != nil {
					refused++
				}
				time.Sleep(7 * time.Millisecond)
			}
			bustest.Drain(t, b)
			require.Zero(t, refused, "of the healthy keys: %+v", c)
		})
	}
}
