package shard_test

import (
	"context"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/shard"
)

// With slow handlers half a lane takes minutes, and a place a second.
func TestAProducerGetsThePlaceThatASlowHandlerHasFreed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var got ledger
		rt := start(t, shard.Config[item]{Shards: 1, Lane: 64, Handle: func(_ *shard.Shard[item], it *item) {
			time.Sleep(time.Second)
			got.saw(it)
		}})
		p := rt.Producer()
		const n = 100
		var err error
		for seq := 0; seq < n && err == nil; seq++ {
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
			if seq%2 == 0 {
				err = p.Push(ctx, 1, item{seq: seq})
			} else {
				_, err = p.PushBatch(ctx, 1, []item{{seq: seq}})
			}
			cancel()
		}
		closeAll(t, rt)
		require.NoError(t, err)
		got.check(t, n)
	})
}

// A loop lets go of an empty lane while its producer pushes once more, and closes. That is a matter
// of two instructions, and found where goroutines are held up at atomic operations.
func TestTheLastPushOfAProducerIsNotForgottenWithItsLane(t *testing.T) {
	const producers, rounds = 16, 800
	synctest.Test(t, func(t *testing.T) {
		for round := range rounds {
			var handled atomic.Int64
			rt := start(t, shard.Config[item]{Shards: 1, Handle: func(*shard.Shard[item], *item) { handled.Add(1) }})
			var wg sync.WaitGroup
			for i := range producers {
				wg.Go(func() {
					p := rt.Producer()
					defer p.Close()
					assert.NoError(t, p.Push(t.Context(), 1, item{}))
					for range i * (1 + round%4) {
						runtime.Gosched()
					}
					assert.NoError(t, p.Push(t.Context(), 1, item{}))
				})
			}
			wg.Wait()
			require.NoError(t, rt.Resize(t.Context(), 2))
			closeAll(t, rt)
			require.EqualValues(t, 2*producers, handled.Load())
		}
	})
}

// On the real scheduler a lane is sealed while a batch is copied into it.
func TestBatchesKeepTheirOrderBesideResizes(t *testing.T) {
	const producers, resizes = 2, 100
	var got ledger
	rt := start(t, shard.Config[item]{Shards: 2, Lane: 1 << 10, Handle: func(_ *shard.Shard[item], it *item) { got.saw(it) }})
	var over atomic.Bool
	var pushed atomic.Int64
	var all sync.WaitGroup
	for key := range producers {
		all.Go(func() {
			p, batch := rt.Producer(), make([]item, 300)
			defer p.Close()
			for seq := 0; !over.Load(); seq += len(batch) {
				for i := range batch {
					batch[i] = item{key: key, seq: seq + i}
				}
				n, err := p.PushBatch(t.Context(), hashOf(key), batch)
				assert.NoError(t, err)
				pushed.Add(int64(n))
			}
		})
	}
	for i := range resizes {
		assert.NoError(t, rt.Resize(t.Context(), 1+i%3))
	}
	over.Store(true)
	all.Wait()
	closeAll(t, rt)
	got.check(t, int(pushed.Load()))
}

func TestAProducerAcceptsNothingAfterAnEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rt := start(t, shard.Config[int]{Shards: 1, Handle: func(*shard.Shard[int], *int) { t.Error("handled") }})
		refuses := func(ctx context.Context, p *shard.Producer[int], want error) {
			require.ErrorIs(t, p.Push(ctx, 0, 1), want)
			n, err := p.PushBatch(ctx, 0, []int{1, 2})
			require.ErrorIs(t, err, want)
			require.Zero(t, n)
		}
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		open, closed := rt.Producer(), rt.Producer()
		refuses(ended, open, context.Canceled)
		closed.Close()
		refuses(t.Context(), closed, shard.ErrClosed)
		closeAll(t, rt)
		refuses(t.Context(), open, shard.ErrClosed)
	})
}

// copyOf copies by value where go vet does not see it.
func copyOf[T any](p *T) *T {
	c := *p
	return &c
}

// The lanes of a closed producer are forgotten, so that a Resize would not take along what a copy pushes there.
func TestClosingACopyOfAProducerLosesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n = 10
		var handled atomic.Int64
		rt := start(t, shard.Config[int]{Shards: 1, Handle: func(*shard.Shard[int], *int) {
			time.Sleep(time.Second)
			handled.Add(1)
		}})
		p := rt.Producer()
		require.NoError(t, p.TryPush(1, 0))
		copyOf(p).Close()
		time.Sleep(time.Minute)
		for range n {
			require.NoError(t, p.TryPush(1, 0))
		}
		require.NoError(t, rt.Resize(t.Context(), 2))
		closeAll(t, rt)
		require.EqualValues(t, 1+n, handled.Load())
	})
}

// Fast handlers wake a producer only for half of its lane, which one that blocks may never reach.
func TestAWaitingPushGetsTheRoomThatWasMadeBeforeAHandlerBlocked(t *testing.T) {
	const lane = 256
	for _, after := range []time.Duration{0, 1500 * time.Microsecond} { // before and after the wait has become long
		synctest.Test(t, func(t *testing.T) {
			begin, hold := make(chan struct{}), make(chan struct{})
			rt := start(t, shard.Config[chan struct{}]{Shards: 1, Lane: lane, Handle: func(_ *shard.Shard[chan struct{}], until *chan struct{}) {
				if *until != nil {
					<-*until
				}
			}})
			p := rt.Producer()
			for range 4 { // runs become long
				_, err := p.PushBatch(t.Context(), 1, make([]chan struct{}, lane))
				require.NoError(t, err)
				synctest.Wait()
			}
			items := make([]chan struct{}, lane)
			items[0], items[100] = begin, hold
			_, err := p.PushBatch(t.Context(), 1, items)
			require.NoError(t, err)
			go func() {
				synctest.Wait()
				time.Sleep(after)
				close(begin)
			}()
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			assert.NoError(t, p.Push(ctx, 1, nil))
			close(hold)
			closeAll(t, rt)
		})
	}
}
