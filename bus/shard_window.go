package bus

// Each part of a stage with Full Credit has a window of its own. An Acquire may need more
// than these are: then all parts together make room for it.

// fetchShut gets places back for parts that have lent so many that they cannot keep
// what is outside a smaller window: siblings would grant these as well. All may be in
// use when the window shrinks, so whoever reads the books does it again.
func (s *Stage) fetchShut() {
	for _, p := range s.parts() {
		p.mu.Lock()
		need := int(p.beyond.Load()) - p.capacityNow()
		p.mu.Unlock()
		if need > 0 {
			p.borrow(forWorkInside, need)
		}
	}
}

// repayLocked is fetchShut by who has borrowed them: while producers wait there, none is
// ever free to be fetched. It gives those outside its own window, and grants nothing until
// as many have come back. Not while the settings change: putBack would fill the same gap, and these would arrive as credits.
func (s *Stage) repayLocked() { s.repayWithLocked(0) }

// repayWithLocked first uses up to n places that are about to come back, and returns the rest of these.
func (s *Stage) repayWithLocked(n int) int {
	for _, o := range s.whole.parts() {
		borrowed := int(s.lent.Load())
		if borrowed <= 0 {
			break
		}
		if need := int(o.beyond.Load()-o.lent.Load()) - o.info.Load().Capacity; need > 0 && o != s && !s.whole.retuning.Load() {
			s.mu.desk.tellLocked() // what was granted from the window that there was
			due := min(need, borrowed)
			atHand := min(due, n)
			n -= atHand
			s.sendLocked(o, atHand+s.takePlaces(due-atHand))
		}
	}
	return n
}

// restoreReservesLocked sends free places back that hops have borrowed from the HopReserve of siblings: here
// they would be credits for publishes.
func (s *Stage) restoreReservesLocked() {
	if s.mu.cfg.Credit.HopReserve <= 0 || s.purposeLocked() == forWorkInside {
		return
	}
	for _, o := range s.whole.parts() {
		lacks := int(o.withheld(forPublishes)-o.lent.Load()) - o.info.Load().Capacity
		if lacks > 0 && o != s && !s.whole.retuning.Load() {
			s.sendLocked(o, s.takeLeaving(s.mu.shut, 1, lacks))
		}
	}
}

// repayAll is repayLocked for each part that has borrowed; s may have no parts.
func (s *Stage) repayAll() {
	for _, p := range s.parts() {
		if p.lent.Load() <= 0 {
			continue
		}
		if p.mu.Lock(); p.mu.desk != nil && !p.mu.emptied {
			p.repayLocked()
		}
		p.unlockAndStart()
	}
}

// oweCopiesLocked lets the whole owe what parked copies hold beyond the part's share of a fixed window:
// else its siblings would go on granting.
func (s *Stage) oweCopiesLocked() {
	short := int(s.beyond.Load() - s.free.Load())
	if short <= 0 || s.overdrawnLocked() { // that one stands until it has places for them
		return
	}
	rest := int64(short - s.borrowFirst(short))
	s.lent.Add(rest)
	s.free.Add(rest)
	s.whole.owed.Add(rest)
}

// setAside takes the free places out of a stage that owes some, and returns how many. None of them
// is to be had: outside a window they stand for what is owed, and the next settings may open them.
// So it does while a fixed window is dealt out to other homes: one part opens places before another has shut as many.
func (s *Stage) setAside() (n int) {
	c := s.info.Load()
	if dealt := s.moving.Load() != nil && c.Full == Credit && c.Credit.Window > 0; !dealt && s.owed.Load() <= 0 {
		return 0
	}
	for _, p := range s.parts() {
		k := p.takePlaces(maxCapacity)
		p.lent.Add(-int64(k))
		n += k
	}
	return n
}

// putBack ends a change of the settings, for which n places were set aside. Each part gets those that it has
// to keep outside its window. What is out beyond a fixed one is owed by the whole: else a part that is
// within its share would go on granting. An adaptive one may grow at any time, and open what is owed.
func (s *Stage) putBack(n int, c *StageConfig) {
	for _, p := range s.parts() {
		most := maxCapacity
		if c.Credit.Window == 0 {
			most = max(0, n-int(s.owed.Load()))
		}
		n -= p.fillShut(most)
	}
	for _, p := range s.parts() {
		n -= p.fillReserve(n - int(s.owed.Load()))
	}
	if n < 0 {
		s.owe(-n)
	} else if n > 0 { // they pay what is owed first
		p := s.place.Load().at(0)
		p.mu.Lock()
		p.lent.Add(int64(n))
		p.releaseAsideLocked(n)
		p.unlockAndStart()
	}
}

// owe adds n to what the whole owes. Credits that have come back since these were counted pay at once.
func (s *Stage) owe(n int) {
	s.owed.Add(int64(n))
	for _, p := range s.parts() {
		p.mu.Lock()
		p.handInLocked(p.takeLeaving(p.beyond.Load(), 1, n))
		p.unlockAndStart()
	}
}

// fillShut gets the free places that the part lacks outside its window, before anybody who waits for
// them. It adds up to most that its siblings do not have, and returns how many.
func (s *Stage) fillShut(most int) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.fillLocked(forWorkInside, int(s.beyond.Load()-max(0, s.free.Load())), most)
}

// fillLocked gets places that the part lacks from those that its siblings have for that purpose. It adds up to most more, and returns how many.
func (s *Stage) fillLocked(p purpose, lacks, most int) int {
	lacks, got := max(0, lacks), 0
	for _, o := range s.whole.parts() {
		if got == lacks {
			break
		}
		k := o.takeLeaving(o.withheld(p), 1, lacks-got)
		o.lent.Add(-int64(k))
		got += k
	}
	n := max(0, min(lacks-got, most))
	s.lent.Add(int64(got + n))
	s.free.Add(int64(got + n))
	return n
}

// fillReserve is fillShut for the places that the part lacks of its HopReserve. In any other
// part they would be credits for the publishers that wait. Hops get them in serveParts.
func (s *Stage) fillReserve(most int) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.fillLocked(forPublishes, int(min(int64(s.hopReserve.Load()), s.withheld(forPublishes)-s.free.Load())), most)
}

// serveParts lets each part look again who waits there. While their settings changed one by one, it may have
// been told of credits that it could not use yet, or missed a wake. And what it has borrowed may be a sibling's HopReserve now.
func (s *Stage) serveParts() {
	for _, p := range s.parts() {
		p.mu.Lock()
		p.feedArrivalsLocked()
		if p.mu.desk != nil {
			p.restoreReservesLocked()
			p.serveLocked()
		}
		p.tellRoomLocked()
		p.unlockAndStart()
	}
}

// refuseTooMany answers those who wait, at any part, for more credits than all parts can
// grant now that the settings have changed.
func (s *Stage) refuseTooMany() {
	most := s.mostOfParts()
	switch {
	case s.info.Load().Credit.Window == 0:
		s.fitWindows()
		return
	case most <= 0:
		return // they wait for better times
	}
	s.refuseAbove(most)
}

// refuseAbove does that unless none asks for more than most. Not while the settings change, when the shares of
// the parts do not add up; no change ends while the lock of one is held.
func (s *Stage) refuseAbove(most int) {
	if s.largestAcquire() <= most {
		return
	}
	for _, p := range s.parts() {
		p.mu.Lock()
		if most = p.mostEverLocked(); most > 0 && !s.retuning.Load() {
			p.refuseAboveLocked(most)
		}
		p.unlockAndStart()
	}
}

// fitWindows sees to it that adaptive windows have room for the largest Acquire that waits
// at any part, no more than usual if there is none, and refuses those for which there can be
// no room. No lock is held.
func (s *Stage) fitWindows() {
	if s.fits.Add(1) > 1 {
		return // whoever is at it does it once more
	}
	for asked := int32(1); asked > 0; asked = s.fits.Add(-asked) {
		for all := -1; all != s.mostEverOfParts(); { // a part's share depends on all of them
			all = s.mostEverOfParts()
			s.fitOnce()
		}
		s.refuseAbove(s.mostEverOfParts())
	}
}

// fitLaterLocked has refuseTooMany called when the lock of the part is released.
func (s *Stage) fitLaterLocked() { s.mu.notes = append(s.mu.notes, note{to: s, fit: true}) }

func (s *Stage) fitOnce() {
	stretched := false
	for _, p := range s.workers() {
		p.mu.Lock()
		if p.mu.desk != nil {
			p.setWindowLocked()
			p.fitToPausedLocked()
			stretched = stretched || p.mu.desk.stretched
		}
		p.unlockAndStart()
	}
	s.stretched.Store(stretched)
}

// largestAcquire is the largest one that waits at any part.
func (s *Stage) largestAcquire() (most int) {
	if s.holdsCredit.Load() {
		for _, p := range s.parts() {
			most = max(most, int(p.acquires.Load()))
		}
	}
	return most
}

// shareOfAcquire is how many credits the part should be able to grant, so that all parts
// together can grant the largest Acquire that waits.
func (s *Stage) shareOfAcquire() int {
	most := max(s.whole.largestAcquire(), int(s.whole.tried.Load()))
	if most == 0 {
		return 0
	}
	own, all := int64(s.mostEver.Load()), int64(s.whole.mostEverOfParts()) // the product outgrows an int of 32 bits
	return int(min(own, (int64(most)*own+all-1)/max(1, all)))
}

// mostOfParts is how many credits one producer can have of all parts together.
func (s *Stage) mostOfParts() int {
	sum := 0
	for _, p := range s.workers() {
		sum += int(p.most.Load())
	}
	return sum
}

// mostEverOfParts is mostOfParts for adaptive windows at their largest.
func (s *Stage) mostEverOfParts() int {
	sum := 0
	for _, p := range s.parts() {
		sum += int(p.mostEver.Load())
	}
	return sum
}
