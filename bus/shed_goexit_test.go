package bus_test

import (
	"context"
	"fmt"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
)

// On a shard the stages of an itinerary run in the turn of the first one.
func TestAPolicyThatCallsGoexitWhenToldHoldsNoHopUp(t *testing.T) {
	for _, at := range []string{"a", "b", "c"} {
		onShards(t, at, 1, func(t *testing.T, b *bus.Bus) {
			q := &quitter{}
			q.done.Store(true)
			for _, name := range []string{"a", "b", "c"} {
				var c bus.StageConfig
				if name == at {
					c.Shedder = shell(t, q)
				}
				bustest.Stage(t, b, name, c, ack)
			}
			for range 5 {
				require.NoError(t, b.Publish(t.Context(), "a", &bus.Envelope{Slip: bus.Via("b", "c")}))
				synctest.Wait()
			}
			require.EqualValues(t, 5, bustest.RequireBalanced(t, b).Completed)
		})
	}
}

// A handler keeps its key through a change of shards, and has to give it back.
func TestAPolicyThatCallsGoexitWhenToldKeepsNoKeyThatHasMoved(t *testing.T) {
	for _, slip := range []bus.Slip{{}, bus.Via("next")} {
		onShards(t, fmt.Sprint(slip.Len(), " hops"), 2, func(t *testing.T, b *bus.Bus) {
			q := &quitter{}
			q.done.Store(true)
			bustest.Stage(t, b, "next", bus.StageConfig{}, ack)
			s := bustest.Stage(t, b, "s", bus.StageConfig{Shedder: shell(t, q), Order: bus.ByKey}, func(context.Context, *bus.Envelope) error {
				time.Sleep(time.Second)
				return nil
			})
			for range 2 {
				require.NoError(t, s.TryPublish(&bus.Envelope{Key: "k", Slip: slip}))
			}
			synctest.Wait()
			require.NoError(t, b.Tune(func(c *bus.Config) { c.Shards = 1 }))
			time.Sleep(time.Minute)
			require.EqualValues(t, 2, bustest.RequireBalanced(t, b).Completed)
		})
	}
}

// It is told of that on the goroutine of the bus's timers.
func TestAPolicyThatCallsGoexitWhenALeaseLapses(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		q := &quitter{}
		c := bus.StageConfig{Shedder: shell(t, q), Pull: true, Lease: time.Second}
		s := bustest.Stage(t, b, "s", c, nil)
		for range 3 {
			require.NoError(t, s.TryPublish(&bus.Envelope{}))
			must(s.TryReceive())
		}
		q.done.Store(true)
		time.Sleep(time.Minute)
		require.EqualValues(t, 3, bustest.RequireBalanced(t, b).DeadLettered)
	})
}

// undoQuitter is a policy that ends the goroutine that takes an admission back.
type undoQuitter struct{ asked }

func (*undoQuitter) Undo(*shedder.Request) { runtime.Goexit() }

func TestAPolicyThatCallsGoexitInUndoLeavesNothingAtTheDoors(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		first, second, last := &undoQuitter{}, &asked{}, &bustest.Refuse{}
		s := bustest.Stage(t, b, "s", bus.StageConfig{Shedder: shell(t, first)}, ack)
		bustest.Stage(t, b, "t", bus.StageConfig{Shedder: shell(t, second)}, ack)
		bustest.Stage(t, b, "u", bus.StageConfig{Shedder: last.Shedder()}, ack)
		bustest.Start(t, b)
		last.Shed()
		for range 5 {
			go func() { _ = s.TryPublish(&bus.Envelope{Slip: bus.Via("t", "u")}) }()
			synctest.Wait()
		}
		require.Zero(t, first.asks[4].Waiting)
		require.Zero(t, second.asks[4].Waiting)
		require.Equal(t, 5, second.undone)
		bustest.RequireBalanced(t, b)
	})
}

// quitter is a policy that ends the goroutine that asks it.
type quitter struct {
	shedder.Passive

	admit, done atomic.Bool
}

func (q *quitter) Admit(*shedder.Request) shedder.Verdict {
	if q.admit.Load() {
		runtime.Goexit()
	}
	return shedder.Verdict{}
}

func (q *quitter) Done(*shedder.Done) {
	if q.done.Load() {
		runtime.Goexit()
	}
}

// A policy that calls Goexit ends the publisher's goroutine, but leaves nothing
// behind at the doors.
func TestAPolicyThatCallsGoexitLeavesNothingAtTheDoors(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		first, last := &asked{}, &quitter{}
		s := bustest.Stage(t, b, "s", bus.StageConfig{Shedder: shell(t, first)}, acknowledge)
		bustest.Stage(t, b, "t", bus.StageConfig{Shedder: shell(t, last)}, acknowledge)
		bustest.Start(t, b)
		last.admit.Store(true)
		for range 5 {
			go func() { _ = s.TryPublish(&bus.Envelope{Slip: bus.Via("t")}) }()
			synctest.Wait()
		}
		last.admit.Store(false)
		require.NoError(t, s.TryPublish(&bus.Envelope{Slip: bus.Via("t")}))
		require.Zero(t, first.asks[5].Waiting)
		require.Equal(t, 5, first.undone)
	})
}

// A policy that calls Goexit when it is told of ended work does not keep the
// stage busy with that, and loses no work.
func TestAPolicyThatCallsGoexitWhenToldLosesNoWork(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		q := &quitter{}
		s := bustest.Stage(t, b, "s", bus.StageConfig{Shedder: shell(t, q)}, acknowledge)
		bustest.Start(t, b)
		q.done.Store(true)
		for range 20 {
			require.NoError(t, s.TryPublish(&bus.Envelope{}))
		}
		synctest.Wait()
		require.EqualValues(t, 20, bustest.RequireBalanced(t, b).Completed)
	})
}
