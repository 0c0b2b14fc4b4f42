package bus_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// risingByKey returns a handler which checks that the payloads of each key rise.
func risingByKey(t *testing.T) bus.Handler {
	t.Helper()
	var mu sync.Mutex
	next := map[string]int{}
	return bus.Typed(func(_ context.Context, i int, e *bus.Envelope) error {
		mu.Lock()
		defer mu.Unlock()
		if e.Key != "" {
			assert.GreaterOrEqual(t, i, next[e.Key], "the order of key %s", e.Key)
		}
		next[e.Key] = i + 1
		return nil
	})
}

func TestOtherKeysAreClaimedTogetherBesideARetryThatPauses(t *testing.T) {
	const count, every = 4000, 500
	for _, shards := range []int{0, 2} {
		onShards(t, strconv.Itoa(shards), shards, func(t *testing.T, b *bus.Bus) {
			check := risingByKey(t)
			s := bustest.Stage(t, b, "s", bus.StageConfig{Order: bus.ByKey, Capacity: count}, func(ctx context.Context, e *bus.Envelope) error {
				if e.Payload == 0 && e.Attempt() == 1 {
					return bus.RetryAfter(time.Hour)
				}
				return check(ctx, e)
			})
			s.Suspend(bus.Hold{By: "test"})
			for i := range count {
				require.NoError(t, s.TryPublish(&bus.Envelope{Payload: i, Key: strconv.Itoa(i % every)}))
			}
			s.Resume("test")
			synctest.Wait()
			assert.EqualValues(t, count-count/every, bustest.RequireBalanced(t, b).Completed)
			assert.Less(t, s.Claims(), count/20)
			time.Sleep(2 * time.Hour)
			require.EqualValues(t, count, bustest.RequireBalanced(t, b).Completed)
		})
	}
}

func TestWhatAWidePartHasSetAsideIsClaimedTogether(t *testing.T) {
	const count = 4000
	for _, keys := range []int{0, 50} {
		for _, hangs := range []bool{false, true} {
			onShards(t, fmt.Sprintf("%d keys, hangs %v", keys, hangs), 2, func(t *testing.T, b *bus.Bus) {
				check := risingByKey(t)
				c := bus.StageConfig{Blocking: true, Concurrency: 4, Capacity: count}
				first := bustest.Stage(t, b, "first", c, bus.Typed(func(ctx context.Context, i int, e *bus.Envelope) error {
					if hangs && i%700 == 699 { // the rest of its claim is taken back
						time.Sleep(10 * time.Millisecond)
					}
					return check(ctx, e)
				}))
				next := bustest.Stage(t, b, "next", bus.StageConfig{Capacity: 512}, risingByKey(t))
				first.Suspend(bus.Hold{By: "test"})
				next.Suspend(bus.Hold{By: "test"})
				e := bus.Envelope{Slip: bus.Via("next")}
				for i := range count {
					if e.Payload = i; keys > 0 {
						e.Key = strconv.Itoa(i % keys)
					}
					require.NoError(t, first.TryPublish(&e))
				}
				first.Resume("test")
				time.Sleep(100 * time.Millisecond)
				require.NoError(t, next.Tune(func(c *bus.StageConfig) { c.Capacity = 2 * count }))
				time.Sleep(time.Second)
				if !hangs {
					assert.Less(t, first.Claims(), count/8)
				}
				next.Resume("test")
				time.Sleep(time.Second)
				require.EqualValues(t, count, bustest.RequireBalanced(t, b).Completed)
			})
		}
	}
}

func TestARetryThatIsDueWaitsForNoClaimOfOtherKeys(t *testing.T) {
	const count, pause = 4000, 200 * time.Microsecond
	for name, hook := range map[string]time.Duration{"quick": 0, "a claim is slow to settle": 20 * time.Millisecond} {
		t.Run(name, func(t *testing.T) {
			hooks := bus.Hooks{DeadLetter: func(bus.LetterInfo) { time.Sleep(hook) }}
			bustest.Run(t, bus.Config{Hooks: hooks}, func(t *testing.T, b *bus.Bus) {
				var due [count]time.Time
				var late atomic.Int32
				c := bus.StageConfig{Order: bus.ByKey, Concurrency: 4, Batch: 32, Capacity: count}
				s := bustest.Stage(t, b, "s", c, bus.Typed(func(_ context.Context, i int, e *bus.Envelope) error {
					time.Sleep(2 * time.Microsecond)
					switch {
					case i == count/2:
						e.Push("nowhere")
					case i%10 == 1 && e.Attempt() == 1:
						due[i] = time.Now().Add(pause)
						return bus.RetryAfter(pause)
					case i%10 == 1 && time.Since(due[i]) > 70*time.Microsecond: // a claim takes 64 µs at most
						late.Add(1)
					}
					return nil
				}))
				bustest.Start(t, b)
				s.Suspend(bus.Hold{By: "test"})
				for i := range count {
					require.NoError(t, s.TryPublish(&bus.Envelope{Payload: i, Key: strconv.Itoa(i)}))
				}
				s.Resume("test")
				time.Sleep(time.Second)
				assert.LessOrEqual(t, int(late.Load()), 1, "but the one that has failed in the claim with the letter")
				require.EqualValues(t, count-1, bustest.RequireBalanced(t, b).Completed)
			})
		})
	}
}

func TestARetryStaysBehindWhatItsClaimHasYetToPassOn(t *testing.T) {
	hooks := bus.Hooks{DeadLetter: func(bus.LetterInfo) { time.Sleep(time.Second) }}
	bustest.Run(t, bus.Config{Hooks: hooks}, func(t *testing.T, b *bus.Bus) {
		c := bus.StageConfig{Order: bus.ByKey, Concurrency: 4, Batch: 8}
		s := bustest.Stage(t, b, "s", c, bus.Typed(func(_ context.Context, i int, e *bus.Envelope) error {
			if i >= 2 && e.Attempt() == 1 {
				return bus.RetryAfter(time.Duration(i) * time.Millisecond)
			}
			return nil
		}))
		bustest.Stage(t, b, "next", bus.StageConfig{Concurrency: 1}, risingByKey(t))
		bustest.Start(t, b)
		require.NoError(t, s.TryPublish(&bus.Envelope{Payload: 3, Key: "due later"}))
		synctest.Wait()
		s.Suspend(bus.Hold{By: "test"})
		for i, next := range []string{"nowhere", "next", "next"} {
			require.NoError(t, s.TryPublish(&bus.Envelope{Payload: i, Key: "k", Slip: bus.Via(next)}))
		}
		s.Resume("test")
		time.Sleep(time.Minute)
		require.EqualValues(t, 3, bustest.RequireBalanced(t, b).Completed)
	})
}

// aloneByKey returns h with a check that no two calls have the same key.
func aloneByKey(t *testing.T, h bus.Handler) bus.Handler {
	t.Helper()
	var inHand sync.Map
	return func(ctx context.Context, e *bus.Envelope) error {
		_, twice := inHand.LoadOrStore(e.Key, true)
		defer inHand.Delete(e.Key)
		assert.False(t, twice && e.Key != "", "two calls with key %s", e.Key)
		return h(ctx, e)
	}
}

// Claims of what was set aside meet those of the slots, and are taken back, while the next stage stops and goes.
func TestAWidePartKeepsItsKeysApartBeforeAStageThatStutters(t *testing.T) {
	const count = 3000
	for seed := range uint64(12) {
		onShards(t, strconv.FormatUint(seed, 10), 1, func(t *testing.T, b *bus.Bus) {
			dice, check := rand.New(rand.NewPCG(seed, 0)), risingByKey(t)
			c := bus.StageConfig{Blocking: true, Concurrency: 4, Capacity: 512, Batch: 16}
			first := bustest.Stage(t, b, "first", c, aloneByKey(t, bus.Typed(func(ctx context.Context, i int, e *bus.Envelope) error {
				if time.Sleep(50 * time.Nanosecond); i%500 == 499 {
					time.Sleep(5 * time.Millisecond)
				}
				if e.Slip.Len() == 0 { // it may pass what is set aside
					return nil
				}
				return check(ctx, e)
			})))
			next := bustest.Stage(t, b, "next", bus.StageConfig{Capacity: 128}, risingByKey(t))
			for i := range count {
				switch i % 300 {
				case 0:
					next.Suspend(bus.Hold{By: "test"})
					time.AfterFunc(50*time.Microsecond, func() { next.Resume("test") })
				case 280:
					time.Sleep(50 * time.Microsecond)
				}
				e := bus.Envelope{Payload: i}
				if dice.IntN(4) > 0 {
					e.Key = strconv.Itoa(dice.IntN(4 << (seed % 3 * 2)))
				}
				if dice.IntN(4) >= int(seed%2) {
					e.Slip = bus.Via("next")
				}
				require.NoError(t, first.Publish(t.Context(), &e))
			}
			time.Sleep(time.Second)
			require.EqualValues(t, count, bustest.RequireBalanced(t, b).Completed)
		})
	}
}
