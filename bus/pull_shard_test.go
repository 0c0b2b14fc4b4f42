package bus_test

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"strconv"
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

// MaxOutstanding holds over all shards, and nobody who waits for that is forgotten,
// although some give up.
func TestMaxOutstandingOverShards(t *testing.T) {
	const total = 1_000
	for _, most := range []int{1, 2, 3} {
		b := newBus(t, bus.Config{Shards: 4})
		s := addStage(t, b, "s", bus.StageConfig{Pull: true, MaxOutstanding: most, Capacity: total}, nil)
		require.NoError(t, b.Start())
		for i := range total {
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: fmt.Sprint(i % 50)}))
		}
		var got, out atomic.Int64
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var wg sync.WaitGroup
		for range 6 {
			wg.Go(func() {
				for i := 0; ctx.Err() == nil; i++ {
					short, stop := context.WithCancel(ctx)
					if i%7 == 0 {
						time.AfterFunc(10*time.Microsecond, stop)
					}
					l, err := s.Receive(short)
					stop()
					if err != nil {
						continue
					}
					if n := out.Add(1); n > int64(most) {
						t.Errorf("%d deliveries are out, and %d may be", n, most)
					}
					out.Add(-1)
					if err := l.Ack(); err != nil {
						t.Error(err)
					}
					if got.Add(1) == total {
						cancel()
					}
				}
			})
		}
		wg.Wait()
		finish(t, b)
	}
}

// What hops to a stage that is used for pulling waits there for its consumers.
func TestPullHopsOnAShard(t *testing.T) {
	const total = 200
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, bus.Config{Shards: 1})
		s := addStage(t, b, "s", bus.StageConfig{}, ack)
		last := addStage(t, b, "last", bus.StageConfig{Pull: true}, nil)
		require.NoError(t, b.Start())
		p := s.Producer()
		for range total {
			require.NoError(t, p.Publish(t.Context(), &bus.Envelope{Slip: bus.Via("last")}))
		}
		p.Close()
		for range total {
			l, err := last.Receive(t.Context())
			require.NoError(t, err)
			require.NoError(t, l.Ack())
		}
		require.EqualValues(t, total, finish(t, b).Stats.Completed)
	})
}

// A consumer that is held back by MaxOutstanding looks in vain between two deliveries. The
// shards take turns all the same, also beside some that have nothing.
func TestPullShardsTakeTurnsAtMaxOutstanding(t *testing.T) {
	const each = 20
	for _, c := range []struct{ shards, producers int }{{2, 2}, {4, 4}, {4, 2}} {
		synctest.Test(t, func(t *testing.T) {
			b := newBus(t, bus.Config{Shards: c.shards})
			s := addStage(t, b, "s", bus.StageConfig{Pull: true, MaxOutstanding: 1}, nil)
			require.NoError(t, b.Start())
			for i := range c.producers {
				p := s.Producer()
				for range each {
					require.NoError(t, p.Publish(t.Context(), &bus.Envelope{Payload: i}))
				}
			}
			got, lead := make([]int, c.producers), 0
			for range each * c.producers {
				l, err := s.Receive(t.Context())
				require.NoError(t, err)
				from, _ := l.Envelope().Payload.(int)
				got[from]++
				lead = max(lead, slices.Max(got)-slices.Min(got))
				time.AfterFunc(time.Millisecond, func() { _ = l.Ack() })
			}
			require.Equal(t, 1, lead, "%+v", c)
			finish(t, b)
		})
	}
}

// Each consumer publishes one before it takes one, so there is one whenever it looks.
func TestTryReceiveFindsSomethingInShardsThatAreNeverEmpty(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(4))
	each := 50_000
	if underRace {
		each = 2_000
	}
	b := newBus(t, bus.Config{Shards: 4})
	s := addStage(t, b, "s", bus.StageConfig{Pull: true}, nil)
	require.NoError(t, b.Start())
	var missed atomic.Int64
	var all sync.WaitGroup
	for c := range 2 {
		all.Go(func() {
			for i := range each {
				assert.NoError(t, s.TryPublish(&bus.Envelope{Key: strconv.Itoa(c + i%64)}))
				l, err := s.TryReceive()
				if err != nil {
					missed.Add(1)
					l = must(s.Receive(t.Context()))
				}
				assert.NoError(t, l.Ack())
			}
		})
	}
	all.Wait()
	require.Zero(t, missed.Load())
	require.EqualValues(t, 2*each, finish(t, b).Stats.Completed)
}

func TestNothingIsReceivedFromShardsThatPush(t *testing.T) {
	onShards(t, "sharded", 2, func(t *testing.T, b *bus.Bus) {
		for name, c := range map[string]bus.StageConfig{"plain": {}, "shedding": {Shedder: shell(t, &asked{})}} {
			s := bustest.Stage(t, b, name, c, ack)
			_, err := s.Receive(t.Context())
			require.ErrorIs(t, err, bus.ErrInvalid, name)
			_, err = s.TryReceive()
			require.ErrorIs(t, err, bus.ErrInvalid, name)
		}
	})
}
