package bus_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/retry"
	"github.com/sedabus/seda/shedder"
)

// Of 50 keys 15 are down, and ask for many more retries than the budget has. One envelope in 25 of the others fails once.
func TestKeysThatAreDownLeaveRetriesForTheOthers(t *testing.T) {
	const envelopes, keys, down, call = 2500, 50, 15, 10 * time.Millisecond
	for name, order := range map[string]bus.Order{"by key": bus.ByKey, "unordered": bus.Unordered} {
		for _, shards := range []int{0, 4} {
			t.Run(fmt.Sprint(name, ", ", shards, " shards"), func(t *testing.T) {
				bustest.Run(t, bus.Config{Shards: shards, NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
					c := bus.StageConfig{
						Concurrency: 8, Order: order, Blocking: true,
						Retry: retry.Policy{MaxAttempts: 4, Kind: retry.Constant, Base: 5 * call},
					}
					s := bustest.Stage(t, b, "deliver", c, bus.Typed(func(_ context.Context, failures int, e *bus.Envelope) error {
						if time.Sleep(call); e.Attempt() <= failures {
							return assert.AnError
						}
						return nil
					}))
					bustest.Start(t, b)
					var lost atomic.Int64
					count := func(r bus.Result) {
						if r.Reason == reason.RetryBudget {
							lost.Add(1)
						}
					}
					rnd, flaky := rand.New(rand.NewPCG(1, 2)), 0
					for i := range envelopes {
						key := rnd.IntN(keys)
						e := &bus.Envelope{Key: fmt.Sprint(key), Payload: 0}
						if key < down {
							e.Payload = c.Retry.MaxAttempts
						} else if i > envelopes/4 && rnd.IntN(25) == 0 {
							e.Payload, e.OnDone = 1, count
							flaky++
						}
						_ = s.TryPublish(e) // some may be shed
						time.Sleep(time.Duration(rnd.ExpFloat64() * float64(call/5)))
					}
					bustest.Drain(t, b)
					assert.Less(t, int(lost.Load()), flaky/10)
					assert.Less(t, readStage(s).Retried, uint64(envelopes/2), "the budget holds for the keys that are down")
				})
			})
		}
	}
}

// Retries that pause shorten the queue of a small stage, so that it does not look overloaded. Were the budget
// waived for that while the handlers are busy, they would take all places, and leave the handlers without work.
func TestRetriesDoNotTakeAllPlacesOfABusyStageOnShards(t *testing.T) {
	for _, shards := range []int{0, 8} {
		onShards(t, fmt.Sprint(shards, " shards"), shards, func(t *testing.T, b *bus.Bus) {
			c := bus.StageConfig{
				Capacity: 64, Concurrency: 8, Blocking: true, Full: bus.DropOldest, Order: bus.ByKey, Shedder: shedder.Default("s"),
				Retry: retry.Policy{MaxAttempts: 5, Kind: retry.Constant, Base: 50 * time.Millisecond},
			}
			s := bustest.Stage(t, b, "s", c, bus.Typed(func(_ context.Context, fails bool, _ *bus.Envelope) error {
				if time.Sleep(time.Millisecond); fails {
					return errFails
				}
				return nil
			}))
			const calls = 1600 // that the handlers have time for
			r := rand.New(rand.NewPCG(1, 2))
			for i := range 2 * calls {
				_ = s.TryPublish(&bus.Envelope{Key: fmt.Sprint(i), Payload: r.IntN(10) < 3})
				if i%16 == 15 {
					time.Sleep(time.Millisecond)
				}
			}
			require.Greater(t, readStage(s).Delivered, uint64(calls*9/10))
		})
	}
}
