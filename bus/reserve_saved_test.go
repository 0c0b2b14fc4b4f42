package bus_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// Half of the capacity is more than the delayed envelopes leave, and few hops come for it.
func TestSavedPlacesLeaveSomeToPublishers(t *testing.T) {
	for name, cfg := range map[string]bus.Config{"loop": {Shards: 1}, "permits to spare": {MaxHandlers: 100}} {
		t.Run(name, func(t *testing.T) {
			bustest.Run(t, cfg, func(t *testing.T, b *bus.Bus) {
				const n, capacity = 8000, 256
				first := bustest.Stage(t, b, "first", bus.StageConfig{}, countBriefly)
				next := bustest.Stage(t, b, "next", bus.StageConfig{Capacity: capacity}, countBriefly)
				bustest.Start(t, b)
				for range capacity * 6 / 10 {
					must(next.PublishAfter(t.Context(), time.Second, &bus.Envelope{}))
				}
				var published atomic.Int64
				ctx, cancel := context.WithCancel(t.Context())
				var publisher sync.WaitGroup
				defer publisher.Wait()
				defer cancel()
				publisher.Go(func() {
					for next.Publish(ctx, &bus.Envelope{Payload: &published}) == nil {
						time.Sleep(briefCall / 3)
					}
				})
				for i := range n {
					var e bus.Envelope
					if i%100 < 10 {
						e.Slip = bus.Via("next")
					}
					require.NoError(t, first.Publish(t.Context(), &e))
				}
				require.Greater(t, published.Load(), int64(n/2))
			})
		})
	}
}

// The last hops of a burst go one by one, or find free places, and so do not come for those that were saved.
func TestNoPlacesStaySavedForHopsThatHaveLeft(t *testing.T) {
	for name, cfg := range map[string]bus.Config{"unsharded": {}, "loop": {Shards: 1}, "permit": {MaxHandlers: 1}} {
		t.Run(name, func(t *testing.T) {
			bustest.Run(t, cfg, func(t *testing.T, b *bus.Bus) {
				const capacity = 32
				first := bustest.Stage(t, b, "first", bus.StageConfig{}, quickAck)
				next := bustest.Stage(t, b, "next", bus.StageConfig{Capacity: capacity, Full: bus.Reject}, countBriefly)
				bustest.Start(t, b)
				defer floodBriefly(t.Context(), next)()
				for burst := 1; burst <= 2*capacity; burst++ {
					var ended atomic.Int64
					e := bus.Envelope{Slip: bus.Via("next"), OnDone: func(bus.Result) { ended.Add(1) }}
					for range burst {
						require.NoError(t, first.TryPublish(&e))
					}
					for ended.Load() < int64(burst) {
						time.Sleep(briefCall)
					}
					synctest.Wait()
					for next.TryPublish(&bus.Envelope{}) == nil {
						synctest.Wait()
					}
					var st bus.StageStats
					next.ReadStats(&st)
					require.GreaterOrEqual(t, st.Depth, capacity, "refused after a burst of %d", burst)
				}
			})
		})
	}
}

// A publisher that waits gets its places under the lock, before the stage in front hears of them.
func TestABacklogOfHopsPassesPublishersThatWait(t *testing.T) {
	const backlog, call = 1000, 10 * time.Microsecond
	for _, full := range []bus.FullPolicy{bus.Block, bus.Credit} {
		onShards(t, fmt.Sprint(full), 0, func(t *testing.T, b *bus.Bus) {
			first := newSleeper(t, b, "first", bus.StageConfig{Capacity: backlog}, call/4)
			next := newSleeper(t, b, "next", bus.StageConfig{Capacity: 64, Full: full}, call)
			for range 100 {
				defer keepFull(t.Context(), next.Stage, &bus.Envelope{})()
			}
			time.Sleep(200 * call)
			var ended atomic.Int64
			for range backlog {
				require.NoError(t, first.TryPublish(&bus.Envelope{Slip: bus.Via("next"), OnDone: func(bus.Result) { ended.Add(1) }}))
			}
			time.Sleep(backlog * call)
			require.Greater(t, ended.Load(), int64(backlog/2))
		})
	}
}

// The stage in front has a long backlog, of which little goes to the next one.
func TestNoPlacesAreSavedForABacklogThatGoesElsewhere(t *testing.T) {
	const backlog, call = 3000, 10 * time.Microsecond
	for name, c := range map[string]struct{ window, handlers, acquire, hopsOf100 int }{
		"a credit for each handler": {8, 8, 1, 1},
		"runs of hops":              {8, 8, 1, 10},
		"a large Acquire":           {16, 1, 10, 10},
	} {
		onShards(t, name, 0, func(t *testing.T, b *bus.Bus) {
			first := newSleeper(t, b, "first", bus.StageConfig{Capacity: backlog, Concurrency: 1}, call)
			next := newSleeper(t, b, "next", bus.StageConfig{Concurrency: c.handlers, Full: bus.Credit, Credit: bus.CreditConfig{Window: c.window}}, call)
			published, stop := acquireAndPublish(t.Context(), next.Stage, c.acquire)
			defer stop()
			time.Sleep(500 * call)
			for i := range backlog {
				var e bus.Envelope
				if i%100 < c.hopsOf100 {
					e.Slip = bus.Via("next")
				}
				require.NoError(t, first.TryPublish(&e))
			}
			published.Store(0)
			time.Sleep(backlog * call)
			require.Greater(t, published.Load(), int64(c.handlers*backlog*2/3))
		})
	}
}

// The stage in front is told of room each time that the next one runs empty, but is in a claim of other work until that is full again.
func TestHopsEnterBesideAProducerThatAcquiresTheWholeWindow(t *testing.T) {
	const backlog, window, call = 6000, 16, 10 * time.Microsecond
	onShards(t, "none", 0, func(t *testing.T, b *bus.Bus) {
		first := newSleeper(t, b, "first", bus.StageConfig{Capacity: backlog}, call)
		next := newSleeper(t, b, "next", bus.StageConfig{Full: bus.Credit, Credit: bus.CreditConfig{Window: window}}, call)
		published, stop := acquireAndPublish(t.Context(), next.Stage, window)
		defer stop()
		time.Sleep(500 * call)
		var hopped atomic.Int64
		for i := range backlog {
			var e bus.Envelope
			if i%100 == 0 {
				e.Slip, e.OnDone = bus.Via("next"), func(bus.Result) { hopped.Add(1) }
			}
			require.NoError(t, first.TryPublish(&e))
		}
		published.Store(0)
		time.Sleep(backlog * call)
		require.Greater(t, hopped.Load(), int64(backlog/100*3/4))
		require.Greater(t, published.Load(), int64(backlog/2))
	})
}

// acquireAndPublish does so in lots of n without a pause, until stop is called.
func acquireAndPublish(ctx context.Context, s *bus.Stage, n int) (published *atomic.Int64, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	published = new(atomic.Int64)
	var publisher sync.WaitGroup
	publisher.Go(func() {
		p := s.Producer()
		defer p.Close()
		for p.Acquire(ctx, n) == nil {
			for i := 0; i < n && p.Publish(ctx, &bus.Envelope{}) == nil; i++ {
				published.Add(1)
			}
		}
	})
	return published, func() {
		cancel()
		publisher.Wait()
	}
}
