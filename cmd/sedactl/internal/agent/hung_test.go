package agent

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
)

// Added handlers get no more done if they come to hang, too. Taking them back would leave none that works.
func TestHandlersThatHangAreNotWhatIsLeftOfARaise(t *testing.T) {
	t.Parallel()
	for _, oneIn := range []int64{8, 16, 32} {
		t.Run(fmt.Sprint("one call in ", oneIn), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				begin, back := time.Now(), make(chan struct{})
				var calls, done atomic.Int64
				p := newPlant(t, 8, func(context.Context) error {
					if d := time.Since(begin); d > 22*time.Second && d < 80*time.Second && calls.Add(1)%oneIn == 0 {
						<-back
					}
					time.Sleep(200 * time.Millisecond)
					if time.Since(begin) > 3*time.Minute {
						done.Add(1)
					}
					return nil
				})
				defer close(back)
				require.NoError(t, p.stage.Tune(func(c *bus.StageConfig) { c.HandlerTimeout, c.Capacity = time.Second, 100 }))
				p.run(p.agent("agent", targets["offered load"]), 4*time.Minute, constant(30))
				assert.Greater(t, done.Load(), int64(1600), "of 1800 in the last minute: %v", p.changes())
			})
		})
	}
}

// Work that has waited until just before its deadline is over its time in the handler. It gets done all the same.
func TestCallsThatAreLateAreNotTakenForHung(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newPlant(t, 4, busyFor(200*time.Millisecond))
		p.steer("work", targets["utilisation"], 2*time.Minute, 8*time.Millisecond, func() {
			e := &bus.Envelope{}
			e.SetDeadline(time.Now().Add(time.Second))
			assert.NoError(t, p.stage.TryPublish(e))
		})
		assert.Greater(t, p.stage.Config().Concurrency, 25, "for the work of 25: %v", p.changes())
	})
}

// The added handlers make the calls so slow that most of those under way are over their time, and have not ended yet.
func TestCallsThatGetSlowerAreNotTakenForHung(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const best, most = 24, 300
		var callers atomic.Int64
		p := newPlant(t, 8, func(context.Context) error {
			crowding := max(1, float64(callers.Add(1))/best)
			defer callers.Add(-1)
			time.Sleep(time.Duration(crowding * crowding * float64(2*time.Second)))
			return nil
		})
		require.NoError(t, p.stage.Tune(func(c *bus.StageConfig) { c.HandlerTimeout, c.Capacity = 6*time.Second, 100 }))
		p.run(p.agent("agent", Stage{OfferedLoad: .8, Max: most}), 4*time.Minute, func(d time.Duration) float64 {
			if d < 30*time.Second {
				return 2
			}
			return 15
		})
		assert.Less(t, p.stage.Config().Concurrency, most, "the last raise must be undone: %v", p.changes())
		time.Sleep(time.Hour) // for the queue
	})
}
