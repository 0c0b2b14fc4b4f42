package bus_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

func TestShutdownSaysWhyItDidNotWait(t *testing.T) {
	for name, c := range map[string]struct {
		due, timeout time.Duration
		why          string
	}{
		"ended context": {time.Second, 0, "; the context had already ended when Shutdown was called"},
		"due later":     {time.Hour, time.Minute, "; Shutdown does not wait for retries and publishes for later that are due after its deadline"},
		"waited":        {0, time.Minute, ""},
	} {
		t.Run(name, func(t *testing.T) {
			bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
				s := bustest.Stage(t, b, "s", bus.StageConfig{Pull: true}, nil)
				bustest.Start(t, b)
				_, err := s.PublishAfter(t.Context(), c.due, &bus.Envelope{})
				require.NoError(t, err)
				ctx, cancel := context.WithTimeout(t.Context(), c.timeout)
				defer cancel()
				r, err := b.Shutdown(ctx)
				require.EqualError(t, err, `bus: not drained: bus "bus": 1 abandoned`+c.why)
				_, left, _ := strings.Cut(r.String(), "\n")
				require.Equal(t, `left: 1 abandoned in stage "s"`+c.why, left)
				require.NoError(t, r.Stats.Check())
			})
		})
	}
}

func TestAReportSaysThatAStageWasSuspended(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, ack)
		s.Suspend(bus.Hold{})
		require.NoError(t, s.TryPublish(&bus.Envelope{}))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		r, err := b.Shutdown(ctx)
		require.ErrorIs(t, err, bus.ErrNotDrained)
		require.Contains(t, r.String(), `left: 1 abandoned in stage "s" (suspended)`)
		require.NoError(t, r.Stats.Check())
	})
}
