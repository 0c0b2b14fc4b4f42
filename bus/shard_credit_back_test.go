package bus_test

import (
	"cmp"
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// besideCrowd calls honest while n goroutines call round again and again, at a stage with that window. Their context ends after a second.
func besideCrowd(t *testing.T, shards, window, n int, round, honest func(context.Context, *bus.Stage)) {
	t.Helper()
	bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", credit(window), func(context.Context, *bus.Envelope) error { return nil })
		bustest.Start(t, b)
		var wg sync.WaitGroup
		defer wg.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		for i := range n {
			wg.Go(func() {
				time.Sleep(time.Duration(i) * time.Millisecond / time.Duration(n))
				for ctx.Err() == nil {
					round(ctx, s)
				}
			})
		}
		time.Sleep(5 * time.Millisecond)
		honest(ctx, s)
	})
}

// Each connection has a producer, which takes a credit if there is one and is closed without a publish.
func TestCreditsOfClosedProducersComeTogetherForAnAcquire(t *testing.T) {
	for _, shards := range []int{0, 2, 8} {
		var err error
		besideCrowd(t, shards, 8, 24, func(_ context.Context, s *bus.Stage) {
			p := s.Producer()
			defer p.Close()
			_ = p.TryAcquire(1)
			time.Sleep(time.Millisecond)
		}, func(ctx context.Context, s *bus.Stage) {
			p := s.Producer()
			defer p.Close()
			err = p.Acquire(ctx, 6)
		})
		require.NoError(t, err, "%d shards", shards)
	}
}

// Receivers wait a short while for over half of the window, and try again. Those of one shard must not have it for good.
func TestAcquiresThatGiveUpLeaveNoShardWithoutCredits(t *testing.T) {
	const window, lot = 15, 8
	for _, shards := range []int{0, 2, 8} {
		var err error
		besideCrowd(t, shards, window, 8, func(ctx context.Context, s *bus.Stage) {
			p := s.Producer()
			defer p.Close()
			for ctx.Err() == nil {
				try, cancel := context.WithTimeout(ctx, 1700*time.Microsecond)
				if p.Acquire(try, lot) == nil {
					time.Sleep(time.Millisecond)
					p.Return(lot)
				}
				cancel()
			}
		}, func(ctx context.Context, s *bus.Stage) {
			for range max(1, shards) { // one at each
				p := s.Producer()
				for range 8 {
					err = cmp.Or(err, p.Publish(ctx, &bus.Envelope{}))
				}
				p.Close()
			}
		})
		require.NoError(t, err, "%d shards", shards)
	}
}

// A receiver keeps its credit while its source is silent. Those who acquire on its shard do not wait for that one.
func TestACreditInHandDoesNotHoldUpTheAcquiresOfItsShard(t *testing.T) {
	const window, lot = 16, 8
	for _, shards := range []int{0, 2, 8} {
		var err error
		besideCrowd(t, shards, window, 8, func(ctx context.Context, s *bus.Stage) {
			p := s.Producer()
			defer p.Close()
			for p.Acquire(ctx, lot) == nil {
				time.Sleep(time.Millisecond)
				p.Return(lot)
			}
		}, func(ctx context.Context, s *bus.Stage) {
			p := s.Producer()
			defer p.Close()
			err = p.Acquire(ctx, 1)
			for range 5 {
				err = cmp.Or(err, p.Acquire(ctx, lot))
				p.Return(lot)
			}
		})
		require.NoError(t, err, "%d shards", shards)
	}
}

// A slow key has most of the window, and a receiver gives up each time before its credits have come together.
// These are not all to go to that key, or each turn would drain the other shards.
func TestWhatAnAcquireGivesUpDoesNotAllGoToASlowKey(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
		c := credit(32)
		c.Concurrency, c.Blocking = 8, true
		s := bustest.Stage(t, b, "s", c, func(_ context.Context, e *bus.Envelope) error {
			time.Sleep(time.Millisecond + time.Duration(e.ID()%7)*10*time.Microsecond)
			return nil
		})
		bustest.Start(t, b)
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		defer cancel()
		var wg sync.WaitGroup
		var published [2]int
		for i, key := range []string{"k2", ""} {
			p := s.Producer()
			wg.Go(func() {
				defer p.Close()
				for p.Publish(ctx, &bus.Envelope{Key: key}) == nil {
					published[i]++
				}
			})
			synctest.Wait()
		}
		p := s.Producer()
		defer p.Close()
		for ctx.Err() == nil {
			try, cancel := context.WithTimeout(ctx, 700*time.Microsecond)
			if p.Acquire(try, 8) == nil {
				p.Return(8)
			}
			cancel()
		}
		wg.Wait()
		require.Greater(t, published[1], published[0]/3)
	})
}
