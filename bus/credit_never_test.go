package bus_test

import (
	"context"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
)

// Who waits for more credits than there can be any more is told so, and holds up nobody
// behind.
func TestAcquireThatCannotBeMetAnyMore(t *testing.T) {
	for _, shards := range []int{0, 1, 3, 8} {
		t.Run(strconv.Itoa(shards), func(t *testing.T) { acquireInVain(t, shards) })
	}
}

func acquireInVain(t *testing.T, shards int) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, bus.Config{Shards: shards})
		s := addStage(t, b, "s", bus.StageConfig{Capacity: 100, Full: bus.Credit}, ack)
		require.NoError(t, b.Start())
		first, large, small := s.Producer(), s.Producer(), s.Producer()
		require.NoError(t, first.Acquire(t.Context(), 60))
		var largeErr, smallErr error
		var ended atomic.Int32
		go func() { largeErr = large.Acquire(t.Context(), 50); ended.Add(1) }()
		synctest.Wait()
		require.Zero(t, ended.Load())
		go func() { smallErr = small.Publish(t.Context(), &bus.Envelope{}); ended.Add(1) }()
		synctest.Wait() // behind the other one, unless it has another shard
		require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Capacity = 10 }))
		synctest.Sleep(time.Hour) // the first one's credits have lapsed long ago
		require.EqualValues(t, 2, ended.Load())
		require.ErrorIs(t, largeErr, bus.ErrNoCredit)
		require.NoError(t, smallErr)
		require.EqualValues(t, 1, finish(t, b).Stats.Completed)
	})
}

// An adaptive window that has grown for an Acquire is not left to others if that ends without its credits.
func TestWindowOfAnAcquireEndsWithIt(t *testing.T) {
	for name, end := range map[string]func(*bus.Bus, *bus.Stage, *bus.Producer, context.CancelFunc){
		"context": func(_ *bus.Bus, _ *bus.Stage, _ *bus.Producer, cancel context.CancelFunc) { cancel() },
		"close":   func(_ *bus.Bus, _ *bus.Stage, p *bus.Producer, _ context.CancelFunc) { p.Close() },
		"pause": func(b *bus.Bus, _ *bus.Stage, _ *bus.Producer, _ context.CancelFunc) {
			b.Pause(bus.Hold{By: "test"})
			b.Resume("test")
		},
		"capacity": func(_ *bus.Bus, s *bus.Stage, _ *bus.Producer, _ context.CancelFunc) {
			_ = s.Tune(func(c *bus.StageConfig) { c.Capacity = 999 })
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newBus(t, bus.Config{})
				hung := make(chan struct{})
				s := addStage(t, b, "s", credit(0), func(context.Context, *bus.Envelope) error { <-hung; return nil })
				require.NoError(t, b.Start())
				require.NoError(t, s.TryPublish(&bus.Envelope{}))
				usual := checkCredit(t, s).Window
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				p, got := s.Producer(), make(chan error, 1)
				go func() { got <- p.Acquire(ctx, 1000) }()
				synctest.Wait()
				end(b, s, p, cancel)
				err, in := <-got, 1
				for s.TryPublish(&bus.Envelope{}) == nil {
					in++
				}
				close(hung)
				finish(t, b)
				require.Error(t, err)
				require.Equal(t, usual, in)
			})
		})
	}
}

// It is not advised to wait for what cannot come.
func TestAcquireIsToldThatItCannotBeMet(t *testing.T) {
	for _, shards := range []int{0, 2} {
		for _, change := range []func(*bus.StageConfig){
			func(c *bus.StageConfig) { c.Credit.Window = 4 },
			func(c *bus.StageConfig) { c.Full = bus.Block },
		} {
			synctest.Test(t, func(t *testing.T) {
				b := newBus(t, bus.Config{Shards: shards})
				s := addStage(t, b, "s", credit(8), ack)
				require.NoError(t, b.Start())
				s.Suspend(bus.Hold{By: "test"})
				got := make(chan error, 1)
				go func() { got <- s.Producer().Acquire(t.Context(), 6) }()
				synctest.Wait()
				require.NoError(t, s.Tune(change))
				err := <-got
				require.ErrorIs(t, err, bus.ErrNoCredit)
				require.ErrorContains(t, err, "no longer grant the 6 credits")
				require.NotContains(t, err.Error(), "are out")
				finish(t, b)
			})
		}
	}
}

// Blocked does not take the producer for another one, nor free credits for ones that are out.
func TestBlockedSaysWhoHasTheCredits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, bus.Config{})
		c := credit(8)
		c.Credit.HopReserve = 2
		s := addStage(t, b, "s", c, ack)
		require.NoError(t, b.Start())
		holder, p, q := s.Producer(), s.Producer(), s.Producer()
		require.NoError(t, holder.Acquire(t.Context(), 6))
		require.Contains(t, p.Blocked().Why, "left to hops")
		holder.Return(1)
		got := make(chan error, 1)
		go func() { got <- p.Acquire(t.Context(), 3) }()
		synctest.Wait()
		require.Contains(t, p.Blocked().Why, "it waits for 3")
		require.Contains(t, q.Blocked().Why, "1 others wait")
		holder.Close()
		require.NoError(t, <-got)
		finish(t, b)
	})
}
