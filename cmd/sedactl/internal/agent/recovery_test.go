package agent

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/retry"
)

// Calls that fail at once need no handlers, nor does a stage that is stopped. The work needs them all again when that ends.
func TestAnOutageDoesNotTakeTheHandlersAway(t *testing.T) {
	t.Parallel()
	const from, length, needed = 21 * time.Second, 90 * time.Second, 16
	down := errors.New("the database is down")
	for name, c := range map[string]struct {
		target Stage
		retry  retry.Policy
		result error // of calls in the outage; without one the stage is suspended
	}{
		"retries at once": {targets["offered load"], retry.Policy{MaxAttempts: 2}, down},
		"no retries":      {targets["wait"], retry.Policy{}, down},
		"full of retries": {targets["utilisation"], retry.Policy{MaxAttempts: 2, Kind: retry.Constant, Base: length}, down},
		"asked to wait":   {targets["offered load"], retry.Policy{MaxAttempts: 2}, bus.RetryAfter(length)},
		"suspended":       {targets["offered load"], retry.Policy{}, nil},
	} {
		c.target.DownAfter.Duration = 15 * time.Second
		inBothModes(t, name, func(t *testing.T, shards int) {
			p, begin := newPlantOn(t, shards, 1, busyFor(0)), time.Now()
			config := bus.StageConfig{Concurrency: 20, Capacity: 20, Retry: c.retry, Blocking: true}
			s := bustest.Stage(t, p.bus, "store", config, func(ctx context.Context, _ *bus.Envelope) error {
				if d := time.Since(begin); d > from && d < length {
					return c.result
				}
				return busyFor(needed * time.Second / 4)(ctx)
			})
			if c.result == nil {
				time.AfterFunc(from, func() { s.Suspend(bus.Hold{For: length - from}) })
			}
			p.steer("store", c.target, length, time.Second/4, func() { assert.NoError(t, s.Publish(t.Context(), &bus.Envelope{})) })
			assert.GreaterOrEqual(t, slices.Min(append(p.changes(), 20)), needed, "%+v", p.events)
			time.Sleep(length)
		})
	}
}

// With so few calls a single failure is most of those in a reading, and there is one within each down_after.
func TestFailuresNowAndThenDoNotKeepHandlers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var calls atomic.Int64
		p := newPlant(t, 16, func(context.Context) error {
			if calls.Add(1)%3 == 0 {
				return errors.New("no such customer")
			}
			return nil
		})
		p.steer("work", targets["offered load"], 2*time.Minute, 13*time.Second, func() { assert.NoError(t, p.stage.TryPublish(&bus.Envelope{})) })
		assert.Equal(t, 1, p.stage.Config().Concurrency, "%+v", p.events)
	})
}
