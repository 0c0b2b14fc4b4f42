package shard_test

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/shard"
)

// untold is how much of what a shard has sent the others may not know yet.
const untold = 128

// Handled items of a turn that has not ended must not make room for others.
func TestTransitHoldsBesideALongTurnThatSends(t *testing.T) {
	const transit, many = 1000, 100_000
	const scatter, quick, flood, slow = 0, 1, 2, 3
	synctest.Test(t, func(t *testing.T) {
		hold, sent := make(chan struct{}), 0
		first, second, third := hashAmong(3, 0), hashAmong(3, 1), hashAmong(3, 2)
		rt := start(t, shard.Config[int]{Shards: 3, Transit: transit, Handle: func(s *shard.Shard[int], v *int) {
			switch *v {
			case scatter:
				for range many {
					s.Forward(second, quick)
				}
				<-hold
			case flood:
				for sent < many && s.Send(third, slow) == nil {
					sent++
				}
			case slow:
				<-hold
			}
		}})
		require.NoError(t, rt.TryPush(first, scatter))
		synctest.Wait()
		require.NoError(t, rt.TryPush(second, flood))
		synctest.Wait()
		close(hold)
		closeAll(t, rt)
		require.InDelta(t, 2*transit, sent, untold)
	})
}

func TestTransitIsOneBoundForWhatAllShardsKeep(t *testing.T) {
	const transit, shards = 1000, 8
	synctest.Test(t, func(t *testing.T) {
		hold, kept := make(chan struct{}), 0
		rt := start(t, shard.Config[bool]{Shards: shards, Transit: transit, Handle: func(s *shard.Shard[bool], keeps *bool) {
			for *keeps && s.Keep(false) == nil {
				kept++
			}
			<-hold
		}})
		for i := range shards {
			require.NoError(t, rt.TryPush(hashAmong(shards, i), true))
			synctest.Wait()
		}
		close(hold)
		closeAll(t, rt)
		require.GreaterOrEqual(t, kept, 2*transit)
		require.LessOrEqual(t, kept, 2*transit+shards*untold)
	})
}
