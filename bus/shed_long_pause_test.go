package bus_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/retry"
	"github.com/sedabus/seda/shedder"
)

// longPauses is an ordered stage with few keys, of which some are down and the others fail now and then.
type longPauses struct {
	retry       retry.Policy
	capacity    int
	burstFactor float64
}

// These are the two remedies that docs/overload.md gives under "Long retry pauses".
func TestHealthyKeysKeepTheirWorkThroughRetryPauses(t *testing.T) {
	const pause = 5 * time.Second
	for name, k := range map[string]longPauses{
		"a short first pause": {retry: retry.Policy{MaxAttempts: 9, Kind: retry.Exponential, Base: pause / 50, Cap: pause}},
		"a larger burst":      {retry: retry.Policy{MaxAttempts: 4, Kind: retry.Constant, Base: pause}, capacity: 4096, burstFactor: 200},
	} {
		for _, shards := range []int{0, 4} {
			t.Run(fmt.Sprint(name, ", ", shards, " shards"), func(t *testing.T) {
				bustest.Run(t, bus.Config{Shards: shards}, k.run)
			})
		}
	}
}

func (k longPauses) run(t *testing.T, b *bus.Bus) {
	const envelopes, keys, down, call, gap = 6000, 50, 5, 10 * time.Millisecond, 4 * time.Millisecond
	sh, err := shedder.New(shedder.Config{Name: "deliver", Adaptive: shedder.AdaptiveConfig{BurstFactor: k.burstFactor}})
	require.NoError(t, err)
	var over atomic.Bool
	s := bustest.Stage(t, b, "deliver", bus.StageConfig{
		Capacity: k.capacity, Concurrency: 8, Order: bus.ByKey, Blocking: true, Retry: k.retry, Shedder: sh,
	}, func(_ context.Context, e *bus.Envelope) error {
		time.Sleep(call)
		if (e.Key[0] == 'd' && !over.Load()) || (e.Payload == true && e.Attempt() == 1) {
			return assert.AnError
		}
		return nil
	})
	bustest.Start(t, b)

	var completed atomic.Int64
	count := func(r bus.Result) {
		if r.End == bus.Completed {
			completed.Add(1)
		}
	}
	rnd, healthy := rand.New(rand.NewPCG(1, 2)), 0
	for range envelopes {
		key := rnd.IntN(keys)
		e := &bus.Envelope{Key: fmt.Sprint("d", key), Payload: rnd.IntN(50) == 0}
		if key >= down {
			e.Key, e.OnDone = fmt.Sprint("h", key), count
			healthy++
		}
		_ = s.TryPublish(e) // a refusal is missing from those completed
		time.Sleep(time.Duration(rnd.ExpFloat64() * float64(gap)))
	}
	over.Store(true)
	bustest.Drain(t, b)
	require.Greater(t, float64(completed.Load())/float64(healthy), 0.995, "the part of the work of healthy keys that is done")
}
