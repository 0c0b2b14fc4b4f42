package bus_test

import (
	"context"
	"fmt"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/retry"
)

// A shard goes on with a chunk at the next stage at once. A handler that blocks
// there falsifies nothing about the stage before.
func TestABlockedNextStageFalsifiesNothing(t *testing.T) {
	const n = 200
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, bus.Config{Shards: 1})
		a := addStage(t, b, "a", bus.StageConfig{}, ack)
		block := make(chan struct{})
		next := addStage(t, b, "next", bus.StageConfig{}, func(context.Context, *bus.Envelope) error {
			<-block
			return nil
		})
		require.NoError(t, b.Start())
		for range n {
			require.NoError(t, a.Publish(t.Context(), &bus.Envelope{Slip: bus.Via("next")}))
		}
		synctest.Wait()
		var before, behind bus.StageStats
		a.ReadStats(&before)
		next.ReadStats(&behind)
		require.EqualValues(t, 1, behind.InFlight)
		require.Zero(t, before.InFlight)
		require.Equal(t, before.Hopped, behind.Entered)
		require.EqualValues(t, n, before.Depth+behind.Depth+behind.InFlight)
		require.Equal(t, behind.Entered-1, uint64(behind.Depth))
		close(block)
		require.EqualValues(t, n, finish(t, b).Stats.Completed)
	})
}

// Handlers that end their goroutine, or panic, lose nothing of what the shard had
// gone along with, at any stage.
func TestGoexitWhileGoingAlong(t *testing.T) {
	const n = 3_000
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, bus.Config{Shards: 1})
		calls := [3]int{}
		var stages []*bus.Stage
		for i, name := range []string{"a", "b", "c"} {
			stages = append(stages, addStage(t, b, name, bus.StageConfig{Retry: retry.Policy{MaxAttempts: 2}}, func(_ context.Context, e *bus.Envelope) error {
				calls[i]++
				switch {
				case e.Attempt() > 1 || calls[i]%7 != 0:
				case i%2 == 0:
					runtime.Goexit()
				default:
					panic("again")
				}
				return nil
			}))
		}
		require.NoError(t, b.Start())
		for i := range n {
			require.NoError(t, stages[0].Publish(t.Context(), &bus.Envelope{Payload: i, Slip: bus.Via("b", "c")}))
		}
		r := finish(t, b)
		require.EqualValues(t, n, r.Stats.Completed)
	})
}

// Work that handlers send round for ever leaves the others of its shard their turns.
func TestARingLeavesOthersTheirTurns(t *testing.T) {
	b := newBus(t, bus.Config{Shards: 1})
	done := make(chan struct{})
	round := func(to string) bus.Handler {
		return func(_ context.Context, e *bus.Envelope) error {
			select {
			case <-done:
			default:
				e.Push(to)
			}
			return nil
		}
	}
	ping := addStage(t, b, "ping", bus.StageConfig{}, round("pong"))
	addStage(t, b, "pong", bus.StageConfig{}, round("ping"))
	other := addStage(t, b, "other", bus.StageConfig{}, ack)
	require.NoError(t, b.Start())
	for range 100 {
		require.NoError(t, ping.Publish(t.Context(), &bus.Envelope{}))
	}
	for range 1_000 { // each waits for its turn
		_, err := other.Call(t.Context(), &bus.Envelope{})
		require.NoError(t, err)
	}
	close(done)
	require.EqualValues(t, 1_100, finish(t, b).Stats.Completed)
}

// A shard goes along with one envelope for so many hops only, whatever its slip says.
func TestALongSlipLeavesOthersTheirTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const stages = 100
		b := newBus(t, bus.Config{Shards: 1})
		hops, waited := 0, 0 // one shard: one at a time
		other := addStage(t, b, "other", bus.StageConfig{}, func(context.Context, *bus.Envelope) error {
			waited = hops
			return nil
		})
		var slip []string
		for i := range stages {
			slip = append(slip, fmt.Sprint("s", i))
			addStage(t, b, slip[i], bus.StageConfig{}, func(context.Context, *bus.Envelope) error {
				hops++
				return nil
			})
		}
		first := addStage(t, b, "first", bus.StageConfig{}, func(ctx context.Context, e *bus.Envelope) error {
			for _, name := range slip {
				e.Push(name)
			}
			return other.Publish(ctx, &bus.Envelope{})
		})
		require.NoError(t, b.Start())
		require.NoError(t, first.Publish(t.Context(), &bus.Envelope{}))
		synctest.Wait()
		require.EqualValues(t, 2, finish(t, b).Stats.Completed)
		require.Equal(t, stages, hops)
		require.LessOrEqual(t, waited, 16)
	})
}

// A next stage that is Blocking is not called in the loop, which goes on meanwhile.
func TestAShardDoesNotGoAlongToABlockingStage(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 1}, func(t *testing.T, b *bus.Bus) {
		gate := bustest.NewGate()
		defer gate.Open()
		first := bustest.Stage(t, b, "first", bus.StageConfig{}, ack)
		bustest.Stage(t, b, "waits", bus.StageConfig{Blocking: true}, gate.Handler(nil))
		bustest.Start(t, b)
		require.NoError(t, first.Publish(t.Context(), &bus.Envelope{Slip: bus.Via("waits")}))
		synctest.Wait()
		require.Equal(t, 1, gate.Waiting())
		require.NoError(t, first.Publish(t.Context(), &bus.Envelope{}))
		time.Sleep(time.Second)
		require.EqualValues(t, 1, readStage(first).Completed)
		require.Zero(t, b.AppendShards(nil)[0].Stalls)
	})
}

// Under MaxHandlers a next stage needs a permit of its own: in that of the stage before, it
// would use up the share that is reserved for that one.
func TestAShardDoesNotGoAlongWithoutAPermit(t *testing.T) {
	const shards = 4
	bustest.Run(t, bus.Config{Shards: shards, MaxHandlers: 3}, func(t *testing.T, b *bus.Bus) {
		gate := bustest.NewGate()
		defer gate.Open()
		first := bustest.Stage(t, b, "first", bus.StageConfig{}, ack)
		bustest.Stage(t, b, "next", bus.StageConfig{}, gate.Handler(nil))
		bustest.Start(t, b)
		for i := range shards - 1 {
			require.NoError(t, first.Publish(t.Context(), &bus.Envelope{Key: keyOnShard(i, shards), Slip: bus.Via("next")}))
			time.Sleep(time.Millisecond)
		}
		require.Equal(t, 2, gate.Waiting())
		require.NoError(t, first.Publish(t.Context(), &bus.Envelope{Key: keyOnShard(shards-1, shards)}))
		synctest.Wait()
		require.EqualValues(t, 1, readStage(first).Completed)
	})
}
