package shedder_test

import (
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

// Work that never waits ends before the next caller gets the processor, so that each would find the place free.
func TestAcquireSeesCallersThatWaitForAProcessor(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	const crowds, callers = 100, 30
	seen := 0
	for range crowds {
		synctest.Test(t, func(t *testing.T) {
			limit, err := shedder.NewFixed(4)
			require.NoError(t, err)
			s, err := shedder.New(shedder.Config{Concurrency: 1, Policy: limit})
			require.NoError(t, err)
			var refused atomic.Uint64
			var wg sync.WaitGroup
			for range callers {
				wg.Go(func() {
					p, err := s.Acquire(t.Context(), shedder.Request{})
					if err != nil {
						assert.ErrorIs(t, err, shedder.ErrShed)
						refused.Add(1)
						return
					}
					p.Pass()
				})
			}
			wg.Wait()
			require.Equal(t, callers-refused.Load(), s.State(s.Now()).Promises.Settled)
			if refused.Load() > 0 {
				seen++
			}
		})
	}
	assert.Greater(t, seen, crowds/2, "crowds of which any was refused; now and then a yield returns early")
}

// A caller that is woken for a place runs next, in the time slice of the one that has freed it.
func TestACallerThatHasWaitedYieldsOnlyAmongManyPlaces(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	const rounds = 400
	for places, yields := range map[int]bool{4: false, 5: true} {
		synctest.Test(t, func(t *testing.T) {
			s, err := shedder.New(shedder.Config{Concurrency: places})
			require.NoError(t, err)
			held := make([]shedder.Promise, places)
			for i := range held {
				held[i], err = s.Acquire(t.Context(), shedder.Request{})
				require.NoError(t, err)
			}
			passed := 0
			for range rounds {
				var ran atomic.Bool
				freed := held[0]
				go func() {
					held[0], err = s.Acquire(t.Context(), shedder.Request{})
					if ran.Load() {
						passed++
					}
				}()
				time.Sleep(time.Millisecond)
				go ran.Store(true)
				freed.Pass()
				synctest.Wait()
				require.NoError(t, err)
			}
			for _, p := range held {
				p.Pass()
			}
			assert.Equal(t, yields, passed > rounds*3/4,
				"%d places: another goroutine came first %d times; with the race detector it does so every other time", places, passed)
		})
	}
}
