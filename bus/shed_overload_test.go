package bus_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/retry"
	"github.com/sedabus/seda/shedder"
)

// flood publishes to s for d, open loop, at the rate that load gives as a part
// of capacity (envelopes a second). It returns what was offered and let in, and
// the latencies of what ended after the first part of the time.
type flood struct {
	offered, admitted, completed int
	latency                      []time.Duration
}

func (f *flood) run(t *testing.T, s *bus.Stage, d time.Duration, capacity float64, load func(time.Duration) float64, e func(i int) bus.Envelope) {
	t.Helper()
	rnd := rand.New(rand.NewPCG(7, 7))
	begin := time.Now()
	for at := time.Duration(0); at < d; {
		at += time.Duration(rnd.ExpFloat64() / (load(at) * capacity) * float64(time.Second))
		time.Sleep(time.Until(begin.Add(at)))
		v := e(f.offered)
		sent := time.Now()
		v.OnDone = func(r bus.Result) {
			if r.End == bus.Completed {
				f.completed++
				f.latency = append(f.latency, time.Since(sent))
			}
		}
		f.offered++
		err := s.TryPublish(&v)
		if err == nil {
			f.admitted++
		} else if !errors.Is(err, bus.ErrShed) {
			t.Fatal(err)
		}
	}
}

func (f *flood) quantile(q float64) time.Duration {
	slices.Sort(f.latency)
	return f.latency[int(q*float64(len(f.latency)-1))]
}

// meanService is the mean time of the handlers that takesMean returns.
const meanService = 5 * time.Millisecond

// takesMean returns a handler whose time is exponential.
func takesMean() bus.Handler { return takes(meanService) }

func takes(mean time.Duration) bus.Handler {
	var mu sync.Mutex
	rnd := rand.New(rand.NewPCG(3, 4))
	return func(context.Context, *bus.Envelope) error {
		mu.Lock()
		d := time.Duration(rnd.ExpFloat64() * float64(mean))
		mu.Unlock()
		time.Sleep(d)
		return nil
	}
}

func always(load float64) func(time.Duration) float64 {
	return func(time.Duration) float64 { return load }
}

func plain(int) bus.Envelope { return bus.Envelope{} }

func TestOverloadIsShedAtTheDoor(t *testing.T) {
	const mean = meanService
	capacity := 16 / mean.Seconds()
	for load, least := range map[float64]float64{0.5: 0, 0.8: 0, 2: 0.985, 10: 0.985} {
		bustest.Run(t, bus.Config{NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: 16}, takesMean())
			bustest.Start(t, b)
			var f flood
			f.run(t, s, 10*time.Second, capacity, always(load), plain)
			synctest.Sleep(time.Second)
			st := bustest.RequireBalanced(t, b)
			t.Logf("load %v: offered %d, admitted %d, p50 %v, p99 %v", load, f.offered, f.admitted, f.quantile(0.5), f.quantile(0.99))
			require.Equal(t, f.completed, f.admitted)
			require.EqualValues(t, f.completed, st.Completed)
			if load < 1 {
				require.Equal(t, f.offered, f.admitted)
				return
			}
			require.Greater(t, float64(f.completed), least*capacity*10)
			require.Less(t, f.quantile(0.5), 8*mean)
		})
	}
}

// A bottleneck at the third stage sheds at the first, with no full queues and
// nothing parked in between.
func TestABottleneckShedsAtTheFirstStage(t *testing.T) {
	const mean = meanService
	bustest.Run(t, bus.Config{NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
		first := bustest.Stage(t, b, "first", bus.StageConfig{Concurrency: 64}, takesMean())
		second := bustest.Stage(t, b, "second", bus.StageConfig{Concurrency: 64}, takesMean())
		third := bustest.Stage(t, b, "third", bus.StageConfig{Concurrency: 16}, takesMean())
		bustest.Start(t, b)
		capacity := 16 / mean.Seconds()
		slip := bus.Via("second", "third")
		var f flood
		deepest, parked := [3]int{}, 0
		look := func() {
			for i, s := range []*bus.Stage{first, second, third} {
				st := readStage(s)
				deepest[i] = max(deepest[i], st.Depth)
				parked = max(parked, st.Parked)
			}
		}
		f.run(t, first, 10*time.Second, capacity, always(2), func(i int) bus.Envelope {
			if i%50 == 0 {
				look()
			}
			return bus.Envelope{Slip: slip}
		})
		synctest.Sleep(time.Second)
		bustest.RequireBalanced(t, b)
		t.Logf("completed %.4f of capacity, p50 %v, p99 %v, deepest %v, parked at most %d",
			float64(f.completed)/capacity/10, f.quantile(0.5), f.quantile(0.99), deepest, parked)
		require.Greater(t, float64(f.completed), 0.985*capacity*10)
		require.Less(t, deepest[0]+deepest[1], 64, "the stages before the bottleneck do not fill up")
		require.Less(t, f.quantile(0.99), 20*mean)
	})
}

// What the stages before a bottleneck could do otherwise is no reason to let more in:
// they get on as it does, and the work would wait there.
func TestNothingPilesUpAheadOfABottleneck(t *testing.T) {
	bustest.Run(t, bus.Config{NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
		const workers = 8
		first := bustest.Stage(t, b, "first", bus.StageConfig{Concurrency: workers}, takes(meanService*2/5))
		bustest.Stage(t, b, "second", bus.StageConfig{Concurrency: workers}, takes(meanService))
		bustest.Start(t, b)
		capacity := workers / meanService.Seconds()
		var f flood
		deepest := 0
		f.run(t, first, 8*time.Second, capacity, always(2), func(i int) bus.Envelope {
			if i > 1000 {
				deepest = max(deepest, readStage(first).Depth)
			}
			return bus.Envelope{Slip: bus.Via("second")}
		})
		synctest.Sleep(time.Second)
		bustest.RequireBalanced(t, b)
		t.Logf("completed %.4f of capacity, p99 %v, deepest %d", float64(f.completed)/capacity/8, f.quantile(0.99), deepest)
		require.Greater(t, float64(f.completed), 0.985*capacity*8)
		require.Less(t, deepest, 3*workers)
	})
}

// Retries do not keep a stage down: while all work fails for two seconds they
// add a tenth to the load, and afterwards the stage is well at once.
func TestRetriesKeepToTheirBudget(t *testing.T) {
	const outage = 2 * time.Second
	for _, budget := range []float64{0, 0.3, 1000} {
		bustest.Run(t, bus.Config{NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
			policy := retry.Policy{MaxAttempts: 3, Kind: retry.Constant, Base: 10 * time.Millisecond, Budget: budget}
			healthy := takesMean()
			began := time.Now()
			s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: 16, Retry: policy}, func(ctx context.Context, e *bus.Envelope) error {
				_ = healthy(ctx, e)
				if at := time.Since(began); at > time.Second && at < time.Second+outage {
					return errFails
				}
				return nil
			})
			bustest.Start(t, b)
			var f flood
			capacity := 16 / meanService.Seconds()
			f.run(t, s, 3*time.Second, capacity, always(0.8), plain)
			st := readStage(s)
			amplification := float64(st.Delivered) / float64(st.Delivered-st.Retried)
			var after flood
			shedBefore := st.Refused[reason.Shed]
			time.Sleep(100 * time.Millisecond)
			after.run(t, s, 2*time.Second, capacity, always(0.8), plain)
			synctest.Sleep(time.Second)
			st = readStage(s)
			t.Logf("budget %v: amplification %.3f, shed %d, then %d", budget, amplification, shedBefore, st.Refused[reason.Shed]-shedBefore)
			all := bustest.RequireBalanced(t, b)
			switch budget {
			case 0:
				require.Less(t, amplification, 1.11)
				require.Zero(t, st.Refused[reason.Shed], "the retries cost nobody a place")
				require.NotEmpty(t, b.Letters().List(bus.LetterFilter{Reason: reason.RetryBudget}))
			case 0.3:
				require.Less(t, amplification, 1.31)
			default:
				require.Greater(t, amplification, 1.2, "without a budget")
			}
			require.Equal(t, int(all.Accepted), f.admitted+after.admitted)
		})
	}
}

// A deadline that is nearer than a burst may wait refuses before the bound does.
func TestDeadlinesDoNotKeepTheQueueAtTheirEdge(t *testing.T) {
	bustest.Run(t, bus.Config{NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: 8}, takes(meanService))
		bustest.Start(t, b)
		capacity := 8 / meanService.Seconds()
		var f flood
		f.run(t, s, 5*time.Second, capacity, always(2), func(int) (e bus.Envelope) {
			e.SetDeadline(time.Now().Add(10 * meanService))
			return e
		})
		bustest.Drain(t, b)
		t.Logf("completed %.4f of capacity, p50 %v", float64(f.completed)/capacity/5, f.quantile(0.5))
		require.Greater(t, float64(f.completed), 0.95*capacity*5)
		require.Less(t, f.quantile(0.5), 4*meanService)
	})
}

// Quick handlers make many calls in one claim, more than there are retries saved up.
func TestRetriesAreEarnedWithinAClaim(t *testing.T) {
	const n = 256
	for budget, each := range map[float64]int{0.5: 3, 1000: 1} {
		bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
			limit, err := shedder.NewFixed(2 * n)
			require.NoError(t, err)
			door, err := shedder.New(shedder.Config{Policy: limit})
			require.NoError(t, err)
			c := bus.StageConfig{Batch: 64, Shedder: door, Retry: retry.Policy{MaxAttempts: 2, Budget: budget}}
			s := bustest.Stage(t, b, "s", c, bus.Typed(func(_ context.Context, i int, e *bus.Envelope) error {
				if (i+1)%each == 0 && e.Attempt() == 1 {
					return errFails
				}
				return nil
			}))
			bustest.Start(t, b)
			s.Suspend(bus.Hold{})
			for i := range n {
				require.NoError(t, s.TryPublish(&bus.Envelope{Payload: i}))
			}
			s.Resume("")
			require.EqualValues(t, n, bustest.Drain(t, b).Stats.Completed, "budget %v", budget)
		})
	}
}

// Shedder and credits let as much wait as the workers can do soon, and there is only one.
func TestConcurrencyAddsNoWaitToAStageInOrder(t *testing.T) {
	for _, full := range []bus.FullPolicy{bus.Reject, bus.Credit} {
		sheddingEverywhere(t, full.String(), func(t *testing.T, b *bus.Bus) {
			depth := func(name string, concurrency int) int {
				c := bus.StageConfig{Order: bus.InOrder, Concurrency: concurrency, Blocking: true, Full: full}
				s := bustest.Stage(t, b, name, c, func(context.Context, *bus.Envelope) error { time.Sleep(10 * time.Millisecond); return nil })
				for range 1000 {
					_ = s.TryPublish(&bus.Envelope{}) // twice what it can do
					time.Sleep(5*time.Millisecond + 1)
				}
				var st bus.StageStats
				s.ReadStats(&st)
				require.Equal(t, 1, st.Concurrency)
				return st.Depth
			}
			require.InDelta(t, depth("one", 1), depth("many", 64), 3)
			bustest.Drain(t, b)
		})
	}
}

// Where more fails than the budget allows for, it is never earned again. One burst must not
// cost the retries of a stage that has handlers to spare from then on.
func TestRetryBudgetEndsWhereHandlersAreIdle(t *testing.T) {
	bustest.Run(t, bus.Config{NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
		c := bus.StageConfig{Concurrency: 8, Retry: retry.Policy{MaxAttempts: 2}}
		s := bustest.Stage(t, b, "s", c, bus.Typed(func(_ context.Context, fails *bool, _ *bus.Envelope) error {
			if time.Sleep(time.Millisecond); *fails {
				*fails = false
				return errFails
			}
			return nil
		}))
		bustest.Start(t, b)
		for range 60 {
			_ = s.TryPublish(&bus.Envelope{Payload: new(true)}) // some may be shed
		}
		time.Sleep(time.Second)
		lost := readStage(s).DeadLettered
		require.NotZero(t, lost, "the burst has spent the budget")
		for i := range 100 {
			require.NoError(t, s.TryPublish(&bus.Envelope{Payload: new(i%4 == 0)}))
			time.Sleep(10 * time.Millisecond)
		}
		require.Equal(t, lost, readStage(s).DeadLettered)
		bustest.RequireBalanced(t, b)
	})
}

// Nor those of one at half of its capacity, or with so few handlers that most are never idle when one fails.
func TestRetryBudgetEndsWhereHandlersHaveTimeToSpare(t *testing.T) {
	const service = 10 * time.Millisecond
	for _, c := range []struct{ shards, workers int }{{0, 1}, {0, 2}, {0, 8}, {4, 8}} {
		bustest.Run(t, bus.Config{Shards: c.shards, NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
			cfg := bus.StageConfig{Concurrency: c.workers, Blocking: true, Retry: retry.Policy{MaxAttempts: 2}}
			s := bustest.Stage(t, b, "s", cfg, bus.Typed(func(_ context.Context, fails bool, e *bus.Envelope) error {
				if time.Sleep(service); fails && e.Attempt() == 1 {
					return errFails
				}
				return nil
			}))
			bustest.Start(t, b)
			for range 60 {
				_ = s.TryPublish(&bus.Envelope{Payload: true}) // some may be shed
			}
			time.Sleep(time.Second)
			require.NotZero(t, readStage(s).DeadLettered, "the burst has spent the budget")
			offer := func() uint64 {
				for i := range 400 {
					require.NoError(t, s.TryPublish(&bus.Envelope{Payload: i%5 == 0})) // every fourth would go to one shard
					time.Sleep(2*service/time.Duration(c.workers) + 1)
				}
				return readStage(s).DeadLettered
			}
			require.Equal(t, offer(), offer(), "%+v", c)
		})
	}
}

// It may be the retries that keep a dependency down, at a load that the handlers hardly notice.
func TestRetryBudgetHoldsWhileMostCallsFailAlthoughHandlersHaveTime(t *testing.T) {
	const service, n = 10 * time.Millisecond, 400
	bustest.Run(t, bus.Config{NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: 1, Retry: retry.Policy{MaxAttempts: 3}}, func(context.Context, *bus.Envelope) error {
			time.Sleep(service)
			return errFails
		})
		bustest.Start(t, b)
		for range 60 {
			_ = s.TryPublish(&bus.Envelope{}) // some may be shed
		}
		time.Sleep(5 * time.Second)
		before := readStage(s).Retried
		for range n {
			require.NoError(t, s.TryPublish(&bus.Envelope{}))
			time.Sleep(4 * service)
		}
		require.Less(t, readStage(s).Retried-before, uint64(n/8))
	})
}
