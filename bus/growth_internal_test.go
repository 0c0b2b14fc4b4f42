package bus

import (
	"context"
	"runtime"
	"strconv"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

// busOfMany returns a started bus with n stages, whose handlers do nothing.
func busOfMany(tb testing.TB, c Config, n int, each StageConfig) (*Bus, []*Stage) {
	tb.Helper()
	b, err := New(c)
	require.NoError(tb, err)
	tb.Cleanup(func() { _ = b.Close() })
	for i := range n {
		s, err := b.Stage("s"+strconv.Itoa(i), each)
		require.NoError(tb, err)
		require.NoError(tb, s.Handle(func(context.Context, *Envelope) error { return nil }))
	}
	require.NoError(tb, b.Start())
	return b, b.Stages()
}

// It comes once a millisecond, and a bus may have tens of thousands of parts.
func TestTheWatchdogDoesNotSearchTheRegistry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, stages := busOfMany(t, Config{Shards: 2}, 3, StageConfig{})
		part := stages[1].parts()[1]
		all := b.stages.Swap(&stageTable{})
		defer b.stages.Store(all)
		for range 3 {
			part.watch()
			part.watch()
			synctest.Sleep(2 * watchAfter)
			require.False(t, part.toWatch.Load(), "it was not looked at")
			require.False(t, b.watching.Load())
		}
	})
}

// A look may wait for a lock, for a move, or for the Size of a payload. Those behind it cannot ask again: they are listed.
func TestALookThatIsHeldUpLeavesTheOtherStagesToTheNext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, stages := busOfMany(t, Config{}, 2, StageConfig{})
		first, second := stages[0], stages[1]
		first.mu.Lock()
		defer first.mu.Unlock()
		first.listToWatch()
		second.listToWatch()
		go (*watchdog)(b).fire(0)
		for first.toWatch.Load() {
			runtime.Gosched()
		}
		(*watchdog)(b).fire(0)
		require.False(t, second.toWatch.Load(), "it was not looked at")
	})
}

func BenchmarkGrowthWatchdogLook(b *testing.B) {
	for _, n := range []int{1, 20, 400} {
		b.Run(strconv.Itoa(n), func(b *testing.B) {
			on, stages := busOfMany(b, Config{Shards: 64}, n, StageConfig{})
			for b.Loop() {
				on.watching.Store(true) // so that no timer is armed
				stages[0].parts()[0].watch()
				(*watchdog)(on).fire(0)
			}
		})
	}
}

// Each part of each stage before it makes an edge of its own, and each such edge had all parts search all those stages.
func TestAnEdgeOutsideRingsStartsNoSearchForOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const feeders = 100
		b, stages := busOfMany(t, Config{Shards: 2}, feeders+1, StageConfig{Full: Credit})
		last := stages[feeders].parts()[0]
		for _, s := range stages[:feeders] {
			from := s.parts()[0]
			from.mu.Lock()
			from.edgeLocked(last)
			from.unlockAndStart()
		}
		last.mu.Lock()
		defer last.mu.Unlock()
		require.Zero(t, testing.AllocsPerRun(100, func() {
			b.edgesMade.Add(1)
			last.reserveForHopsLocked(16)
		}), "a search takes memory")
	})
}
