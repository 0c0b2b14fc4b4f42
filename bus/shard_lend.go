package bus

import "slices"

// A handler that waits in the bus, for room, a credit or a Result, waits for other stages, and these may
// need the loop that it has. So it lends the loop meanwhile: each part that would line up for it gets an executor
// beside it, which ends with its claim once the wait is over. A stage still has one handler a shard, as Local needs.
// A pinned loop is not lent, since its handlers are promised the thread.

// lendLoop is called, without a lock, before the handler of ex waits; nil is no handler. It returns what to call resume on afterwards.
func (ex *executor) lendLoop() *executor {
	if ex == nil || ex.stage.home == nil || ex.stage.blocking || ex.stage.bus.cfg.Pin != nil {
		return nil
	}
	if ex.waits.Add(1) == 1 {
		ex.lentAt.Store(ex.stage.bus.clock.Now())
	}
	ex.stage.mu.Lock() // this may be another goroutine than the handler's, and that may have returned
	loop, guest := ex.shard(), ex.guest > 0
	ex.stage.mu.Unlock()
	if loop.watch.at.Load() != ex {
		return ex
	}
	if guest {
		loop.relieveHost(ex)
	}
	var few [8]*Stage
	for _, s := range loop.permits.dissolve(few[:0]) {
		s.mu.Lock()
		s.mu.lined = false
		s.unlockAndStart()
	}
	return ex
}

// resume ends what lendLoop has begun; ex may be nil.
func (ex *executor) resume() {
	if ex != nil && ex.waits.Add(-1) == 0 {
		ex.lentFor.Add(max(0, ex.stage.bus.clock.Now()-ex.lentAt.Load()))
	}
}

// lent says that the handler which has the loop waits in the bus.
func (l *runLoop) lent() bool {
	ex := l.watch.at.Load()
	return ex != nil && ex.waits.Load() > 0
}

// dissolve empties the line, and appends those who were in it. They have to ask again.
func (p *permits) dissolve(dst []*Stage) []*Stage {
	p.mu.Lock()
	defer p.mu.Unlock()
	for len(p.mu.queue) > 0 {
		dst = append(dst, p.dequeueLocked(0))
	}
	return dst
}

// takeLoopLocked adds the part's loop to the set, or the loan of it, or lines s up for it.
func (s *Stage) takeLoopLocked(set *permitSet) bool {
	p := &s.home.permits
	p.mu.Lock()
	defer p.mu.Unlock()
	switch lent := s.home.lent(); {
	case lent && s.mu.active > int(s.thieves.Load()):
		return false // it asks again when that executor ends, which it would not if it were in line
	case lent && (p.loop.holder == nil || p.loop.holder.whole != s.whole):
		if p.book(s).queued {
			p.dequeueLocked(slices.Index(p.mu.queue, s))
		}
		set.loan = true
		p.book(s).loans++
	case p.acquireLocked(s):
		set.shard = p
	default:
		s.mu.lined = true
		return false
	}
	return true
}

// endLoan is release for a loan.
func (p *permits) endLoan(s *Stage) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.book(s).loans--
}

// lentTo says whether a part of the stage still runs beside the loop, so that no thief of it may in it.
func (p *permits) lentTo(whole *Stage) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.book(whole.parts()[p.loop.index]).loans > 0
}

// heldBy is the part that has, or last had, an executor with the loop's permit; nil is none.
func (p *permits) heldBy() *Stage {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.loop.holder
}

// relieveHost takes the executor in whose turn guest runs off its stage, which guest may be waiting for.
// The host has handed everything in, and keeps only the loop, until comeBackLocked.
func (l *runLoop) relieveHost(guest *executor) {
	s := l.permits.heldBy()
	if s == nil {
		return
	}
	s.mu.Lock()
	host := s.executorInLocked(l)
	if host == nil || host == guest || l.watch.at.Load() != guest {
		s.mu.Unlock()
		return
	}
	l.permits.mu.Lock()
	l.holder = nil
	l.permits.mu.Unlock()
	others := permitSet{whole: host.permit.whole, bus: host.permit.bus}
	host.relieved, host.permit.whole, host.permit.bus = true, nil, nil
	s.mu.looping = s.mu.looping && l != s.home
	s.retireLocked(host)
	s.markBlockedLocked()
	s.unlockAndStartAfter(others, false)
}

// comeBackLocked ends a host that was relieved, and returns the executor to go on with, or nil. It unlocks its stage.
func (ex *executor) comeBackLocked() (then *executor) {
	s := ex.stage
	ex.shard().watch.at.Store(nil)
	s.mu.grants = s.releaseSet(ex.permit, s.mu.grants)
	ex.permit, ex.relieved, ex.chases = permitSet{}, false, false
	s.keepLocked(ex)
	return s.unlockAndStartAfter(permitSet{}, true)
}
