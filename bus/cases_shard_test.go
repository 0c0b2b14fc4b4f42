package bus_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/retry"
)

func setShards(t testing.TB, b *bus.Bus, n int) {
	t.Helper()
	require.NoError(t, b.Tune(func(c *bus.Config) { c.Shards = n }))
	require.Equal(t, n, b.Shards())
}

// B008: the number of shards changes while all handlers are blocked and publishers
// go on. Each change is done at once, and afterwards everything is handled once and
// in order.
func TestB008_ReshardWhileBlocked(t *testing.T) {
	for name, c := range map[string]bus.StageConfig{
		"in the loops": {},
		"blocking":     {Blocking: true},
		"by key":       {Order: bus.ByKey, Concurrency: 16},
		"credit":       {Full: bus.Credit, Credit: bus.CreditConfig{Window: 32, Exclusive: -1}},
	} {
		t.Run(name, func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: 8}, func(t *testing.T, b *bus.Bus) { reshardWhileBlocked(t, b, c) })
		})
	}
}

func reshardWhileBlocked(t *testing.T, b *bus.Bus, c bus.StageConfig) {
	const timeout, shards = time.Second, 8
	gate, w := bustest.NewGate(), watchKeys(t, 20)
	c.Capacity = 64
	s := addStage(t, b, "s", c, gate.Handler(func(ctx context.Context, e *bus.Envelope) error {
		if e.Payload == nil {
			return nil
		}
		return w.handle(ctx, e)
	}))
	require.NoError(t, b.Start())
	for i := range shards { // one that was left idle would get work by a change, and so make room
		require.NoError(t, s.TryPublish(&bus.Envelope{Key: keyOnShard(i, shards)}))
	}
	wait := publishKeys(t, s, 20, 30, bus.Slip{})
	time.Sleep(time.Minute)
	require.GreaterOrEqual(t, gate.Waiting(), shards)
	for i, n := range []int{2, 8, 1, 5} {
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		began, refused := time.Now(), make(chan error, 1)
		go func() { refused <- s.Publish(ctx, &bus.Envelope{Key: fmt.Sprint(i), Payload: numbered{}}) }()
		synctest.Wait()
		setShards(t, b, n)
		require.Zero(t, time.Since(began))
		require.ErrorIs(t, <-refused, context.DeadlineExceeded)
		require.Equal(t, timeout, time.Since(began), "a publisher waits over a change as long as it has asked for")
		cancel()
		synctest.Wait()
		require.LessOrEqual(t, bustest.RequireBalanced(t, b).Stages[0].Depth, c.Capacity)
	}
	gate.Open()
	wait()
	require.EqualValues(t, shards+20*30, finish(t, b).Stats.Completed)
}

// B020: retries that wait for their time while the number of shards changes are each
// made once, and no more than allowed.
func TestB020_RetriesMoveOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, bus.Config{Shards: 4})
		var mu sync.Mutex
		seen := map[[2]int]int{}
		c := bus.StageConfig{Concurrency: 8, Retry: retry.Policy{MaxAttempts: 3, Kind: retry.Constant, Base: 10 * time.Millisecond}}
		s := addStage(t, b, "s", c, func(_ context.Context, e *bus.Envelope) error {
			mu.Lock()
			defer mu.Unlock()
			n, _ := e.Payload.(int)
			seen[[2]int{n, e.Attempt()}]++
			if e.Attempt() < 3 {
				return errors.New("not yet")
			}
			return nil
		})
		require.NoError(t, b.Start())
		for i := range 1000 {
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Payload: i, Key: fmt.Sprint(i % 50)}))
			if i%100 == 0 {
				setShards(t, b, 1+i/100%7)
				time.Sleep(3 * time.Millisecond)
			}
		}
		require.EqualValues(t, 1000, finish(t, b).Stats.Completed)
		require.Len(t, seen, 3000)
		for at, n := range seen {
			require.Equal(t, 1, n, "envelope and attempt %v", at)
		}
	})
}

// B023: in an ordered stage a retry holds its key over every change of the number of
// shards, wherever its followers wait.
func TestB023_RetryHoldsItsKeyOverAReshard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, bus.Config{Shards: 4})
		w := watchKeys(t, 40)
		var failed atomic.Int32
		const capacity, mostShards = 100, 7
		c := bus.StageConfig{Capacity: capacity, Order: bus.ByKey, Retry: retry.Policy{MaxAttempts: 5, Kind: retry.Constant, Base: 7 * time.Millisecond}}
		s := addStage(t, b, "s", c, func(ctx context.Context, e *bus.Envelope) error {
			time.Sleep(time.Duration(e.ID()%5) * 100 * time.Microsecond)
			if v, _ := e.Payload.(numbered); (v.n+v.key)%6 == 0 && e.Attempt() < 3 {
				failed.Add(1)
				return errors.New("not yet")
			}
			return w.handle(ctx, e)
		})
		require.NoError(t, b.Start())
		wait := publishKeys(t, s, 40, 50, bus.Slip{})
		for i := range 60 {
			time.Sleep(time.Duration(1+i%9) * time.Millisecond)
			setShards(t, b, []int{mostShards, 2, 4}[i%3])
			synctest.Wait()
			st := caseStats(s)
			require.LessOrEqual(t, st.Depth+st.InFlight, capacity+mostShards, "old and new shards together")
		}
		wait()
		require.EqualValues(t, 40*50, finish(t, b).Stats.Completed)
		require.Positive(t, failed.Load())
	})
}

// B088: a stage that an operator has suspended stays so when the number of shards
// and the concurrency change, on new shards as well.
func TestB088_HoldsOutliveAReshard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, bus.Config{Shards: 2})
		var handled atomic.Int32
		s := addStage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error {
			handled.Add(1)
			return nil
		})
		require.NoError(t, b.Start())
		s.Suspend(bus.Hold{Why: "repair"})
		s.Suspend(bus.Hold{By: "robot", For: time.Minute})
		for i := range 50 {
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: fmt.Sprint(i)}))
		}
		setShards(t, b, 6)
		require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Concurrency = 3 }))
		setShards(t, b, 5)
		time.Sleep(time.Hour)
		require.Zero(t, handled.Load())
		require.Len(t, s.Holds(), 1, "the robot's has ended")
		s.Resume("")
		synctest.Wait()
		require.EqualValues(t, 50, handled.Load())
		finish(t, b)
	})
}

// An autoscaler drives the concurrency between one and four times the shards under
// load with keys: each key stays in order and one at a time, and as many handlers run
// as the setting says.
func TestConcurrencyRehomesInOrder(t *testing.T) {
	const shards, keys = 4, 40
	for _, order := range []bus.Order{bus.Unordered, bus.ByKey} {
		for _, blocking := range []bool{false, true} {
			t.Run(fmt.Sprint(order, " blocking ", blocking), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					b := newBus(t, bus.Config{Shards: shards})
					w := watchKeys(t, keys)
					var in, most atomic.Int32
					s := addStage(t, b, "s", bus.StageConfig{Concurrency: 1, Order: order, Blocking: blocking}, func(ctx context.Context, e *bus.Envelope) error {
						most.Store(max(most.Load(), in.Add(1)))
						defer in.Add(-1)
						time.Sleep(time.Millisecond)
						return w.handle(ctx, e)
					})
					require.NoError(t, b.Start())
					wait := publishKeys(t, s, keys, 100, bus.Slip{})
					for i := range 15 {
						n := []int{1, 4 * shards, 2, shards, 3 * shards}[i%5]
						require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Concurrency = n }))
						time.Sleep(2 * time.Millisecond) // what ran under the old one is done
						synctest.Wait()                  // or a handler that begins now could write the old maximum back
						most.Store(0)
						time.Sleep(10 * time.Millisecond)
						require.LessOrEqual(t, int(most.Load()), n)
						require.GreaterOrEqual(t, int(most.Load()), min(n, shards)/2, "concurrency %d", n)
					}
					wait()
					require.EqualValues(t, keys*100, finish(t, b).Stats.Completed)
				})
			})
		}
	}
}
