package bus

import (
	"math"
	"runtime"
	"time"
)

// Hops come before publishes only once they are parked, and for that the stage before has to run. Its executor is started
// on the processor of one that has made room, and goes on with its next call. While all processors are busy it stays there until the
// runtime preempts that one, some 10 ms later, and publishers on the others take all the room that is made meanwhile. So who has
// started it waits for it, as for a producer in credit_handoff.go, once an idle processor would have taken it on.

// unlockAndHandOff is unlockAndStart for a stage that was told of room which publishers take, too. A pinned
// thread never waits: it takes too long to wake.
func (s *Stage) unlockAndHandOff() {
	ex := s.unlockAndStartAfter(permitSet{}, true)
	if ex == nil {
		return
	}
	if w := s.bus.worker(); w != nil && s.bus.cfg.Pin == nil {
		if w.unrun.Add(1) == 1 {
			w.overdueAt = s.bus.clock.Coarse() + int64(handoffFrom)
		}
		w.woken.Add(1)
		ex.starter = w
	}
	ex.launch()
}

// tellStarter is the first that such an executor does, on w.
func (ex *executor) tellStarter(w *worker) {
	w.starter, ex.starter = ex.starter, nil
	w.step(+1)
	w.starter.unrun.Add(-1)
	w.starter.woken.Done()
}

// step tells the starter of w, if it has one, that w has come into the code of the bus (+1) or has left it (-1).
func (w *worker) step(into int32) {
	if by := w.starter; by != nil {
		by.steps.Add(1)
		by.inBus.Add(into)
	}
}

// holdsUpExecutor says whether one that w has started is overdue.
func (w *worker) holdsUpExecutor(b *Bus) bool {
	return w.unrun.Load() > 0 && b.clock.Now() >= w.overdueAt
}

// After so many yields, or so long, no further one begins for the same standstill: it may be a wait for a hook.
// In virtual time only the count ends them.
const (
	mostYields = 256
	yieldsFor  = time.Millisecond
)

// yieldToPreempted comes after a claim of ex. If those that w has started stand still in the code of the bus, they have lost the
// processor again, and w lets all others run, once. In a handler that is not told from a wait, for which it would be in vain.
func (w *worker) yieldToPreempted(ex *executor) {
	b := ex.stage.bus
	now, steps := b.clock.Now(), w.steps.Load()
	if steps != w.stepsSeen {
		w.stepsSeen, w.yieldAt = steps, now+int64(handoffFrom)
	}
	if now < w.yieldAt {
		return
	}
	w.yieldAt = math.MaxInt64
	ex.pauseFor(func() {
		for range mostYields {
			if runtime.Gosched(); w.steps.Load() != steps || b.clock.Now()-now >= int64(yieldsFor) {
				return
			}
		}
	})
}
