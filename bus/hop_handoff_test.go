package bus_test

import (
	"context"
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// In real time, on one processor. The handler stands in for publishers on others that never run out of work.
func TestHopsComeFirstWhileHandlersHaveAllProcessors(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	const capacity, calls = 16, 1000
	for _, shards := range []int{0, 1} {
		t.Run(fmt.Sprint(shards), func(t *testing.T) {
			b := bustest.New(t, bus.Config{Shards: shards})
			first := bustest.Stage(t, b, "first", bus.StageConfig{Capacity: calls}, ack)
			var next *bus.Stage
			handled, hops, over := 0, 0, make(chan struct{})
			c := bus.StageConfig{Capacity: capacity, Full: bus.Reject, Blocking: true}
			next = bustest.Stage(t, b, "next", c, func(_ context.Context, e *bus.Envelope) error {
				compute(150 * time.Microsecond)
				if handled++; handled == calls {
					close(over)
				}
				if handled < calls {
					_ = next.TryPublish(&bus.Envelope{}) // refused where a hop has got the place
					if e.Payload != nil {
						hops++
					}
				}
				return nil
			})
			bustest.Start(t, b)
			first.Suspend(bus.Hold{})
			for range calls {
				require.NoError(t, first.TryPublish(&bus.Envelope{Payload: "hop", Slip: bus.Via("next")}))
			}
			require.NoError(t, next.TryPublish(&bus.Envelope{}))
			first.Resume("")
			<-over
			bustest.Drain(t, b)
			require.Greater(t, hops, calls/3)
		})
	}
}

// In real time, on one processor: a stage that takes itself for one that has caught up lets all others run first.
func TestABacklogThatIsSetAsideIsNotTakenForNone(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	const calls = 10_000
	b := bustest.New(t, bus.Config{})
	first := bustest.Stage(t, b, "first", bus.StageConfig{Capacity: calls}, ack)
	handled, hops, over := 0, 0, make(chan struct{})
	next := bustest.Stage(t, b, "next", bus.StageConfig{Capacity: 64}, func(_ context.Context, e *bus.Envelope) error {
		if handled++; handled == calls {
			close(over)
		}
		if handled < calls {
			compute(3 * time.Microsecond)
			if e.Payload != nil {
				hops++
			}
		}
		return nil
	})
	bustest.Start(t, b)
	first.Suspend(bus.Hold{})
	for range calls {
		require.NoError(t, first.TryPublish(&bus.Envelope{Payload: "hop", Slip: bus.Via("next")}))
	}
	stop := keepFull(t.Context(), next, &bus.Envelope{})
	first.Resume("")
	<-over
	stop()
	bustest.Drain(t, b)
	require.Greater(t, hops, calls/3)
}

// compute keeps the processor for so long.
func compute(d time.Duration) {
	for began := time.Now(); time.Since(began) < d; {
		continue
	}
}
