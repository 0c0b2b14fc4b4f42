package bus_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/retry"
)

// withRetriesThatPause runs f on a stage of 64 places, 48 of which are those of one key whose retries pause.
// The envelopes are for publishers of other keys, more than the rest of the places.
func withRetriesThatPause(t *testing.T, c bus.StageConfig, f func(*testing.T, *bus.Stage, []bus.Envelope)) {
	t.Helper()
	bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
		var over atomic.Bool
		c.Capacity, c.Concurrency, c.Blocking, c.Retry = 64, 4, true, retry.Policy{MaxAttempts: 2}
		s := bustest.Stage(t, b, "s", c, func(ctx context.Context, e *bus.Envelope) error {
			if e.Key == "fails" && !over.Load() {
				return bus.RetryAfter(time.Minute)
			}
			return takesTime(10*time.Millisecond)(ctx, e)
		})
		bustest.Start(t, b)
		for range 48 {
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: "fails"}))
			synctest.Wait()
		}
		f(t, s, ofKeys(32))
		over.Store(true)
		time.Sleep(2 * time.Minute)
	})
}

func ofKeys(n int) []bus.Envelope {
	keyed := make([]bus.Envelope, n)
	for i := range keyed {
		keyed[i].Key = fmt.Sprint(i)
	}
	return keyed
}

func everyKeyGetsIn(t *testing.T, s *bus.Stage, keyed []bus.Envelope) {
	t.Helper()
	keepPublishing(t, s, keyed...)
	for key, n := range keepPublishing(t, s, keyed...) {
		assert.Greater(t, n, 2, "key %d; 12 is its share", key)
	}
}

var fixedPlaces = map[string]bus.StageConfig{
	"block":  {},
	"by key": {Order: bus.ByKey},
	"credit": {Full: bus.Credit, Credit: bus.CreditConfig{Window: 64}},
}

func TestAShardGetsPlacesAlthoughRetriesPauseThere(t *testing.T) {
	for name, c := range fixedPlaces {
		t.Run(name, func(t *testing.T) { withRetriesThatPause(t, c, everyKeyGetsIn) })
	}
}

func TestAKeyThatKeepsFailingLeavesPlacesToBusyShards(t *testing.T) {
	withRetriesThatPause(t, fixedPlaces["block"], func(t *testing.T, s *bus.Stage, keyed []bus.Envelope) {
		ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second)
		defer cancel()
		var last atomic.Int64
		var wg sync.WaitGroup
		began := time.Now()
		for i := range 2 * len(keyed) {
			wg.Go(func() {
				for s.Publish(ctx, &bus.Envelope{Key: fmt.Sprint(i)}) == nil {
					last.Store(int64(time.Since(began)))
				}
			})
		}
		synctest.Wait()
		for range 4 {
			keepPublishing(t, s, bus.Envelope{Key: "fails"}, bus.Envelope{Key: "fails"}, bus.Envelope{Key: "fails"})
		}
		wg.Wait()
		assert.Greater(t, time.Duration(last.Load()), 3900*time.Millisecond, "the last publish of another key")
	})
}

func TestAShardGetsPlacesAlthoughMuchWaitsThereForABranch(t *testing.T) {
	for _, name := range []string{"block", "credit"} {
		t.Run(name+", suspended", func(t *testing.T) { besideABranch(t, fixedPlaces[name], true) })
		t.Run(name+", slow", func(t *testing.T) { besideABranch(t, fixedPlaces[name], false) })
	}
}

func besideABranch(t *testing.T, c bus.StageConfig, suspended bool) {
	t.Helper()
	bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
		c.Capacity, c.Concurrency, c.Blocking = 64, 4, true
		s := bustest.Stage(t, b, "s", c, takesTime(10*time.Millisecond))
		branch := bustest.Stage(t, b, "branch", bus.StageConfig{Capacity: 1, Blocking: true}, takesTime(time.Second/2))
		bustest.Start(t, b)
		if suspended {
			branch.Suspend(bus.Hold{By: "test"})
			defer branch.Resume("test")
		}
		for range 48 {
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: "k", Slip: bus.Via("branch")}))
		}
		time.Sleep(time.Second)
		everyKeyGetsIn(t, s, ofKeys(32))
	})
}

func TestAShardGetsCreditsAlthoughConsumersHoldManyOfItsDeliveries(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
		c := fixedPlaces["credit"]
		c.Pull = true
		s := bustest.Stage(t, b, "s", c, nil)
		bustest.Start(t, b)
		for range 48 {
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: "k"}))
			l, err := s.Receive(t.Context())
			require.NoError(t, err)
			time.AfterFunc(time.Minute, func() { assert.NoError(t, l.Ack()) })
		}
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		var consumers sync.WaitGroup
		for range 4 {
			consumers.Go(func() {
				for l, err := s.Receive(ctx); err == nil; l, err = s.Receive(ctx) {
					time.Sleep(10 * time.Millisecond)
					assert.NoError(t, l.Ack())
				}
			})
		}
		everyKeyGetsIn(t, s, ofKeys(32))
		consumers.Wait()
	})
}
