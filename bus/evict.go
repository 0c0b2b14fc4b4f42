package bus

import (
	"context"

	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/reason"
)

// displaceLocked is what a publish with ctx does in a full stage with DropOldest: it gets
// a place and calls use with the lock held, or is refused. It unlocks s.mu.
func (s *Stage) displaceLocked(ctx context.Context, use func()) error {
	var victim Envelope
	from, ok := s, faults.On(faults.NoEviction) || s.evictLocked(&victim)
	if !ok && s.whole != nil {
		s.unlockAndStart()
		from, ok = s.whole.vacate(&victim)
		if s.mu.Lock(); ok {
			s.lent.Add(1)
		}
	}
	why := reason.None
	switch {
	case !ok:
		why = reason.Full
	case s.shutToLocked(ctx):
		why = reason.Closed
		s.releaseAsideLocked(1)
	default:
		use()
	}
	s.unlockAndStart()
	if ok && from != nil {
		from.dropped(&victim, reason.Evicted)
	}
	if why != reason.None {
		return s.refuse(why, nil)
	}
	return nil
}

// vacateRounds bounds how often all parts are looked at: places that hops have reserved
// are never found.
const vacateRounds = 16

// vacate takes a place away from some part of a whole: a free one, or that of victim,
// which it has evicted from that part. No lock is held. Places move between the parts
// meanwhile, so that there is none only if all were seen in use.
func (s *Stage) vacate(victim *Envelope) (from *Stage, ok bool) {
	for range vacateRounds {
		used := 0
		for _, p := range s.parts() {
			p.mu.Lock()
			p.helpLocked()
			if ok = p.takeFreeLocked(); !ok && p.evictLocked(victim) {
				from, ok = p, true
			}
			if ok {
				p.lent.Add(-1)
			}
			used += p.depthLocked() + p.mu.journaled
			if p.unlockAndStart(); ok {
				return from, true
			}
		}
		if used >= s.info.Load().Capacity {
			break
		}
	}
	return nil, false
}

// evictLocked takes the oldest envelope that was never started; its token
// stays taken for the newcomer.
func (s *Stage) evictLocked(victim *Envelope) bool {
	if s.mu.arrivals.Len() > 0 || s.mu.waiters.n > 0 {
		return false // others come first
	}
	switch {
	case faults.On(faults.EvictsRetries) && s.mu.due.Len() > 0:
		s.mu.due.Pop(&s.mu.pool, victim)
	case s.mu.keyed != nil:
		if !s.mu.keyed.evict(&s.mu.pool, victim) {
			return false
		}
	case s.mu.classes != nil && s.mu.classes.evict(&s.mu.pool, victim):
	case s.evictHeldLocked(victim):
	case s.mu.back.Len() > 0:
		s.mu.back.Pop(&s.mu.pool, victim)
	case s.mu.q.Len() > 0:
		s.mu.q.Pop(&s.mu.pool, victim)
	default:
		return false
	}
	s.endLocked(victim, Dropped, reason.Evicted)
	return true
}

// evictHeldLocked takes the oldest of those set aside for want of room in
// their next stage: they were ahead of all in the queue.
func (s *Stage) evictHeldLocked(victim *Envelope) bool {
	var from *fifo
	for _, e := range s.mu.edges {
		if first := e.held.Front(); first != nil && (from == nil || first.entered < from.Front().entered) {
			from = &e.held
		}
	}
	if from == nil {
		return false
	}
	from.Pop(&s.mu.pool, victim)
	return true
}
