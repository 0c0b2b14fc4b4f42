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
