package bus_test

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// No line is long by itself, but together they would have all places.
func TestSeveralHotKeysLeaveRoomForOthers(t *testing.T) {
	const hotKeys, handlers, call, count = 16, 64, time.Millisecond, 12000
	for _, full := range []bus.FullPolicy{bus.Reject, bus.Credit} {
		for _, later := range []bool{false, true} {
			t.Run(fmt.Sprint(full, "/later=", later), func(t *testing.T) {
				bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
					c := bus.StageConfig{Order: bus.ByKey, Concurrency: handlers, Capacity: 96, Full: full, Shedder: shell(t, nil)}
					keyed := newSleeper(t, b, "keyed", c, call)
					first, slip := keyed, bus.Slip{}
					if later {
						c = bus.StageConfig{Concurrency: handlers, Full: bus.Reject, Shedder: shell(t, nil)}
						first, slip = newSleeper(t, b, "front", c, call/20), bus.Via("keyed")
					}
					bustest.Start(t, b)
					random, refused := rand.New(rand.NewPCG(1, 2)), 0
					for i := range count {
						time.Sleep(time.Duration(random.ExpFloat64() * float64(call) / handlers))
						if i%4 > 0 {
							_ = first.TryPublish(&bus.Envelope{Key: fmt.Sprint("hot", random.IntN(hotKeys)), Slip: slip})
						} else if first.TryPublish(&bus.Envelope{Key: strconv.Itoa(i), Slip: slip, Payload: nap{d: call, at: time.Now()}}) != nil && i > count/2 {
							refused++
						}
					}
					require.Less(t, refused, count/8/10, "of %d with other keys", count/8)
					require.Less(t, keyed.waited(0.5), call, "nor do they wait in the stage before")
					require.Greater(t, keyed.read().Completed, uint64(count/2*85/100), "the hot keys have their handlers")
				})
			})
		}
	}
}

// Some key always has a line here, so the last one never runs dry.
func TestLinesOfKeysUseACapacityThatWasRaised(t *testing.T) {
	const batch, call = 12, time.Millisecond
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		c := bus.StageConfig{Order: bus.ByKey, Concurrency: 32, Capacity: 16, Full: bus.Reject, Shedder: shell(t, nil)}
		s := newSleeper(t, b, "s", c, call)
		bustest.Start(t, b)
		offer := func(batches int) (refused int) {
			for i := range batches * batch {
				if s.TryPublish(&bus.Envelope{Key: strconv.Itoa(i / batch)}) != nil {
					refused++
				}
				time.Sleep(2 * call / batch)
			}
			return refused
		}
		require.Positive(t, offer(100))
		require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Capacity = 1024 }))
		offer(200)
		require.Zero(t, offer(100))
	})
}
