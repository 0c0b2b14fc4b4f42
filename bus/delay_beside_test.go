package bus_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// besideLater is a stage of eight handlers that take 10 ms each.
func besideLater(t *testing.T, b *bus.Bus, name string, full bus.FullPolicy) *bus.Stage {
	t.Helper()
	return bustest.Stage(t, b, name, bus.StageConfig{Full: full, Concurrency: 8, Blocking: true}, takesTime(10*time.Millisecond))
}

func takesTime(d time.Duration) bus.Handler {
	return func(context.Context, *bus.Envelope) error {
		time.Sleep(d)
		return nil
	}
}

// putOff publishes n envelopes of that many keys, which are due when the test has seen what it wants.
func putOff(t *testing.T, s *bus.Stage, n, keys int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	for i := range n {
		id, err := s.PublishAfter(ctx, time.Hour, &bus.Envelope{Key: fmt.Sprint(i % keys)})
		require.NoError(t, err, "publish %d for later", i)
		time.AfterFunc(time.Minute, func() { s.CancelDelayed(id) })
	}
}

// keepPublishing lets a goroutine for each envelope publish it for a second, and returns how often each has.
func keepPublishing(t *testing.T, s *bus.Stage, envelopes ...bus.Envelope) []int {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	got := make([]int, len(envelopes))
	var wg sync.WaitGroup
	for i, e := range envelopes {
		wg.Go(func() {
			for next := e; s.Publish(ctx, &next) == nil; next = e {
				got[i]++
			}
		})
	}
	wg.Wait()
	return got
}

func TestAShardGetsPlacesAlthoughPublishesForLaterWaitThere(t *testing.T) {
	for _, full := range []bus.FullPolicy{bus.Block, bus.Credit} {
		t.Run(full.String(), func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
				s := besideLater(t, b, "s", full)
				bustest.Start(t, b)
				putOff(t, s, 990, 1)
				keyed := make([]bus.Envelope, 32)
				for i := range keyed {
					keyed[i].Key = fmt.Sprint(i)
				}
				keepPublishing(t, s, keyed...)
				for key, n := range keepPublishing(t, s, keyed...) {
					assert.Greater(t, n, 5, "key %d; 25 is its share", key)
				}
				time.Sleep(time.Minute)
			})
		})
	}
}
