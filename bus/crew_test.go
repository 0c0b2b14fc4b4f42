package bus_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// An envelope that nobody is ahead of passes all of its stages on one goroutine:
// starting another for each would take longer than the bus itself.
func TestALoneEnvelopeStaysOnItsGoroutine(t *testing.T) {
	for _, shards := range []int{0, 2} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			var on []string
			note := func(context.Context, *bus.Envelope) error {
				on = append(on, goroutineID())
				return nil
			}
			first := bustest.Stage(t, b, "first", bus.StageConfig{}, note)
			for i := range 3 {
				bustest.Stage(t, b, fmt.Sprint("next", i), bus.StageConfig{}, note)
			}
			bustest.Start(t, b)
			_, err := first.Call(t.Context(), &bus.Envelope{Slip: bus.Via("next0", "next1", "next2")})
			require.NoError(t, err)
			require.Equal(t, []string{on[0], on[0], on[0], on[0]}, on)
		})
	}
}

// A goroutine is used again for a moment, and not kept: a bubble fails when one is
// left at its end, and would not come to its end with a timer that fires for ever.
func TestAGoroutineIsUsedAgainAndNotKept(t *testing.T) {
	for _, shards := range []int{0, 2} {
		synctest.Test(t, func(t *testing.T) {
			b := newBus(t, bus.Config{Shards: shards})
			on := ""
			s := addStage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error {
				on = goroutineID()
				return nil
			})
			require.NoError(t, b.Start())
			next := func(after time.Duration) string {
				time.Sleep(after)
				require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: "k"}))
				synctest.Wait()
				return on
			}
			first := next(0)
			for range 10 { // it is needed now and then
				require.Equal(t, first, next(20*time.Millisecond))
			}
			require.NotEqual(t, first, next(150*time.Millisecond), "it should have ended")
			time.Sleep(100_000 * time.Hour) // and nobody ends the bus
		})
	}
}

// A shutdown does not wait for goroutines that rest, and leaves none.
func TestShutdownEndsTheGoroutinesThatRest(t *testing.T) {
	for _, shards := range []int{0, 2} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: 500, Blocking: shards > 0}, func(context.Context, *bus.Envelope) error {
				time.Sleep(time.Second)
				return nil
			})
			bustest.Start(t, b)
			for range 500 {
				require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
			}
			synctest.Sleep(time.Second)
			began := time.Now()
			bustest.Drain(t, b)
			require.Zero(t, time.Since(began))
		})
	}
}
