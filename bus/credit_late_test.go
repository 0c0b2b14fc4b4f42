package bus_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// The timer reads the clock before it gets the lock, and credits may be granted in between.
func TestATimerThatWasHeldUpShortensNoLeaseOfCredits(t *testing.T) {
	const n, lease = 4, time.Second
	for _, shards := range []int{0, 2} {
		onShards(t, fmt.Sprint(shards, " shards"), shards, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", credit(10), ack)
			p := s.Producer()
			time.Sleep(time.Minute)
			require.NoError(t, p.Acquire(t.Context(), n))

			s.LapseAsOf(lease / 2)

			synctest.Sleep(lease - time.Millisecond)
			require.Equal(t, n, p.Credits())
			time.Sleep(2 * time.Millisecond)
			require.Zero(t, p.Credits())
			p.Close()
			require.Zero(t, bustest.Drain(t, b).Stats.Completed)
		})
	}
}
