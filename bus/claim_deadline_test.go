package bus_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// Each has 0.3 ms to spare when it has been handled, and a full claim takes a millisecond.
func TestHandledWorkDoesNotExpireWhileItsClaimGoesOn(t *testing.T) {
	const n, service, spare = 500, 15 * time.Microsecond, 300 * time.Microsecond
	for _, shards := range []int{0, 2} {
		t.Run(fmt.Sprint(shards), func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
				s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: 1}, func(context.Context, *bus.Envelope) error {
					time.Sleep(service)
					return nil
				})
				bustest.Stage(t, b, "next", bus.StageConfig{}, ack)
				bustest.Start(t, b)
				for i := range n {
					e := bus.Envelope{Slip: bus.Via("next")}
					e.SetDeadline(time.Now().Add(time.Duration(i+1)*service + spare))
					require.NoError(t, s.TryPublish(&e))
				}
				require.EqualValues(t, n, bustest.Drain(t, b).Stats.Completed)
			})
		})
	}
}
