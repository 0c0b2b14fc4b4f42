package bus_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

func TestAwaitRoomTellsOfRoomWithoutPublishing(t *testing.T) {
	for _, full := range []bus.FullPolicy{bus.Block, bus.Reject, bus.DropNewest} {
		bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
			gate := bustest.NewGate()
			s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: 2, Full: full}, gate.Handler(nil))
			bustest.Start(t, b)
			for range 3 {
				require.NoError(t, s.AwaitRoom(t.Context()))
				require.NoError(t, s.TryPublish(&bus.Envelope{}))
				synctest.Wait()
			}
			var told atomic.Int32
			for range 4 {
				go func() {
					if s.AwaitRoom(t.Context()) == nil {
						told.Add(1)
					}
				}()
				synctest.Wait()
			}
			require.Zero(t, told.Load())
			gate.Pass(1)
			synctest.Sleep(5 * time.Millisecond) // a stage of fast handlers tells with some delay
			require.EqualValues(t, 4, told.Load(), "all look again: it reserves nothing")
			require.NoError(t, s.TryPublish(&bus.Envelope{}))
			require.Error(t, s.TryPublish(&bus.Envelope{}))
			gate.Open()
		})
	}
}

func TestAwaitRoomEnds(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: 1, NoHandler: bus.NoHandlerHold}, nil)
		bustest.Start(t, b)
		require.NoError(t, s.TryPublish(&bus.Envelope{}))
		why := errors.New("enough")
		ctx, cancel := context.WithCancelCause(t.Context())
		ended := make(chan error, 2)
		go func() { ended <- s.AwaitRoom(ctx) }()
		synctest.Wait()
		cancel(why)
		require.ErrorIs(t, <-ended, context.Canceled)
		go func() { ended <- s.AwaitRoom(t.Context()) }()
		synctest.Wait()
		require.Error(t, b.Close())
		require.ErrorIs(t, <-ended, bus.ErrClosed)
		require.ErrorIs(t, s.AwaitRoom(t.Context()), bus.ErrClosed)
		require.ErrorIs(t, s.AwaitRoom(nil), bus.ErrInvalid) //nolint:staticcheck // what a nil context gets
	})
}

// Who is told of room reads its source, and would have nowhere to put what it has read.
func TestAwaitRoomTellsOfAPause(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		next := bustest.Stage(t, b, "next", bus.StageConfig{}, acknowledge)
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(ctx context.Context, _ *bus.Envelope) error {
			b.Pause(bus.Hold{})
			return next.AwaitRoom(ctx)
		})
		r, err := s.Call(t.Context(), &bus.Envelope{})
		require.NoError(t, err)
		require.NoError(t, r.Error(), "a pause is for those outside")
		require.ErrorIs(t, next.AwaitRoom(t.Context()), bus.ErrPaused)
		b.Resume("")
		require.NoError(t, next.AwaitRoom(t.Context()))
		requireRefusals(t, bustest.Drain(t, b).Stats.Refused, nil)
	})
}

func TestAwaitRoomFromInsideWaitsDuringADrain(t *testing.T) {
	for _, shards := range []int{0, 2} {
		for _, begins := range []time.Duration{0, 2 * time.Second} { // before the drain, and in it
			bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
				full := bustest.Stage(t, b, "full", bus.StageConfig{Capacity: 1, Full: bus.Reject, HopTimeout: time.Hour}, acknowledge)
				s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(ctx context.Context, _ *bus.Envelope) error {
					time.Sleep(begins)
					return errors.Join(full.AwaitRoom(ctx), full.Publish(ctx, &bus.Envelope{}))
				})
				full.Suspend(bus.Hold{For: time.Minute})
				bustest.Start(t, b)
				require.NoError(t, full.TryPublish(&bus.Envelope{}))
				require.NoError(t, s.TryPublish(&bus.Envelope{}))
				outside := make(chan error, 1)
				go func() { outside <- full.AwaitRoom(t.Context()) }()
				time.Sleep(time.Second)
				drained := make(chan bus.Report)
				go func() {
					r, _ := b.Shutdown(t.Context())
					drained <- r
				}()
				synctest.Wait()
				require.Len(t, outside, 1)
				require.ErrorIs(t, <-outside, bus.ErrClosed)
				require.EqualValues(t, 3, (<-drained).Stats.Completed)
			})
		}
	}
}

// countedWaits is a context that counts how often somebody begins to wait with it.
type countedWaits struct {
	context.Context

	n atomic.Int32
}

func (c *countedWaits) Done() <-chan struct{} {
	c.n.Add(1)
	return c.Context.Done()
}

func TestOnePlaceDoesNotWakeAllWhoAwaitRoom(t *testing.T) {
	const waiting = 200
	for _, shards := range []int{0, 4} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: 4, Concurrency: 1, Full: bus.Reject}, takesTime(10*time.Millisecond))
			bustest.Start(t, b)
			ctx := &countedWaits{Context: t.Context()}
			var wg sync.WaitGroup
			for range waiting {
				wg.Go(func() {
					for s.TryPublish(&bus.Envelope{}) != nil {
						assert.NoError(t, s.AwaitRoom(ctx))
					}
				})
			}
			wg.Wait()
			require.Less(t, int(ctx.n.Load()), 10*waiting, "waits on %d shards", shards)
		})
	}
}

// Parked hops have overdrawn one shard. Then room comes at the other one, all at once.
func TestRoomReachesAShardThatIsOverdrawn(t *testing.T) {
	const capacity, parked = 64, 56
	for name, shards := range map[string]int{"none": 0, "two": 2} {
		onShards(t, name, shards, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{Pull: true, Capacity: capacity}, nil)
			newSleeper(t, b, "next", bus.StageConfig{Capacity: 1, HopTimeout: time.Hour}, 100*time.Millisecond)
			here, there := s.Producer(), s.Producer()
			receive := func(most int) []*bus.Lease {
				all := make([]*bus.Lease, most)
				n, err := s.ReceiveBatch(t.Context(), all)
				require.NoError(t, err)
				return all[:n]
			}
			ackAll := func(all []*bus.Lease) {
				for _, l := range all {
					require.NoError(t, l.Ack())
				}
			}
			for range parked {
				require.NoError(t, here.Publish(t.Context(), &bus.Envelope{Slip: bus.Via("next")}))
			}
			first := receive(parked)
			for range capacity / 2 {
				require.NoError(t, there.Publish(t.Context(), &bus.Envelope{}))
			}
			ackAll(first)
			told := make(chan error, 2) // one waits at each shard
			for range cap(told) {
				go func() { told <- s.AwaitRoom(t.Context()) }()
			}
			synctest.Wait()
			second := receive(capacity / 2)
			time.Sleep(50 * time.Millisecond)
			assert.Len(t, told, cap(told))
			ackAll(second)
		})
	}
}
