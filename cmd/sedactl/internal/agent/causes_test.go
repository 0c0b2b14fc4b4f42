package agent

import (
	"context"
	"net/http"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// keepFull publishes to s as fast as it has room, until stop is called.
func keepFull(t *testing.T, s *bus.Stage) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var source sync.WaitGroup
	source.Go(func() {
		for err := error(nil); err == nil; {
			err = s.Publish(ctx, &bus.Envelope{})
		}
		assert.Error(t, ctx.Err())
	})
	return func() {
		cancel()
		source.Wait()
	}
}

// No more arrives than gets done, however much is wanted, and nothing is refused.
func TestSendersThatWaitForRoomGetHandlers(t *testing.T) {
	t.Parallel()
	for name, full := range map[string]bus.FullPolicy{"block": bus.Block, "credit": bus.Credit} {
		inBothModes(t, name, func(t *testing.T, shards int) {
			p := newPlantOn(t, shards, 1, busyFor(0))
			s := bustest.Stage(t, p.bus, "store", bus.StageConfig{Concurrency: 2, Capacity: 10, Full: full, Blocking: true}, sleeping(service))
			defer keepFull(t, s)()
			p.steer("store", Stage{OfferedLoad: .8, Max: 6}, 2*time.Minute, time.Second, func() {})
			assert.Equal(t, 6, s.Config().Concurrency, "%+v", p.events)
		})
	}
}

// So short a queue does not show that more has come than was done.
func TestHandlersForWaitingSendersAreTakenBackBeforeAPool(t *testing.T) {
	t.Parallel()
	inBothModes(t, "a pool", func(t *testing.T, shards int) {
		const connections = 4
		p, pool := newPlantOn(t, shards, 1, busyFor(0)), make(chan struct{}, connections)
		c := bus.StageConfig{Concurrency: connections, Capacity: 1, Full: bus.Block, Blocking: true}
		s := bustest.Stage(t, p.bus, "store", c, func(ctx context.Context, _ *bus.Envelope) error {
			pool <- struct{}{}
			defer func() { <-pool }()
			return busyFor(267 * time.Millisecond)(ctx)
		})
		defer keepFull(t, s)()
		p.steer("store", Stage{OfferedLoad: .9, Max: 64}, 3*time.Minute, time.Second, func() {})
		assert.Equal(t, connections, s.Config().Concurrency, "%v", p.changes())
	})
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

// The new program has little to do at first. That fewer would do has been seen for seconds only.
func TestDownAfterBeginsAnewWithTheProgram(t *testing.T) {
	t.Parallel()
	for length, lowers := range map[time.Duration]bool{140 * time.Second: false, 170 * time.Second: true} {
		synctest.Test(t, func(t *testing.T) {
			p, again, begin := newPlant(t, 16, busyFor(service)), newPlant(t, 16, busyFor(service)), time.Now()
			p.handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				switch d := time.Since(begin); {
				case d < 20*time.Second:
					p.api.ServeHTTP(w, r)
				case d < 90*time.Second:
					w.WriteHeader(http.StatusBadGateway)
				default:
					again.api.ServeHTTP(w, r)
				}
			})
			p.steer("work", targets["offered load"], length, time.Second, func() {
				to := p.stage
				if time.Since(begin) > 90*time.Second {
					to = again.stage
				}
				assert.NoError(t, to.TryPublish(&bus.Envelope{}))
			})
			assert.Equal(t, lowers, len(p.changes()) > 0, "in %v: %v", length, p.changes())
		})
	}
}

// Fewer than a quarter of the looks meet the limit of the bus, and it makes all of the wait.
func TestALimitOfTheBusThatIsReachedAtTimesGetsNoHandlers(t *testing.T) {
	t.Parallel()
	inBothModes(t, "max handlers", func(t *testing.T, shards int) {
		p := newPlantOn(t, shards, 8, busyFor(service))
		require.NoError(t, p.bus.Tune(func(c *bus.Config) { c.MaxHandlers = 2 }))
		p.steer("work", Stage{Wait: Duration{service / 4}, Max: 64}, 4*time.Minute, 9*time.Second, func() {
			for range 6 {
				assert.NoError(t, p.stage.TryPublish(&bus.Envelope{}))
			}
		})
		assert.LessOrEqual(t, p.stage.Config().Concurrency, 11, "%v", p.changes())
	})
}

// All the waiting for that key would outweigh that of the lumps for an hour. No look meets one of them.
func TestAKeyThatWasHotOnceIsForgotten(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const call = 200 * time.Millisecond
		p := newPlant(t, 1, busyFor(0))
		s := bustest.Stage(t, p.bus, "keyed", bus.StageConfig{Concurrency: 2, Capacity: 1000, Order: bus.ByKey}, sleeping(call))
		for range 300 {
			require.NoError(t, s.TryPublish(&bus.Envelope{Key: "hot"}))
		}
		begin := time.Now()
		p.steer("keyed", Stage{Wait: Duration{call / 4}, Min: 2, Max: 64}, 12*time.Minute, 10*time.Second, func() {
			if time.Since(begin) > time.Minute {
				time.AfterFunc(time.Second, func() {
					for i := range 6 {
						assert.NoError(t, s.TryPublish(&bus.Envelope{Key: strconv.Itoa(i)}))
					}
				})
			}
		})
		time.Sleep(2 * time.Second) // for the last lump
		assert.Greater(t, s.Config().Concurrency, 3, "%+v", p.events)
	})
}
