package bus_test

import (
	"context"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// floodWithKeys has eight producers publish n envelopes in all, with keys from 0 to keys-1, and waits for their ends.
func floodWithKeys(t *testing.T, b *bus.Bus, s *bus.Stage, n, keys int) {
	t.Helper()
	const producers = 8
	var wg sync.WaitGroup
	for i := range producers {
		wg.Go(func() {
			p, rnd := s.Producer(), rand.New(rand.NewPCG(1, uint64(i)))
			defer p.Close()
			for range n / producers {
				assert.NoError(t, p.Publish(t.Context(), &bus.Envelope{Key: strconv.Itoa(rnd.IntN(keys))}))
			}
		})
	}
	wg.Wait()
	time.Sleep(time.Second)
	assert.Zero(t, bustest.RequireBalanced(t, b).Pending)
}

// A claim is no larger than the places of its part, and costs as much as tens of these envelopes.
func TestPlacesFollowTheWorkOfKeys(t *testing.T) {
	const shards, share, many, looks = 32, 16, 10_000, 8
	for _, order := range []bus.Order{bus.Unordered, bus.ByKey} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			bustest.Start(t, b)
			s := bustest.Stage(t, b, "s", bus.StageConfig{Order: order, Capacity: shards * share}, func(context.Context, *bus.Envelope) error {
				time.Sleep(40 * time.Nanosecond)
				return nil
			})
			floodWithKeys(t, b, s, 1200*shards, many)
			missing := 0
			for range looks {
				floodWithKeys(t, b, s, 50*shards, many)
				for _, n := range s.Places() {
					missing += max(0, share-n)
				}
			}
			assert.Less(t, missing/looks, shards*share/8, "%v: places that parts with equal work lack of their shares", order)

			floodWithKeys(t, b, s, 8000, 1)
			assert.GreaterOrEqual(t, slices.Max(s.Places()), 3*share, "%v: places of the part with all the work", order)
		})
	}
}
