package bus

import "github.com/sedabus/seda/shedder"

// visitSubscribers is visit for the topic s. They work side by side, so that what one has is not
// on its way to another, and the way on is as long and as full as that through the worst.
func (a *asking) visitSubscribers(s *Stage, e *Envelope, goesOn bool) (v shedder.Verdict, at *Stage) {
	begin, longest := a.transit, a.transit
	before, most := a.before, a.before
	for _, sub := range *s.mu.topic.subs.Load() {
		if sub.lag != LagWait {
			continue // it holds nobody up
		}
		to := sub.to.partOf(e)
		a.transit, a.before, a.later = begin, before+s.copiesParkedAt(to), true
		if v, at = a.visit(to, e, true); at != nil {
			return v, at
		}
		longest, most = max(longest, a.transit), max(most, a.before)
	}
	a.transit, a.before = longest, most
	if goesOn {
		s.mu.Lock()
		l := s.loadLocked()
		a.leaveLocked(s, e, &l)
		s.mu.Unlock()
	}
	return v, nil
}

// copiesParkedAt is about how many wait for room in to, a subscriber of s. With Credit or a
// small capacity they are most of its queue. Its siblings are taken to be alike.
func (s *Stage) copiesParkedAt(to *Stage) int {
	if to.hopRoom() > 0 {
		return 0
	}
	to.mu.Lock()
	n := to.mu.arrivals.Len()
	to.mu.Unlock()
	if n == 0 || s.whole == nil || to.whole == nil {
		return n
	}
	return min(n*to.whole.place.Load().homes, max(n, s.whole.placesTaken()))
}
