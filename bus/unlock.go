package bus

import "github.com/sedabus/seda/internal/invariant"

// unlockAndStart unlocks s.mu, starts an executor if one is worth it, and
// tells upstreams that their parked envelopes entered.
//
// hot: 0 allocs
func (s *Stage) unlockAndStart() {
	if s.calmLocked() {
		ex := s.wantLocked()
		s.unlockAndGrant()
		if ex != nil {
			ex.launch()
		}
		return
	}
	s.unlockAndStartAfter(permitSet{}, false)
}

// unlockAndGrant unlocks s.mu, and lets those use their permits who have got one meanwhile.
func (s *Stage) unlockAndGrant() {
	if len(s.mu.grants) == 0 {
		s.mu.Unlock()
		return
	}
	var room [4]grant
	grants := s.takeGrantsLocked(room[:0])
	s.mu.Unlock()
	settleGrants(grants, nil, false)
}

// takeGrantsLocked appends the permits that are to be passed on.
func (s *Stage) takeGrantsLocked(grants []grant) []grant {
	if m := &s.mu; len(m.grants) > 0 {
		grants, m.grants = append(grants, m.grants...), m.grants[:0]
	}
	return grants
}

// unlockAndFollow is unlockAndStart for by, which has brought work to s at now: if
// that starts an executor, by's goroutine may go on with it, unless by seems to have
// more to do. nil is nobody.
func (s *Stage) unlockAndFollow(by *executor, now int64) {
	if by == nil || by.size >= scattered {
		s.unlockAndStart()
		return
	}
	var ex *executor
	if s.calmLocked() {
		ex = s.unlockWithClaim(now)
	} else {
		ex = s.unlockAndStartAfter(permitSet{}, true)
	}
	by.onward = launchOne(ex, by.onward)
}

// calmLocked says whether nothing but another executor can be asked for when the
// lock is released, which is the common case.
func (s *Stage) calmLocked() bool {
	m := &s.mu
	return s.shed == nil && (s.whole == nil || s.evenLocked()) && m.waiters.Len() == 0 && m.room == nil && len(m.notes) == 0 && len(m.grants) == 0 &&
		(m.handler != nil || m.pull != nil) && s.blockedOn.Load() == nil && m.clearOfRings() && !invariant.Enabled
}

// clearOfRings is a quick look which tells that no ring counts on the stage to look for it.
func (m *stageMu) clearOfRings() bool {
	if m.arrivals.Len() == 0 {
		return m.active > 0 || m.round.ring == nil // a subscriber may be of one all the same, see betweenLocked
	}
	return m.active > 0 && m.parked <= 0
}

// unlockAndStartAfter first gives a permit back if permit is set, so that a
// stage that waits for it comes before this one. With inline it may return an
// executor that the caller has to run.
func (s *Stage) unlockAndStartAfter(permit permitSet, inline bool) (then *executor) {
	s.fitToPausedLocked()
	if s.shed != nil {
		s.door.standing.end()
		s.boundHopsLocked()
	}
	var room [4]grant
	grants := room[:0]
	if permit != (permitSet{}) {
		grants = s.handBackSetLocked(permit, grants)
	}
	if s.overdrawnLocked() {
		s.coverLocked()
	}
	s.feedIdleLocked()
	s.serveWaitingLocked()
	if s.whole != nil {
		s.noteLoadLocked()
		s.shareRoomLocked()
		storeChanged(&s.arriving, s.mu.arrivals.Len())
	}
	ex := s.wantLocked()
	strays := s.mu.strays
	s.mu.strays = nil
	var few [4]note // the stage keeps its own list for the next ones
	var many spill
	notes := many.add(few[:0], s.mu.notes)
	s.mu.notes = s.mu.notes[:0]
	grants = s.takeGrantsLocked(grants)
	odd := (s.mayStandLocked() || s.mu.handler == nil) && s.oddLocked(ex)
	if invariant.Enabled {
		s.checkLocked()
	}
	s.mu.Unlock()
	if strays != nil {
		s.handOver(strays)
	}
	if odd {
		s.settleOdd()
	}
	if ex != nil && !inline {
		ex.launch()
		ex = nil
	}
	tell(notes)
	many.release()
	return settleGrants(grants, ex, inline)
}

// handBackSetLocked gives the permits of an executor that ends back.
func (s *Stage) handBackSetLocked(set permitSet, grants []grant) []grant {
	if set.loops() {
		s.mu.looping = s.mu.looping && set.shard.loop != s.home
		set.shard.loop.watch.at.Store(nil)
	}
	s.mu.looping = s.mu.looping && !set.loan
	return s.releaseSet(set, grants)
}

// serveWaitingLocked serves those who wait for room: places may come back by
// ways that serve nobody.
func (s *Stage) serveWaitingLocked() {
	if s.mu.waiters.Len() > 0 && (s.free.Load() > s.mu.shut || (!s.sated() && s.borrow(forPublishes, s.mu.waiters.Len()) > 0)) {
		switch {
		case s.worthWakingLocked():
			s.feedWaitersLocked()
		case !s.slow.Load():
		case s.nextLacksLocked(): // the watchdog would look again for ever
			s.feedWaitersLocked() // siblings may have the rest
		default:
			s.watch() // it serves them if nobody else comes by
		}
	}
	if s.mu.room != nil && s.roomOrEndLocked() {
		s.mu.room.Front().wake()
	}
}

// oddLocked says whether something has to be done that is seldom needed: the
// queue has nobody to hand it to, or it may be part of a ring that stands still.
func (s *Stage) oddLocked(ex *executor) bool {
	return (s.mu.handler == nil && s.orphanedLocked()) || (ex == nil && s.jammedLocked())
}

// settleOdd does it.
func (s *Stage) settleOdd() {
	s.mu.Lock()
	orphaned, jammed := s.mu.handler == nil && s.orphanedLocked(), s.jammedLocked()
	s.mu.Unlock()
	if jammed {
		s.unjam()
	}
	if orphaned {
		s.letterQueued()
	}
}

// startGrantedLocked uses a permit that was waited for, and unlocks s.mu. If it has no use for it the
// lock is kept, and set is to be passed on.
func (s *Stage) startGrantedLocked(p *permits) (ex *executor, set permitSet, used bool) {
	if p.foreign(s) {
		return s.startThiefLocked(p)
	}
	m := &s.mu
	set, ok := s.takePermitsLocked(p)
	if ok && s.ownLocked() < m.cfg.Concurrency && s.runnableLocked() && s.claimableLocked() {
		ex = s.startLocked(set)
		s.unlockAndStart()
		return ex, set, true
	}
	if ok && s.jammedLocked() {
		s.mu.Unlock()
		ring := s.ring()
		s.mu.Lock()
		if len(ring) > 0 && s.mayExceedLocked() {
			s.bubbleLocked(set, ring) // unlocks
			return nil, set, true
		}
	}
	return nil, set, false
}
