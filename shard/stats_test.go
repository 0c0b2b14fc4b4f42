package shard_test

import (
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/shard"
)

func TestNoBrakeIsCountedWhileNothingWaitsOutside(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rt := start(t, shard.Config[int]{Shards: 1, Transit: 1, Handle: func(s *shard.Shard[int], hops *int) {
			if *hops > 0 {
				s.Forward(1, *hops-1)
			}
		}})
		require.NoError(t, rt.Producer().TryPush(1, 5))
		closeAll(t, rt)
		var st shard.Stats
		rt.ReadStats(&st)
		require.EqualValues(t, 6, st.Total.Handled)
		require.Zero(t, st.Total.Brakes)
	})
}

func TestStandingStillIsNoTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rt := start(t, shard.Config[int]{Shards: 2, Handle: func(*shard.Shard[int], *int) {}})
		require.NoError(t, rt.Resize(t.Context(), 3))
		closeAll(t, rt)
		var st shard.Stats
		rt.ReadStats(&st)
		require.Zero(t, st.Total.Turns)
	})
}

func TestAStallInOnPanicIsCounted(t *testing.T) {
	for _, then := range []func(){func() {}, runtime.Goexit} {
		synctest.Test(t, func(t *testing.T) {
			var told atomic.Bool
			rt := start(t, shard.Config[int]{
				Shards:  1,
				Handle:  func(*shard.Shard[int], *int) { time.Sleep(time.Millisecond); panic("no") },
				OnPanic: func(shard.Panic) { time.Sleep(time.Second); then() },
				OnStall: func(shard.Stall) { told.Store(true) },
			})
			require.NoError(t, rt.TryPush(1, 0))
			time.Sleep(time.Minute)
			closeAll(t, rt)
			var st shard.Stats
			rt.ReadStats(&st)
			require.True(t, told.Load())
			require.EqualValues(t, 1, st.Total.Stalls)
			require.Equal(t, time.Second+time.Millisecond, st.Total.Longest)
		})
	}
}

func TestPushesWithoutAKeySpreadAndAKeyMakesItsShardTheHottest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const shards, each = 4, 200
		rt := start(t, shard.Config[int]{Shards: shards, Handle: func(*shard.Shard[int], *int) {}})
		var st shard.Stats
		push := func(hash uint64) {
			for i := range shards * each {
				require.NoError(t, rt.Push(t.Context(), hash, i))
			}
			synctest.Wait()
			rt.ReadStats(&st)
		}
		push(0)
		for _, s := range st.Shards {
			require.InDelta(t, each, s.Handled, each/2, "eight standard deviations")
		}
		push(hashAmong(shards, 2))
		require.Equal(t, 2, st.Hottest)
		require.Greater(t, st.Share, .5)
		closeAll(t, rt)
	})
}

// A loop whose Turn always has more never rests, and only a resting one gives all places of the mailbox back.
func TestNothingIsPendingThatWasHandledBesideABusyTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const items = 100
		var over atomic.Bool
		rt := start(t, shard.Config[int]{
			Shards: 1,
			Handle: func(*shard.Shard[int], *int) {},
			Turn:   func(*shard.Shard[int]) bool { time.Sleep(time.Millisecond); return !over.Load() },
		})
		defer closeAll(t, rt)
		defer over.Store(true)
		for i := range items {
			require.NoError(t, rt.TryPush(1, i))
		}
		time.Sleep(time.Second)
		var st shard.Stats
		rt.ReadStats(&st)
		require.EqualValues(t, items, st.Total.Handled)
		require.Zero(t, st.Pending)
		require.Zero(t, st.Shards[0].Outside)
	})
}
