package bus_test

import (
	"context"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

func TestTheHookOfAFailedHopMayCallItsStageOfQuickHandlersWithClasses(t *testing.T) {
	const n, fails = 600, 300
	for _, hangs := range []int{-1, fails + 2} { // if a call does, a job may settle
		t.Run(strconv.Itoa(hangs), func(t *testing.T) {
			var s *bus.Stage
			var called atomic.Bool
			hook := func(bus.LetterInfo) {
				ctx, cancel := context.WithTimeout(context.Background(), time.Second)
				defer cancel()
				_, err := s.Call(ctx, keyIn(strconv.Itoa((fails+2)%63), "high", -2))
				called.Store(assert.NoError(t, err))
			}
			bustest.Run(t, bus.Config{Shards: 1, Hooks: bus.Hooks{DeadLetter: hook}}, func(t *testing.T, b *bus.Bus) {
				c := twoClasses(bus.StageConfig{Concurrency: 8, Capacity: n})
				s = bustest.Stage(t, b, "s", c, bus.Typed(func(_ context.Context, i int, e *bus.Envelope) error {
					switch i {
					case fails:
						e.Push("nowhere")
					case hangs:
						time.Sleep(10 * time.Millisecond)
					}
					time.Sleep(classCall)
					return nil
				}))
				bustest.Start(t, b)
				backlogOfKeys(t, s, n, 63)
				time.Sleep(time.Hour)
				assert.True(t, called.Load())
			})
		})
	}
}

func TestCallsThatTurnSlowAreSharedAlthoughBatchIsSet(t *testing.T) {
	const n, from, slow = 2000, 600, 900 * time.Microsecond
	onShards(t, "one shard", 1, func(t *testing.T, b *bus.Bus) {
		var calls, running atomic.Int32
		c := twoClasses(bus.StageConfig{Concurrency: 8, Capacity: n, Batch: 64})
		s := bustest.Stage(t, b, "s", c, func(context.Context, *bus.Envelope) error {
			running.Add(1)
			defer running.Add(-1)
			if calls.Add(1) > from {
				time.Sleep(slow)
			}
			time.Sleep(classCall)
			return nil
		})
		backlogOfKeys(t, s, n, 63)
		time.Sleep(5 * time.Millisecond)
		assert.EqualValues(t, 8, running.Load())
	})
}

func TestAClaimThatWaitsForCallbacksKeepsNoKeys(t *testing.T) {
	const n = 10_000
	onShards(t, "one shard", 1, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", twoClasses(bus.StageConfig{Blocking: true, Concurrency: 8, Capacity: n}), sleepsFor(classCall))
		other := bustest.Stage(t, b, "other", bus.StageConfig{Capacity: 100 * n}, sleepsFor(0))
		stuck := make(chan struct{})
		defer close(stuck)
		onDone := func(bus.Result) { <-stuck }
		backlogOfKeys(t, s, n, 63)
		other.Suspend(bus.Hold{})
		for range n {
			require.NoError(t, other.TryPublish(&bus.Envelope{OnDone: onDone}))
		}
		other.Resume("")
		time.Sleep(time.Minute)
		s.Suspend(bus.Hold{})
		for i := range 2 {
			e := keyIn(strconv.Itoa(i), "high", i)
			e.OnDone = onDone
			require.NoError(t, s.TryPublish(e))
		}
		s.Resume("")
		time.Sleep(5 * time.Millisecond)
		began := time.Now()
		_, err := s.Call(t.Context(), keyIn("other", "high", 0))
		require.NoError(t, err)
		assert.Less(t, time.Since(began), 3*time.Millisecond)
	})
}

func TestAClaimThatWasCutDownBeforeAMoveLeavesItsKeyToThePassage(t *testing.T) {
	const n, hangs = 600, 300
	var slowOnce atomic.Bool
	var recorded chan struct{}
	journal := journalFunc(func([]bus.Entry) error {
		if slowOnce.Swap(false) {
			<-recorded
		}
		return nil
	})
	bustest.Run(t, bus.Config{Shards: 3, Journal: &journal}, func(t *testing.T, b *bus.Bus) {
		recorded = make(chan struct{})
		var handled atomic.Int32
		c := twoClasses(bus.StageConfig{Concurrency: 8, Capacity: n})
		s := bustest.Stage(t, b, "s", c, bus.Typed(func(_ context.Context, i int, _ *bus.Envelope) error {
			if handled.Add(1); i == hangs {
				slowOnce.Store(true)
				time.Sleep(time.Minute)
				slowOnce.Store(false)
			}
			time.Sleep(classCall)
			return nil
		}))
		bustest.Start(t, b)
		require.NoError(t, b.Tune(func(c *bus.Config) { c.Shards = 1 }))
		backlogOfKeys(t, s, n, 1)
		time.Sleep(time.Second)
		s.InMidMove(func() {
			require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Concurrency = 1 }))
		}, func() { close(recorded) })
		time.Sleep(time.Hour)
		assert.EqualValues(t, n, handled.Load())
	})
}

func TestFollowersOfKeysComeBackInTheOrderOfTheirEntry(t *testing.T) {
	const n, keys = 2000, 7 // fewer than handlers: at first all line up behind them
	onShards(t, "one shard", 1, func(t *testing.T, b *bus.Bus) {
		var calls, late atomic.Int32
		c := twoClasses(bus.StageConfig{Concurrency: 8, Capacity: n})
		s := bustest.Stage(t, b, "s", c, bus.Typed(func(_ context.Context, i int, _ *bus.Envelope) error {
			if int(calls.Add(1)) > i+n/20 {
				late.Add(1)
			}
			time.Sleep(classCall)
			return nil
		}))
		s.Suspend(bus.Hold{})
		for i := range n {
			require.NoError(t, s.TryPublish(keyIn(strconv.Itoa(i%keys), "high", i)))
		}
		s.Resume("")
		bustest.Drain(t, b)
		assert.Zero(t, late.Load())
	})
}

// Each time that it does so takes as long as it is, with the lock held.
func TestTheBacklogOfAHotKeyDoesNotStepAsideAgainAndAgain(t *testing.T) {
	const n, every = 4000, 50
	for batch, most := range []int{10 * n, n} {
		onShards(t, "batch "+strconv.Itoa(batch), 1, func(t *testing.T, b *bus.Bus) {
			var s *bus.Stage
			var before, stepped int
			look := func() {
				now := s.Followers()
				before, stepped = now, stepped+max(0, now-before)
			}
			c := twoClasses(bus.StageConfig{Concurrency: 8, Capacity: n, Batch: batch})
			s = bustest.Stage(t, b, "s", c, bus.Typed(func(_ context.Context, i int, _ *bus.Envelope) error {
				if look(); i%every == 0 {
					time.Sleep(5 * time.Millisecond)
				}
				time.Sleep(classCall)
				look()
				return nil
			}))
			backlogOfKeys(t, s, n, 1)
			assert.EqualValues(t, n, bustest.Drain(t, b).Stats.Completed)
			assert.LessOrEqual(t, stepped, most)
		})
	}
}
