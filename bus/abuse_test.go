package bus_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shard"
)

// What a handler in the loop of a shard may do to it, and what comes of that.

// A handler that panics, or ends its goroutine, costs its envelope an attempt and
// nobody else anything: the shard goes on.
func TestAbuse_PanicAndGoexit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, bus.Config{Shards: 2})
		s := addStage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error { return nil })
		bad := addStage(t, b, "bad", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
			if e.ID()%2 == 0 {
				panic("no")
			}
			t.SkipNow() // runtime.Goexit, as a handler may meet it
			return nil
		})
		require.NoError(t, b.Start())
		for i := range 50 {
			require.NoError(t, bad.Publish(t.Context(), &bus.Envelope{Key: fmt.Sprint(i)}))
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: fmt.Sprint(i)}))
		}
		st := finish(t, b).Stats
		require.EqualValues(t, 50, st.Completed)
		require.EqualValues(t, 50, st.DeadLettered)
	})
}

// A handler that publishes to the full queue of its own shard waits no longer than
// the hop timeout, is told ErrFull, and the shard goes on.
func TestAbuse_PublishToOwnFullQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, bus.Config{Shards: 2})
		var full, inside atomic.Int32
		var s *bus.Stage
		s = addStage(t, b, "s", bus.StageConfig{Capacity: 4, HopTimeout: 50 * time.Millisecond}, func(ctx context.Context, e *bus.Envelope) error {
			if e.Payload != nil {
				return nil
			}
			began := time.Now()
			err := s.Publish(ctx, &bus.Envelope{Key: e.Key, Payload: "child"})
			if took := time.Since(began); took > 50*time.Millisecond {
				t.Errorf("waited for %v", took)
			}
			switch {
			case err == nil:
				inside.Add(1)
			case errors.Is(err, bus.ErrFull):
				full.Add(1)
			default:
				t.Error(err)
			}
			return nil
		})
		require.NoError(t, b.Start())
		for range 30 {
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: "one"}))
		}
		completed := finish(t, b).Stats.Completed
		require.EqualValues(t, 30+inside.Load(), completed)
		require.Positive(t, full.Load())
	})
}

func pinAnywhere(int) error { return nil }

// A handler that calls a stage whose answer needs its own thread waits no longer than the hop
// timeout, and the shard goes on. While nothing waits for the shard, the answer may take longer.
func TestAbuse_CallToOwnPinnedShard(t *testing.T) {
	for to, want := range []error{context.DeadlineExceeded, nil} {
		synctest.Test(t, func(t *testing.T) {
			b := newBus(t, bus.Config{Shards: 2, Pin: pinAnywhere})
			called := addStage(t, b, "called", bus.StageConfig{HopTimeout: time.Second}, func(context.Context, *bus.Envelope) error {
				time.Sleep(time.Minute)
				return nil
			})
			got := make(chan error, 1)
			s := addStage(t, b, "s", bus.StageConfig{}, func(ctx context.Context, _ *bus.Envelope) error {
				_, err := called.Call(ctx, &bus.Envelope{Key: keyOnShard(to, 2)})
				got <- err
				return nil
			})
			require.NoError(t, b.Start())
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: keyOnShard(0, 2)}))
			time.Sleep(time.Hour)
			require.Len(t, got, 1, "the call has not returned")
			require.ErrorIs(t, <-got, want)
			require.EqualValues(t, 2, finish(t, b).Stats.Completed)
		})
	}
}

// A handler that shuts the bus down gets the report; with a deadline it does not wait
// for itself for ever, and what is left is accounted for.
func TestAbuse_Shutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, bus.Config{Shards: 2})
		var called atomic.Bool
		got := make(chan bus.Report, 1)
		s := addStage(t, b, "s", bus.StageConfig{}, func(ctx context.Context, _ *bus.Envelope) error {
			if called.Swap(true) {
				return nil
			}
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
			defer cancel()
			r, err := b.Shutdown(ctx)
			if !errors.Is(err, bus.ErrNotDrained) {
				t.Errorf("the handler's own envelope is not done, but the report says %v", err)
			}
			got <- r
			return nil
		})
		require.NoError(t, b.Start())
		s.Suspend(bus.Hold{}) // until all are in
		for i := range 20 {
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: fmt.Sprint(i)}))
		}
		s.Resume("")
		r := <-got
		require.NoError(t, r.Stats.Check())
		require.Zero(t, r.Stats.Pending)
		require.EqualValues(t, 20, r.Stats.Completed+r.Stats.Abandoned)
		require.Len(t, r.Stuck, 1)
	})
}

// Only its own envelope is left: the other stages of its shard drain meanwhile.
func TestAHandlerThatShutsDownLetsItsShardDrain(t *testing.T) {
	const others = 20
	for _, shards := range []int{0, 1, 2} {
		onShards(t, fmt.Sprint(shards), shards, func(t *testing.T, b *bus.Bus) {
			other := bustest.Stage(t, b, "other", bus.StageConfig{}, ack)
			got := make(chan bus.Report, 1)
			s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(ctx context.Context, _ *bus.Envelope) error {
				for i := range others {
					assert.NoError(t, other.Publish(ctx, &bus.Envelope{Key: fmt.Sprint(i)}))
				}
				r, _ := b.Shutdown(context.WithoutCancel(ctx))
				got <- r
				return nil
			})
			require.NoError(t, s.TryPublish(new(bus.Envelope)))
			r := <-got
			require.EqualValues(t, others, r.Stats.Completed)
			require.EqualValues(t, 1, r.Stats.Abandoned)
		})
	}
}

// A change waits for a handler with state, that one for a third stage, and this for the shard of a handler
// which makes the change, or waits to make another one.
func TestAHandlerThatWaitsInTuneLetsItsShardGoOn(t *testing.T) {
	three := func(c *bus.Config) { c.Shards = 3 }
	for name, inside := range map[string]func(*bus.Config){"the change": three, "another": func(*bus.Config) {}} {
		onShards(t, name, 2, func(t *testing.T, b *bus.Bus) {
			third := bustest.Stage(t, b, "third", bus.StageConfig{}, ack)
			stateful := bustest.Stage(t, b, "stateful", bus.StageConfig{}, func(ctx context.Context, _ *bus.Envelope) error {
				time.Sleep(time.Millisecond)
				return callStage(third, ctx, &bus.Envelope{Key: keyOnShard(0, 2)})
			})
			require.NoError(t, keyCounts().Attach(stateful))
			tuner := bustest.Stage(t, b, "tuner", bus.StageConfig{}, func(context.Context, *bus.Envelope) error {
				time.Sleep(2 * time.Millisecond)
				return b.Tune(inside)
			})
			require.NoError(t, stateful.TryPublish(&bus.Envelope{Key: keyOnShard(1, 2)}))
			require.NoError(t, tuner.TryPublish(&bus.Envelope{Key: keyOnShard(0, 2)}))
			if synctest.Wait(); name == "another" {
				require.NoError(t, b.Tune(three))
			}
			time.Sleep(time.Hour)
			require.Equal(t, 3, b.Shards())
			require.EqualValues(t, 3, bustest.RequireBalanced(t, b).Completed)
		})
	}
}

// A handler may change the number of shards and the homes of its own stage: its key
// stays its own until it returns.
func TestAbuse_ReshardFromInside(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, bus.Config{Shards: 3})
		w := watchKeys(t, 20)
		var s *bus.Stage
		var changes atomic.Int32
		s = addStage(t, b, "s", bus.StageConfig{}, func(ctx context.Context, e *bus.Envelope) error {
			if e.ID()%16 == 0 {
				n := 1 + int(changes.Add(1))%5
				if err := b.Tune(func(c *bus.Config) { c.Shards = n }); err != nil {
					t.Error(err)
				}
				if err := s.Tune(func(c *bus.StageConfig) { c.Concurrency = n % 4 }); err != nil {
					t.Error(err)
				}
			}
			return w.handle(ctx, e)
		})
		require.NoError(t, b.Start())
		publishKeys(t, s, 20, 40, bus.Slip{})()
		synctest.Wait()
		require.EqualValues(t, 20*40, finish(t, b).Stats.Completed)
		require.Greater(t, changes.Load(), int32(10))
	})
}

// A handler that spins, or blocks, holds up its shard and no other.
func TestAbuse_BlockAndSpin(t *testing.T) {
	const shards = 4
	b := newBus(t, bus.Config{Shards: shards, Stall: time.Millisecond})
	var stop atomic.Bool
	started := make(chan struct{})
	bad := addStage(t, b, "bad", bus.StageConfig{}, func(context.Context, *bus.Envelope) error {
		close(started)
		for !stop.Load() { // spins
		}
		return nil
	})
	var n atomic.Int32
	all := make(chan struct{})
	good := addStage(t, b, "good", bus.StageConfig{}, func(context.Context, *bus.Envelope) error {
		if n.Add(1) == 100 {
			close(all)
		}
		return nil
	})
	require.NoError(t, b.Start())
	require.NoError(t, bad.Publish(t.Context(), &bus.Envelope{Key: "bad"}))
	<-started
	at := 0
	for i, st := range readShards(t, bad) {
		if st.InFlight > 0 {
			at = i
		}
	}
	layout := shard.NewLayout(shards)
	for i, sent := 0, 0; sent < 100; i++ { // on the other shards
		if key := fmt.Sprint(i); layout.Of(shard.Hash(key)) != at {
			require.NoError(t, good.Publish(t.Context(), &bus.Envelope{Key: key}))
			sent++
		}
	}
	<-all
	stop.Store(true)
	finish(t, b)
}
