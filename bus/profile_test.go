package bus_test

import (
	"bytes"
	"context"
	"runtime/debug"
	"runtime/pprof"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// goroutines returns the profile of goroutines, with their labels.
func goroutines(t *testing.T) string {
	t.Helper()
	var text bytes.Buffer
	require.NoError(t, pprof.Lookup("goroutine").WriteTo(&text, 1))
	return text.String()
}

func TestProfileLabelsNameBusAndStage(t *testing.T) {
	for _, on := range []bool{false, true} {
		for _, shards := range []int{0, 2} {
			bustest.Run(t, bus.Config{Name: "shop", ProfileLabels: on, Shards: shards}, func(t *testing.T, b *bus.Bus) {
				var before, after string
				bustest.Stage(t, b, "parse", bus.StageConfig{}, func(ctx context.Context, _ *bus.Envelope) error {
					before = goroutines(t)
					pprof.Do(ctx, pprof.Labels("step", "one"), func(context.Context) {})
					after = goroutines(t)
					return nil
				})
				first := bustest.Stage(t, b, "first", bus.StageConfig{}, acknowledge)
				bustest.Start(t, b)
				_, err := first.Call(t.Context(), &bus.Envelope{Slip: bus.Via("parse")})
				require.NoError(t, err)
				const labels = `"bus":"shop", "stage":"parse"`
				require.Equal(t, on, bytes.Contains([]byte(before), []byte(labels)), before)
				require.Equal(t, on, bytes.Contains([]byte(after), []byte(labels)), "after a label of the handler's own")
			})
		}
	}
}

func TestProfileLabelsShowInStacks(t *testing.T) {
	bustest.Run(t, bus.Config{Name: "shop", ProfileLabels: true}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "parse", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
			e.Reply(string(debug.Stack()))
			return nil
		})
		bustest.Start(t, b)
		stack, _, err := s.CallAs[string](t.Context(), &bus.Envelope{})
		require.NoError(t, err)
		require.Contains(t, stack, "{bus: shop, stage: parse}")
	})
}
