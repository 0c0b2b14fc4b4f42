package bus_test

import (
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
)

// One key has left its shard with more places than the others have, and the stage stays full.
func TestPublishersThatWaitAreSpreadOverTheShards(t *testing.T) {
	const shards = 4
	onShards(t, "uneven places", shards, func(t *testing.T, b *bus.Bus) {
		s := newSleeper(t, b, "s", bus.StageConfig{Concurrency: shards, Capacity: 64, Blocking: true}, 10*time.Millisecond)
		for range 30 {
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: "one"}))
		}
		var wg sync.WaitGroup
		for range 400 {
			wg.Go(func() { assert.NoError(t, s.Publish(t.Context(), &bus.Envelope{})) })
			synctest.Wait()
		}
		var waiters []int
		for i := range shards {
			var st bus.StageStats
			s.ReadShard(i, &st)
			waiters = append(waiters, st.Waiters)
		}
		wg.Wait()
		assert.Less(t, slices.Max(waiters), slices.Min(waiters)*3/2, "%v", waiters)
	})
}
