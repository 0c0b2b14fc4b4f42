package bus_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// Where two stages take turns, the room that the second has made is gone by the turn of the first.
func TestHopsEnterAFloodedStageThatTheyTakeTurnsWith(t *testing.T) {
	for name, cfg := range map[string]bus.Config{"loop": {Shards: 1}, "permit": {MaxHandlers: 1}} {
		for _, full := range []bus.FullPolicy{bus.Reject, bus.DropOldest, bus.Block, bus.Credit} {
			t.Run(fmt.Sprint(name, "/", full), func(t *testing.T) {
				bustest.Run(t, cfg, func(t *testing.T, b *bus.Bus) {
					const n, capacity = 400, 32
					first := bustest.Stage(t, b, "first", bus.StageConfig{}, quickAck)
					next := bustest.Stage(t, b, "next", bus.StageConfig{Capacity: capacity, Full: full}, countBriefly)
					bustest.Start(t, b)
					stop := floodBriefly(t.Context(), next)
					defer stop()
					var ended atomic.Int64
					e := bus.Envelope{Slip: bus.Via("next"), OnDone: func(bus.Result) { ended.Add(1) }}
					for range n {
						require.NoError(t, first.TryPublish(&e))
						time.Sleep(5 * briefCall)
					}
					require.Greater(t, ended.Load(), int64(n*2/3))

					for range n {
						require.NoError(t, first.TryPublish(&e))
					}
					time.Sleep(4 * capacity * briefCall)
					first.Suspend(bus.Hold{By: "test"})
					defer first.Resume("test")
					stop()
					time.Sleep(6 * time.Millisecond)
					for range capacity {
						_, err := next.PublishAfter(t.Context(), time.Millisecond, &bus.Envelope{})
						require.NoError(t, err)
					}
					require.Len(t, next.Delayed(), capacity, "places that nobody came for are free again")
				})
			})
		}
	}
}
