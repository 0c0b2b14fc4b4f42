package bus

import faults "github.com/sedabus/seda/internal/fault"

// Where fast handlers are at work, most plain publishes only put their envelope behind
// the one before, while all others wait for the lock. Whatever else a publish may bring
// about, another executor above all, is left to the one that opens the next chunk.

// joinLocked enters e into the last chunk of the queue. It reports false, and has done
// nothing, if there is more to it than that.
func (s *Stage) joinLocked(e *Envelope, now int64) bool {
	m := &s.mu
	q, count := &m.q, (*int)(nil)
	if m.keyed != nil || m.classes != nil {
		if q, count = m.queueOf(e); q == nil {
			return false
		}
	}
	c := q.Open()
	if c == nil || !m.staffed() || !m.admitsAtOnce() || s.free.Load() <= m.shut || (m.moved && s.strayKeyLocked(e.Key)) {
		return false
	}
	alike := staysAlike(c, e)
	if s.free.Add(-1) < m.shut {
		s.free.Add(1)
		return false
	}
	m.passed++
	m.count.accepted++
	m.count.entered++
	c.Alike = alike
	if count != nil {
		*count++
	}
	slot := q.Extend()
	slot.fill(e, m.ids.id(s.bus), now)
	if e.hasExtras() {
		slot.fillExtras(e)
	}
	return true
}

// anonymousLocked says that par is a Producer without a lane, and that it makes no difference whose
// its envelope is: there are no credits to book, and no shard to keep it on.
func (s *Stage) anonymousLocked(par *parent) bool {
	return par.acct != nil && par.lane == nil && s.mu.desk == nil && (s.home == nil || s.ordered)
}

// staysAlike says that all of c go the same way, also with e behind them.
func staysAlike(c *chunk, e *Envelope) bool {
	last := &c.Items[c.N-1]
	return (c.Alike || (c.N-c.Rd == 1 && !last.rekeyed())) && e.Slip == last.Slip && !e.rekeyed()
}

// staffed says that one envelope more is no reason to start an executor, or a thief.
func (m *stageMu) staffed() bool {
	return (m.active >= m.cfg.Concurrency && (m.tooBriefToSteal() || !m.cfg.isPart)) || (m.active > m.heldUp && m.batch > 1 && m.per <= worthSharing)
}

// admitsAtOnce says that a publish needs nothing but a place to get into the queue.
func (m *stageMu) admitsAtOnce() bool {
	return m.waiters.Len() == 0 && m.arrivals.Len() == 0 && !m.draining && !m.closed && !m.holds.any()
}

// queueOf is the queue of e's key or class, and the count of all these queues; nil if it has to be
// offered to executors again, or a ledger told of the class.
func (m *stageMu) queueOf(e *Envelope) (q *fifo, count *int) {
	switch k := m.keyed; {
	case k != nil && !k.stuck && !faults.On(faults.KeysMixed):
		return &k.slotOf(e.Key).q, &k.n
	case k == nil && m.desk == nil:
		return &m.classes.q[m.classes.classOf(e)], &m.classes.n
	default:
		return nil, nil
	}
}
