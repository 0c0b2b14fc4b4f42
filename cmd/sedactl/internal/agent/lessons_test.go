package agent

import (
	"context"
	"math"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
)

// Four times the handlers get no more done, but only since each call has come to take four times as long meanwhile.
func TestHandlersThatDidHelpComeBack(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		begin := time.Now()
		p := newPlant(t, 4, func(ctx context.Context) error {
			if time.Since(begin) < 6*time.Second {
				return busyFor(service / 4)(ctx)
			}
			return busyFor(service)(ctx)
		})
		p.run(p.agent("agent", targets["offered load"]), 90*time.Second, constant(40))
		assert.Contains(t, p.changes(), 4, "it looks like a bottleneck")
		assert.Greater(t, p.stage.Config().Concurrency, 32, "for the work of 32: %v", p.changes())
	})
}

// The reading after the program has gone back to its own value still has the calls of the handlers from before.
func TestARaiseIsNotHeldAgainstHandlersThatAreGone(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newPlant(t, 12, busyFor(service/2))
		time.AfterFunc(29*time.Second, func() { assert.NoError(t, p.stage.Tune(func(c *bus.StageConfig) { c.Concurrency = 2 })) })
		p.run(p.agent("agent", targets["offered load"]), time.Minute, constant(22))
		assert.NotContains(t, p.changes(), 2)
		assert.Greater(t, p.stage.Config().Concurrency, 9, "for the work of nine: %v", p.changes())
	})
}

// No down_after has enough of these raises to tell from chance that they do not help.
func TestSlowRaisesAreJudgedTogether(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		database := make(chan struct{}, 2)
		p := newPlant(t, 12, func(ctx context.Context) error {
			database <- struct{}{}
			defer func() { <-database }()
			return busyFor(service / 4)(ctx)
		})
		require.NoError(t, p.stage.Tune(func(c *bus.StageConfig) { c.Capacity = 100 }))
		a := p.agent("agent", Stage{OfferedLoad: .8, Max: 100, Step: 1})
		a.Policy.Every.Duration, a.Policy.Lease.Duration = 30*time.Second, 2*time.Minute
		p.run(a, 5*time.Minute, constant(15))
		require.NotEmpty(t, p.changes())
		assert.LessOrEqual(t, slices.Max(p.changes()), 16, "%v", p.changes())
		assert.Equal(t, 12, p.stage.Config().Concurrency, "%v", p.changes())
	})
}

// Each look at a backlog finds the wait too long. That is one lesson, not one that had to be learnt again and again.
func TestOneBacklogDoesNotKeepItsHandlersForHours(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newPlant(t, 2, busyFor(service))
		for range 1000 {
			require.NoError(t, p.stage.TryPublish(&bus.Envelope{}))
		}
		p.run(p.agent("agent", Stage{Wait: Duration{service / 4}, Max: 100, DownAfter: Duration{10 * time.Second}}), 7*time.Minute, constant(5))
		assert.LessOrEqual(t, p.stage.Config().Concurrency, 10, "for the work of four: %v", p.changes())
	})
}

// Each lump waits four times as long as it should, and is gone before the next.
func TestAWaitThatStaysTooLongOutlastsUpAfter(t *testing.T) {
	t.Parallel()
	for lumps, raises := range map[int]bool{8: false, 24: true} {
		synctest.Test(t, func(t *testing.T) {
			p := newPlant(t, 4, busyFor(service))
			a := p.agent("agent", Stage{Wait: Duration{service / 4}, Min: 4, Max: 100, UpAfter: Duration{time.Minute}})
			defer a.Client.Close()
			for i := range 12 * lumps {
				time.AfterFunc(time.Second+time.Duration(i/12)*a.Policy.Every.Duration, func() { assert.NoError(t, p.stage.TryPublish(&bus.Envelope{})) })
			}
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			require.NoError(t, a.Run(ctx))
			assert.Equal(t, raises, len(p.changes()) > 0, "%d lumps: %v", lumps, p.changes())
		})
	}
}

// The tolerance saves changes. It must not leave a stage with fewer handlers than its load takes.
func TestNoOverloadIsTolerated(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newPlant(t, 17, busyFor(100*time.Millisecond))
		p.run(p.agent("agent", Stage{OfferedLoad: .8, Tolerance: .5, Max: 100}), 30*time.Second, constant(200))
		assert.Greater(t, p.stage.Config().Concurrency, 20, "for the work of 20: %v", p.changes())
	})
}

// The queue grows all the time, although some ten seconds have few arrivals, as by chance.
func TestAnOverloadWithLullsOutlastsUpAfter(t *testing.T) {
	t.Parallel()
	for length, raises := range map[time.Duration]bool{110 * time.Second: false, 150 * time.Second: true} {
		synctest.Test(t, func(t *testing.T) {
			p, step := newPlant(t, 2, busyFor(service)), 0
			p.steer("work", Stage{OfferedLoad: .8, Max: 100, UpAfter: Duration{2 * time.Minute}}, length, service/4, func() {
				if step++; step%200 < 150 {
					assert.NoError(t, p.stage.TryPublish(&bus.Envelope{}))
				}
			})
			assert.Equal(t, raises, len(p.changes()) > 0, "in %v: %v", length, p.changes())
			time.Sleep(2 * time.Minute) // for the queue
		})
	}
}

// What the handlers call stands still for a few seconds, just in the reading by which the raise is judged.
func TestAShortStallDoesNotUndoARaiseThatHasHelped(t *testing.T) {
	t.Parallel()
	inBothModes(t, "7 s", func(t *testing.T, shards int) {
		const from, to = 16 * time.Second, 23 * time.Second
		begin := time.Now()
		p := newPlantOn(t, shards, 4, func(context.Context) error {
			time.Sleep(service)
			if d := time.Since(begin); d > from {
				time.Sleep(to - d)
			}
			return nil
		})
		require.NoError(t, p.stage.Tune(func(c *bus.StageConfig) { c.Capacity = 100 }))
		p.run(p.agent("agent", targets["offered load"]), 90*time.Second, constant(30))
		assert.NotContains(t, p.changes(), 4)
		assert.Greater(t, p.stage.Config().Concurrency, 24, "for the work of 24: %v", p.changes())
	})
}

// With four times the handlers a call takes 16 s. The first reading after the raise still has the faster ones.
func TestSlowCallsDoNotHideAPool(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const size = 60
		pool := make(chan struct{}, size)
		p := newPlant(t, size, func(context.Context) error {
			pool <- struct{}{}
			defer func() { <-pool }()
			time.Sleep(4 * time.Second)
			return nil
		})
		require.NoError(t, p.stage.Tune(func(c *bus.StageConfig) { c.Capacity = 200 }))
		p.run(p.agent("agent", Stage{OfferedLoad: .8, Max: 2000}), 2*time.Minute, threeTimesAfterAWhile(15))
		assert.Equal(t, unjudged*size, slices.Max(p.changes()), "%v", p.changes())
		assert.Equal(t, size, p.stage.Config().Concurrency, "%v", p.changes())
		time.Sleep(5 * time.Minute) // for the queue
	})
}

// Without the added handlers calls are faster than a bottleneck explains, as if the database had recovered.
func TestADatabaseThatThrashesIsNotTriedAgainAndAgain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const best = 6
		var callers atomic.Int64
		p := newPlant(t, best, func(context.Context) error {
			crowding := max(1, float64(callers.Add(1))/best)
			defer callers.Add(-1)
			time.Sleep(time.Duration(math.Pow(crowding, 1.5) * float64(200*time.Millisecond)))
			return nil
		})
		require.NoError(t, p.stage.Tune(func(c *bus.StageConfig) { c.Capacity = 200 }))
		p.run(p.agent("agent", Stage{OfferedLoad: .8, Max: 100}), 4*time.Minute, threeTimesAfterAWhile(30))
		assert.Equal(t, 3, turns(best, p.changes()), "up and down twice: %v", p.changes())
		assert.Equal(t, best, p.stage.Config().Concurrency, "%v", p.changes())
	})
}

// Both brownouts make a raise get less done, as thrashing does. But the database has been well in between.
func TestASecondBrownoutIsNotTakenForThrashing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		begin := time.Now()
		var callers atomic.Int64
		p := newPlant(t, 4, func(context.Context) error {
			crowding := max(1, float64(callers.Add(1))/2)
			defer callers.Add(-1)
			if s := time.Since(begin).Seconds(); s < 30 || s > 60 && s < 125 || s > 185 {
				crowding = 1
			}
			time.Sleep(time.Duration(crowding * float64(200*time.Millisecond)))
			return nil
		})
		require.NoError(t, p.stage.Tune(func(c *bus.StageConfig) { c.Capacity = 100 }))
		p.run(p.agent("agent", Stage{OfferedLoad: .8, Max: 100}), 4*time.Minute, func(d time.Duration) float64 {
			if d < 2*time.Minute {
				return 15
			}
			return 60
		})
		assert.Greater(t, p.stage.Config().Concurrency, 12, "for the work of 12: %v", p.changes())
	})
}

// threeTimesAfterAWhile is half of the capacity for half a minute, and then three times it.
func threeTimesAfterAWhile(capacity float64) func(time.Duration) float64 {
	return func(d time.Duration) float64 {
		if d < 30*time.Second {
			return capacity / 2
		}
		return 3 * capacity
	}
}
