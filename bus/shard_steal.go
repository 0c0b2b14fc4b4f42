package bus

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/sedabus/seda/internal/spin"
)

// Work without a key need not wait for its own shard while another home of its stage is
// idle. It is not moved for that: its part gets one more executor, a thief, which runs in
// the idle shard's loop. So places, counts and the order of starts stay what they are. A
// thief claims nothing that has a key, unless the stage has Spread, and
// leaves as soon as that shard has work of its own. Parts that want more thieves than there are loops share them evenly.

// backlogs are the parts that have work for a thief and found no idle loop, in the order
// of their asking. Some may have none any more.
type backlogs struct {
	n  atomic.Int32
	mu struct {
		spin.Mutex // after permits.mu
		list       []*Stage
	}
}

func (l *backlogs) add(s *Stage) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s.backlogged.Store(true)
	l.mu.list = append(l.mu.list, s)
	l.n.Add(1)
}

// remove takes s off the list, if it is there.
func (l *backlogs) remove(s *Stage) {
	if !s.backlogged.Load() {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if i := slices.Index(l.mu.list, s); i >= 0 {
		l.takeLocked(i)
	}
}

func (l *backlogs) takeLocked(i int) {
	l.mu.list[i].backlogged.Store(false)
	l.mu.list = slices.Delete(l.mu.list, i, i+1)
	l.n.Add(-1)
}

// takeFor takes the first one off the list that the loop may work for; nil is none.
func (l *backlogs) takeFor(loop *runLoop) *Stage {
	if l.n.Load() == 0 {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for i, s := range l.mu.list {
		if s.mayUse(loop) {
			l.takeLocked(i)
			return s
		}
	}
	return nil
}

// hasPoorer says whether one of them could use the loop, and would have fewer thieves than that even with it.
func (l *backlogs) hasPoorer(loop *runLoop, thieves int32) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.ContainsFunc(l.mu.list, func(s *Stage) bool { return s.thieves.Load()+1 < thieves && s.mayUse(loop) })
}

// mayUse says whether the loop is another home of the part's stage.
func (s *Stage) mayUse(loop *runLoop) bool {
	p := s.whole.place.Load()
	return loop != s.home && p.rank(loop.index) < p.homes
}

// stealableLocked says whether the stage is of a kind that may have thieves, and no key is in
// their way.
func (s *Stage) stealableLocked() bool {
	return s.home != nil && s.mu.keyed == nil && s.mu.locks == nil && !s.mu.keyAhead && s.whole.place.Load().steals
}

// tooBriefToSteal says that a thief would cost more than it brings. Who sets Spread has asked for them.
func (m *stageMu) tooBriefToSteal() bool {
	return m.per < worthSharing || (m.per < briefHandler && !m.cfg.Spread)
}

// inTurnLocked says that a thief may only take the place of the part's own executor. Copies are made
// in order; and where Concurrency is not set, what a Producer has published is handled one at a
// time, as it is without shards.
func (s *Stage) inTurnLocked() bool {
	return s.mu.topic != nil || (s.mu.cfg.anyShard && !s.mu.cfg.Spread && s.whole.produced.Load())
}

// noteProduced notes that envelopes without a key come to the part's stage from a Producer.
func (s *Stage) noteProduced() {
	if !s.whole.produced.Load() {
		s.whole.produced.Store(true)
	}
}

// ownLocked is how many executors count against the Concurrency of the stage, or part.
func (s *Stage) ownLocked() int {
	thieves := int(s.thieves.Load())
	if thieves == 0 || s.inTurnLocked() {
		return s.mu.active
	}
	return s.mu.active - thieves
}

// hasRoomForThiefLocked says that one would not have to leave at once.
func (s *Stage) hasRoomForThiefLocked() bool { return s.mu.active == 0 || !s.inTurnLocked() }

// oneOfOwnLocked says whether ex counts against the Concurrency of its stage, or part.
func (ex *executor) oneOfOwnLocked() bool { return ex.away == nil || ex.stage.inTurnLocked() }

// behindSlowLocked says whether s waits for the loop of its shard, and a slow handler has that.
func (s *Stage) behindSlowLocked() bool {
	if s.home == nil || !s.mu.lined {
		return false
	}
	ex := s.home.watch.at.Load()
	return ex != nil && ex.stage.slow.Load()
}

// backlogLocked is about how many wait to be started: a lane counts as one more.
func (s *Stage) backlogLocked() int {
	return s.queuedLocked() + s.mu.ready.n + s.mu.due.Len() + s.heldLocked()
}

// worthStealingLocked says whether something would wait for longer than it takes to start a thief.
func (s *Stage) worthStealingLocked() bool {
	m := &s.mu
	urgent := s.slow.Load() || (m.active == m.heldUp && s.behindSlowLocked())
	if (!urgent && m.tooBriefToSteal()) || !s.stealableLocked() || !s.hasRoomForThiefLocked() {
		return false
	}
	if e := m.q.Front(); e != nil && e.Key != "" && !m.cfg.Spread {
		return false // it would come in vain
	}
	waiting := s.backlogLocked()
	return s.outnumbersLocked(waiting) && (urgent || time.Duration(waiting)*m.per > slowHandler || s.wantsRoomLocked()) && s.mayStartLocked()
}

// outnumbersLocked says whether more wait than executors are about to claim. In a slow part one that
// has gone along is not: that may be why the part is slow.
func (s *Stage) outnumbersLocked(waiting int) bool {
	coming := s.mu.active - s.mu.executed
	if waiting > 0 && waiting <= coming && s.slow.Load() {
		for _, ex := range s.mu.execs {
			if !ex.working && ex.goneAlongLocked() {
				coming--
			}
		}
	}
	return waiting > coming
}

// seekThiefLocked looks for an idle loop if the part has work for one. It gets it when the lock is
// released, or else the next one that comes to rest.
func (s *Stage) seekThiefLocked() {
	if s.backlogged.Load() || !s.worthStealingLocked() || s.bus.permits.wanted() {
		return
	}
	if !s.takeIdleLoopLocked() {
		s.bus.backlogs.add(s)
		s.takeIdleLoopLocked() // one may have come to rest before that
	}
}

func (s *Stage) takeIdleLoopLocked() bool {
	p := s.whole.place.Load()
	for i := range p.homes {
		home := p.at(s.home.index + i).home
		if home != s.home && home.watch.at.Load() == nil && home.permits.try(s) {
			s.mu.grants = append(s.mu.grants, grant{s, &home.permits})
			return true
		}
	}
	return false
}

// seekAnew lets a part look for a thief although nothing has come to it or ended there. A thief lines up
// for nothing, so nobody tells the part when the permit is free for want of which one did not start.
func (s *Stage) seekAnew() {
	s.mu.Lock()
	if s.worthStealingLocked() && s.takeIdleLoopLocked() { // those who wait for the bus's permits may have no right to a free one
		s.bus.backlogs.remove(s) // so that it goes on to look for more
	}
	s.unlockAndStart()
}

// seekThieves does so for the parts that are at work or wait for their loop.
func (b *Bus) seekThieves() {
	loops := b.loops.Load()
	if loops == nil {
		return
	}
	for _, loop := range *loops {
		for _, s := range loop.permits.line() {
			s.seekAnew()
		}
	}
	for _, s := range b.stagesNow() {
		if s.home != nil && !s.idle.Load() {
			s.seekAnew()
		}
	}
}

// startThiefLocked is startGrantedLocked for the permit of another shard. A thief lines up for nothing.
func (s *Stage) startThiefLocked(p *permits) (ex *executor, set permitSet, used bool) {
	set = permitSet{shard: p}
	if s.mayUse(p.loop) && s.worthStealingLocked() && !p.lentTo(s.whole) && set.try(s, &s.whole.limits.permits) && set.try(s, &s.bus.permits) {
		ex = s.startLocked(set)
		s.unlockAndStart()
		return ex, set, true
	}
	return nil, set, false
}

// thiefLeavesLocked says whether ex, a thief, has no business here any more.
func (s *Stage) thiefLeavesLocked(ex *executor) bool {
	m := &s.mu
	return !s.stealableLocked() || !s.mayUse(ex.away) || (m.looping && m.heldUp == 0 && m.tooBriefToSteal() && !s.slow.Load()) ||
		(ex.permitRun%thiefTurn == thiefTurn-1 && s.hogsLocked(ex.away))
}

// thiefTurn is after how many claims a thief looks for a part that needs its loop more: the list has one lock for all shards.
const thiefTurn = 4

// hogsLocked says whether the part should leave the loop to another one. Else who came first would keep all
// idle loops for as long as it has work.
func (s *Stage) hogsLocked(loop *runLoop) bool {
	others := s.bus.backlogs.n.Load()
	if s.backlogged.Load() {
		others--
	}
	return others > 0 && s.bus.backlogs.hasPoorer(loop, s.thieves.Load())
}

// mayClaimLocked returns how many of the first n of c are for ex: for a thief those before the first
// key. It comes to none behind that, until the part's own executor finds one without again, or no more.
// What has to lock its key is claimed singly, unless all keys are locked for it.
func (ex *executor) mayClaimLocked(c *chunk, n int) int {
	m := &ex.stage.mu
	switch {
	case m.mayLockAll():
		return n
	case m.locks != nil:
		return max(1, keyless(c.Items[c.Rd:c.Rd+n]))
	case ex.away == nil || m.cfg.Spread:
		return n
	case m.keyAhead:
		return 0
	}
	n = keyless(c.Items[c.Rd : c.Rd+n])
	m.keyAhead = n == 0
	return n
}

// barredLocked says that ex is a thief that has come to a key.
func (ex *executor) barredLocked() bool { return ex.away != nil && ex.stage.mu.keyAhead }

// noteKeyLocked is told of the first envelope of each claim: those that wait are taken to be like it.
func (s *Stage) noteKeyLocked(e *Envelope) {
	s.mu.keyAhead = e.Key != "" && !s.mu.cfg.Spread && s.backlogLocked() > 0
}

// shard is the loop that ex runs in, or beside.
func (ex *executor) shard() *runLoop {
	if ex.away != nil {
		return ex.away
	}
	return ex.stage.home
}
