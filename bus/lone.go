package bus

import (
	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/internal/invariant"
)

// Where envelopes come alone, each finds stages in which nothing goes on, and takes an
// executor through them all on one goroutine. What it waits for is then what the bus
// does between two handlers. So a stage that has nothing else to think of is entered,
// and left, by a short way.

// handOn brings e, which ex has handled alone, to its next stage, and starts it there
// at once: with one turn of the lock, and one copy. It reports false, and has done
// nothing, unless that stage is idle and has nothing else to ask.
func (ex *executor) handOn(e *Envelope) bool {
	s := ex.stage
	if ex.onward != nil || s.bus.cfg.Journal != nil || s.bus.permits.limited.Load() || faults.Enabled {
		return false
	}
	if e.disp != dispAck || e.flags&flagCopy != 0 {
		return false
	}
	to := s.nextFor(e)
	if to == nil || to.home != s.home || !to.idle.Load() || !to.takesAll(ex.c.Items[ex.c.Rd:ex.c.N]) {
		return false
	}
	ex.clock = s.bus.clock.Touch()
	if !ex.startAt(to, e, ex.clock) {
		return false
	}
	ex.tally.hopped++
	return true
}

// startAt reports whether an executor of s has e now, with which ex's goroutine goes on.
func (ex *executor) startAt(s *Stage, e *Envelope, now int64) bool {
	s.mu.Lock()
	if s.home != nil {
		defer s.unlockAndStart() // a sibling may want the place
		return ex.hostWithLocked(s, e, now)
	}
	defer s.mu.Unlock()
	ex.onward = s.startWithLocked(ex.stage, e, now)
	return ex.onward != nil
}

// startWithLocked returns an executor that has e, which comes from another stage, for its
// first claim, or nil if s is not idle or has anything else to ask.
func (s *Stage) startWithLocked(from *Stage, e *Envelope, now int64) *executor {
	if s.mu.active > 0 || !s.runnableLocked() || !s.bareLocked() || s.takeForHops(1, 1) == 0 {
		return nil
	}
	p, ok := s.takePermitsLocked(nil)
	if !ok {
		s.free.Add(1) // nobody waits for it
		return nil
	}
	ex := s.startForHopLocked(p)
	ex.claimHopLocked(from, e, now)
	return ex
}

// claimHopLocked makes e, which comes from another stage and has a place, the first claim of ex.
func (ex *executor) claimHopLocked(from *Stage, e *Envelope, now int64) {
	s := ex.stage
	s.prepareLocked(ex)
	ex.permitRun = 1
	*ex.soloSlot() = *e
	moveOnAt(ex.c.Items, now)
	s.hoppedLocked(from, 1)
	s.startClaimLocked(ex, now)
	if invariant.Enabled {
		s.checkLocked()
	}
}

// bareLocked says whether s has nothing in hand but what is in handlers, and nobody
// waits for anything here.
func (s *Stage) bareLocked() bool {
	m := &s.mu
	return m.q.Len() == 0 && m.ready.n == 0 && m.waiters.Len() == 0 && !m.stalled && m.room == nil && len(m.notes) == 0 && len(m.grants) == 0 &&
		m.keyed == nil && s.simpleLocked() && s.nothingAsideLocked()
}

// simpleLocked says whether s has a handler, and neither classes, credits, a shedder nor
// subscribers.
func (s *Stage) simpleLocked() bool {
	m := &s.mu
	return m.handler != nil && m.classes == nil && m.desk == nil && m.topic == nil && s.shed == nil
}

// nothingAsideLocked says whether all that waits is in the queue or the lanes, and that
// no other stage waits for room here.
func (s *Stage) nothingAsideLocked() bool {
	m := &s.mu
	return m.back.Len() == 0 && m.due.Len() == 0 && m.arrivals.Len() == 0 && len(m.edges) == 0 && !m.escape &&
		s.upstream.wanting.Load() == 0 && s.blockedOn.Load() == nil
}

// mayLeaveLocked says whether ex finds nothing more to do, in a stage that nobody wants
// anything of.
func (ex *executor) mayLeaveLocked() bool {
	s, m := ex.stage, &ex.stage.mu
	if m.q.Len() > 0 || m.ready.n > 0 || !s.bareLocked() || ex.pass != nil || invariant.Enabled {
		return false
	}
	if s.home != nil {
		return ex.permit == permitSet{} && s.evenLocked() // a guest
	}
	return ex.permit.bus != nil
}

// leaveLocked ends ex, for which mayLeaveLocked holds, and unlocks s.mu. It returns the
// executor to go on with: one that ex has handed on to, or who gets the permit; nil is
// none.
func (s *Stage) leaveLocked(ex *executor, lost bool) *executor {
	s.retireLocked(ex)
	var to *Stage
	if ex.permit.bus != nil {
		to = ex.permit.bus.release(s)
	}
	onward := ex.onward
	ex.permit, ex.onward, ex.chases = permitSet{}, nil, false // others may start it from now on
	if len(s.mu.notes) > 0 {                                  // somebody has just come to want room
		s.unlockAndStart()
	} else {
		s.mu.Unlock()
	}
	if to != nil {
		onward = launchOne(onward, settleGrants([]grant{{to, &s.bus.permits}}, nil, true))
	}
	s.bus.retired(lost)
	return onward
}

// enterIdleLocked enters e, which holds a place, where no executor is at work, and
// unlocks s.mu.
func (s *Stage) enterIdleLocked(e *Envelope, now int64) {
	before, first := s.bus.clock.Coarse(), s.unwatchedLocked()
	s.admitLocked(e, nil, now)
	s.unlockAndBegin(first && s.bus.clock.Coarse()-before > lonely)
}

// lonely is how long, in nanoseconds, nobody in the bus has looked at the clock before
// an envelope that is taken to come alone.
const lonely = 10_000

// unlockAndBegin is unlockAndStart for a publish that has just looked at the clock. If
// it comes alone, what it starts makes its first claim at once; else more will have
// come by the time.
func (s *Stage) unlockAndBegin(alone bool) {
	if !alone || !s.calmLocked() {
		s.unlockAndStart()
		return
	}
	if ex := s.unlockWithClaim(s.bus.clock.Coarse()); ex != nil {
		ex.launch()
	}
}

// unlockWithClaim is wantLocked for an executor that makes its first claim at
// once: that saves a lone envelope a turn with the lock. It unlocks s.mu.
func (s *Stage) unlockWithClaim(now int64) *executor {
	ex := s.wantLocked()
	if ex != nil && s.claimLocked(ex, now, false) {
		ex.permitRun = 1
	}
	// Somebody may just have come to want the place that the claim gave back; and what
	// it has left must not wait for its handler while others are free.
	if len(s.mu.notes) > 0 || (ex != nil && s.queuedLocked() > 0) {
		s.unlockAndStart()
	} else {
		s.unlockAndGrant()
	}
	return ex
}
