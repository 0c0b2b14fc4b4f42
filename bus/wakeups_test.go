package bus_test

import (
	"context"
	"errors"
	"runtime"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

func TestAnOrderedStageLooksAgainWhenTheNextOneHasMoved(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 2}, func(t *testing.T, b *bus.Bus) {
		bustest.Start(t, b)
		var started int
		for i := range 2 { // one of the two keys gets another home
			name := strconv.Itoa(i)
			first := newSleeper(t, b, "first"+name, bus.StageConfig{Order: bus.InOrder, EgressCap: 1}, time.Millisecond)
			next := newSleeper(t, b, name, bus.StageConfig{Capacity: 1, Concurrency: 1, Blocking: true, HopTimeout: time.Hour}, 2*time.Second)
			for n := range 5 { // in the handler, queued, above the capacity, parked, held back
				require.NoError(t, first.TryPublish(&bus.Envelope{Key: keyOnShard((i+n/4)%2, 2), Slip: bus.Via(name)}))
				time.Sleep(10 * time.Millisecond)
			}
			require.NoError(t, next.Tune(func(c *bus.StageConfig) { c.Concurrency = 2 }))
			time.Sleep(10 * time.Millisecond)
			calls, _ := first.counts()
			started += calls
		}
		require.Equal(t, 10, started)
	})
}

func TestShardsUseTheWholeEgressCapAsSoonAsThereIsARing(t *testing.T) {
	onShards(t, "pushed to itself", 4, func(t *testing.T, b *bus.Bus) {
		first := newSleeper(t, b, "first", bus.StageConfig{EgressCap: 4}, time.Millisecond)
		next, err := b.Stage("next", bus.StageConfig{Capacity: 1, Pull: true, MaxOutstanding: 1, HopTimeout: time.Hour})
		require.NoError(t, err)
		require.NoError(t, next.TryPublish(&bus.Envelope{Key: "k"}))
		l, err := next.Receive(t.Context())
		require.NoError(t, err)
		for range 10 {
			require.NoError(t, first.TryPublish(&bus.Envelope{Key: "k", Slip: bus.Via("next")}))
			time.Sleep(10 * time.Millisecond)
		}
		before, _ := first.counts()
		l.Envelope().Push("next")
		require.NoError(t, l.Ack())
		time.Sleep(10 * time.Millisecond)
		after, _ := first.counts()
		_ = b.Close() // what is left is abandoned
		require.Equal(t, 3, after-before)
	})
}

func TestHopsCallBackCreditsInAStageWithClasses(t *testing.T) {
	onShards(t, "one queue", 0, func(t *testing.T, b *bus.Bus) {
		first := newSleeper(t, b, "first", bus.StageConfig{EgressCap: 1}, time.Millisecond)
		c := recallable(32)
		c.Classes = []bus.Class{{Name: "a"}, {Name: "b"}}
		p := newSleeper(t, b, "next", c, time.Second).Producer()
		defer p.Close()
		require.NoError(t, p.TryAcquire(1))
		require.Greater(t, p.Credits(), 2)
		time.Sleep(10 * time.Millisecond)
		for range 31 {
			require.NoError(t, first.TryPublish(&bus.Envelope{Slip: bus.Via("next")}))
			time.Sleep(10 * time.Millisecond)
		}
		require.EqualValues(t, 31, first.read().Hopped)
	})
}

// recallable is a stage with a fixed window, of which producers may keep nothing that others want.
func recallable(window int) bus.StageConfig {
	return bus.StageConfig{
		Capacity: 64, Blocking: true, Full: bus.Credit,
		Credit: bus.CreditConfig{Window: window, Exclusive: -1, Lease: time.Hour},
	}
}

func TestHopsGetUnusedCreditsAtAShardThatWaitsForItsLoop(t *testing.T) {
	onShards(t, "fast", 2, func(t *testing.T, b *bus.Bus) {
		first := newSleeper(t, b, "first", bus.StageConfig{Blocking: true, EgressCap: 1}, time.Millisecond)
		hog := newSleeper(t, b, "hog", bus.StageConfig{}, time.Second)
		c := recallable(64)
		c.Blocking = false
		next := newSleeper(t, b, "next", c, time.Microsecond)
		next.warm()
		p := next.Producer()
		defer p.Close()
		require.NoError(t, p.Acquire(t.Context(), 64))
		p.Return(64) // all are on one shard now
		require.NoError(t, p.TryPublish(&bus.Envelope{Key: keyOnShard(0, 2)}))
		require.NoError(t, p.TryPublish(&bus.Envelope{Key: keyOnShard(0, 2)}))
		require.Greater(t, p.Credits(), 1)
		require.NoError(t, hog.TryPublish(&bus.Envelope{Key: keyOnShard(1, 2)}))
		time.Sleep(10 * time.Millisecond)
		for range 64 {
			require.NoError(t, first.TryPublish(&bus.Envelope{Key: keyOnShard(1, 2), Slip: bus.Via("next")}))
		}
		time.Sleep(200 * time.Millisecond)
		require.EqualValues(t, 64, first.read().Hopped)
	})
}

// Together they want just the window. This needs goroutines that are held up, as in the stage preempt of the CI.
func TestNobodyWaitsBesideCreditsThatWereGrantedAheadMeanwhile(t *testing.T) {
	onShards(t, "at once", 4, func(t *testing.T, b *bus.Bus) {
		s := newSleeper(t, b, "s", recallable(32), time.Second)
		for range 300 {
			var wg sync.WaitGroup
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
			errs := make([]error, 4)
			for i, n := range []int{3, 13, 3, 13} {
				p := s.Producer()
				wg.Go(func() {
					defer p.Close()
					if n > 3 {
						errs[i], n = p.Acquire(ctx, n), 0
					}
					for range n {
						errs[i] = p.Publish(ctx, &bus.Envelope{})
					}
					time.Sleep(time.Minute)
				})
			}
			wg.Wait()
			cancel()
			require.NoError(t, errors.Join(errs...))
		}
	})
}

func TestWhatAProducerPublishesAsTheHandlerGoesComesToAnEnd(t *testing.T) {
	onShards(t, "one queue", 0, func(t *testing.T, b *bus.Bus) {
		s, err := b.Stage("s", bus.StageConfig{})
		require.NoError(t, err)
		p := s.Producer()
		defer p.Close()
		var open atomic.Int64
		ended := func(bus.Result) { open.Add(-1) }
		for range 200 {
			require.NoError(t, s.Handle(func(context.Context, *bus.Envelope) error { return nil }))
			stop := keepDoing(func() {
				if p.TryPublish(&bus.Envelope{OnDone: ended}) == nil {
					open.Add(1)
				}
			})
			err := s.RemoveHandler()
			stop()
			require.NoError(t, err)
			time.Sleep(time.Second)
			require.Zero(t, open.Load())
		}
	})
}

// keepDoing calls f again and again on another goroutine, and returns once that has begun.
func keepDoing(f func()) (stop func()) {
	var wg sync.WaitGroup
	var begun, over atomic.Bool
	wg.Go(func() {
		for i := 1; !over.Load(); i++ {
			f()
			begun.Store(true)
			if i%64 == 0 {
				runtime.Gosched()
			}
		}
	})
	for !begun.Load() {
		runtime.Gosched()
	}
	return func() {
		over.Store(true)
		wg.Wait()
	}
}

func TestAFixedWindowIsExactWhileTheStageMoves(t *testing.T) {
	for name, free := range map[string]int{"none is free": 0, "one is free": 1} {
		onShards(t, name, 4, func(t *testing.T, b *bus.Bus) {
			s := newSleeper(t, b, "s", recallable(2), 0)
			holder, p := s.Producer(), s.Producer()
			defer holder.Close()
			defer p.Close()
			require.NoError(t, holder.TryAcquire(2-free))
			var wrong atomic.Int64
			defer keepDoing(func() {
				_ = p.TryAcquire(1)
				if p.Return(1) != free {
					wrong.Add(1)
				}
			})()
			for i := range 300 {
				require.NoError(t, b.Tune(func(c *bus.Config) { c.Shards = 1 + i%2*7 }))
			}
			require.Zero(t, wrong.Load())
		})
	}
}
