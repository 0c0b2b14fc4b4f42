package bus_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/retry"
)

func TestRetryAtOnceHasHandlerAndTimeoutInForce(t *testing.T) {
	for _, shards := range []int{0, 4} {
		onShards(t, fmt.Sprint(shards, " shards"), shards, func(t *testing.T, b *bus.Bus) {
			gate := bustest.NewGate()
			s := bustest.Stage(t, b, "s", bus.StageConfig{NoHandler: bus.NoHandlerHold, Retry: retry.Policy{MaxAttempts: 5}}, gate.Handler(fails))
			var r bus.Result
			publish(t, s, bus.Slip{}, func(end bus.Result) { r = end }, 1)
			require.NoError(t, s.RemoveHandler())
			limited := false
			require.NoError(t, s.Handle(func(ctx context.Context, _ *bus.Envelope) error {
				_, limited = ctx.Deadline()
				return nil
			}))
			require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.HandlerTimeout = time.Second }))
			gate.Open()
			synctest.Wait()
			require.Equal(t, 1, gate.Passed(), "calls of the handler that was removed")
			require.Equal(t, bus.Completed, r.End)
			require.Equal(t, 2, r.Attempts)
			require.True(t, limited)
		})
	}
}

func TestRetryAtOnceLetsOtherStagesHaveTheirTurn(t *testing.T) {
	for name, c := range map[string]bus.Config{"one handler": {MaxHandlers: 1}, "one shard": {Shards: 1}} {
		t.Run(name, func(t *testing.T) {
			bustest.Run(t, c, func(t *testing.T, b *bus.Bus) {
				var ready atomic.Bool
				polls := bustest.Stage(t, b, "polls", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
					if time.Sleep(time.Millisecond); ready.Load() || e.Attempt() == 1000 {
						return nil
					}
					return bus.RetryNow()
				})
				other := bustest.Stage(t, b, "other", bus.StageConfig{}, func(context.Context, *bus.Envelope) error {
					ready.Store(true)
					return nil
				})
				bustest.Start(t, b)
				publish(t, polls, bus.Slip{}, nil, 1)
				publish(t, other, bus.Slip{}, nil, 1)
				require.EqualValues(t, 2, bustest.Drain(t, b).Stats.Completed)
				require.Less(t, readStage(polls).Delivered, uint64(10))
			})
		})
	}
}

func TestRetryAtOnceKeepsToALoweredLimit(t *testing.T) {
	for name, lower := range map[string]func(*bus.Bus, *bus.Stage) error{
		"Concurrency": func(_ *bus.Bus, s *bus.Stage) error { return s.Tune(func(c *bus.StageConfig) { c.Concurrency = 1 }) },
		"MaxHandlers": func(b *bus.Bus, _ *bus.Stage) error { return b.Tune(func(c *bus.Config) { c.MaxHandlers = 1 }) },
	} {
		for _, shards := range []int{0, 4} {
			onShards(t, fmt.Sprint(name, ", ", shards, " shards"), shards, func(t *testing.T, b *bus.Bus) {
				c := bus.StageConfig{Concurrency: 4, Blocking: true, Retry: retry.Policy{MaxAttempts: 10}}
				s := bustest.Stage(t, b, "s", c, func(context.Context, *bus.Envelope) error {
					time.Sleep(time.Second)
					return errFails
				})
				publish(t, s, bus.Slip{}, nil, 1, 2, 3, 4)
				require.Greater(t, readStage(s).InFlight, 1)
				require.NoError(t, lower(b, s))
				time.Sleep(1500 * time.Millisecond)
				inFlight := readStage(s).InFlight
				require.EqualValues(t, 4, bustest.Drain(t, b).Stats.DeadLettered)
				require.Equal(t, 1, inFlight)
				require.EqualValues(t, 40, readStage(s).Delivered)
			})
		}
	}
}

func TestJitterFollowsItsSeed(t *testing.T) {
	times := func(jitter retry.Jitter, seed uint64) (at []time.Duration) {
		bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
			began := time.Now()
			p := retry.Policy{MaxAttempts: 6, Kind: retry.Exponential, Base: time.Second, Cap: time.Hour, Jitter: jitter, Seed: seed}
			s := bustest.Stage(t, b, "s", bus.StageConfig{Retry: p}, func(context.Context, *bus.Envelope) error {
				at = append(at, time.Since(began))
				return errFails
			})
			bustest.Start(t, b)
			put(t, s, 1)
			bustest.Drain(t, b)
		})
		require.Len(t, at, 6)
		return at
	}
	for _, jitter := range []retry.Jitter{retry.Full, retry.Equal, retry.Decorrelated} {
		seeded, unseeded := times(jitter, 7), times(jitter, 0)
		require.Equal(t, seeded, times(jitter, 7), jitter)
		require.NotEqual(t, seeded, times(jitter, 8), jitter)
		require.NotEqual(t, unseeded, times(jitter, 0), jitter)
	}
}

// Retries come back to a full stage, in shards where nothing else starts. The places that they
// take beyond its capacity are paid for by the work that does, before more is let in.
func TestRetriesBeyondTheCapacityArePaidForInAnyShard(t *testing.T) {
	const shards, capacity = 4, 16
	for _, n := range []int{0, shards} {
		onShards(t, fmt.Sprint(n), n, func(t *testing.T, b *bus.Bus) {
			gate := bustest.NewGate()
			c := bus.StageConfig{Capacity: capacity, Concurrency: shards, Order: bus.ByKey, Blocking: true}
			s := bustest.Stage(t, b, "s", c, func(ctx context.Context, e *bus.Envelope) error {
				if e.Payload != nil && e.Attempt() == 1 {
					return errors.Join(gate.Wait(ctx), bus.RetryAfter(time.Hour))
				}
				time.Sleep(time.Second)
				return nil
			})
			for i := 1; i < shards; i++ {
				require.NoError(t, s.TryPublish(&bus.Envelope{Key: keyOnShard(i, shards), Payload: "fails"}))
			}
			topUp := func() {
				for synctest.Wait(); s.TryPublish(&bus.Envelope{Key: keyOnShard(0, shards)}) == nil; {
					synctest.Wait()
				}
			}
			topUp()
			gate.Open()
			synctest.Wait()
			require.Equal(t, capacity+shards-1, caseStats(s).Depth)

			for range shards {
				time.Sleep(time.Second)
				topUp()
			}
			require.Equal(t, capacity, caseStats(s).Depth)
			time.Sleep(2 * time.Hour)
		})
	}
}

// So are those of deliveries that pull consumers give back.
func TestReturnedLeasesBeyondTheCapacityArePaidForInAnyShard(t *testing.T) {
	const shards, capacity = 4, 16
	for _, n := range []int{0, shards} {
		onShards(t, fmt.Sprint(n), n, func(t *testing.T, b *bus.Bus) {
			s := must(b.Stage("s", bus.StageConfig{Capacity: capacity, Pull: true}))
			var leases []*bus.Lease
			for i := 1; i < shards; i++ {
				require.NoError(t, s.TryPublish(&bus.Envelope{Key: keyOnShard(i, shards)}))
				leases = append(leases, must(s.TryReceive()))
			}
			topUp := func() {
				for s.TryPublish(&bus.Envelope{Key: keyOnShard(0, shards)}) == nil {
					synctest.Wait()
				}
			}
			topUp()
			for _, l := range leases {
				require.NoError(t, l.RetryAfter(time.Hour))
			}
			require.Equal(t, capacity+shards-1, caseStats(s).Depth)

			for range shards {
				require.NoError(t, must(s.TryReceive()).Ack())
				topUp()
			}
			require.Equal(t, capacity, caseStats(s).Depth)
			time.Sleep(2 * time.Hour)
			for range capacity {
				require.NoError(t, must(s.TryReceive()).Ack())
			}
		})
	}
}

func TestRetryHasTheValuesThatItsHandlerHasSet(t *testing.T) {
	later := retry.Policy{MaxAttempts: 2, Kind: retry.Constant, Base: time.Second}
	for _, c := range []bus.StageConfig{
		{Retry: retry.Policy{MaxAttempts: 2}}, {Retry: later}, {Retry: later, ExactTiming: true}, {Retry: later, HandlerTimeout: time.Hour},
	} {
		inBothModes(t, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", c, func(ctx context.Context, e *bus.Envelope) error {
				if e.Attempt() == 1 {
					e.Meta = &bus.Meta{Values: func(any) any { return "set" }}
					return errFails
				}
				e.Reply(ctx.Value(t))
				return nil
			})
			got, _, err := s.CallAs[string](t.Context(), &bus.Envelope{})
			require.NoError(t, err)
			require.Equal(t, "set", got)
		})
	}
}

// The count of attempts stands at its highest. With one processor another goroutine runs only when that is given away.
func TestEndlessRetriesAtOnceGoOnGivingTheProcessorAway(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		const rounds, each = 10, 200
		var calls int
		var others atomic.Int32
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error {
			switch calls++; {
			case calls == math.MaxUint16+rounds*each:
				return nil
			case calls >= math.MaxUint16 && (calls-math.MaxUint16)%each == 0:
				at := others.Load()
				go others.CompareAndSwap(at, at+1) // those that run together count once
			}
			return bus.RetryNow()
		})
		bustest.Start(t, b)
		require.Equal(t, bus.Completed, must(s.Call(t.Context(), &bus.Envelope{})).End)
		require.Greater(t, others.Load(), int32(rounds/2))
	})
}

// Their claim may never end. A stage that made a thousand calls a second showed none, and later all at once.
func TestRetriesAtOnceAreDeliveredAsTheyGo(t *testing.T) {
	for _, c := range []bus.StageConfig{{}, {Batch: 8}, {ExactTiming: true}} {
		bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "poll", c, func(_ context.Context, e *bus.Envelope) error {
				if time.Sleep(time.Second); e.Attempt() < 100 {
					return bus.RetryNow()
				}
				return nil
			})
			bustest.Start(t, b)
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
			time.Sleep(50500 * time.Millisecond)
			require.Equal(t, uint64(50), readStage(s).Delivered)
			bustest.Drain(t, b)
			require.Equal(t, uint64(100), readStage(s).Delivered)
		})
	}
}
