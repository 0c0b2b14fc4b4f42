package bus_test

import (
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// It keeps its place in the line for a handler, but would start nothing with one.
func TestAStageThatCannotRunIsNotCapped(t *testing.T) {
	stops := map[string]func(*bus.Stage) error{
		"suspended":       func(s *bus.Stage) error { s.Suspend(bus.Hold{}); return nil },
		"without handler": (*bus.Stage).RemoveHandler,
	}
	for how, stop := range stops {
		for _, shards := range []int{0, 2} {
			onShards(t, fmt.Sprint(how, ", shards: ", shards), shards, func(t *testing.T, b *bus.Bus) {
				require.NoError(t, b.Tune(func(c *bus.Config) { c.MaxHandlers = 1 }))
				gate := bustest.NewGate()
				defer gate.Open()
				c := bus.StageConfig{Blocking: true, NoHandler: bus.NoHandlerHold}
				busy := bustest.Stage(t, b, "busy", c, gate.Handler(nil))
				s := bustest.Stage(t, b, "s", c, gate.Handler(nil))
				require.NoError(t, busy.TryPublish(&bus.Envelope{}))
				synctest.Wait()
				require.NoError(t, s.TryPublish(&bus.Envelope{}))
				require.True(t, readStage(s).Capped)
				require.NoError(t, stop(s))
				require.False(t, readStage(s).Capped)
				if !s.Resume("") {
					require.NoError(t, s.Handle(gate.Handler(nil)))
				}
				require.True(t, readStage(s).Capped)
			})
		}
	}
}
