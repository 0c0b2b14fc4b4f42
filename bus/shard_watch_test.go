package bus_test

import (
	"context"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

func TestAMoveDoesNotStopAStageForALetterHook(t *testing.T) {
	var s *bus.Stage
	var answered atomic.Bool
	hooks := bus.Hooks{DeadLetter: func(bus.LetterInfo) {
		time.Sleep(time.Second)
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		r, err := s.Call(ctx, &bus.Envelope{})
		answered.Store(err == nil && r.End == bus.Completed)
	}}
	bustest.Run(t, bus.Config{Shards: 2, Hooks: hooks}, func(t *testing.T, b *bus.Bus) {
		var overtook atomic.Bool
		s = bustest.Stage(t, b, "s", bus.StageConfig{Blocking: true, Concurrency: 4}, func(_ context.Context, e *bus.Envelope) error {
			switch e.Payload {
			case "bad":
				return bus.DeadLetter("bad")
			case "next":
				overtook.Store(!answered.Load())
			}
			return nil
		})
		bustest.Start(t, b)
		require.NoError(t, s.TryPublish(&bus.Envelope{Key: "k", Payload: "bad"}))
		require.NoError(t, s.TryPublish(&bus.Envelope{Key: "k", Payload: "next"}))
		synctest.Wait()
		setShards(t, b, 3)
		time.Sleep(2 * time.Minute)
		require.True(t, answered.Load())
		require.False(t, overtook.Load(), "its key waits for the hook, as without a move")
	})
}

func TestRetriesAtOnceAreNoStall(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 1}, func(t *testing.T, b *bus.Bus) {
		calls := 0
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error {
			time.Sleep(10 * time.Millisecond)
			if calls++; calls < 30 {
				return bus.RetryNow()
			}
			return nil
		})
		bustest.Start(t, b)
		require.NoError(t, s.TryPublish(&bus.Envelope{}))
		time.Sleep(time.Second)
		require.EqualValues(t, 30, readStage(s).Delivered)
		require.Zero(t, readStage(s).Stalls)
	})
}

func TestAutoShardsSetLiveFollowBesideTheLoops(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	bustest.Run(t, bus.Config{Shards: 2}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Blocking: true}, func(context.Context, *bus.Envelope) error {
			time.Sleep(time.Minute)
			return nil
		})
		bustest.Start(t, b)
		require.NoError(t, s.TryPublish(&bus.Envelope{}))
		synctest.Wait()
		require.NoError(t, b.Tune(func(c *bus.Config) { c.Shards = bus.AutoShards }))
		runtime.GOMAXPROCS(5)
		time.Sleep(time.Second)
		require.Equal(t, 5, b.Shards())
	})
}

// The call that had the loop has returned, and one beyond the number of shards is all that runs.
func TestAutoShardsFollowBesideACallOutsideTheLoops(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	bustest.Run(t, bus.Config{Shards: bus.AutoShards}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: 8}, bus.Typed(func(_ context.Context, d time.Duration, _ *bus.Envelope) error {
			time.Sleep(d)
			return nil
		}))
		bustest.Start(t, b)
		require.NoError(t, s.TryPublish(&bus.Envelope{Payload: 10 * time.Millisecond}))
		time.Sleep(5 * time.Millisecond)
		require.NoError(t, s.TryPublish(&bus.Envelope{Payload: time.Minute}))
		time.Sleep(time.Second)
		runtime.GOMAXPROCS(3)
		time.Sleep(b.Config().Stall)
		shards := b.Shards()
		time.Sleep(time.Minute)
		require.EqualValues(t, 2, bustest.Drain(t, b).Stats.Completed)
		require.Equal(t, 3, shards)
	})
}
