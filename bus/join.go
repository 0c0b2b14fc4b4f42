package bus

// Where fast handlers are at work, most plain publishes only put their envelope behind
// the one before, while all others wait for the lock. Whatever else a publish may bring
// about, another executor above all, is left to the one that opens the next chunk.

// joinLocked enters e into the last chunk of the queue. It reports false, and has done
// nothing, if there is more to it than that.
func (s *Stage) joinLocked(e *Envelope, now int64) bool {
	m := &s.mu
	c := m.q.Open()
	if c == nil || !m.staffed() || !m.admitsAtOnce() || s.shed != nil {
		return false
	}
	last := &c.Items[c.N-1]
	alike := (c.Alike || (c.Size() == 1 && !last.rekeyed())) && e.Slip == last.Slip && !e.rekeyed()
	if s.free.Add(-1) < m.shut {
		s.free.Add(1)
		return false
	}
	m.passed++
	m.count.accepted++
	m.count.entered++
	c.Alike = alike
	slot := m.q.Extend()
	*slot = *e
	slot.begin(m.ids.id(s.bus), nil, now)
	return true
}

// staffed says that one envelope more is no reason to start an executor, or a thief.
func (m *stageMu) staffed() bool {
	return (m.active >= m.cfg.Concurrency && (m.per < briefHandler || !m.cfg.isPart)) || (m.active > m.heldUp && m.batch > 1 && m.per <= worthSharing)
}

// admitsAtOnce says that a publish needs nothing but a place to get into the queue.
func (m *stageMu) admitsAtOnce() bool {
	return m.waiters.n == 0 && m.arrivals.Len() == 0 && m.keyed == nil && m.classes == nil &&
		!m.draining && !m.closed && !m.moved && !m.holds.any()
}
