package bustest_test

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// The reading passes on what the worker has finished before the call that holds it up, and the stages
// that this goes to have been read by then.
func TestRequireBalancedAllowsForWhatItsReadingSetsGoing(t *testing.T) {
	nothing := func(context.Context, *bus.Envelope) error { return nil }
	for name, envelope := range map[string]func(next *bus.Stage) *bus.Envelope{
		"a hop": func(*bus.Stage) *bus.Envelope { return &bus.Envelope{Slip: bus.Via("next", "last")} },
		"a publish of a callback": func(next *bus.Stage) *bus.Envelope {
			return &bus.Envelope{OnDone: func(bus.Result) { _ = next.TryPublish(&bus.Envelope{}) }}
		},
	} {
		t.Run(name, func(t *testing.T) {
			bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
				gate := bustest.NewGate()
				defer gate.Open()
				bustest.Stage(t, b, "last", bus.StageConfig{}, nothing)
				next := bustest.Stage(t, b, "next", bus.StageConfig{}, nothing)
				first := bustest.Stage(t, b, "first", bus.StageConfig{Batch: 2}, gate.Handler(nil))
				bustest.Start(t, b)
				first.Suspend(bus.Hold{By: "test"})
				for range 2 {
					require.NoError(t, first.TryPublish(envelope(next)))
				}
				first.Resume("test")
				gate.Pass(1)
				synctest.Wait()
				bustest.RequireBalanced(t, b)
				synctest.Wait()
				require.EqualValues(t, 1, bustest.RequireBalanced(t, b).Pending)
			})
		})
	}
}

// The reading frees the place of what a worker has begun, and a hop takes it that has been read as parked.
// It is in both stages then, and nothing enters any afterwards.
func TestRequireBalancedAllowsForAParkedHopThatItsReadingLetsIn(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		gate := bustest.NewGate()
		defer gate.Open()
		first := bustest.Stage(t, b, "first", bus.StageConfig{}, func(context.Context, *bus.Envelope) error { return nil })
		full := bustest.Stage(t, b, "full", bus.StageConfig{Capacity: 2, Batch: 2}, gate.Handler(nil))
		bustest.Start(t, b)
		full.Suspend(bus.Hold{By: "test"})
		for range 2 {
			require.NoError(t, full.TryPublish(&bus.Envelope{}))
		}
		full.Resume("test")
		synctest.Wait()
		for range 2 {
			require.NoError(t, first.TryPublish(&bus.Envelope{Slip: bus.Via("full")}))
			synctest.Wait()
		}
		require.EqualValues(t, 4, bustest.RequireBalanced(t, b).Pending)
	})
}
