package bus

import (
	"context"
	"fmt"
	"math"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/shedder"
)

// These tests set counters to what they are after minutes of full load: where an int has
// 32 bits, that is its end.

func startedBus(t *testing.T, c Config) *Bus {
	t.Helper()
	b, err := New(c)
	require.NoError(t, err)
	require.NoError(t, b.Start())
	return b
}

func handledStage(t *testing.T, b *Bus, name string, c StageConfig, h Handler) *Stage {
	t.Helper()
	s, err := b.Stage(name, c)
	require.NoError(t, err)
	require.NoError(t, s.Handle(h))
	return s
}

func acknowledge(context.Context, *Envelope) error { return nil }

func requireCompleted(t *testing.T, b *Bus, n uint64) {
	t.Helper()
	r, err := b.Shutdown(t.Context())
	require.NoError(t, err)
	require.NoError(t, r.Stats.Check())
	require.Equal(t, n, r.Stats.Completed)
}

func TestUptimeIDsBeyondAnIntFindTheirShard(t *testing.T) {
	for _, first := range []uint64{1 << 31, 1 << 63} {
		synctest.Test(t, func(t *testing.T) {
			b := startedBus(t, Config{Shards: 3})
			b.ids.Store(first)
			s := handledStage(t, b, "s", StageConfig{}, acknowledge)
			handledStage(t, b, "all", StageConfig{Spread: true}, acknowledge)
			handledStage(t, b, "some", StageConfig{Spread: true, Concurrency: 2}, acknowledge)
			s.Suspend(Hold{})
			for range 20 {
				require.NoError(t, s.Publish(t.Context(), &Envelope{Slip: Via("all", "some")}))
			}
			require.NoError(t, b.Tune(func(c *Config) { c.Shards = 5 }))
			s.Resume("")
			requireCompleted(t, b, 20)
		})
	}
}

func TestUptimeCreditsThatNobodyHasReadAreCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := startedBus(t, Config{})
		s := handledStage(t, b, "s", StageConfig{Full: Credit}, acknowledge)
		p := s.Producer()
		defer p.Close()
		require.NoError(t, p.Publish(t.Context(), &Envelope{}))
		synctest.Wait()
		s.mu.Lock()
		for range 3 {
			s.mu.passed += math.MaxInt32
			p.acct.untold += math.MaxInt32
		}
		s.mu.Unlock()
		var c CreditState
		s.ReadCredit(&c)
		require.Equal(t, uint64(1+6*math.MaxInt32), c.Spent)
		requireCompleted(t, b, 1)
	})
}

func TestUptimeAnExecutorThatNeverRestedGivesItsPermitAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := startedBus(t, Config{Shards: 1})
		busy := handledStage(t, b, "busy", StageConfig{}, func(context.Context, *Envelope) error {
			time.Sleep(time.Millisecond)
			return nil
		})
		other := handledStage(t, b, "other", StageConfig{}, acknowledge)
		for range 20 {
			require.NoError(t, busy.Publish(t.Context(), &Envelope{}))
		}
		synctest.Wait()
		part := busy.parts()[0]
		part.mu.Lock()
		part.mu.execs[0].permitRun = math.MaxInt32
		part.mu.Unlock()
		began := time.Now()
		_, err := other.Call(t.Context(), &Envelope{})
		require.NoError(t, err)
		require.LessOrEqual(t, time.Since(began), 2*time.Millisecond)
		requireCompleted(t, b, 21)
	})
}

// Virtual time is quicker than the real one: by as many times as handlers run at once, or as claims are shorter than they count for.
func TestUptimeStagesShareTimeBeyondTheEndOfTheVirtualClocks(t *testing.T) {
	const long = 4 * time.Millisecond
	for name, c := range map[string]Config{"shard": {Shards: 1}, "permits": {MaxHandlers: 1}, "both": {Shards: 2, MaxHandlers: 1}} {
		for _, end := range []time.Duration{maxDuration, math.MaxInt64} {
			t.Run(fmt.Sprint(name, "/", end), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					b := startedBus(t, c)
					at := int64(end - 2*long)
					b.turns = permitClock{now: at, latest: at}
					if c.Shards > 0 {
						for _, loop := range *b.loops.Load() {
							loop.fair.now, loop.fair.latest = at, at
						}
					}
					var used [3]atomic.Int64
					for i, call := range []time.Duration{long, long / 4, long / 8} {
						s := handledStage(t, b, fmt.Sprint("s", i), StageConfig{}, func(context.Context, *Envelope) error {
							time.Sleep(call)
							used[i].Add(int64(call))
							return nil
						})
						for range 40 * long / call {
							require.NoError(t, s.TryPublish(&Envelope{}))
						}
					}
					time.Sleep(90 * long)
					for i := range used {
						assert.InEpsilon(t, int64(30*long), used[i].Load(), 0.15, "stage %d", i)
					}
					requireCompleted(t, b, 40*(1+4+8))
				})
			})
		}
	}
}

// The time in calls is added up until one fails, which may be after months.
func TestUptimeHandlersThatNeverRestedHaveNoLeisure(t *testing.T) {
	const handlers, day = 1000, 24 * time.Hour
	for _, days := range []int{1, 110, 220, 1000} {
		synctest.Test(t, func(t *testing.T) {
			b := startedBus(t, Config{})
			s := handledStage(t, b, "s", StageConfig{Concurrency: handlers}, acknowledge)
			s.mu.Lock()
			s.mu.pace.mean = time.Millisecond
			for range days {
				s.leisure.work(handlers*day, 1)
			}
			idle := s.atLeisureLocked(&shedder.Load{Waiting: 10 * handlers, Concurrency: handlers}, int64(days)*int64(day))
			s.mu.Unlock()
			assert.False(t, idle, "after %d days", days)
			requireCompleted(t, b, 0)
		})
	}
}

// The size of the Acquire times that of a part does not fit into 32 bits.
func TestALargeAcquireOfALargeShardedStageIsGranted(t *testing.T) {
	for _, n := range []int{5_000, 10_000, 20_000} {
		synctest.Test(t, func(t *testing.T) {
			b := startedBus(t, Config{Shards: 4})
			p := handledStage(t, b, "s", StageConfig{Full: Credit, Capacity: 1 << 20}, acknowledge).Producer()
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			assert.NoError(t, p.Acquire(ctx, n), "%d credits", n)
			p.Close()
			requireCompleted(t, b, 0)
		})
	}
}

// An envelope that is retried at once without end keeps its claim, which counts the calls.
func TestUptimeAllCallsOfOneClaimAreRecorded(t *testing.T) {
	for _, batch := range []int{1, 2} {
		synctest.Test(t, func(t *testing.T) {
			b := startedBus(t, Config{})
			shed, err := shedder.New(shedder.Config{Mode: shedder.Observe})
			require.NoError(t, err)
			var s *Stage
			var calls atomic.Uint64
			c := StageConfig{Concurrency: 1, Batch: batch, Shedder: shed}
			c.Retry.MaxAttempts = math.MaxInt32
			s = handledStage(t, b, "s", c, func(context.Context, *Envelope) error {
				if calls.Add(1) > 1 {
					return nil
				}
				s.mu.Lock()
				defer s.mu.Unlock()
				ex := s.mu.execs[0]
				assert.Equal(t, batch, ex.size)
				ex.tally.delivered += uint64(1<<32) - uint64(1+batch) // 2³² with those that are made
				if batch > 1 {
					ex.repeats += math.MaxInt32
					ex.repeats += math.MaxInt32 - 1
				}
				return assert.AnError
			})
			s.Suspend(Hold{})
			for range batch {
				require.NoError(t, s.Publish(t.Context(), &Envelope{}))
			}
			s.Resume("")
			requireCompleted(t, b, uint64(batch))
			var st StageStats
			s.ReadStats(&st)
			require.Equal(t, uint64(1<<32), st.Delivered)
			if batch > 1 {
				require.Equal(t, st.Delivered, st.Service.Count())
			}
		})
	}
}

// A float64 of nanoseconds that is so large does not change by a short wait.
func TestUptimeShortWaitsForCreditsCountAfterYearsOfLongOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const producers, years, call, n = 10_000, 5 * 365 * 24 * time.Hour, 100 * time.Microsecond, 1000
		b := startedBus(t, Config{})
		s := handledStage(t, b, "s", StageConfig{Full: Credit, Capacity: 1, Concurrency: 1}, func(context.Context, *Envelope) error {
			time.Sleep(call)
			return nil
		})
		s.mu.Lock()
		s.mu.desk.blocked = producers * float64(years)
		s.mu.Unlock()
		var before, after CreditState
		s.ReadCredit(&before)
		began := time.Now()
		for range n {
			require.NoError(t, s.Publish(t.Context(), &Envelope{}))
		}
		s.ReadCredit(&after)
		assert.InEpsilon(t, time.Since(began).Seconds(), after.BlockedSeconds-before.BlockedSeconds, 0.01)
		assert.Equal(t, time.Duration(math.MaxInt64), after.Blocked)
		requireCompleted(t, b, n)
	})
}

// Publishers that wake together have all read the coarse clock before the first of them has set it.
func TestPublishesThatEndAnIdleTimeTogetherHaveNotWaited(t *testing.T) {
	for name, first := range map[string]func(*Stage){
		"behind a publish": func(*Stage) {},
		"behind a reading": (*Stage).gatherLanesLocked,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := startedBus(t, Config{})
				s := handledStage(t, b, "s", StageConfig{}, func(context.Context, *Envelope) error {
					time.Sleep(time.Nanosecond)
					return nil
				})
				p := s.Producer()
				defer p.Close()
				require.NoError(t, p.Publish(t.Context(), &Envelope{})) // it has a lease now, and the stage is fast
				time.Sleep(time.Hour)

				var all sync.WaitGroup
				s.mu.Lock()
				all.Go(func() { assert.NoError(t, p.Publish(t.Context(), &Envelope{})) })
				for range 3 {
					all.Go(func() { assert.NoError(t, s.Publish(t.Context(), &Envelope{})) })
				}
				for s.entering.Load() < 3 || !p.lane.ready.Load() {
					runtime.Gosched()
				}
				first(s)
				s.free.Add(-1)
				s.enterIdleLocked(&Envelope{}, b.clock.Coarse()) // unlocks
				all.Wait()

				requireCompleted(t, b, 6)
				var st StageStats
				s.ReadStats(&st)
				require.Less(t, st.Wait.Max(), time.Millisecond)
			})
		})
	}
}
