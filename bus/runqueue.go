package bus

import (
	"cmp"

	"github.com/sedabus/seda/internal/yield"
	"github.com/sedabus/seda/reason"
)

// An executor runs on the processor of the publisher that has started it, as soon as that one waits. If handlers
// compute on all processors, the next publisher therefore runs only when the stage is idle again, and the backlog
// is in the scheduler instead of the queue; see package yield. So an executor that has run out of slow work lets
// the others run before it leaves. No envelope waits for it at that moment.
//
// A stage with many more handlers than processors does not. If they compute, it would take so much work in hand
// that all of it is late; if they wait, there is no need.

// letArrive is called after a claim of ex and those of its guests. No lock is held.
func (w *worker) letArrive(ex *executor) {
	if !w.wasSlow || ex.onward != nil { // the goroutine goes on with the envelope, and yields at its last stage
		return
	}
	w.wasSlow = false
	if ex.paused != 0 { // others have just run, and handIn would take that for service time
		return
	}
	b, pacer := ex.stage.bus, ex.pacer()
	if !pacer.Due(b.clock.Coarse()) || !yield.Few(ex.atOnce()) || !ex.unwanted() {
		return
	}
	if ex.working { // or those who come would find its call still in service, although its caller has the answer
		ex.handIn()
	}
	ex.pauseFor(func() { pacer.Yield(b.clock, ex.arrivals) })
}

// pacer is that of the loop which ex has, or else that of its stage.
func (ex *executor) pacer() *yield.Pacer {
	if ex.permit.loops() {
		return &ex.shard().yields
	}
	return &ex.stage.yields
}

// atOnce is how many handlers of the stage of ex may run at once.
func (ex *executor) atOnce() int {
	s := cmp.Or(ex.stage.whole, ex.stage)
	n := s.info.Load().mostInFlight()
	if p := s.place.Load(); p != nil && p.loops {
		return min(n, p.homes)
	}
	return n
}

// unwanted says that ex may stay a while: no work waits for it, and nobody for its permits.
func (ex *executor) unwanted() bool {
	s := ex.stage
	if !s.mu.TryLock() { // a wait would count as service time
		return false
	}
	defer s.mu.Unlock()
	if ex.relieved || ex.lostLocked() { // it is about to leave
		return false
	}
	for _, p := range [...]*permits{ex.permit.shard, ex.permit.whole, ex.permit.bus} { // a new limit changes them
		if p != nil && p.wanted() {
			return false
		}
	}
	return s.queuedLocked()+s.mu.ready.n+s.mu.due.Len()+s.heldLocked()+s.mu.waiters.Len()+s.mu.arrivals.Len() == 0
}

// arrivals counts what was offered to the stage of ex or, if ex has a loop, to any part on that shard.
func (ex *executor) arrivals() (n uint64) {
	if !ex.permit.loops() {
		return ex.stage.offers()
	}
	i := ex.shard().index
	for _, s := range ex.stage.bus.named() {
		if parts := s.parts(); i < len(parts) {
			n += parts[i].offers()
		}
	}
	return n
}

// offers counts what has entered s, or was refused for its load.
func (s *Stage) offers() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.count.entered + s.refused[reason.Full].Load() + s.refused[reason.Shed].Load()
}
