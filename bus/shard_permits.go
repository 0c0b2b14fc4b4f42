package bus

import "sync/atomic"

// What an executor needs in sharded mode: the shard's permit to run in its loop,
// or one of the whole's to run beside it; both where the stage has fewer handlers
// than homes; and the bus's if there is a limit. A stage holds none while it waits
// for another one, so no two can wait for each other; permits_kept.go has the one exception.

// limits are what a whole keeps of its Concurrency.
type limits struct {
	permits              // of all its executors
	beside   atomic.Bool // there are more than homes: some run beside the loops
	passages int32       // that have not ended; guarded by mu
}

// countLocked enters s among the stages that keep a reserved share of the bus's
// permits, or takes it out and returns who gets a permit by that.
func (s *Stage) countLocked(on bool) []grant {
	if to := s.bus.permits.count(s, on); to != nil {
		return []grant{{to, &s.bus.permits}}
	}
	return nil
}

// takePermitsLocked takes the permits for one more executor beside have, which
// was granted, or is nil. If one is missing it lines s up for that, once.
func (s *Stage) takePermitsLocked(have *permits) (set permitSet, ok bool) {
	m := &s.mu
	if have == nil && m.lined && s.home != nil {
		return permitSet{}, false
	}
	m.lined = false
	if s.home != nil && s.ticket.Load() == 0 {
		s.ticket.Store(s.bus.tickets.Add(1))
	}
	set.put(have)
	if (s.home == nil || s.takeOwnLocked(&set)) && s.takeOfBusLocked(&set) {
		s.ticket.Store(0)
		s.keeping.misses = 0
		return set, true
	}
	s.keepPermitLocked(&set)
	m.grants = s.releaseSet(set, m.grants)
	return permitSet{}, false
}

func (s *Stage) takeOfBusLocked(set *permitSet) bool {
	b := &s.bus.permits
	if set.bus == nil {
		set.bus = s.takeKeptLocked()
	}
	return set.bus != nil || (s.home != nil && !b.limited.Load()) || s.permitLocked(set, b)
}

// takeOwnLocked takes what a part needs beside the bus's permit. Who cannot do without the loop
// asks for that first: a thief that has it must see that it is wanted.
func (s *Stage) takeOwnLocked(set *permitSet) bool {
	l, loop := &s.whole.limits, &s.home.permits
	if s.needsLoop() && set.shard == nil && (s.mu.looping || !s.takeLoopLocked(set)) {
		return false
	}
	if set.whole == nil && l.limited.Load() && !s.permitLocked(set, &l.permits) {
		return false
	}
	if set.shard == nil && !set.loan && !s.blocking && !s.mu.looping && loop.try(s) {
		set.shard = loop
	}
	return true
}

// needsLoop says whether the part's handlers may run in a shard's loop only.
func (s *Stage) needsLoop() bool { return !s.blocking && !s.whole.limits.beside.Load() }

// lacksPermit says whether an executor of the part was started without one that it needs since a change, or since a loan is over.
// That is good for a first claim in any case: the part has left the line for it, and every wait may be over before it gets there.
func (s *Stage) lacksPermit(set *permitSet, first bool) bool {
	return (set.bus == nil && s.bus.permits.limited.Load()) || (set.whole == nil && s.whole.limits.limited.Load()) ||
		(set.shard == nil && s.needsLoop() && (!set.loan || (!first && !s.home.lent())))
}

// permitLocked adds a permit to the set, or lines s up for it.
func (s *Stage) permitLocked(set *permitSet, p *permits) bool {
	if !p.acquire(s) {
		s.mu.lined = true
		return false
	}
	set.put(p)
	return true
}

// limitParts puts a stage's Concurrency into force for what its parts run
// together. Where it is not set there is one handler a shard, and nothing to count
// once the calls from before a move have ended: these may run beside the loops, or in one that is gone.
func (s *Stage) limitParts(c *StageConfig) {
	n, l := c.Concurrency, &s.limits
	l.mu.Lock()
	if c.Pull || c.Delivery == PubSub || (c.onePerLoop() && l.passages == 0) {
		n = 0
	}
	l.beside.Store(n > s.place.Load().homes)
	counted := l.limited.Load()
	grants := l.setLimitLocked(n)
	l.mu.Unlock()
	if n > 0 && !counted {
		for _, p := range s.parts() {
			p.adopt()
		}
	}
	l.grantTo(grants)
}

// onePerLoop says that the loops alone keep a stage to its Concurrency.
func (c *StageConfig) onePerLoop() bool { return c.anyShard && !c.Blocking }

// grantTo lets parts use the permits that they have got.
func (l *limits) grantTo(parts []*Stage) {
	for _, p := range parts {
		settleGrants([]grant{{p, &l.permits}}, nil, false)
	}
}

// beginPassage counts one.
func (l *limits) beginPassage() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.passages++
}

// endPassage ends, with the last one, the counting that was only for these. No lock is held.
func (s *Stage) endPassage() {
	l := &s.limits
	var grants []*Stage
	l.mu.Lock()
	counted := l.limited.Load()
	if l.passages--; l.passages == 0 && s.info.Load().onePerLoop() {
		grants = l.setLimitLocked(0)
	}
	l.mu.Unlock()
	l.grantTo(grants)
	if !counted || !s.place.Load().steals {
		return
	}
	for _, p := range s.parts() {
		p.seekAnew() // the call may have left a permit, but no loop that would look for work
	}
}

// adopt counts the executors that a part has started while nothing was counted.
func (s *Stage) adopt() {
	s.mu.Lock()
	for _, ex := range s.mu.execs {
		if ex.permit.whole == nil {
			ex.permit.whole = &s.whole.limits.permits
			s.whole.limits.adopt(s)
		}
	}
	s.unlockAndStart()
}
