package shard_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/shard"
)

// What a stuck shard has sent earlier in its turn stands in the report.
func TestCloseReportsWhatAStuckShardHasSent(t *testing.T) {
	const wait, send, hang, sent = 0, 1, 2, 3
	synctest.Test(t, func(t *testing.T) {
		hold := make(chan struct{})
		var handled atomic.Int64
		rt := start(t, shard.Config[int]{Shards: 1, Handle: func(s *shard.Shard[int], v *int) {
			switch *v {
			case wait: // until both others are there
				time.Sleep(time.Millisecond)
			case send:
				for range 100 {
					s.Forward(1, sent)
				}
			case hang:
				<-hold
			case sent:
				handled.Add(1)
			}
		}})
		require.NoError(t, rt.Producer().TryPush(1, wait))
		synctest.Wait()
		require.NoError(t, rt.Producer().TryPush(1, send))
		require.NoError(t, rt.Producer().TryPush(1, hang))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		r, err := rt.Close(ctx)
		close(hold)
		synctest.Wait()
		require.ErrorIs(t, err, shard.ErrCut)
		require.EqualValues(t, 100+1, int64(r.Left)+handled.Load())
	})
}

// What is due when the time of Close is over was to be handled: it is left, and not just delayed.
func TestACutLeavesWhatIsDue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rt := start(t, shard.Config[int]{Shards: 1, Handle: func(s *shard.Shard[int], _ *int) {
			s.After(time.Millisecond, 0, 1)
			s.After(time.Hour, 0, 2)
			time.Sleep(time.Second + time.Millisecond)
		}})
		require.NoError(t, rt.TryPush(0, 0))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		r, err := rt.Close(ctx)
		require.Equal(t, shard.Report{Left: 1, Delayed: 1}, r)
		require.ErrorIs(t, err, shard.ErrCut)
	})
}

func TestCloseHandlesWhatWasDueBeforeItIfTheAlarmIsLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hold := make(chan struct{})
		var handled atomic.Int64
		rt := start(t, shard.Config[int]{Shards: 2, Handle: func(*shard.Shard[int], *int) {
			<-hold
			handled.Add(1)
		}})
		require.NoError(t, rt.TryPush(hashAmong(2, 1), 0))
		go func() {
			time.Sleep(time.Millisecond) // Close waits for the second shard
			synctest.Wait()
			shard.Overlook(rt, 0)
			close(hold)
		}()
		closeAll(t, rt)
		require.EqualValues(t, 2, handled.Load())
	})
}

func TestEachCloseHasAReportOfItsOwn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hold := make(chan struct{})
		defer close(hold)
		rt := start(t, shard.Config[int]{Shards: 1, Handle: func(*shard.Shard[int], *int) { <-hold }})
		require.NoError(t, rt.TryPush(0, 0))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		for range 2 {
			r, err := rt.Close(ctx)
			require.ErrorIs(t, err, shard.ErrCut)
			require.Equal(t, []int{0}, r.Stuck)
			r.Stuck[0]++
		}
	})
}

func TestWhatAStuckShardHandledInEarlierTurnsIsNotLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const items = 5000
		begin, hold := make(chan struct{}), make(chan struct{})
		defer close(hold)
		rt := start(t, shard.Config[int]{Shards: 1, Mailbox: 8 * items, Handle: func(_ *shard.Shard[int], v *int) {
			if <-begin; *v == items-1 {
				<-hold
			}
		}})
		for i := range items {
			require.NoError(t, rt.TryPush(1, i))
		}
		close(begin)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		r, err := rt.Close(ctx)
		require.ErrorIs(t, err, shard.ErrCut)
		var st shard.Stats
		rt.ReadStats(&st)
		require.Equal(t, items-int(st.Total.Handled), r.Left)
		require.Equal(t, r.Left, st.Pending)
	})
}

// Each shard works a tenth of the time, but there is no moment at which all are idle.
func TestRepeatingItemsThatOverlapKeepCloseWaitingUntilTheyStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const shards, period = 16, 160 * time.Millisecond
		var stop atomic.Bool
		rt := start(t, shard.Config[int]{Shards: shards, Handle: func(s *shard.Shard[int], _ *int) {
			if !stop.Load() {
				s.After(period, s.Key(), 0)
			}
			time.Sleep(period / 10)
		}})
		for i := range shards {
			require.NoError(t, rt.TryPush(hashAmong(shards, i), 0))
			time.Sleep(period / shards)
		}
		time.AfterFunc(10*time.Second, func() { stop.Store(true) })
		closeAll(t, rt)
		require.True(t, stop.Load())
	})
}
