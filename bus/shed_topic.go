package bus

import (
	"time"

	"github.com/sedabus/seda/shedder"
)

// visitSubscribers is visit for the topic s.
func (a *asking) visitSubscribers(s *Stage, e *Envelope, goesOn bool) (v shedder.Verdict, at *Stage) {
	a.throughTopic(s, e, goesOn, func(to *Stage) bool {
		v, at = a.visit(to, e, true)
		return at == nil
	})
	return v, at
}

// throughTopic calls visit for the subscribers that s waits for, until it returns false. They work side by side, so that
// what one has is not on its way to another, and the way on is as long and as full as that through the worst.
func (a *asking) throughTopic(s *Stage, e *Envelope, goesOn bool, visit func(*Stage) bool) {
	begin, longest := a.transit, a.transit
	before, most := a.before, a.before
	inFront, mostInFront := a.inFront, a.inFront
	for _, sub := range *s.mu.topic.subs.Load() {
		if sub.lag != LagWait {
			continue // it holds nobody up
		}
		to := sub.to.partOf(e)
		parked := s.parkedAt(to)
		a.transit, a.before, a.inFront, a.later = begin, before+parked, inFront+parked, true
		if !visit(to) {
			return
		}
		longest, most, mostInFront = max(longest, a.transit), max(most, a.before), max(mostInFront, a.inFront)
	}
	a.transit, a.before, a.inFront = longest, most, mostInFront
	if goesOn {
		s.mu.Lock()
		l := s.loadLocked()
		a.leaveLocked(s, e, &l)
		s.noteEndsOfTopicLocked()
		a.inOrder = s.forksInOrderLocked(a)
		s.mu.Unlock()
	}
}

// stayInTopic is stayOf for the topic s.
func (s *Stage) stayInTopic(e *Envelope, now time.Duration, way stay) (all stay) {
	for _, sub := range *s.mu.topic.subs.Load() {
		if sub.lag != LagWait {
			continue
		}
		to := sub.to.partOf(e)
		parked := s.parkedAt(to)
		one := to.stayOf(e, now, stay{took: way.took, holds: way.holds + parked})
		all.took, all.variance, all.holds = max(all.took, one.took), max(all.variance, one.variance), max(all.holds, one.holds+parked)
		all.queues, all.sheds = all.queues || one.queues, all.sheds || one.sheds
	}
	all.holds += s.inTopic(e)
	return all
}

// inTopic is how many go on from the topic s before e, but for those that subscribers have.
func (s *Stage) inTopic(e *Envelope) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.loadLocked()
	_, n := s.goOnLocked(e, &l)
	return n
}

// parkedAt is about how many wait for room in to, a subscriber or the next stage of s. With Credit or a
// small capacity they are most of its queue. Its siblings are taken to be alike.
func (s *Stage) parkedAt(to *Stage) int {
	if to.hopRoom() > 0 {
		return 0
	}
	to.mu.Lock()
	n := to.mu.arrivals.Len()
	to.mu.Unlock()
	if n == 0 || s.whole == nil || to.whole == nil {
		return n
	}
	return min(n*to.whole.place.Load().homes, max(n, s.whole.placesTaken()-s.postponedOfAll()))
}
