package shard_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/shard"
)

// hashOn returns a hash that belongs to the i-th of two shards.
func hashOn(i int) uint64 {
	layout := shard.NewLayout(2)
	for key := 0; ; key++ {
		if h := hashOf(key); layout.Of(h) == i {
			return h
		}
	}
}

// besideAFlood pushes ones to the first of two shards without end, and a zero each millisecond
// to the second. It returns how many of 100 zeros were handled by then.
func besideAFlood(t *testing.T, transit int, handle func(*shard.Shard[int], int)) int64 {
	t.Helper()
	var zeros atomic.Int64
	rt := start(t, shard.Config[int]{Shards: 2, Transit: transit, Handle: func(s *shard.Shard[int], v *int) {
		if *v == 0 {
			zeros.Add(1)
			return
		}
		handle(s, *v)
	}})
	ctx, stop := context.WithCancel(t.Context())
	first, second := hashOn(0), hashOn(1)
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			for p := rt.Producer(); ctx.Err() == nil; {
				_ = p.Push(ctx, first, 1)
			}
		})
	}
	time.Sleep(20 * time.Millisecond)
	for range 100 {
		require.NoError(t, rt.Push(ctx, second, 0))
		time.Sleep(time.Millisecond)
	}
	handled := zeros.Load()
	stop()
	wg.Wait()
	closeAll(t, rt)
	return handled
}

func TestAHotShardDoesNotKeepTheBrakeOnForTheOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		require.Greater(t, besideAFlood(t, 16, func(s *shard.Shard[int], step int) {
			time.Sleep(10 * time.Microsecond)
			if step < 3 {
				_ = s.Keep(step + 1)
			}
		}), int64(80))
	})
}

func TestWhatShardsSendLeavesTurnsToWhatIsPushed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		second := hashOn(1)
		require.Greater(t, besideAFlood(t, 2048, func(s *shard.Shard[int], v int) {
			if s.Index() == 0 {
				_ = s.Send(second, v)
				return
			}
			time.Sleep(101 * time.Microsecond)
		}), int64(30))
	})
}

// Quick items have made runs long: a turn must not take as many slow ones.
func TestSlowItemsAfterQuickOnesLeaveTurnsToTimers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const quick, flood, first, slow, timer = 0, 1, 2, 3, 4
		second, handled, before := hashOn(1), 0, 0
		rt := start(t, shard.Config[int]{Shards: 2, Handle: func(s *shard.Shard[int], v *int) {
			switch *v {
			case quick:
				if handled++; handled < 1000 {
					s.Forward(second, quick)
					s.Forward(second, quick)
				}
			case first: // the flood comes while the loop is away, but not for long enough to shorten its runs
				handled = 0
				s.After(time.Millisecond, second, timer)
				time.Sleep(2 * time.Microsecond)
			case flood:
				time.Sleep(time.Microsecond)
				for range 1000 {
					s.Forward(second, slow)
				}
			case slow:
				handled++
				time.Sleep(time.Millisecond)
			case timer:
				before = handled
			}
		}})
		require.NoError(t, rt.TryPush(second, quick))
		synctest.Wait()
		require.NoError(t, rt.TryPush(second, first))
		require.NoError(t, rt.TryPush(hashOn(0), flood))
		time.Sleep(2 * time.Second)
		closeAll(t, rt)
		require.Positive(t, before)
		require.Less(t, before, 100, "one long run, and a turn of short ones")
	})
}

func TestProducersOfOneGoroutineBeginAtDifferentShards(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var by [4]int
		rt := start(t, shard.Config[int]{Shards: len(by), Handle: func(s *shard.Shard[int], _ *int) { by[s.Index()]++ }})
		for range 200 {
			p := rt.Producer()
			require.NoError(t, p.TryPush(0, 0))
			p.Close()
		}
		closeAll(t, rt)
		require.NotContains(t, by, 0) // by chance once in 1e24
	})
}
