package shard_test

import (
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/shard"
)

// A Turn that ends its goroutine has not asked for more, like one that panics.
func TestTurnThatAlwaysCallsGoexitLetsTheShardRest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const enough = 1000
		var turns, handled atomic.Int64
		rt := start(t, shard.Config[int]{
			Shards: 1,
			Handle: func(*shard.Shard[int], *int) { handled.Add(1) },
			Turn: func(*shard.Shard[int]) bool {
				if turns.Add(1) < enough {
					runtime.Goexit()
				}
				return false
			},
		})
		for i := range 10 {
			require.NoError(t, rt.Push(t.Context(), 1, i))
			synctest.Wait()
		}
		closeAll(t, rt)
		require.EqualValues(t, 10, handled.Load())
		require.Less(t, turns.Load(), int64(enough))
	})
}

// Handlers that send to a blocked shard and then end their goroutines are held to Transit, too.
func TestGoexitDoesNotLiftTheBrake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hold := make(chan struct{})
		stuck, other := hashOf(1), hashOf(1)
		for k := 2; shard.NewLayout(2).Of(other) == shardOfKey1(2); k++ {
			other = hashOf(k)
		}
		rt := start(t, shard.Config[int]{Shards: 2, Mailbox: 4, Transit: 10, Handle: func(s *shard.Shard[int], _ *int) {
			if s.Key() == stuck {
				<-hold
				return
			}
			if err := s.Send(stuck, 0); err != nil {
				t.Error(err)
			}
			runtime.Goexit()
		}})
		accepted := 0
		for ; accepted < 1000 && rt.TryPush(other, 0) == nil; accepted++ {
			synctest.Wait()
		}
		close(hold)
		closeAll(t, rt)
		require.LessOrEqual(t, accepted, 2*10+4)
	})
}
