package bus_test

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

func TestWorkWithoutAKeyDoesNotWaitForKeysBesideIt(t *testing.T) {
	const service = 5 * time.Microsecond
	for _, shards := range []int{0, 4} {
		onShards(t, strconv.Itoa(shards), shards, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: 64, Concurrency: 20, Blocking: true}, takesTime(service))
			keyless := s.Producer() // all to one shard
			defer keyless.Close()
			require.NoError(t, keyless.TryPublish(&bus.Envelope{}))
			refused := 0
			for i := range 2000 { // work for half of the handlers
				for _, err := range []error{keyless.TryPublish(&bus.Envelope{}), s.TryPublish(&bus.Envelope{Key: strconv.Itoa(i)})} {
					if err != nil {
						refused++
					}
				}
				synctest.Sleep(service / 5)
			}
			assert.Zero(t, refused)
		})
	}
}
