package bus

import (
	"context"

	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/reason"
)

// publishUnhandled does what the no-handler policy says with a publish to a
// stage without handler; done is false when it can be entered like any other.
func (s *Stage) publishUnhandled(ctx context.Context, e *Envelope, par *parent) (done bool, err error) {
	s.mu.Lock()
	later := par != nil && par.later != nil && s.mu.cfg.NoHandler == NoHandlerDeadLetter // there may be a handler by then
	if faults.On(faults.UnhandledWaits) || s.handledLocked() || s.mu.cfg.NoHandler == NoHandlerHold || later {
		s.mu.Unlock()
		return false, nil
	}
	if s.shutToLocked(ctx) {
		s.mu.Unlock()
		return true, s.refuse(reason.Closed, nil)
	}
	if s.mu.cfg.NoHandler == NoHandlerReject {
		s.mu.Unlock()
		return true, s.refuse(reason.NoHandler, nil)
	}
	if s.bus.callbacks.swampedFor(e) {
		s.mu.Unlock()
		return true, s.refuseSwamped()
	}
	v := *e // escapes
	v.id = 0
	v.forgetDeliveries(0)
	if err := s.askJournalLocked(&v, 0); err != nil {
		closed := s.mu.closed
		s.mu.Unlock()
		s.bus.settled() // a shutdown has waited for the journal's answer
		if closed {
			return true, s.refuse(reason.Closed, nil)
		}
		return true, s.refuse(reason.Store, err)
	}
	s.mu.count.accepted++
	s.mu.count.entered++
	s.mu.forced = v.id
	s.initLocked(&v, par, s.bus.clock.Tick())
	s.mu.forced = 0
	v.notDelivered()
	s.mu.Unlock()
	s.acceptKey(e)
	s.toLetter(&v, letterCause{why: reason.NoHandler, stage: s.name, err: ErrNoHandler})
	return true, nil
}

// orphanedLocked says whether something is queued although the stage has
// nobody to hand it to and does not keep it. Whoever puts something into the
// queue may have looked before the handler was removed, so this is asked at
// every unlock. While others are being made letters it stays there, with its place: a hook may be slow.
func (s *Stage) orphanedLocked() bool {
	m := &s.mu
	if faults.On(faults.UnhandledWaits) || m.cfg.NoHandler != NoHandlerDeadLetter || m.pull != nil || m.closed || s.handledLocked() || m.lettering {
		return false
	}
	for range m.ready.n { // as a claim would: the producer of a lane that stays listed tells nobody of more
		l := m.ready.pop()
		l.relistLocked()
		l.gatherLocked()
	}
	return s.queuedLocked()+m.due.Len()+s.heldLocked() > 0
}

// letterQueued dead-letters everything that is queued, and with it the parked
// hops and waiting publishers that get in. Anybody may come by to do that, so it waits
// for no journal or hook.
func (s *Stage) letterQueued() {
	var queued []Envelope
	s.mu.Lock()
	for n := -1; n < len(queued) && s.orphanedLocked(); {
		n = len(queued)
		s.drainLocked(func(e *Envelope) { queued = append(queued, *e) })
		s.releaseAsideLocked(len(queued) - n)
	}
	if len(queued) == 0 { // another was quicker
		s.unlockAndStart()
		return
	}
	s.mu.telling++
	s.mu.lettering = true
	s.unlockAndStart()
	letter := func() {
		defer s.endLettering()
		for i := range queued {
			s.endUnhandled(&queued[i])
		}
	}
	if s.bus.tellsOfEnds() || s.bus.changing() {
		go letter() // ends when the hooks know of them
		return
	}
	letter()
}

// endUnhandled makes a dead letter of e, which has left the queue, unless it has expired: a redrive would handle it.
func (s *Stage) endUnhandled(e *Envelope) {
	if e.deadline == 0 || !s.bus.expired(e.deadline, s.bus.clock.Now()) {
		e.notDelivered()
		s.toLetter(e, letterCause{why: reason.NoHandler, stage: s.name, err: ErrNoHandler})
		return
	}
	s.mu.Lock()
	s.endLocked(e, Dropped, reason.Expired)
	s.mu.Unlock()
	s.dropped(e, reason.Expired)
}

// endLettering ends what letterQueued has begun, and calls it again for what has come meanwhile.
func (s *Stage) endLettering() {
	s.mu.Lock()
	s.mu.telling--
	s.mu.lettering = false
	s.unlockAndStart()
}

// drainLocked takes everything that waits in the queue itself, due retries and
// what was set aside included.
func (s *Stage) drainLocked(f func(*Envelope)) {
	m := &s.mu
	m.desk.cutOverdueLocked(maxCapacity)
	m.locks.recall(s)
	s.recallRetriesLocked()
	drainFIFO(&m.due, &m.pool, func(e *Envelope) {
		if m.keyed != nil && !m.keyed.loose { // the retry has held its key
			m.keyed.release(m.keyed.slotOf(e.Key), m.keyed.orderKey(e.Key))
		}
		f(e)
	})
	for _, e := range m.edges {
		e.held.drain(&m.pool, f)
		e.feelLocked()
	}
	for _, l := range m.lanes {
		l.gatherLocked()
		l.spillLocked()
	}
	switch {
	case m.keyed != nil:
		m.keyed.drain(&m.pool, f)
	case m.classes != nil:
		m.classes.drain(&m.pool, f)
	default:
		drainFIFO(&m.back, &m.pool, f)
		drainFIFO(&m.q, &m.pool, f)
	}
}
