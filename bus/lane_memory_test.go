package bus_test

import (
	"runtime"
	"strconv"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/internal/memtest"
)

// A producer of many keys has a lane to each shard, and there a chunk: 16 KiB if it is a large one.
func TestLanesWithFewPlacesTakeLittleMemory(t *testing.T) {
	const producers, shards = 40, 16
	onShards(t, "quick handlers", shards, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Batch: 64}, ack)
		before, all := memtest.Live(), make([]*bus.Producer, producers)
		for i := range all {
			all[i] = s.Producer()
			for key := range 100 {
				require.NoError(t, all[i].Publish(t.Context(), &bus.Envelope{Key: strconv.Itoa(key)}))
			}
			synctest.Wait()
		}
		require.Less(t, (memtest.Live()-before)/(producers*shards), int64(10<<10))
		runtime.KeepAlive(all)
	})
}
