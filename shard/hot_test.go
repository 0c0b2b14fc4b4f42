package shard_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/shard"
)

// The statistics name the key that makes most of the work, of all shards and of late.
func TestHotKeyIsNamed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// Short lanes make short runs, and so thousands of samples: the margins are ten deviations.
		rt := start(t, shard.Config[int]{Shards: 4, Lane: 2, Handle: func(*shard.Shard[int], *int) {}})
		p := rt.Producer()
		var st shard.Stats
		push := func(n int, hash func(int) uint64) {
			for i := range n {
				require.NoError(t, p.Push(t.Context(), hash(i), i))
			}
			synctest.Wait()
			rt.ReadStats(&st)
		}
		push(1000, func(int) uint64 { return 0 })
		require.Zero(t, st.HotKey)
		require.Zero(t, st.HotKeyShare)

		time.Sleep(time.Hour)
		hot, next := shard.Hash("hot"), shard.Hash("next")
		push(40_000, func(i int) uint64 { return [...]uint64{hot, 0, hot, shard.HashUint64(uint64(i))}[i%4] })
		require.Equal(t, hot, st.HotKey)
		require.InDelta(t, 0.5, st.HotKeyShare, 0.1, "work without a key is work, too")

		time.Sleep(2 * time.Minute)
		push(1000, func(int) uint64 { return next })
		require.Equal(t, next, st.HotKey, "what is long ago counts for little")
		require.Greater(t, st.HotKeyShare, 0.9)

		require.NoError(t, rt.Resize(t.Context(), 3))
		push(100, func(int) uint64 { return hot })
		require.Equal(t, hot, st.HotKey)
		require.InDelta(t, 1, st.HotKeyShare, 0)

		time.Sleep(time.Hour)
		rt.ReadStats(&st)
		require.Zero(t, st.HotKey, "shards that sleep cool down")
		closeAll(t, rt)
	})
}
