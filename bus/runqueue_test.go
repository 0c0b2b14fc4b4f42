package bus_test

import (
	"context"
	"runtime"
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

// A handler that never waits ends before the next caller gets the processor, so that each would find the stage idle.
// The clock is the real one, since the virtual one stands still while a handler computes.
func TestAStageSeesCallersThatWaitForAProcessor(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	const crowds, callers = 40, 16
	compute := func(context.Context, *bus.Envelope) error {
		for began := time.Now(); time.Since(began) < 200*time.Microsecond; {
			continue
		}
		return nil
	}
	for _, shards := range []int{0, 1} {
		seen := 0
		for range crowds {
			b := bustest.New(t, bus.Config{Shards: shards})
			s := bustest.Stage(t, b, "work", bus.StageConfig{Concurrency: 1, Capacity: 4, Full: bus.Reject}, compute)
			bustest.Start(t, b)
			var wg sync.WaitGroup
			for range callers {
				wg.Go(func() {
					if _, err := s.Call(t.Context(), &bus.Envelope{}); err != nil {
						assert.ErrorIs(t, err, bus.ErrFull)
					}
				})
			}
			wg.Wait()
			if bustest.Drain(t, b).Stats.Refused[reason.Full] > 0 {
				seen++
			}
		}
		assert.Greater(t, seen, crowds/2, "crowds of which any was refused, with %d shards", shards)
	}
}

// It would start a handler for each caller that comes, and all of them would be late.
func TestAStageWithManyHandlersDoesNotYield(t *testing.T) {
	for _, c := range []struct {
		procs, concurrency int
		yields             bool
	}{{1, 4, true}, {1, 5, false}, {2, 8, true}, {2, 9, false}} {
		before := runtime.GOMAXPROCS(c.procs)
		t.Cleanup(func() { runtime.GOMAXPROCS(before) })
		bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "work", bus.StageConfig{Concurrency: c.concurrency}, sleepATurn)
			bustest.Start(t, b)
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
			synctest.Sleep(time.Millisecond)
			assert.Equal(t, c.yields, s.Yielded(), "%+v", c)
			bustest.Drain(t, b)
		})
	}
}

// A caller that has its answer must not be refused because of the call that it has just made.
func TestACallIsHandedInBeforeOthersAreLetRun(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	const stages = 40 // each yields after its first call
	for _, shards := range []int{0, 1} {
		refused := 0
		for range stages {
			bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
				limit, err := shedder.NewFixed(1)
				require.NoError(t, err)
				shed, err := shedder.New(shedder.Config{Policy: limit})
				require.NoError(t, err)
				s := bustest.Stage(t, b, "work", bus.StageConfig{Concurrency: 1, Shedder: shed}, sleepATurn)
				bustest.Start(t, b)
				_, err = s.Call(t.Context(), &bus.Envelope{})
				require.NoError(t, err)
				if _, err := s.Call(t.Context(), &bus.Envelope{}); err != nil {
					require.ErrorIs(t, err, bus.ErrShed)
					refused++
				}
				bustest.Drain(t, b)
			})
		}
		assert.Less(t, refused, stages/2, "with %d shards; now and then the runtime preempts an executor", shards)
	}
}

// This is for the race detector: a new limit changes the permits of those at work.
func TestMaxHandlersIsSetWhileAnExecutorIsAboutToYield(t *testing.T) {
	for range 20 {
		bustest.Run(t, bus.Config{Shards: 1}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "work", bus.StageConfig{}, sleepATurn)
			bustest.Start(t, b)
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
			time.Sleep(time.Millisecond)
			require.NoError(t, b.Tune(func(c *bus.Config) { c.MaxHandlers = 4 }))
			require.EqualValues(t, 1, bustest.Drain(t, b).Stats.Completed)
		})
	}
}

func sleepATurn(context.Context, *bus.Envelope) error {
	time.Sleep(time.Millisecond)
	return nil
}
