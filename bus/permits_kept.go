package bus

// A part that gives back each permit that it cannot use at once may never have all together: whenever its loop comes free a
// sibling has the stage's share of MaxHandlers, and whenever that does, another stage has the loop. So after a few such misses
// it keeps the bus's permit while it waits. Nobody waits for that with another in hand, so there is no circle. It
// keeps it for Stall at most, since the handler in the loop may hang.

// keptPermit is that state of a part; guarded by Stage.mu.
type keptPermit struct {
	misses int   // permits of the bus that it has got and given back since it last started an executor
	until  int64 // bus clock; 0: it keeps none
}

// missesBeforeKeeping weighs the wait of the part against the time for which a permit lies idle.
const missesBeforeKeeping = 4

// keepPermitLocked takes the bus's permit out of a set that is not complete, if s is to keep it.
func (s *Stage) keepPermitLocked(set *permitSet) {
	k := &s.keeping
	if set.bus == nil || !s.mu.lined || s.mu.active > 0 || k.until != 0 || !s.claimableLocked() {
		return
	}
	if k.misses++; k.misses > missesBeforeKeeping {
		set.bus, k.until = nil, s.bus.clock.Now()+int64(s.bus.cfg.Stall)
		s.watch()
	}
}

// takeKeptLocked returns the permit that s has kept, or nil. One beyond a lowered limit is given back instead.
func (s *Stage) takeKeptLocked() *permits {
	if s.keeping.until == 0 {
		return nil
	}
	s.keeping = keptPermit{}
	p := &s.bus.permits
	if p.over.Load() {
		s.mu.grants = s.releaseSet(permitSet{bus: p}, s.mu.grants)
		return nil
	}
	return p
}

// watchKeptLocked passes it on when its time is over. It reports whether to look again.
func (s *Stage) watchKeptLocked(now int64) (again bool) {
	if now < s.keeping.until {
		return true
	}
	s.mu.grants = s.releaseSet(permitSet{bus: s.takeKeptLocked()}, s.mu.grants)
	return false
}
