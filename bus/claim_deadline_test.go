package bus_test

import (
	"context"
	"fmt"
	"sync/atomic"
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

// Short claims must not leave it so little of what it shares that it stays late.
func TestLateStageCatchesUp(t *testing.T) {
	const n, service, gap, allowed = 400, 10 * time.Microsecond, 50 * time.Microsecond, 3 * time.Millisecond
	for shared, c := range map[string]struct {
		cfg  bus.Config
		slip bus.Slip
	}{"permit": {cfg: bus.Config{MaxHandlers: 1}}, "room": {slip: bus.Via("busy")}} {
		t.Run(shared, func(t *testing.T) {
			bustest.Run(t, c.cfg, func(t *testing.T, b *bus.Bus) {
				s := newSleeper(t, b, "s", bus.StageConfig{}, service/2)
				busy := newSleeper(t, b, "busy", bus.StageConfig{Capacity: 64, Concurrency: 1}, service)
				bustest.Start(t, b)
				defer keepFull(t.Context(), busy.Stage, &bus.Envelope{})()
				var completed atomic.Int64
				publish := func(n int, done func(bus.Result)) {
					for range n {
						e := bus.Envelope{Slip: c.slip, OnDone: done}
						e.SetDeadline(time.Now().Add(allowed))
						require.NoError(t, s.TryPublish(&e))
						time.Sleep(gap)
					}
				}
				publish(n/4, nil)
				s.Suspend(bus.Hold{By: "test"})
				publish(n/4, nil)
				s.Resume("test")
				publish(n, nil)
				publish(n, func(r bus.Result) {
					if r.End == bus.Completed {
						completed.Add(1)
					}
				})
				require.Greater(t, completed.Load(), int64(n/2))
			})
		})
	}
}
