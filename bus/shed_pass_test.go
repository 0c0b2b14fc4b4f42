package bus_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
)

// twoClassStage is a stage "s" with a shedder that has seen enough calls, of a millisecond on each of two handlers.
type twoClassStage struct {
	*bus.Stage
	high, low *bus.Meta
	fails     atomic.Bool
	circles   atomic.Bool // every second call sends its envelope back to the stage of floodByHops
}

func startTwoClassStage(t *testing.T, b *bus.Bus, capacity int) *twoClassStage {
	t.Helper()
	s := &twoClassStage{high: &bus.Meta{Class: "high"}, low: &bus.Meta{Class: "low"}}
	c := bus.StageConfig{Capacity: capacity, Concurrency: 2, Classes: []bus.Class{{Name: "high"}, {Name: "low"}}, Shedder: shedder.Default("s")}
	var calls atomic.Int64
	s.Stage = bustest.Stage(t, b, "s", c, func(_ context.Context, e *bus.Envelope) error {
		time.Sleep(time.Millisecond)
		if s.circles.Load() && calls.Add(1)%2 == 0 {
			e.Push("before")
		}
		if s.fails.Load() {
			return bus.DeadLetter("down")
		}
		return nil
	})
	bustest.Start(t, b)
	require.Zero(t, s.refusedOf(50, 2*time.Millisecond, s.high, false))
	return s
}

// refusedOf publishes n, one in each gap, and returns how many were refused.
func (s *twoClassStage) refusedOf(n int, gap time.Duration, class *bus.Meta, keys bool) (refused int) {
	for i := range n {
		if s.TryPublish(&bus.Envelope{Meta: class, Key: keyIf(keys, i)}) != nil {
			refused++
		}
		time.Sleep(gap)
	}
	return refused
}

func keyIf(keys bool, i int) string {
	if !keys {
		return ""
	}
	return fmt.Sprint(i)
}

// Letters of a low class that are redriven cannot be pushed out, but a high class does not wait for them.
func TestAHighClassIsNotShedForABacklogThatItPasses(t *testing.T) {
	for _, shards := range []int{0, 2, 8} {
		for _, gap := range []time.Duration{2 * time.Millisecond, 250 * time.Microsecond} {
			t.Run(fmt.Sprintf("%d shards, every %v", shards, gap), func(t *testing.T) {
				bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
					const letters = 200
					s := startTwoClassStage(t, b, 0)
					s.fails.Store(true)
					require.Zero(t, s.refusedOf(letters, time.Millisecond, s.low, false))
					time.Sleep(10 * time.Millisecond)
					s.fails.Store(false)
					report, err := b.Letters().Redrive(t.Context(), bus.RedriveOptions{})
					require.NoError(t, err)
					require.Equal(t, letters, report.Redriven)

					n := int(60 * time.Millisecond / gap)
					const calls = 120 // in that time
					require.GreaterOrEqual(t, n-s.refusedOf(n, gap, s.high, false), min(n, calls*3/4))
					require.Greater(t, s.refusedOf(20, 0, s.low, false), 15, "the low class gets only its share")
				})
			})
		}
	}
}

// A low class that is exempt gets all that it asks for, and a short queue, at the cost of a higher one.
func TestAHighClassIsShedForAnExemptOne(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := startTwoClassStage(t, b, 64)
		require.NoError(t, s.Shedder().Tune(func(c *shedder.Config) { c.Guards.Exempt = []int{1} }))
		refused := 0
		for range 300 {
			require.Zero(t, s.refusedOf(1, 0, s.low, false))
			refused += s.refusedOf(1, 750*time.Microsecond, s.high, false)
		}
		require.Positive(t, refused)
	})
}

// floodByHops has the handler of another stage push work of the low class to s, as fast as there is room.
func (s *twoClassStage) floodByHops(t *testing.T, b *bus.Bus, backlog int, keys bool) (stop func()) {
	t.Helper()
	before := bustest.Stage(t, b, "before", bus.StageConfig{Capacity: backlog}, func(_ context.Context, e *bus.Envelope) error {
		e.Push("s")
		return nil
	})
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		for i := 0; before.Publish(ctx, &bus.Envelope{Meta: s.low, Key: keyIf(keys, i)}) == nil; {
			i++
		}
	})
	time.Sleep(20 * time.Millisecond)
	return func() {
		cancel()
		wg.Wait()
	}
}

// The places beyond the shedder's bound stay free for a high class, however often it has passed the hops that are parked.
func TestHopsDoNotInheritThePlacesOfAHighClass(t *testing.T) {
	for _, shards := range []int{0, 2, 4, 8} {
		t.Run(fmt.Sprint(shards, " shards"), func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
				s := startTwoClassStage(t, b, 64)
				defer s.floodByHops(t, b, 64, false)()
				require.Zero(t, s.refusedOf(100, 2*time.Millisecond, s.high, false))
				parts := max(1, min(shards, 2)) // one for each handler
				require.LessOrEqual(t, readStage(s.Stage).Depth, s.Shedder().Bound()+2*parts)
			})
		})
	}
}

// The places that a part borrows from its siblings do not raise the bound.
func TestHopsStopAtTheBoundOnShards(t *testing.T) {
	for _, shards := range []int{2, 8} {
		for _, keys := range []bool{false, true} {
			t.Run(fmt.Sprint(shards, " shards, keys ", keys), func(t *testing.T) {
				bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
					s := startTwoClassStage(t, b, 1024)
					defer s.floodByHops(t, b, 1024, keys)()
					time.Sleep(150 * time.Millisecond)
					require.LessOrEqual(t, readStage(s.Stage).Depth, 2*(s.Shedder().Bound()+2), "both parts may have filled at once")
				})
			})
		}
	}
}

// Hops that are parked at the shard of its key are not ahead of a high class.
func TestAHighClassWithKeysPassesParkedHops(t *testing.T) {
	for _, shards := range []int{0, 2, 8} {
		t.Run(fmt.Sprint(shards, " shards"), func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
				s := startTwoClassStage(t, b, 0)
				defer s.floodByHops(t, b, 1024, true)()
				time.Sleep(time.Millisecond / 2) // or each publish would race for places with the hops that the end of a call lets in
				require.Zero(t, s.refusedOf(50, 2*time.Millisecond, s.high, true))
			})
		})
	}
}

// That a ring has stood still is no reason to refuse a high class as full while most places are free.
func TestAHighClassPassesParkedHopsInARing(t *testing.T) {
	for _, shards := range []int{0, 2, 8} {
		t.Run(fmt.Sprint(shards, " shards"), func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
				s := startTwoClassStage(t, b, 0)
				s.circles.Store(true)
				defer s.floodByHops(t, b, 16, true)()
				time.Sleep(time.Millisecond / 2)
				require.Zero(t, s.refusedOf(50, 4*time.Millisecond, s.high, true))
			})
		})
	}
}

// A high class that goes round itself must not take all places of a ring: they would fill with hops that are parked
// at the small stage, for longer than these may wait.
func TestAHighClassLeavesARingRoomToMove(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 2}, func(t *testing.T, b *bus.Bus) {
		s := &twoClassStage{high: &bus.Meta{Class: "high"}, low: &bus.Meta{Class: "low"}}
		c := bus.StageConfig{Capacity: 128, Concurrency: 1, Classes: []bus.Class{{Name: "high"}, {Name: "low"}}, Shedder: shedder.Default("s")}
		require.NoError(t, c.Shedder.Tune(func(c *shedder.Config) { c.Guards.Exempt = []int{0} }))
		s.Stage = bustest.Stage(t, b, "s", c, func(_ context.Context, e *bus.Envelope) error {
			if time.Sleep(time.Millisecond); s.circles.Load() && e.Payload == nil {
				e.Payload = "has been round"
				e.Push("before")
			}
			return nil
		})
		bustest.Start(t, b)
		require.Zero(t, s.refusedOf(50, 2*time.Millisecond, s.high, false))
		s.circles.Store(true)
		stop := s.floodByHops(t, b, 8, true)
		for _, st := range b.Stages() {
			require.NoError(t, st.Tune(func(c *bus.StageConfig) { c.HopTimeout = 85 * time.Millisecond }))
		}
		time.Sleep(30*time.Millisecond + time.Millisecond/8) // the ring stands still
		for range 40 {
			s.refusedOf(16, 0, s.high, true)
			time.Sleep(8 * time.Millisecond)
		}
		stop()
		require.Zero(t, bustest.Drain(t, b).Stats.DeadLettered)
	})
}
