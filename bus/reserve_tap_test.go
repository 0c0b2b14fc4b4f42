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

// A wire tap gives an envelope to the stage that its own goes to next, where its claim has reserved places.
func TestAHandlerDoesNotWaitForThePlacesOfItsOwnClaim(t *testing.T) {
	const count = 200
	for _, w := range innerWaits {
		for _, shards := range []int{0, 1, 2, 8} {
			for capacity, work := range map[int]time.Duration{1: 50 * time.Microsecond, 8: 0} {
				onShards(t, fmt.Sprint(w.name, "/", shards, "/", capacity), shards, func(t *testing.T, b *bus.Bus) {
					w.next.Capacity = capacity
					next := bustest.Stage(t, b, "next", w.next, ack)
					tap := bustest.Stage(t, b, "tap", bus.StageConfig{}, func(ctx context.Context, _ *bus.Envelope) error {
						time.Sleep(work)
						return w.give(next, ctx, new(bus.Envelope))
					})
					for range count {
						require.NoError(t, tap.Publish(t.Context(), &bus.Envelope{Slip: bus.Via("next")}))
					}
					synctest.Sleep(count*work + 10*time.Millisecond)
					require.EqualValues(t, 2*count, bustest.RequireBalanced(t, b).Completed)
				})
			}
		}
	}
}
