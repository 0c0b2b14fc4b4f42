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
