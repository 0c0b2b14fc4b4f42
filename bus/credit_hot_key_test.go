package bus_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// One producer takes every credit that it can get for its one key. The others have a key each, and pause.
func TestAHotKeyNeitherBlowsTheWindowUpNorKeepsOthersFromCredits(t *testing.T) {
	const handlers, others = 32, 24
	for _, shards := range []int{0, 2, 4} {
		for _, pause := range []time.Duration{5 * time.Millisecond, 100 * time.Millisecond} {
			t.Run(fmt.Sprint(shards, "/", pause), func(t *testing.T) {
				bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
					bustest.Start(t, b)
					cfg := bus.StageConfig{Full: bus.Credit, Order: bus.ByKey, Concurrency: handlers}
					s := bustest.Stage(t, b, "s", cfg, func(context.Context, *bus.Envelope) error {
						time.Sleep(time.Millisecond)
						return nil
					})
					ctx, cancel := context.WithTimeout(t.Context(), time.Second)
					defer cancel()
					var all sync.WaitGroup
					for i := range 1 + others {
						all.Go(func() {
							longest := longestPublish(ctx, s, i, pause*time.Duration(min(i, 1)))
							assert.Less(t, longest, 40*time.Millisecond, "producer %d", i)
						})
					}
					deepest := 0
					for ; ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
						deepest = max(deepest, caseStats(s).Depth)
					}
					all.Wait()
					assert.Less(t, deepest, 5*handlers, "the first window is four times the handlers")
				})
			})
		}
	}
}

// longestPublish publishes one key until ctx ends, with pauses of that mean.
func longestPublish(ctx context.Context, s *bus.Stage, key int, pause time.Duration) (longest time.Duration) {
	p, random := s.Producer(), rand.New(rand.NewPCG(uint64(key), 1))
	defer p.Close()
	for err := error(nil); err == nil; {
		time.Sleep(time.Duration(random.ExpFloat64() * float64(pause)))
		began := time.Now()
		err = p.Publish(ctx, &bus.Envelope{Key: strconv.Itoa(key)})
		longest = max(longest, time.Since(began))
	}
	return longest
}

// Fewer handlers run than might, for want of keys or of MaxHandlers. The backlog is not that of one key.
func TestAWindowFallsAtThePaceOfAllBusyKeys(t *testing.T) {
	const handlers = 32
	for _, c := range []struct{ keys, maxHandlers int }{{keys: 16}, {keys: 1000, maxHandlers: handlers}} {
		for _, shards := range []int{0, 4} {
			t.Run(fmt.Sprint(c.keys, "/", shards), func(t *testing.T) {
				bustest.Run(t, bus.Config{Shards: shards, MaxHandlers: c.maxHandlers}, func(t *testing.T, b *bus.Bus) {
					bustest.Start(t, b)
					bustest.Stage(t, b, "other", bus.StageConfig{}, ack) // it keeps one of MaxHandlers
					cfg := bus.StageConfig{Full: bus.Credit, Order: bus.ByKey, Concurrency: handlers, Credit: bus.CreditConfig{TargetFactor: 50}}
					s := newSleeper(t, b, "s", cfg, time.Millisecond)
					saturate(s.Publish, c.keys)
					time.Sleep(100 * time.Millisecond)
					require.Greater(t, s.read().Depth, 20*handlers)
					require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Credit.TargetFactor = 2 }))
					time.Sleep(400 * time.Millisecond)
					require.Less(t, s.read().Depth, 4*handlers)
				})
			})
		}
	}
}

// The hot key has the large first window when, for a moment, no handler is free.
func TestAWindowThatFellBelowTheLineOfAHotKeyComesBack(t *testing.T) {
	const handlers = 256
	for _, shards := range []int{0, 2} {
		t.Run(fmt.Sprint(shards), func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: shards, MaxHandlers: handlers}, func(t *testing.T, b *bus.Bus) {
				bustest.Start(t, b)
				s := newSleeper(t, b, "s", bus.StageConfig{Full: bus.Credit, Order: bus.ByKey, Concurrency: handlers}, time.Millisecond)
				other := newSleeper(t, b, "other", bus.StageConfig{Concurrency: handlers}, 20*time.Millisecond)
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
				defer cancel()
				var all sync.WaitGroup
				for i := range 25 {
					all.Go(func() {
						longest := longestPublish(ctx, s.Stage, i, 10*time.Millisecond*time.Duration(min(i, 1)))
						assert.Less(t, longest, 80*time.Millisecond, "producer %d", i)
					})
				}
				for range 3 {
					time.Sleep(300 * time.Millisecond)
					for range handlers {
						require.NoError(t, other.TryPublish(new(bus.Envelope)))
					}
				}
				all.Wait()
			})
		})
	}
}
