package bus_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// Half of the capacity is more than the delayed envelopes leave, and few hops come for it.
func TestSavedPlacesLeaveSomeToPublishers(t *testing.T) {
	for name, cfg := range map[string]bus.Config{"loop": {Shards: 1}, "permits to spare": {MaxHandlers: 100}} {
		t.Run(name, func(t *testing.T) {
			bustest.Run(t, cfg, func(t *testing.T, b *bus.Bus) {
				const n, capacity = 8000, 256
				first := bustest.Stage(t, b, "first", bus.StageConfig{}, countBriefly)
				next := bustest.Stage(t, b, "next", bus.StageConfig{Capacity: capacity}, countBriefly)
				bustest.Start(t, b)
				for range capacity * 6 / 10 {
					must(next.PublishAfter(t.Context(), time.Second, &bus.Envelope{}))
				}
				var published atomic.Int64
				ctx, cancel := context.WithCancel(t.Context())
				var publisher sync.WaitGroup
				defer publisher.Wait()
				defer cancel()
				publisher.Go(func() {
					for next.Publish(ctx, &bus.Envelope{Payload: &published}) == nil {
						time.Sleep(briefCall / 3)
					}
				})
				for i := range n {
					var e bus.Envelope
					if i%100 < 10 {
						e.Slip = bus.Via("next")
					}
					require.NoError(t, first.Publish(t.Context(), &e))
				}
				require.Greater(t, published.Load(), int64(n/2))
			})
		})
	}
}
