package shard_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/shard"
)

func TestAPushThatGivesUpNamesShardAndBound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gate := make(chan struct{})
		rt := start(t, shard.Config[int]{Shards: 3, Mailbox: 2, Lane: 4, Handle: func(*shard.Shard[int], *int) { <-gate }})
		defer closeAll(t, rt)
		defer close(gate)
		key := 0
		for rt.Layout().Of(hashOf(key)) != 2 {
			key++
		}
		for want, push := range map[string]func(context.Context, uint64, int) error{
			"shard 2 has no room within Config.Mailbox, which is 2": rt.Push,
			"shard 2 has no room within Config.Lane, which is 4":    rt.Producer().Push,
		} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			var err error
			for err == nil {
				err = push(ctx, hashOf(key), 0)
			}
			cancel()
			require.ErrorIs(t, err, shard.ErrFull)
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.ErrorContains(t, err, want)
		}
	})
}

func TestAPushThatWaitsForAResizeSaysSo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rt := start(t, shard.Config[int]{
			Shards: 1, Mailbox: 1, Handle: func(*shard.Shard[int], *int) {},
			OnResize: func(_, _ *shard.Layout) error { time.Sleep(time.Minute); return nil },
		})
		defer closeAll(t, rt)
		go func() { _ = rt.Resize(t.Context(), 2) }()
		synctest.Wait()
		require.NoError(t, rt.TryPush(1, 0))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.ErrorContains(t, rt.Push(ctx, 1, 0), "the shards stand for a Resize")
	})
}

func TestAHandlerThatPushesIsToldToSend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var rt *shard.Runtime[int]
		errs := make(chan error, 1)
		rt = start(t, shard.Config[int]{Shards: 1, Mailbox: 1, Handle: func(*shard.Shard[int], *int) { errs <- rt.Push(t.Context(), 1, 0) }})
		defer closeAll(t, rt)
		require.NoError(t, rt.TryPush(1, 0))
		err := <-errs
		require.ErrorIs(t, err, shard.ErrInside)
		require.ErrorContains(t, err, "Shard.Send")
	})
}

func TestReadStatsWithoutADestination(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rt := start(t, shard.Config[int]{Shards: 1, Handle: func(*shard.Shard[int], *int) {}})
		defer closeAll(t, rt)
		require.NotPanics(t, func() { rt.ReadStats(nil) })
	})
}

func TestAHandlerThatResizesOrClosesIsToldWhatToDo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var rt *shard.Runtime[int]
		errs := make(chan error, 2)
		rt = start(t, shard.Config[int]{Shards: 1, Handle: func(*shard.Shard[int], *int) {
			errs <- rt.Resize(t.Context(), 2)
			_, err := rt.Close(t.Context())
			errs <- err
		}})
		defer closeAll(t, rt)
		require.NoError(t, rt.TryPush(1, 0))
		for _, want := range []string{"Resize waits for all handlers", "closing has begun"} {
			err := <-errs
			require.ErrorIs(t, err, shard.ErrInside)
			require.ErrorContains(t, err, want)
			require.ErrorContains(t, err, "another goroutine")
		}
	})
}

func TestACloseThatIsCutNamesTheStuckShards(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		defer close(release)
		rt := start(t, shard.Config[int]{Shards: 1, Handle: func(*shard.Shard[int], *int) { <-release }})
		require.NoError(t, rt.TryPush(1, 0))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := rt.Close(ctx)
		require.EqualError(t, err, "shard: cut: items left: 1, shards stuck in a handler: [0]: context deadline exceeded")
	})
}

func TestACloseThatOnResizeHoldsUpSaysSo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		rt := start(t, shard.Config[int]{
			Shards:   1,
			Handle:   func(*shard.Shard[int], *int) {},
			OnResize: func(_, _ *shard.Layout) error { <-release; return nil },
		})
		defer closeAll(t, rt)
		defer close(release)
		go func() { _ = rt.Resize(t.Context(), 2) }() // ends with the release
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := rt.Close(ctx)
		require.ErrorIs(t, err, shard.ErrCut)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorContains(t, err, "Config.OnResize has not returned")
	})
}
