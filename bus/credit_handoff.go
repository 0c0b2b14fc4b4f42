package bus

import (
	"cmp"
	"time"
)

// A producer that is served leaves the line, and has no further turn until it has run and come back. It is woken on the
// processor of an executor, which goes on with its next call. Where handlers compute on all processors it would run only once
// the line is empty, and whoever ran first would take all credits, whatever its weight or class. So if it has not run by the
// end of that call, the executor waits until it does. runtime.Gosched would put the executor behind all other goroutines.

const (
	// handoffFrom is the service time within which an idle processor would have taken the producer on. With shorter
	// calls the two would come to share one, while others are idle.
	handoffFrom = 100 * time.Microsecond
	// handoffLasts is for how many grants it is done after producers were seen to differ. Those who are away come back
	// when the runtime next preempts the executor, within 20 ms.
	handoffLasts = 256
)

// handOffLocked is called for w, which has got its credits, before it leaves the line and is told. A pinned
// thread never waits: it takes too long to wake.
func (s *Stage) handOffLocked(w *waiter) {
	d := s.mu.desk
	if s.mu.pace.mean < handoffFrom || s.bus.cfg.Pin != nil {
		return
	}
	last := d.lastKind
	d.lastKind = w.acct.kind()
	if (last != 0 && last != d.lastKind) || d.kinds.unequal() || (s.whole != nil && s.whole.arbiter.unequal.Load()) {
		d.handoffs = handoffLasts
	}
	if d.handoffs == 0 || !w.asleep.Load() { // on its way there it may wait for something else
		return
	}
	d.handoffs--
	s.handBatonLocked(w)
	if w.waker = s.bus.worker(); w.waker != nil {
		w.waker.woke = true
		w.waker.woken.Add(1)
	}
}

// awake is the first that w does after its wait.
func (w *waiter) awake() {
	w.asleep.Store(false)
	if w.waker != nil {
		w.waker.woken.Done()
		w.waker = nil
	}
	if w.baton != nil {
		w.baton.drop()
		w.baton = nil
	}
}

// letWokenRun is called when ex has settled a claim. No lock is held.
func (w *worker) letWokenRun(ex *executor) {
	s := ex.stage
	switch {
	case (w.woke && s.slowOnAverage.Load()) || w.holdsUpExecutor(s.bus):
		w.woke = false
		ex.pauseFor(w.woken.Wait)
	case w.inBus.Load() > 0:
		w.yieldToPreempted(ex)
	}
}

// pauseFor calls wait between two claims, and keeps that out of the service time.
func (ex *executor) pauseFor(wait func()) {
	s := ex.stage
	ex.letGo()
	began := s.bus.clock.Now()
	wait()
	timed := cmp.Or(ex.along, ex) // whose claim would have that in its service time
	timed.paused, timed.clock = timed.paused+s.bus.clock.Now()-began, 0
}
