package bus_test

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/shedder"
)

func twoClasses(c bus.StageConfig) bus.StageConfig {
	c.Classes = highAndLow(10)
	return c
}

func keyIn(key, class string, payload any) *bus.Envelope {
	return &bus.Envelope{Key: key, Meta: &bus.Meta{Class: class}, Payload: payload}
}

// inTurn returns a handler that wants each key one at a time, and its numbers rising within each class.
func inTurn(t *testing.T) bus.Handler {
	t.Helper()
	var mu sync.Mutex
	in, last := map[string]bool{}, map[string]int{}
	return func(_ context.Context, e *bus.Envelope) error {
		n, _ := e.Payload.(int)
		mu.Lock()
		assert.False(t, in[e.Key], "key %s is in two handlers", e.Key)
		if in[e.Key] = true; e.Attempt() == 1 {
			assert.GreaterOrEqual(t, n, last[e.Key+e.Meta.Class])
			last[e.Key+e.Meta.Class] = n
		}
		mu.Unlock()
		time.Sleep(time.Duration(1+n%3) * time.Millisecond)
		mu.Lock()
		defer mu.Unlock()
		if in[e.Key] = false; n%11 == 0 && e.Attempt() == 1 {
			return bus.RetryAfter(1500 * time.Microsecond)
		}
		return nil
	}
}

func TestAShardedStageWithClassesHandlesAKeyOneAtATime(t *testing.T) {
	for name, c := range map[string]struct {
		stage bus.StageConfig
		via   []string
		moves int
	}{
		"blocking":                 {stage: bus.StageConfig{Blocking: true}},
		"wider than the shards":    {stage: bus.StageConfig{Concurrency: 16}},
		"before a bottleneck":      {stage: bus.StageConfig{Concurrency: 16, EgressCap: 2}, via: []string{"narrow"}},
		"while shards come and go": {moves: 40},
		"all of that":              {stage: bus.StageConfig{Concurrency: 3}, via: []string{"narrow"}, moves: 40},
	} {
		onShards(t, name, 4, func(t *testing.T, b *bus.Bus) {
			newSleeper(t, b, "narrow", bus.StageConfig{Capacity: 2, Concurrency: 1}, 2*time.Millisecond)
			s := bustest.Stage(t, b, "s", twoClasses(c.stage), inTurn(t))
			const n = 400
			for i := range n {
				e := keyIn(strconv.Itoa(i/6%5), []string{"high", "low"}[i%2], i)
				e.Slip = bus.Via(c.via...)
				require.NoError(t, s.Publish(t.Context(), e))
			}
			for i := range c.moves {
				time.Sleep(2300 * time.Microsecond)
				require.NoError(t, b.Tune(func(c *bus.Config) { c.Shards = 1 + i%5 }))
			}
			time.Sleep(time.Minute)
			require.EqualValues(t, n, bustest.RequireBalanced(t, b).Completed)
		})
	}
}

func TestClassesHaveTheirSharesOfAHotKey(t *testing.T) {
	onShards(t, "while other keys take the share of the stage", 1, func(t *testing.T, b *bus.Bus) {
		var mu sync.Mutex
		hot := map[string]int{}
		s := bustest.Stage(t, b, "s", twoClasses(bus.StageConfig{Concurrency: 4, Capacity: 4000}), func(_ context.Context, e *bus.Envelope) error {
			if mu.Lock(); e.Key == "hot" {
				hot[e.Meta.Class]++
			}
			mu.Unlock()
			time.Sleep(time.Millisecond)
			return nil
		})
		for i := range 1000 {
			for _, e := range []*bus.Envelope{keyIn("hot", "low", nil), keyIn("hot", "high", nil), keyIn(strconv.Itoa(i), "low", nil)} {
				require.NoError(t, s.Publish(t.Context(), e))
			}
		}
		time.Sleep(200 * time.Millisecond)
		mu.Lock()
		defer mu.Unlock()
		require.InDelta(t, 180, hot["high"], 5)
		require.InDelta(t, 20, hot["low"], 5)
	})
}

// stuckKey returns a stage with classes in which a handler has the key "k" for a minute, and three of low class wait for that.
func stuckKey(t *testing.T, b *bus.Bus, c bus.StageConfig) *sleeper {
	t.Helper()
	c.Concurrency = 8
	s := newSleeper(t, b, "s", twoClasses(c), time.Minute)
	for range 4 {
		require.NoError(t, s.Publish(t.Context(), keyIn("k", "low", nil)))
		synctest.Wait()
	}
	time.Sleep(time.Second)
	t.Cleanup(func() { time.Sleep(time.Hour) })
	return s
}

func TestWhatWaitsForItsKeyInAStageWithClasses(t *testing.T) {
	onShards(t, "is counted and holds up no other key", 1, func(t *testing.T, b *bus.Bus) {
		s := stuckKey(t, b, bus.StageConfig{})
		require.NoError(t, s.Publish(t.Context(), keyIn("other", "low", nil)))
		st := s.read()
		require.Equal(t, []int{3, 2}, []int{st.Depth, st.InFlight})
		require.Equal(t, time.Second, st.OldestWaiting)
	})
	onShards(t, "is evicted", 1, func(t *testing.T, b *bus.Bus) {
		s := stuckKey(t, b, bus.StageConfig{Capacity: 3, Full: bus.DropOldest})
		require.NoError(t, s.Publish(t.Context(), keyIn("k", "high", nil)))
		require.EqualValues(t, 1, s.read().Dropped[reason.Evicted])
	})
	onShards(t, "is evicted when its key is free", 1, func(t *testing.T, b *bus.Bus) {
		s := stuckKey(t, b, bus.StageConfig{Capacity: 3, Full: bus.DropOldest})
		s.Suspend(bus.Hold{})
		time.Sleep(time.Minute)
		for range 3 {
			require.NoError(t, s.Publish(t.Context(), keyIn("", "high", nil)))
		}
		s.Resume("")
		require.Equal(t, 3, s.read().Executors, "and none keeps looking for it")
	})
	onShards(t, "is pushed out", 1, func(t *testing.T, b *bus.Bus) {
		s := stuckKey(t, b, bus.StageConfig{Shedder: must(shedder.New(shedder.Config{Policy: must(shedder.NewFixed(4))}))})
		require.NoError(t, s.Publish(t.Context(), keyIn("k", "high", nil)))
		require.EqualValues(t, 1, s.read().Dropped[reason.PushedOut])
	})
	onShards(t, "is a dead letter without a handler", 1, func(t *testing.T, b *bus.Bus) {
		s := stuckKey(t, b, bus.StageConfig{})
		require.NoError(t, s.RemoveHandler())
		require.EqualValues(t, 3, s.read().DeadLettered)
	})
}

func TestARetryThatHasWaitedForItsKeyStartsBeforeFreshWork(t *testing.T) {
	onShards(t, "1", 1, func(t *testing.T, b *bus.Bus) {
		var v visits
		busy, rest := bustest.NewGate(), bustest.NewGate()
		s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: 2, Blocking: true}, func(ctx context.Context, e *bus.Envelope) error {
			v.add(fmt.Sprint(e.Payload))
			switch {
			case e.Payload == "retry" && e.Attempt() == 1:
				return bus.RetryAfter(7 * time.Millisecond)
			case e.Payload == "busy":
				return busy.Wait(ctx)
			}
			return rest.Wait(ctx)
		})
		aWhileAfter(t, s.TryPublish(&bus.Envelope{Payload: "retry", Key: "k"}))
		aWhileAfter(t, s.TryPublish(&bus.Envelope{Payload: "busy", Key: "k"}))
		for i := range 12 { // so that some have another slot than "k"
			aWhileAfter(t, s.TryPublish(&bus.Envelope{Payload: i, Key: fmt.Sprint(i)}))
		}
		busy.Open()
		synctest.Wait()
		require.Equal(t, []string{"retry", "busy", "0", "retry"}, v.all())
		rest.Open()
	})
}

// A lock that is left over keeps a part from mixing classes in a claim, and from thieves, until its class has work again.
func TestAKeyIsForgottenWhenItsFollowersHaveGone(t *testing.T) {
	for _, how := range []string{"made letters", "evicted"} {
		onShards(t, how, 1, func(t *testing.T, b *bus.Bus) {
			gate := bustest.NewGate()
			defer gate.Open()
			c := bus.StageConfig{
				Capacity: 1, Concurrency: 2, Blocking: true, Full: bus.DropOldest, NoHandler: bus.NoHandlerDeadLetter,
				Classes: []bus.Class{{Name: "high"}, {Name: "low"}},
			}
			s := bustest.Stage(t, b, "s", c, gate.Handler(nil))
			for range 2 {
				require.NoError(t, s.TryPublish(&bus.Envelope{Key: "k", Meta: &bus.Meta{Class: "low"}}))
				time.Sleep(knownSlow)
			}
			s.Suspend(bus.Hold{})
			gate.Open()
			synctest.Wait()
			if how == "evicted" {
				require.NoError(t, s.TryPublish(&bus.Envelope{Meta: &bus.Meta{Class: "high"}}))
			} else {
				require.NoError(t, s.RemoveHandler())
			}
			s.Resume("")
			requireAllPlacesFree(t, b, s)
		})
	}
}

// The last follower of the low class is owed its share of the key, and starts in a turn of the high one.
func TestAKeyIsForgottenWhenItsFollowerHasStartedInAnotherTurn(t *testing.T) {
	onShards(t, "1 shard", 1, func(t *testing.T, b *bus.Bus) {
		gate := bustest.NewGate()
		defer gate.Open()
		c := bus.StageConfig{Concurrency: 2, Blocking: true, Classes: []bus.Class{{Name: "h"}, {Name: "l", MinShare: 30}}}
		s := bustest.Stage(t, b, "s", c, gate.Handler(nil))
		work := []string{"lk", "hk", "hk", "hk", "lk", "h", "hk", "l", "hk"} // class and key
		for _, w := range work {
			require.NoError(t, s.TryPublish(&bus.Envelope{Key: w[1:], Meta: &bus.Meta{Class: w[:1]}}))
			time.Sleep(knownSlow)
		}
		for range work {
			gate.Pass(1)
			time.Sleep(knownSlow)
		}
		requireAllPlacesFree(t, b, s)
	})
}

func TestARetryThatWaitsForItsKeyIsTheOldestWaiting(t *testing.T) {
	onShards(t, "1 shard", 1, func(t *testing.T, b *bus.Bus) {
		gate := bustest.NewGate()
		defer gate.Open()
		s := bustest.Stage(t, b, "s", twoClasses(bus.StageConfig{Concurrency: 2, Blocking: true}), func(ctx context.Context, e *bus.Envelope) error {
			if e.Payload == "retried" && e.Attempt() == 1 {
				return bus.RetryAfter(time.Second)
			}
			return gate.Wait(ctx)
		})
		require.NoError(t, s.TryPublish(keyIn("k", "high", "retried")))
		synctest.Wait()
		require.NoError(t, s.TryPublish(keyIn("k", "high", "has the key")))
		time.Sleep(time.Minute)
		st := readStage(s)
		require.Equal(t, [3]int{1, 0, 1}, [3]int{st.Depth, st.Delayed, st.InFlight})
		require.Equal(t, time.Minute, st.OldestWaiting)
	})
}
