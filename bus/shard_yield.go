package bus

import "slices"

// A part borrows places that are free, and serves those who wait there before it has any
// free itself. So one busy key or producer would come to have all places, and keep them
// for as long as it has more to publish. Hence places that come back go to a sibling first,
// if somebody waits there and it has far fewer.

// usable is how many places of the part are for publishes, whether in use or not. Those of
// publishes for later are not: they may not come back for hours. It needs no lock.
func (s *Stage) usable() int {
	c, more := s.info.Load(), int(s.lent.Load())-int(s.postponed.Load())
	if c.Full == Credit {
		return int(s.most.Load()) + more
	}
	return c.Capacity + more
}

// hasRichSibling says whether s is a part, and another one has more than twice its places.
func (s *Stage) hasRichSibling() bool {
	if s.whole == nil {
		return false
	}
	own := s.usable()
	return slices.ContainsFunc(s.whole.parts(), func(o *Stage) bool { return int64(o.usable()) > 2*int64(own) })
}

// tiedLocked is how many of the usable places may not come back for long either, however much the handlers do:
// those of retries that pause, of what follows these or a stuck handler, and of what waits at a clogged edge,
// for a next stage that stands, or for one that a waiting publisher does not need; and the credits that pull consumers hold.
func (s *Stage) tiedLocked() int {
	m := &s.mu
	n := m.delayed - m.postponed + m.keyed.paused()
	if m.desk != nil {
		n += s.outLocked()
	}
	if m.parked <= 0 {
		return n
	}
	for _, e := range m.edges {
		if e.clog.on.Load() || e.to.idle.Load() || e.bypassedLocked() {
			n += e.backlogLocked()
		}
	}
	return n
}

// bypassedLocked says whether somebody waits for room who would pass what is set aside at the edge. More
// places for those who would only join it are of no use, and a hot key would get most of them.
func (e *edge) bypassedLocked() bool {
	if e.held.Len() == 0 {
		return false
	}
	for w, n := e.from.mu.waiters.Front(), 0; w != nil && n < bypassLooks; w, n = w.link.Next(), n+1 {
		if w.want == 0 && w.env.Slip.next() != e.to.name {
			return true
		}
	}
	return false
}

// bypassLooks is how many of the first who wait are looked at for that: there may be thousands.
const bypassLooks = 8

// poorerLocked returns the sibling with the fewest places among those that starve, if it has
// less than half as many as s, and how many would make them even. Of equals it is the next
// one, so that places go round where there are fewer than parts. Tied places do not count, as long as
// s has an eighth of its share besides: a key that keeps failing would else get the last ones too.
func (s *Stage) poorerLocked() (to *Stage, n int) {
	if s.whole.hungry.Load() == 0 {
		return nil, 0
	}
	own, tied := s.usable(), s.tiedLocked()
	generous := own-tied > max(1, (s.mu.cfg.Capacity-int(s.mu.shut))/8)
	if generous {
		own -= tied
	}
	least := (own + 1) / 2
	at, all := s.home.index, s.whole.parts()
	for range all {
		if at++; at >= len(all) {
			at = 0
		}
		if o := all[at]; o != s && o.starves.Load() {
			has := o.usable()
			if generous {
				has -= int(o.tied.Load())
			}
			if has < least {
				to, least = o, has
			}
		}
	}
	return to, max(1, (own-least)/2)
}

// yieldLocked sends free places to such a sibling. On their way they are in use there,
// like those that an executor has reserved: free ones would be borrowed back at once.
func (s *Stage) yieldLocked() {
	if s.mu.given {
		return
	}
	if s.mu.desk != nil {
		s.restoreReservesLocked()
		s.whole.gathering.cameBack()
		s.contributeLocked()
		s.arbitrateLocked()
		if s.mu.desk.owesTurnLocked() {
			s.relieveLocked()
			return
		}
	}
	s.yieldToPoorerLocked()
}

// yieldToPoorerLocked sends spare places to the sibling that poorerLocked names, if any.
func (s *Stage) yieldToPoorerLocked() {
	if to, n := s.poorerLocked(); to != nil {
		s.sendLocked(to, s.takeLeaving(s.mu.shut, 1, s.spare(n)))
	}
}

// yieldUnspentLocked is yieldLocked for a producer that has given up n credits. Those who acquire here would else keep
// the places among themselves, and an Acquire of many at another part would wait for ever for its turn to begin.
func (s *Stage) yieldUnspentLocked(n int) {
	if n > 0 && s.whole != nil {
		s.yieldLocked()
	}
}

// relieveEvery is one in how many places that are owed here go to a sibling without any.
const relieveEvery = 8

// relieveLocked sends a place to such a sibling now and then, to each in turn: where credits keep
// being carried here, every place that comes back is owed.
func (s *Stage) relieveLocked() {
	d, all := s.mu.desk, s.whole.parts()
	if d.turnsOwed++; d.turnsOwed%relieveEvery != 0 {
		return
	}
	for i := range all {
		if o := all[(int(d.turnsOwed/relieveEvery)+i)%len(all)]; o != s && o.starves.Load() && o.usable() <= 0 {
			s.sendLocked(o, s.takeLeaving(s.mu.shut, 1, s.spare(1)))
			return
		}
	}
}

// yieldBeforeHopsLocked sends some of n places that come back to such a sibling that is idle, where hops may take
// them all before any is free, and returns how many.
// Only what the part has borrowed goes, and nothing in a ring, which publishes would fill.
func (s *Stage) yieldBeforeHopsLocked(n int) int {
	m := &s.mu
	if m.given || (!m.escape && m.arrivals.Len() == 0) || s.hopRoom() < 0 || s.whole.circles.Load() {
		return 0
	}
	to, due := s.poorerLocked()
	if to == nil || !to.idle.Load() {
		return 0
	}
	if m.escape && m.desk != nil { // the place of another envelope has to pay for that hop: credits in hand may never be spent
		m.desk.tellLocked()
		due = min(due, s.taken()-m.desk.ledger.Unspent())
	}
	n = max(0, min(n, due, int(s.lent.Load())))
	s.sendLocked(to, n)
	return n
}

// sendLocked hands n places that were taken here over to a sibling.
func (s *Stage) sendLocked(to *Stage, n int) {
	if n > 0 {
		s.lent.Add(-int64(n))
		to.lent.Add(int64(n))
		s.mu.notes = append(s.mu.notes, note{up: to, to: s, places: n})
	}
}

// receiveLocked takes places that a sibling has sent. They are not passed on in turn, or
// the last one could go round without serving anybody.
func (s *Stage) receiveLocked(n int) {
	s.mu.given = true
	s.releaseBesideLocked(n)
	s.mu.given = false
}

// kept is how many of its free places a part does not lend: those that it withholds and,
// while it starves, those that a ring leaves to hops, which it has to have before a publish gets one.
func (s *Stage) kept(p purpose) int64 {
	if most := s.most.Load(); most > 0 && s.starves.Load() && s.hopReserve.Load() == 0 {
		return max(s.withheld(p), int64(s.info.Load().Capacity)-int64(most))
	}
	return s.withheld(p)
}
