package bus

import (
	"slices"
	"time"

	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/internal/spin"
)

// watch makes sure that the claims and the queue of s are looked at soon.
func (s *Stage) watch() {
	s.listToWatch() // first: a watchdog that has passed s is armed again below
	s.bus.watch()
}

// listToWatch has the next look of the watchdog include s. The caller sees to it that there is one.
func (s *Stage) listToWatch() {
	if !s.toWatch.Load() && !s.toWatch.Swap(true) {
		s.bus.watchList.add(s)
	}
}

// watchList are the stages and parts that have asked for a look, each once. A bus may have tens of thousands
// of parts, and to read a flag of each takes longer than the time between two looks.
type watchList struct {
	mu struct {
		spin.Mutex
		list       []*Stage
		taken, due int // list[taken:due] is for the looks that have begun
	}
}

func (l *watchList) add(s *Stage) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.list = append(l.mu.list, s)
}

// begin makes those due that have asked so far.
func (l *watchList) begin() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.list = slices.Delete(l.mu.list, 0, l.mu.taken)
	l.mu.taken, l.mu.due = 0, len(l.mu.list)
}

// next takes one that is due off the list, or returns nil. One at a time: if a look is held up, the next does the rest.
func (l *watchList) next() *Stage {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.taken == l.mu.due {
		return nil
	}
	l.mu.taken++
	return l.mu.list[l.mu.taken-1]
}

// watch arms the watchdog.
func (b *Bus) watch() {
	if b.watching.Load() || b.watching.Swap(true) {
		return
	}
	b.timers.pushAs(&b.looks.watchdog, b.clock.Coarse()+int64(watchAfter), (*watchdog)(b))
}

// watchdog looks for executors that are held up in a handler. It sets the rest
// of the claim free, and calls the stage slow, so that others are started
// beside it and publishers are woken for every place. It also does what quick stages put
// off, such as to serve those who wait for a lot, and to offer a ring's reserve to other shards.
type watchdog Bus

func (w *watchdog) fire(now int64) {
	b := (*Bus)(w)
	b.watching.Store(false)
	again := false
	b.watchList.begin()
	for s := b.watchList.next(); s != nil; s = b.watchList.next() {
		s.toWatch.Store(false)
		if !faults.On(faults.WatchdogBlind) && s.watchClaims(now) {
			s.listToWatch()
			again = true
		}
	}
	if again {
		b.watch()
	}
}

// watchClaims reports whether there still are claims to look at.
func (s *Stage) watchClaims(now int64) (again bool) {
	var held []*executor
	s.mu.Lock()
	if p := s.mu.pull; p != nil {
		p.run = 0
	}
	if s.flowing.Load() { // publishers read its line
		s.flowing.Store(false)
	}
	again = s.watchQueueLocked(now)
	again = s.watchHeldLocked(now) || again
	again = s.watchSavedLocked() || again
	again = s.watchKeptLocked(now) || again
	for _, ex := range s.toWatchLocked() {
		if !ex.working {
			again = ex.watchAlongLocked() || again
			continue
		}
		if s.mu.topic != nil {
			again = ex.watchCopyingLocked() || again
			continue
		}
		cut, more := ex.judgeLocked(now)
		if again = again || more; !cut {
			continue
		}
		s.standsStillLocked()
		held = append(held, ex)
	}
	jobs := s.takeBackFromAll(held)
	s.serveLateLocked(jobs != nil || s.slow.Load())
	s.offerLateLocked()
	s.unlockAndStart()
	s.runJobsApart(jobs) // other stages wait for this look
	return again
}

// serveLateLocked gives those who wait what room there is, however little: the lot that they wait for may never be free.
func (s *Stage) serveLateLocked(slow bool) {
	if slow {
		s.helpLocked()
		if n := s.mu.waiters.Len(); n > 0 && s.free.Load() <= s.mu.shut {
			s.borrow(forPublishes, n) // after the feeding it would be left for a sibling to borrow back
		}
	} else if s.starving() {
		s.revokeLanesLocked()
	}
	if s.mu.waiters.Len() > 0 {
		s.feedWaitersLocked()
	}
}

// standsStillLocked takes a stage that has not got on between two looks for slow.
func (s *Stage) standsStillLocked() {
	s.becomeSlowLocked()
	if s.mu.cfg.Batch == 0 {
		s.mu.setBatch(1)
	}
}

// judgeLocked is a look of the watchdog at ex. It says whether the claim is to be cut down to what is in
// the handler, and whether to look again.
func (ex *executor) judgeLocked(now int64) (cut, again bool) {
	s, w := ex.stage, ex.claim.Load()
	left := claimLim(w) - claimCur(w)
	if known := ex.seenAt == ex.start; !known || w != ex.seen {
		ex.seen, ex.seenAt = w, ex.start
		crawls := time.Duration(now-ex.start) > 2*slowHandler*time.Duration(ex.size-left)
		return known && crawls && left > 0 && !ex.single && (s.mu.cfg.Batch == 0 || s.mu.locks.hasAll(ex)), true
	}
	if cut = claimSettled(w) < claimLim(w) && (!ex.single || left == 0); !cut {
		s.unattended.Store(true) // it may wait for the journal or a hook, and this look be the last
		if left > 0 || s.mu.returning.Load() > 0 {
			return false, true // not started yet, or perhaps in line for the lock, where no other would do better
		}
	}
	if ex.heldUp {
		return cut, false
	}
	ex.heldUp = true // one handler, or settling, has taken longer than a look's distance
	s.mu.heldUp++
	return cut, s.home != nil && ex.shard().permits.watchLine()
}

// watchCopyingLocked is judgeLocked for a topic, whose claims are never cut. While a Cloner, the journal or
// a hook holds one up, publishers read the clock themselves.
func (ex *executor) watchCopyingLocked() (again bool) {
	if ex.seenAt != ex.start {
		ex.seenAt = ex.start
		return true
	}
	ex.stage.unattended.Store(true)
	return false
}

// watchQueueLocked looks whether s starts nothing although something waits: it may be suspended, or full of
// what waits for something else. Then producers read the clock themselves, and topics that wait for room go
// on. It reports whether to look again.
func (s *Stage) watchQueueLocked(now int64) (again bool) {
	m := &s.mu
	waits := func(e *edge) bool { return e.from.mu.topic != nil && e.want.Load() } // topic is immutable
	topic := s.upstream.wanting.Load() > 0 && slices.ContainsFunc(*s.upstream.list.Load(), waits)
	if !topic && !s.lanesWaitLocked() {
		return false
	}
	if m.claimsSeen != m.claims {
		m.claimsSeen = m.claims
		if again = true; !topic || !s.pacedByOthersLocked() {
			return true
		}
	} else {
		s.unattended.Store(true)
	}
	if topic {
		if s.pacedByOthersLocked() || s.inLineLocked() == 0 { // or its places are on other shards
			m.pacedUntil = now + pacedFor
		}
		s.standsStillLocked()
		s.tellUpstreamLocked() // also if it was slow already
	}
	return again
}

// pacedByOthersLocked says that more places are held by what waits for its time or for another stage than by what
// waits for a handler: however quick that is, room comes no sooner.
func (s *Stage) pacedByOthersLocked() bool {
	m := &s.mu
	return m.delayed+s.sentLocked()+s.heldLocked() > s.queuedLocked()+m.due.Len()+m.claimed
}

// pacedFor is for how long that is taken to last: between two retries it does not look so for a moment, and
// a topic that has begun to wait then needs two looks to go on.
const pacedFor = int64(2 * watchAfter)

// stillPacedLocked is pacedByOthersLocked, now or a short while ago.
func (s *Stage) stillPacedLocked() bool {
	now := s.bus.clock.Coarse()
	if s.pacedByOthersLocked() {
		s.mu.pacedUntil = now + pacedFor
	}
	return now < s.mu.pacedUntil
}

// lanesWaitLocked says that producers go by the coarse clock, and no executor of s keeps that going.
func (s *Stage) lanesWaitLocked() bool {
	return s.mu.active == 0 && s.mu.ready.n > 0 && !s.unattended.Load() && !s.slow.Load()
}

// toWatchLocked returns the executors to look at: none in a stage of slow handlers, where
// there may be hundreds, if all that each has is in its handler.
func (s *Stage) toWatchLocked() []*executor {
	if s.mu.watched == 0 && s.slow.Load() {
		return nil
	}
	return s.mu.execs
}

// watchLine has the watchdog look at those who wait for a loop that is held up: they may want
// thieves now. It reports whether there are any.
func (p *permits) watchLine() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, s := range p.mu.queue {
		s.listToWatch()
	}
	return len(p.mu.queue) > 0
}
