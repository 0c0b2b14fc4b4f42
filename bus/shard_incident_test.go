package bus_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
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

// The bound of a stage that has got slow is so short that most shards have nothing of the low class.
func TestAHighClassPushesOutOnOtherShards(t *testing.T) {
	for _, shards := range []int{0, 4} {
		t.Run(fmt.Sprint(shards, " shards"), func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: shards, NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
				var slow atomic.Bool
				c := twoClasses(bus.StageConfig{Concurrency: 4, Blocking: true})
				s := bustest.Stage(t, b, "s", c, func(context.Context, *bus.Envelope) error {
					if slow.Load() {
						time.Sleep(90 * time.Millisecond)
					}
					time.Sleep(10 * time.Millisecond)
					return nil
				})
				bustest.Start(t, b)
				refused := 0
				for i := range 2000 {
					slow.Store(i >= 600)
					if i%20 != 0 {
						_ = s.TryPublish(keyIn("", "low", nil)) // or it is shed
					} else if s.TryPublish(keyIn("", "high", nil)) != nil {
						refused++
					}
					time.Sleep(3571 * time.Microsecond)
				}
				assert.LessOrEqual(t, refused, 2, "of 70")
			})
		})
	}
}
