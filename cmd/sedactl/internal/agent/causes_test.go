package agent

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// No more arrives than gets done, however much is wanted, and nothing is refused.
func TestSendersThatWaitForRoomGetHandlers(t *testing.T) {
	t.Parallel()
	for name, full := range map[string]bus.FullPolicy{"block": bus.Block, "credit": bus.Credit} {
		inBothModes(t, name, func(t *testing.T, shards int) {
			p := newPlantOn(t, shards, 1, busyFor(0))
			s := bustest.Stage(t, p.bus, "store", bus.StageConfig{Concurrency: 2, Capacity: 10, Full: full, Blocking: true}, sleeping(service))
			ctx, cancel := context.WithCancel(t.Context())
			var source sync.WaitGroup
			defer source.Wait()
			defer cancel()
			source.Go(func() {
				for err := error(nil); err == nil; {
					err = s.Publish(ctx, &bus.Envelope{})
				}
				assert.Error(t, ctx.Err())
			})
			p.steer("store", Stage{OfferedLoad: .8, Max: 6}, 2*time.Minute, time.Second, func() {})
			assert.Equal(t, 6, s.Config().Concurrency, "%+v", p.events)
		})
	}
}

// The wait is too long with any number of handlers. Some looks come when the key is through, and name no cause.
func TestAKeyThatIsHotAtTimesGetsNoHandlers(t *testing.T) {
	t.Parallel()
	inBothModes(t, "a hot key", func(t *testing.T, shards int) {
		p := newPlantOn(t, shards, 1, busyFor(0))
		s := bustest.Stage(t, p.bus, "keyed", bus.StageConfig{Concurrency: 8, Order: bus.ByKey, Blocking: true}, sleeping(service))
		p.steer("keyed", Stage{Wait: Duration{service / 4}, Max: 64}, 3*time.Minute, 7*time.Second, func() {
			for range 5 {
				assert.NoError(t, s.TryPublish(&bus.Envelope{Key: "hot"}))
			}
		})
		assert.LessOrEqual(t, s.Config().Concurrency, 9, "%v", p.changes())
	})
}
