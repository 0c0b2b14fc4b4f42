package shard_test

import (
	"context"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/shard"
)

// endsWhenAwaited is a context that ends as soon as somebody would wait for it.
type endsWhenAwaited struct {
	context.Context
	cancel func()
}

func (c endsWhenAwaited) Done() <-chan struct{} {
	c.cancel()
	return c.Context.Done()
}

// A Resize that gives up has asked the loops to stop for a moment. Nothing would wake one that
// went to sleep over that, since the work of Turn comes from nowhere else.
func TestAResizeThatGivesUpLeavesTurnAtWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var enough atomic.Bool
		rt := start(t, shard.Config[item]{
			Shards:   1,
			Handle:   func(*shard.Shard[item], *item) {},
			Turn:     func(*shard.Shard[item]) bool { runtime.Gosched(); return !enough.Load() },
			OnResize: func(_, _ *shard.Layout) error { return context.Canceled },
		})
		var st shard.Stats
		for i := 0; i < 20_000 && st.Total.Parks == 0; i++ {
			ctx, cancel := context.WithCancel(t.Context())
			_ = rt.Resize(endsWhenAwaited{ctx, cancel}, 2)
			rt.ReadStats(&st)
		}
		enough.Store(true)
		closeAll(t, rt)
		require.Zero(t, st.Total.Parks)
	})
}

// An alarm for it would race with the Close, which ends when all loops sleep.
func TestCloseHandlesWhatTurnHasMadeDue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for range 200 {
			var last atomic.Bool
			handled := 0
			rt := start(t, shard.Config[int]{
				Shards: 1,
				Handle: func(*shard.Shard[int], *int) { handled++ },
				Turn: func(s *shard.Shard[int]) bool {
					if last.Swap(false) {
						s.After(0, 0, 1)
					}
					return false
				},
			})
			synctest.Wait()
			last.Store(true)
			closeAll(t, rt)
			require.Equal(t, 1, handled)
		}
	})
}

// An alarm may wake a loop just after Close has seen it sleep. That happens in a few rounds of a thousand.
func TestCloseWaitsForTheTurnsAfterADelayedItem(t *testing.T) {
	const shards = 4
	synctest.Test(t, func(t *testing.T) {
		for range 800 {
			var begun [shards]bool
			var turns [shards]int // that the item needs
			rt := start(t, shard.Config[int]{
				Shards: shards,
				Handle: func(s *shard.Shard[int], _ *int) { turns[s.Index()] = 2 },
				Turn: func(s *shard.Shard[int]) bool {
					i := s.Index()
					switch {
					case turns[i] > 0:
						time.Sleep(time.Millisecond)
						turns[i]--
					case !begun[i] && i == 0:
						s.After(time.Millisecond, 0, 0)
					case !begun[i] && i == shards-1:
						time.Sleep(time.Millisecond) // it is the last to park, as the alarm goes off
					}
					begun[i] = true
					return turns[i] > 0
				},
			})
			closeAll(t, rt)
			require.Zero(t, turns)
		}
	})
}

func TestACutSaysThatTurnHadMore(t *testing.T) {
	for _, more := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			rt := start(t, shard.Config[int]{
				Shards: 2,
				Handle: func(*shard.Shard[int], *int) {},
				Turn:   func(s *shard.Shard[int]) bool { time.Sleep(3 * time.Millisecond); return more && s.Index() == 1 },
			})
			ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
			defer cancel()
			report, err := rt.Close(ctx)
			require.Zero(t, report)
			if !more {
				require.NoError(t, err)
				return
			}
			require.ErrorIs(t, err, shard.ErrCut)
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.ErrorContains(t, err, "Turn had not finished on shards [1]")
		})
	}
}
