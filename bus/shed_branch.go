package bus

import (
	"slices"

	"github.com/sedabus/seda/shedder"
)

// What a stage has set aside for a branch that is stuck is in the way of nothing that goes
// elsewhere. Taken for its queue, it would get the work of all branches shed.

// weighBranchesLocked takes that out of the load for an envelope whose way on is clear. Once such a
// one has come it counts twice for the others, so that these leave half of the stage.
func (s *Stage) weighBranchesLocked(l *shedder.Load, class int, on wayOn) {
	n := s.asideOfAllLocked()
	ahead := n - s.asideBelowLocked(class)
	switch {
	case n > 0 && on.clear && !s.waysOfAll().allLeadTo(on.next): // else it is clear for a moment only
		s.door.forks.Store(true)
		l.Waiting, l.Ahead = max(0, l.Waiting-n), max(0, l.Ahead-ahead)
	case n > 0 && s.door.forks.Load():
		l.Waiting, l.Ahead = l.Waiting+n, l.Ahead+ahead
	}
}

// obstructsLocked says whether the work would be in the way of other branches of the stage before s.
func (s *Stage) obstructsLocked(a *asking, r *shedder.Request) bool {
	return a.obstructs == s.door || (a.inOrder == s.door && s.isDownLocked(r))
}

// obstructedLocked returns the door of the next stage if what is set aside here has as many places as are left, else nil.
// To count it twice helps only where the bound is below the capacity. Credit has its clogged edges for that.
func (s *Stage) obstructedLocked(a *asking, r *shedder.Request) *door {
	if a.on.next == nil || a.on.clear || a.delayed || !s.door.forks.Load() || s.mu.desk != nil {
		return nil
	}
	n := s.asideOfAllLocked() - s.asideBelowLocked(r.Class) - s.belowInSiblings(r.Class)
	if n <= 0 || n < r.Capacity-s.takenOfAllLocked() {
		return nil
	}
	return a.on.next.door
}

// takenOfAllLocked is how many places of s and its siblings are not free.
func (s *Stage) takenOfAllLocked() int {
	if s.whole != nil {
		return s.whole.placesTaken()
	}
	return s.mu.cfg.Capacity - int(s.free.Load())
}

// asideLocked is how many are set aside behind parked hops.
func (s *Stage) asideLocked() (n int) {
	for _, e := range s.mu.edges {
		if e.parked > 0 {
			n += e.held.Len() + e.due.Len()
		}
	}
	return n
}

// asideBelowLocked is how many of these are of lower classes, and so not ahead of that one.
func (s *Stage) asideBelowLocked(class int) (n int) {
	for _, e := range s.mu.edges {
		if e.parked > 0 {
			n += e.held[class+1:].Len()
		}
	}
	return n
}

// asideOfAllLocked is asideLocked with those of the siblings.
func (s *Stage) asideOfAllLocked() int {
	return s.asideLocked() + s.ofSiblingsLocked(seldomAside)
}

// wayOn is where an envelope goes after a stage.
type wayOn struct {
	next  *Stage // nil if it ends there
	clear bool   // no hops are parked at next
}

func (s Slip) wayOn(b *Bus) wayOn {
	if s.Len() == 0 {
		return wayOn{clear: true}
	}
	next := s.resolve(b)
	return wayOn{next, !next.crowdedAnywhere()}
}

// crowdedAnywhere says that hops are parked at s, which may be nil, or at a part of it.
func (s *Stage) crowdedAnywhere() bool {
	return s != nil && (s.crowded() || slices.ContainsFunc(s.parts(), (*Stage).crowded))
}
