package bus_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// Quick handlers get their limits by the coarse clock. When a process has stood still, the rest of a claim
// may be started before the watchdog has moved that on.
func TestAProcessThatStoodStillTimesOutOneCallOfAClaim(t *testing.T) {
	for name, timedOut := range map[string]func(context.Context) (over bool, err error){
		"fails by Deadline": func(ctx context.Context) (bool, error) {
			if at, _ := ctx.Deadline(); time.Until(at) <= 0 {
				return true, context.DeadlineExceeded
			}
			return false, nil
		},
		"gives up by Err": func(ctx context.Context) (bool, error) { return ctx.Err() != nil, nil },
		"gives up by Done": func(ctx context.Context) (bool, error) {
			select {
			case <-ctx.Done():
				return true, nil
			default:
				return false, nil
			}
		},
	} {
		onShards(t, "timeout "+name, 1, func(t *testing.T, b *bus.Bus) { standStill(t, b, false, timedOut) })
		onShards(t, "deadline "+name, 1, func(t *testing.T, b *bus.Bus) { standStill(t, b, true, timedOut) })
	}
}

// standStill lets the first call of a claim outlast the handler timeout, or the deadlines of all, unseen by the watchdog.
func standStill(t *testing.T, b *bus.Bus, deadlines bool, timedOut func(context.Context) (bool, error)) {
	t.Helper()
	const limit, each = time.Second, 64
	c := bus.StageConfig{Batch: each}
	if !deadlines {
		c.HandlerTimeout = limit
	}
	var over, acked uint64
	s := bustest.Stage(t, b, "s", c, func(ctx context.Context, e *bus.Envelope) (err error) {
		var was bool
		if e.Payload != nil {
			time.Sleep(2 * limit)
		} else if was, err = timedOut(ctx); was {
			over++
		}
		if err == nil {
			acked++
		}
		return err
	})
	burst := func(first any) {
		es := make([]bus.Envelope, each)
		es[0].Payload = first
		for i := 0; deadlines && i < each; i++ {
			es[i].SetDeadline(time.Now().Add(limit))
		}
		s.Suspend(bus.Hold{})
		_, err := s.PublishBatch(t.Context(), es, nil)
		require.NoError(t, err)
		s.Resume("")
		synctest.Wait()
	}
	burst(nil) // the stage is known to be quick now
	release := b.HoldTimers()
	burst("stands still")
	synctest.Sleep(3 * limit)
	release()

	bustest.Drain(t, b)
	require.LessOrEqual(t, over, uint64(1))
	require.Equal(t, acked, bustest.RequireBalanced(t, b).Completed)
	if !deadlines {
		require.GreaterOrEqual(t, acked, uint64(2*each-1))
	}
}
