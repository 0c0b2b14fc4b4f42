package bus

import "context"

// whenToPushOut says when a publish that the shedder lets in for another one ends that. As a rule that is first, since it
// may need the place. One that does not wait, and would not get that place, has to find another before it costs an envelope.
func (s *Stage) whenToPushOut(ctx context.Context, asked *asking) (first, afterwards bool) {
	if asked == nil || asked.pushOut < 0 {
		return false, false
	}
	m := &s.mu
	m.Lock()
	sure := s.waitsLocked(ctx) || s.hasPlaceLocked()
	first = sure || s.freesPlaceLocked()
	elsewhere := first && !sure && s.whole != nil && m.classes.freshBelowLocked(s, asked.pushOut) == 0
	m.Unlock()
	if elsewhere {
		first = s.siblingFreesPlace(asked.pushOut)
	}
	return first, !first
}

// hasPlaceLocked says that a publish finds a place here as it is.
func (s *Stage) hasPlaceLocked() bool {
	m := &s.mu
	return s.free.Load() > m.shut && !s.barsPublishLocked() && (m.arrivals.Len() == 0 || s.passesParkedLocked())
}

func (s *Stage) barsPublishLocked() bool {
	return s.mu.waiters.Len() > 0 || (s.mu.desk != nil && s.mu.holds.any())
}

// freesPlaceLocked says that a place which comes back here is left for a publish. It is not if it goes to somebody
// who waits, or pays for what the stage has beyond its capacity or window.
func (s *Stage) freesPlaceLocked() bool {
	m := &s.mu
	if s.barsPublishLocked() || m.arrivals.Len() > 0 || m.escape || s.free.Load() < m.shut {
		return false
	}
	w := s.whole
	return w == nil || (w.owed.Load() == 0 && (!s.starving() || (w.waiting.Load() == 0 && !w.crowdedAnywhere())))
}

// siblingFreesPlace asks that of the part in which pushOutOfSiblings would find one. No lock is held.
func (s *Stage) siblingFreesPlace(class int) bool {
	all := s.whole.parts()
	for i := 1; i < len(all) && s.load.below != nil; i++ {
		p := all[(s.home.index+i)%len(all)]
		if p.load.below[class].Load() == 0 {
			continue
		}
		p.mu.Lock()
		has, frees := p.mu.classes.freshBelowLocked(p, class) > 0, p.freesPlaceLocked()
		p.mu.Unlock()
		if has {
			return frees
		}
	}
	return true // nothing is lost by a try, and without one the publish is to be shed
}
