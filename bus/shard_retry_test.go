package bus_test

import (
	"context"
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/retry"
	"github.com/sedabus/seda/shedder"
)

// The stage needs an eighth of the shards' time. A quarter of its work fails once, which is beyond the budget.
func TestWhatWaitsForATurnIsNoOverloadToTheRetryBudget(t *testing.T) {
	const shards, count = 4, 2000
	bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
		bustest.Start(t, b)
		saturate(newSleeper(t, b, "slow", bus.StageConfig{}, 3*longCall).Publish, 0)
		c := bus.StageConfig{Shedder: shell(t, nil), Retry: retry.Policy{MaxAttempts: 2, Kind: retry.Exponential, Base: longCall}}
		quick := bustest.Stage(t, b, "quick", c, func(_ context.Context, e *bus.Envelope) error {
			if time.Sleep(shortCall); e.Payload == true && e.Attempt() == 1 {
				return io.ErrUnexpectedEOF
			}
			return nil
		})
		for i := range count {
			_ = quick.TryPublish(&bus.Envelope{Payload: i > count/4 && i%4 == 0})
			time.Sleep(10 * shortCall / shards)
		}
		var st bus.StageStats
		quick.ReadStats(&st)
		require.Zero(t, st.DeadLettered)
	})
}

// A hop comes in above the capacity while the retry waits, and a publish on the other shard evicts it. What is
// left to the retry is the place above capacity, which has to go along to where its key is by now.
func TestARetryTakesThePlaceAboveCapacityToItsNewShard(t *testing.T) {
	for key := range 8 { // some stay on their shard, and some do not
		for hop := range 4 {
			onShards(t, fmt.Sprint(key, hop), 2, func(t *testing.T, b *bus.Bus) {
				a := bustest.Stage(t, b, "a", bus.StageConfig{}, ack)
				s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: 1, Capacity: 1, Full: bus.DropOldest}, func(_ context.Context, e *bus.Envelope) error {
					if e.Payload != nil && e.Attempt() == 1 {
						return bus.RetryAfter(time.Second)
					}
					return nil
				})
				retried := make(chan bus.Result, 1)
				require.NoError(t, s.TryPublish(&bus.Envelope{Key: fmt.Sprint(key), Payload: "fails", OnDone: func(r bus.Result) { retried <- r }}))
				settle()
				require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Concurrency = 2 }))
				s.Suspend(bus.Hold{})
				require.NoError(t, a.TryPublish(&bus.Envelope{Key: fmt.Sprint(hop), Slip: bus.Via("s")}))
				settle()
				if err := s.TryPublish(&bus.Envelope{Key: fmt.Sprint(key)}); err != nil {
					require.ErrorIs(t, err, bus.ErrFull) // the hop has the only place of its shard, which cannot leave
				}
				time.Sleep(2 * time.Second)
				s.Resume("")
				require.Equal(t, bus.Completed, (<-retried).End)
				settle()
				require.NoError(t, b.CheckRest())
			})
		}
	}
}

// In an unordered stage the next of its key has passed the retry, and is stuck when that is due.
func TestARetryBehindAStuckHandlerIsInTheWayOfNoOtherKey(t *testing.T) {
	onShards(t, "sharded", 1, func(t *testing.T, b *bus.Bus) {
		var waiting int
		var handled []any
		watcher := &judge{admit: func(r *shedder.Request) shedder.Verdict {
			waiting = r.Waiting
			return shedder.Verdict{}
		}}
		c := bus.StageConfig{Concurrency: 2, Blocking: true, Shedder: shell(t, watcher)}
		s := bustest.Stage(t, b, "s", c, func(_ context.Context, e *bus.Envelope) error {
			switch {
			case e.Key != "k":
				return nil
			case e.Payload == "fails" && e.Attempt() == 1:
				return bus.RetryAfter(10 * time.Second)
			case e.Payload == "stuck":
				time.Sleep(time.Minute)
			}
			handled = append(handled, e.Payload)
			return nil
		})
		for _, payload := range []string{"fails", "stuck", "third", "fourth"} {
			require.NoError(t, s.TryPublish(&bus.Envelope{Key: "k", Payload: payload}))
			time.Sleep(3 * time.Second)
		}
		require.NoError(t, s.TryPublish(&bus.Envelope{Key: "other"}))
		require.Zero(t, waiting)
		bustest.Drain(t, b)
		require.Equal(t, []any{"stuck", "fails", "third", "fourth"}, handled)
	})
}

// A stage that has just started, or has just got more shards, has earned no retries there. A short queue in which a
// few fail must not cost their work.
func TestANewStageOrShardHasRetriesSavedUp(t *testing.T) {
	const handlers, queued = 4, 16
	for _, c := range []struct{ shards, before int }{{0, 0}, {1, 200}} {
		bustest.Run(t, bus.Config{Shards: c.shards, NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
			cfg := bus.StageConfig{Concurrency: handlers, Blocking: true, Retry: retry.Policy{MaxAttempts: 2}}
			s := bustest.Stage(t, b, "s", cfg, func(_ context.Context, e *bus.Envelope) error {
				if time.Sleep(time.Millisecond); e.Payload == true && e.Attempt() == 1 {
					return io.ErrUnexpectedEOF
				}
				return nil
			})
			bustest.Start(t, b)
			for range c.before {
				require.NoError(t, s.TryPublish(&bus.Envelope{}))
				time.Sleep(2 * time.Millisecond / handlers)
			}
			s.Suspend(bus.Hold{For: 5 * time.Millisecond})
			require.NoError(t, b.Tune(func(c *bus.Config) { c.Shards *= handlers }))
			for i := range queued {
				require.NoError(t, s.TryPublish(&bus.Envelope{Key: fmt.Sprint(i), Payload: i < handlers}))
			}
			require.Zero(t, bustest.Drain(t, b).Stats.DeadLettered, "%+v", c)
		})
	}
}
