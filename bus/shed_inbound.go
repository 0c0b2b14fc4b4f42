package bus

import (
	"cmp"

	"github.com/sedabus/seda/internal/queue"
	"github.com/sedabus/seda/shedder"
)

// inbound is how many of those in the stages before will be at s sooner than the publish.
// What is postponed may be so for hours: only the forecast holds it against work that is not.
func (s *Stage) inbound(a *asking, waiting, before, postponed int, late bool) (n int) {
	if a.delayed {
		before, postponed = before+postponed, 0
	}
	if a.later && (s.stopsHops(waiting) || late) {
		n = before // nothing before gets on while hops find no room here
	}
	if a.transit > 0 && n < before+postponed {
		n = max(n, min(s.door.coming.count(a.now, a.transit), before+postponed))
	}
	return n
}

// stopsHops says that the stages before get on only as s does, where so many wait. Quick handlers make room
// for a whole claim at a time, so that there mostly is some.
func (s *Stage) stopsHops(waiting int) bool {
	room := s.hopRoom()
	return room <= 0 || (!s.slow.Load() && room < int64(min(waiting, queue.Len)))
}

// postponedOfAll is how many publishes for later wait in s and its siblings.
func (s *Stage) postponedOfAll() int { return int(cmp.Or(s.whole, s).postponed.Load()) }

// leaveLocked notes how much may still go on from s, with l in hand.
func (a *asking) leaveLocked(s *Stage, e *Envelope, l *shedder.Load) {
	all, inFront := s.goOnLocked(e, l)
	a.before, a.inFront = a.before+all, a.inFront+inFront
	a.postponed += s.postponedOfAll()
	a.late = a.late || s.behindSlowLocked() || s.hostsSlowLocked()
}

// hostsSlowLocked says that work waits in s, a part, for a slow call of a next stage that runs in the turn of its executor.
func (s *Stage) hostsSlowLocked() bool {
	return s.home != nil && s.mu.active > 0 && s.loopIsSlowLocked() && s.backlogLocked() > 0
}

// goOnLocked is how many those are, and how many of them are neither delayed nor of a lower class than e.
func (s *Stage) goOnLocked(e *Envelope, l *shedder.Load) (all, inFront int) {
	own := l.Waiting + l.Busy + s.outOfLineLocked() - s.mu.postponed
	if all = own + s.inSiblingsLocked(own+s.mu.postponed); own > 0 {
		_, below := s.belowLocked(e)
		inFront = int(int64(all) * int64(max(0, own-below-s.mu.delayed+s.mu.postponed)) / int64(own)) // siblings are taken to be alike
	}
	return all, inFront
}

// outOfLineLocked is how many are still to go on from s that are not in its Load.
func (s *Stage) outOfLineLocked() int { return s.mu.delayed + max(0, s.mu.parked) }

// isFull says that the later stage which q was put to holds those before it back, or one line in it does.
func (q *question) isFull() bool {
	s, r := q.stage, &q.req
	return ((s.crowded() || s.brisk()) && s.stopsHops(r.Waiting)) || 2*r.Place > r.Capacity
}

// letParkedIn gives parked hops the places of what quick handlers have started, before a publish is asked
// about. Those come back at the end of the claim, when publishes would have filled the queue to the bound again.
func (s *Stage) letParkedIn() {
	if !s.crowded() || s.slow.Load() {
		return
	}
	s.mu.Lock()
	s.helpLocked()
	s.unlockAndStart()
}
