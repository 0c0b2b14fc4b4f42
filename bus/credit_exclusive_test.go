package bus_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// Half of the window may be more than all that is not left to hops.
func TestExclusiveCreditsAreNotAllThatARingLeavesToPublishes(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		c := bus.StageConfig{Full: bus.Credit, Concurrency: 1, Credit: bus.CreditConfig{Window: 16}}
		s := bustest.Stage(t, b, "s", c, func(context.Context, *bus.Envelope) error { return nil })
		idle := s.Producer()
		defer idle.Close()
		require.NoError(t, idle.Publish(t.Context(), &bus.Envelope{}))
		synctest.Wait()
		began := time.Now()
		for range 100 {
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Slip: bus.Via("s", "s")}))
		}
		synctest.Wait()
		require.Equal(t, 15, checkCredit(t, s).Reserve, "the ring is known")
		require.Zero(t, time.Since(began))
	})
}

func TestExclusiveCreditsAreCalledBackWhenMoreIsLeftToHops(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		gate := bustest.NewGate()
		c := bus.StageConfig{Full: bus.Credit, Concurrency: 1, Credit: bus.CreditConfig{Window: 16}}
		s := bustest.Stage(t, b, "s", c, gate.Handler(nil))
		idle := s.Producer()
		defer idle.Close()
		require.NoError(t, idle.Publish(t.Context(), &bus.Envelope{}))
		for s.TryPublish(&bus.Envelope{}) == nil {
			synctest.Wait()
		}
		require.Equal(t, 2, idle.Credits())
		waited := make(chan error)
		go func() { waited <- s.Publish(t.Context(), &bus.Envelope{}) }()
		time.Sleep(10 * time.Millisecond)
		require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Credit.HopReserve = 14 }))
		began := time.Now()
		gate.Open()
		require.NoError(t, <-waited)
		require.Zero(t, time.Since(began))
	})
}
