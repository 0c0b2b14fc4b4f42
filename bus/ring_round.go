package bus

import (
	"cmp"
	"math"
	"slices"
)

// roundabout is what a stage knows of a ring that has stood still with it. Hops from the stages of that
// ring enter without a free place, one for each handler: the ring has no more for that, and all its handlers
// get on. After a standstill they also pass the hops from outside for a while, so that the ring gets emptier.
type roundabout struct {
	ring []*Stage
	left int // for how many hops more they pass
	// level is up to which they fill a queue that was above its bound at a standstill, because the bound was
	// lowered. What a ring has does not fall by standing. It follows the queue down, and sinks to the capacity.
	level int
}

// roundaboutHops is how long that while is.
const roundaboutHops = 32

// openRoundabout does so in all stages of the ring, and reports whether these have looked again: a hop has got in, or
// a part has taken over what its stage owes. It waits for its siblings no more then, so the ring may have fallen into several.
func openRoundabout(ring []*Stage) (looked bool) {
	paid := false
	for _, s := range ring {
		s.mu.Lock()
		paid = s.takeOverDebtLocked() || paid
		s.joinRoundaboutLocked(ring)
		s.mu.Unlock()
	}
	for _, s := range ring {
		s.mu.Lock()
		waiting := s.mu.arrivals.Len()
		if s.feedArrivalsLocked(); s.mu.arrivals.Len() == waiting && !paid {
			notes := s.mu.notes
			s.mu.notes = nil
			s.mu.Unlock() // else it would look for the ring again
			tell(notes)
			continue
		}
		looked = true
		s.unlockAndStart()
	}
	return looked
}

// reviewParked lets the stages at which hops wait look for a ring again: how many it lets in depends on the handlers that may run.
func (b *Bus) reviewParked() {
	for _, s := range b.stagesNow() {
		s.mu.Lock()
		if s.mu.arrivals.Len() == 0 {
			s.mu.Unlock()
			continue
		}
		s.unlockAndStart()
	}
}

// takeOverDebtLocked has what the parts have too much in use here from now on, if hops wait here, and reports whether there was any.
func (s *Stage) takeOverDebtLocked() bool {
	if s.whole == nil || s.mu.arrivals.Len() == 0 {
		return false
	}
	n := s.payLocked(math.MaxInt)
	s.free.Add(-int64(n))
	return n > 0
}

func (s *Stage) joinRoundaboutLocked(ring []*Stage) {
	m := &s.mu
	s.markRingLocked(cmp.Or(s.whole, s))
	m.round.ring, m.round.left = ring, roundaboutHops
	if has := s.inLineLocked() - m.due.Len(); has > s.ringLevelLocked() {
		w := cmp.Or(s.whole, s)
		ever := max(w.info.Load().Capacity, int(w.lowered.Load())) // else each standstill could raise it
		m.round.level = min(has, ever) + s.ownWorkersLocked()
	}
}

// brings says whether a comes from the ring.
func (r *roundabout) brings(a *arrival) bool { return r.has(a.from) }

// has says whether s is of the ring. All parts of a stage count alike: a key may have
// left one, and then another.
func (r *roundabout) has(s *Stage) bool {
	return slices.ContainsFunc(r.ring, func(o *Stage) bool { return o.index == s.index })
}

// ringLevelLocked is up to which length hops from the ring fill the queue.
func (s *Stage) ringLevelLocked() int {
	places := max(0, s.capacityNow()-int(s.slack.Load()))
	if s.whole != nil && s.windowBindsLocked() {
		// Those that it has lent may be held by the very hops that wait here, and a long call may have the one on top.
		places = max(places, min(max(1, s.mu.desk.window), s.shareOfLocked(s.workersLocked())-1))
	}
	return max(s.mu.round.level, places+s.ownWorkersLocked())
}

// ownWorkersLocked is workersLocked, or a part's share of them, or all that may come to it as thieves; 1 where
// credits are the limit.
func (s *Stage) ownWorkersLocked() int {
	if s.windowBindsLocked() {
		return 1
	}
	if s.stealableLocked() && !s.pooledLocked() {
		return s.bus.handlersAtMost(s.widthLocked())
	}
	return s.shareOfLocked(s.workersLocked())
}

// windowBindsLocked says that credits limit how many handlers run.
func (s *Stage) windowBindsLocked() bool {
	return s.mu.desk != nil && s.mu.desk.windowNow() < s.shareOfLocked(s.workersLocked())
}

// enterFromRingLocked lets the first parked hop enter that comes from the ring, if the queue and so many
// besides are below the level.
func (s *Stage) enterFromRingLocked(besides int) (entered bool) {
	m, r := &s.mu, &s.mu.round
	if m.arrivals.Len() == 0 || m.emptied || (r.left == 0 && !r.brings(m.arrivals.Front())) || s.shutToHopsLocked() {
		return false
	}
	has := s.inLineLocked() + m.delayed - m.postponed + besides
	if s.windowBindsLocked() {
		has += m.executed + s.outLocked()
	}
	var first arrival
	var place int32
	if has >= s.ringLevelLocked() || !m.arrivals.RemoveFirst(&m.arrPool, &first, func(a *arrival) bool { place++; return r.brings(a) }) {
		return false
	}
	r.left, r.level = max(0, r.left-1), min(r.level, s.inLineLocked()+2*s.ownWorkersLocked())
	if r.level > max(0, s.capacityNow()) {
		r.level-- // else a flood keeps the queue at it
	}
	s.free.Add(-1)
	s.admitArrivalLocked(&first, place)
	return true
}
