package shard_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/shard"
)

// With slow handlers half a lane takes minutes, and a place a second.
func TestAProducerGetsThePlaceThatASlowHandlerHasFreed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var got ledger
		rt := start(t, shard.Config[item]{Shards: 1, Lane: 64, Handle: func(_ *shard.Shard[item], it *item) {
			time.Sleep(time.Second)
			got.saw(it)
		}})
		p := rt.Producer()
		const n = 100
		var err error
		for seq := 0; seq < n && err == nil; seq++ {
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
			if seq%2 == 0 {
				err = p.Push(ctx, 1, item{seq: seq})
			} else {
				_, err = p.PushBatch(ctx, 1, []item{{seq: seq}})
			}
			cancel()
		}
		closeAll(t, rt)
		require.NoError(t, err)
		got.check(t, n)
	})
}
