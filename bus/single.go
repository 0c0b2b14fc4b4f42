package bus

import (
	"cmp"
	"time"

	"github.com/sedabus/seda/internal/invariant"
)

// Where handlers are slow each envelope is a claim of its own, and what the bus does
// for a claim is what it does for an envelope. Hundreds of executors take their turns
// there, each with a goroutine and a claim that have left the cache since their last
// one. So the common case has a short way, with few calls and little memory: no
// question but which envelope is the next.

// goOnLocked hands in ex's claim of one, which was over at end, and makes the next one, if nothing else is to
// be asked or done in the stage. Else it reports false, and the long way goes on from
// where it has left off.
func (ex *executor) goOnLocked(end, now int64) (served *waiter, ok bool) {
	s, m := ex.stage, &ex.stage.mu
	if !ex.plain() || !s.plainLocked() || cmp.Or(ex.stopwatch.took, time.Duration(end-ex.start)) < slowHandler || s.mustYieldLocked(ex) {
		return nil, false
	}
	m.count.hopped += ex.tally.hopped
	m.count.delivered += ex.tally.delivered - ex.tally.repeated
	m.count.end[0].completed += ex.tally.completed[0]
	ex.tally = tally{}
	s.recordLocked(ex, end)
	s.noteFlowLocked()
	if ex.slot != nil {
		m.keyed.finish(ex)
	}
	e := ex.soloSlot()
	if m.batch > 1 || !s.popLocked(ex, e) { // claims may have grown just now
		m.executed--
		ex.working, ex.c, ex.size, ex.released = false, nil, 0, 0
		ex.solo.Reset()
		ex.claim.Store(0)
		return nil, false
	}
	m.claims++
	s.noteDepthLocked(1)
	ex.seq = m.claims
	s.prepareLocked(ex)
	ex.start, ex.waited = now, max(0, now-e.entered)
	s.sampleKeysLocked(ex.solo)
	s.noteKeyLocked(e)
	ex.feeds = s.home != nil && ex.feedsLocked(e, now)
	ex.crowds = e.OnDone != nil
	ex.setStopwatchLocked()
	ex.claim.Store(claimOf(0, 0, 1))
	s.free.Add(1)
	if s.whole != nil {
		s.yieldLocked()
	}
	if m.waiters.Len() > 0 && s.worthWakingLocked() {
		served = s.admitWaitersLocked()
	}
	return served, true
}

// crowd is the least number of slow handlers that make a flow.
const crowd = 32

// noteFlowLocked notes that the places of a part come back in a flow. The watchdog ends it with each look, so that
// nobody counts on it for longer.
func (s *Stage) noteFlowLocked() {
	if m := &s.mu; s.whole != nil && m.waiters.Len() > 0 && m.executed >= crowd && m.per < time.Duration(m.executed)*slowHandler && !s.flowing.Load() {
		s.flowing.Store(true)
		s.watch()
	}
}

// plain says whether ex has handled a claim of one, and holds nothing else.
func (ex *executor) plain() bool {
	return ex.claim.Load() == claimOf(1, 1, 1) && ex.working && ex.c == ex.solo && ex.released == 1 && !ex.timed && !ex.watched && !ex.heldUp &&
		!ex.keeps && !ex.chases && ex.way == nil && ex.pass == nil && ex.away == nil && ex.onward == nil && ex.tally.completed[1] == 0
}

// plainLocked says whether s has slow handlers, and nothing but its queue and lanes to
// ask for the next envelope, nor anybody to tell of the room that it leaves.
func (s *Stage) plainLocked() bool {
	m := &s.mu
	if s.home != nil && (m.moves != s.bus.moves.Load() || s.whole.gate.Load() > 0 || s.whole.owed.Load() > 0) {
		return false
	}
	return m.batch == 1 && s.slow.Load() && (m.keyed == nil || !m.keyed.brief) && !m.closed && !m.holds.any() &&
		!m.cfg.ExactTiming && s.simpleLocked() && s.nothingAsideLocked()
}

// popLocked takes the next envelope of the queue or, in turns, of the lanes.
func (s *Stage) popLocked(ex *executor, to *Envelope) bool {
	m := &s.mu
	if m.keyed != nil {
		return m.keyed.claim(s, ex, false)
	}
	m.laneTurn = !m.laneTurn
	for m.ready.n > 0 && (m.laneTurn || m.q.Len() == 0) {
		l := m.ready.pop()
		ok := l.popLocked(to)
		if l.relistLocked(); ok {
			l.keepTurnLocked()
			return true
		}
	}
	if m.q.Len() == 0 {
		return false
	}
	m.q.Pop(&m.pool, to) // also in the turn of lanes that were listed with nothing in them
	return true
}

// popLocked takes the first envelope of the lane, if it has one.
func (l *lane) popLocked(to *Envelope) bool {
	m := &l.stage.mu
	if l.full.Len() > 0 {
		l.full.Pop(&m.pool, to)
		m.laned--
		return true
	}
	if l.unreadLocked() == 0 {
		return false
	}
	m.count.accepted++
	m.count.entered++
	e := &l.c.Items[l.c.Rd]
	*to, *e = *e, Envelope{}
	l.c.Rd++
	return true
}

// unlockBusy is unlockAndStart for a stage that has just made a claim, and in most
// cases has as many executors as it can get.
func (s *Stage) unlockBusy() {
	m := &s.mu
	most := (m.active >= m.cfg.Concurrency || (s.home != nil && m.lined)) && (!s.stealableLocked() || s.backlogged.Load())
	quiet := m.waiters.Len() == 0 && s.home == nil
	if m.waiters.Len() > 0 {
		quiet = s.mayWaitLocked()
	}
	if !most || !quiet || m.room != nil || len(m.notes) > 0 || invariant.Enabled {
		s.unlockAndStart()
		return
	}
	m.Unlock()
}

// mayWaitLocked says that nobody who waits for room is to be served now, and that
// somebody will look again.
func (s *Stage) mayWaitLocked() bool {
	if s.whole != nil && (!s.starves.Load() || s.mu.told || s.mu.strays != nil || s.free.Load() <= s.mu.shut) {
		return false // there may be places to borrow, or to offer
	}
	return s.free.Load() <= s.mu.shut || (s.slow.Load() && s.toWatch.Load() && !s.worthWakingLocked())
}

// endOne ends e, whose way ends here, if nobody asked for that.
func (s *Stage) endOne(e *Envelope, t *tally) bool {
	if e.disp == dispGone || e.OnDone != nil || e.par != nil || e.flags&flagCopy != 0 || s.bus.cfg.Journal != nil {
		return false
	}
	t.completed[0]++
	return true
}
