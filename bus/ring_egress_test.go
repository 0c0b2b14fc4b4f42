package bus_test

import (
	"context"
	"math/rand/v2"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// The call counts against the cap if it was started without a place ahead, and parks nothing by which the ring would be found.
func TestARingWithALowEgressCapMovesOnBesideALongCall(t *testing.T) {
	for seed := range scaled(repeats(200), 20_000) {
		t.Run(strconv.Itoa(seed), func(t *testing.T) { runCappedRing(t, uint64(seed)) })
	}
}

// The way that closes the ring is first waited for when the stage of the long call has come to rest.
func TestARingWithALowEgressCapIsKnownLate(t *testing.T) {
	for range 20 {
		runCappedRing(t, 9541)
	}
}

func runCappedRing(t *testing.T, seed uint64) {
	t.Helper()
	d := &dice{r: rand.New(rand.NewPCG(seed, 1))}
	shards := d.pick(0, 0, 2, 4)
	bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
		over := make(chan struct{})
		defer close(over)
		handle := func(_ context.Context, e *bus.Envelope) error {
			if e.Payload == e.Slip.Len() {
				<-over
			}
			time.Sleep(time.Duration(1+e.Slip.Len()%3) * time.Millisecond)
			return nil
		}
		ring := make([]*bus.Stage, d.pick(1, 2, 3, 3, 4))
		for i := range ring {
			c := bus.StageConfig{
				Capacity: d.pick(2, 2, 4, 8), Concurrency: d.pick(2, 4) * max(1, shards), EgressCap: d.pick(1, 1, 2),
				Blocking: true, HopTimeout: 1000 * time.Hour,
			}
			if d.chance(30) {
				c.Full, c.Credit.Window = bus.Credit, c.Capacity
			}
			ring[i] = bustest.Stage(t, b, "s"+strconv.Itoa(i), c, handle)
		}
		bustest.Start(t, b)
		n := d.pick(6, 12, 40)
		long := d.below(n)
		for i := range n {
			first, way := d.below(len(ring)), make([]string, d.pick(2, 4, 8))
			for j := range way {
				way[j] = ring[(first+1+j)%len(ring)].Name()
			}
			e := &bus.Envelope{Slip: bus.Via(way...)}
			if i == long {
				e.Payload = 1 + d.below(len(way)) // how many stages it has left then
			}
			go func() { _ = ring[first].Publish(t.Context(), e) }()
			synctest.Wait()
		}
		time.Sleep(time.Minute)
		require.EqualValues(t, n-1, bustest.RequireBalanced(t, b).Completed)
	})
}

// More stages lead to it than are looked through for a ring.
func TestAnEgressCapHoldsBehindManyStages(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		stage := func(name string, c bus.StageConfig) *bus.Stage {
			c.HopTimeout = 1000 * time.Hour
			return bustest.Stage(t, b, name, c, func(context.Context, *bus.Envelope) error {
				time.Sleep(time.Millisecond)
				return nil
			})
		}
		last := stage("last", bus.StageConfig{Capacity: 1})
		capped := stage("capped", bus.StageConfig{Capacity: 8, Concurrency: 8, EgressCap: 1})
		bustest.Start(t, b)
		last.Suspend(bus.Hold{})
		for range 3 { // its place, the one above, and one that is parked: the edge is known
			require.NoError(t, capped.TryPublish(&bus.Envelope{Slip: bus.Via("last")}))
			time.Sleep(time.Second)
		}
		capped.Suspend(bus.Hold{})
		for i := range 100 {
			require.NoError(t, stage("s"+strconv.Itoa(i), bus.StageConfig{}).TryPublish(&bus.Envelope{Slip: bus.Via("capped", "last")}))
		}
		time.Sleep(time.Second)
		capped.Resume("")
		last.Resume("")
		var st bus.StageStats
		for range 200 {
			time.Sleep(time.Millisecond / 2)
			capped.ReadStats(&st)
			require.LessOrEqual(t, st.Parked, 1)
		}
		require.EqualValues(t, 103, bustest.Drain(t, b).Stats.Completed)
	})
}
