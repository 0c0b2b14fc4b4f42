package bus_test

import (
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
)

// walksOut is a policy, a payload and a journal that end their goroutine while it is armed.
type walksOut struct {
	shedder.Passive

	armed atomic.Bool
}

func (w *walksOut) leave() {
	if w.armed.Load() {
		runtime.Goexit()
	}
}

func (w *walksOut) Admit(*shedder.Request) shedder.Verdict { w.leave(); return shedder.Verdict{} }
func (w *walksOut) Size() int                              { w.leave(); return 0 }
func (w *walksOut) Append([]bus.Entry) error               { w.leave(); return nil }

// All that a stage without handler has queued becomes letters, and what it has the next time,
// too, although all that a user has made ends its goroutine on the way.
func TestAQueueIsLetteredWhoeverCallsGoexit(t *testing.T) {
	for _, shards := range []int{0, 3} {
		synctest.Test(t, func(t *testing.T) {
			const each = 10
			w := &walksOut{}
			b := newBus(t, bus.Config{Shards: shards, Journal: w, Hooks: bus.Hooks{DeadLetter: func(bus.LetterInfo) { w.leave() }}})
			addStage(t, b, "dead", bus.StageConfig{Shedder: shell(t, w), ShedInside: true}, ack)
			s := addStage(t, b, "s", bus.StageConfig{DeadLetterTo: "dead"}, nil)
			require.NoError(t, b.Start())
			s.Suspend(bus.Hold{})
			for round := 1; round <= 2; round++ {
				require.NoError(t, s.Handle(ack))
				for range each {
					require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Payload: w}))
				}
				w.armed.Store(true)
				require.NoError(t, s.RemoveHandler())
				synctest.Wait()
				w.armed.Store(false)
				require.EqualValues(t, round*each, readStage(s).DeadLettered)
				require.Len(t, b.Letters().List(bus.LetterFilter{}), round*each)
				bustest.RequireBalanced(t, b)
			}
			finish(t, b)
		})
	}
}
