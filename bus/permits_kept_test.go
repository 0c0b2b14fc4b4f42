package bus_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

func TestAStageGetsItsShardAndAHandlerAtOnce(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 1, MaxHandlers: 4}, func(t *testing.T, b *bus.Bus) {
		bustest.Start(t, b)
		var stages []*sleeper
		for i, x := range []struct{ concurrency, ms, keys int }{{8, 3, 1}, {1, 3, 1}, {0, 10, 0}, {2, 3, 0}, {2, 3, 16}, {2, 3, 1}, {0, 30, 16}} {
			call := time.Duration(1000*x.ms+7*i) * time.Microsecond
			s := newSleeper(t, b, fmt.Sprint("s", i), bus.StageConfig{Concurrency: x.concurrency, Capacity: 8}, call)
			saturate(s.Publish, x.keys)
			stages = append(stages, s)
		}
		for _, s := range stages {
			before := s.read().Completed
			time.Sleep(500 * time.Millisecond)
			require.Greater(t, s.read().Completed, before, s.Name())
		}
	})
}

// The stage has one permit, and one of its two keys shares a shard with another busy stage.
func TestAKeyGetsItsShardAndTheHandlerOfItsStageAtOnce(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 2, MaxHandlers: 2}, func(t *testing.T, b *bus.Bus) {
		s := twoKeysBeside(t, b, func() { time.Sleep(1003 * time.Microsecond) })
		time.Sleep(time.Second)
		for shard := range 2 {
			var st bus.StageStats
			require.True(t, s.ReadShard(shard, &st))
			require.Greater(t, st.Completed, uint64(25), "shard %d", shard)
		}
	})
}

func TestAPermitIsNotKeptForAShardThatHangs(t *testing.T) {
	for at := range 12 { // one of these calls is the one that is waited for
		bustest.Run(t, bus.Config{Shards: 2, MaxHandlers: 2}, func(t *testing.T, b *bus.Bus) {
			calls, over := 0, make(chan struct{})
			defer close(over)
			s := twoKeysBeside(t, b, func() {
				if calls++; calls > 10+at {
					<-over
				}
				time.Sleep(1003 * time.Microsecond)
			})
			time.Sleep(300 * time.Millisecond)
			before := s.read().Completed
			time.Sleep(50 * time.Millisecond)
			require.Greater(t, s.read().Completed, before+20)
		})
	}
}

// twoKeysBeside returns a stage that is busy on both shards, beside one that calls other on the first.
func twoKeysBeside(t *testing.T, b *bus.Bus, other func()) *sleeper {
	t.Helper()
	c := bus.StageConfig{Capacity: 8}
	s := newSleeper(t, b, "s", c, 2*time.Millisecond)
	o := bustest.Stage(t, b, "other", c, func(context.Context, *bus.Envelope) error { other(); return nil })
	bustest.Start(t, b)
	for i, to := range []*bus.Stage{o, s.Stage, s.Stage} {
		key := keyOnShard(i%2, 2)
		saturate(func(ctx context.Context, _ *bus.Envelope) error { return to.Publish(ctx, &bus.Envelope{Key: key}) }, 0)
		time.Sleep(shortCall)
	}
	return s
}

// Its Concurrency and its part of MaxHandlers are reached together, so a part needs one of each.
func TestAKeyIsNotPassedForEverByOtherShardsOfItsStage(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 8, MaxHandlers: 6}, func(t *testing.T, b *bus.Bus) {
		s := newSleeper(t, b, "s", bus.StageConfig{Capacity: 16, Concurrency: 3, Blocking: true, Full: bus.Credit}, 5002*time.Microsecond)
		other := newSleeper(t, b, "other", bus.StageConfig{Capacity: 4, Concurrency: 9}, 4993*time.Microsecond)
		bustest.Start(t, b)
		saturate(other.Publish, 0)
		saturate(s.Publish, 0)
		var keyed atomic.Int32
		saturate(func(ctx context.Context, _ *bus.Envelope) error {
			keyed.Add(1)
			return s.Publish(ctx, &bus.Envelope{Key: "1"})
		}, 0)
		time.Sleep(2 * time.Second)
		before := keyed.Load()
		time.Sleep(500 * time.Millisecond)
		require.Greater(t, keyed.Load(), before+10)
	})
}
