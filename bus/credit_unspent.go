package bus

import (
	"cmp"
	"slices"
	"sync/atomic"
	"time"

	"github.com/sedabus/seda/internal/unspent"
)

// unspentRoom is what an adaptive window has on top for credits that stay in hand; see package unspent.
// The parts of a stage have one together, since they lend each other their credits.
type unspentRoom struct {
	size    atomic.Int64
	every   atomic.Int64 // the interval that the last look has found
	watched atomic.Bool  // a look is due
	missed  atomic.Bool  // a TryAcquire has failed since the last one
}

// watchUnspentLocked has somebody look at what is in hand, once a producer has acquired any.
func (s *Stage) watchUnspentLocked() {
	all := cmp.Or(s.whole, s)
	if s.mu.cfg.Credit.Window == 0 && all.holdsCredit.Load() && !all.unspent.watched.Load() {
		all.lookAtUnspentAfter(cmp.Or(time.Duration(all.unspent.every.Load()), unspent.Soonest))
	}
}

func (s *Stage) lookAtUnspentAfter(d time.Duration) {
	if s.unspent.watched.CompareAndSwap(false, true) {
		s.bus.timers.push(s.bus.clock.Now()+int64(d), (*unspentTimer)(s))
	}
}

// unspentTimer makes the looks at a stage that is no part.
type unspentTimer Stage

func (t *unspentTimer) fire(int64) {
	s := (*Stage)(t)
	s.unspent.watched.Store(false) // first: who lines up from now on may not be seen
	l := s.lookAtUnspent()
	s.unspent.every.Store(int64(l.Interval()))
	was := int(s.unspent.size.Load())
	switch room := s.resizeUnspent(l.Room); {
	case room != was || (l.InHand > 0 && l.Wanted && l.Work > 0):
		s.lookAtUnspentAfter(l.Interval())
	case room > 0:
		s.lookAtUnspentAfter(unspent.Latest)
	}
}

// lookAtUnspent finds nothing in a stage that has no adaptive window any more.
func (s *Stage) lookAtUnspent() unspent.Look {
	l, usual := unspent.Look{Work: -int(s.postponed.Load()), Wanted: s.unspent.missed.Swap(false)}, 0
	for _, p := range s.workers() {
		p.mu.Lock()
		if d := p.mu.desk; d != nil && p.mu.cfg.Credit.Window == 0 {
			d.tellLocked()
			l.InHand += d.ledger.Unspent()
			l.Work += p.taken() - d.ledger.Unspent() - p.cloggedLocked()
			l.Wanted = l.Wanted || p.mu.waiters.Len() > 0
			l.Target = max(l.Target, p.sizerLocked().state().Target)
			usual += d.shared
		}
		p.mu.Unlock()
	}
	l.Wanted = l.Wanted || 2*(int64(l.InHand)-s.unspent.size.Load()) > int64(usual) // hops and TryPublish do not line up
	if l.InHand > 0 {
		left := mostPaced
		if each := s.slowestPace(&left); each > 0 {
			l.Rate = 1 / each
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	l.Workers = s.workersLocked()
	return l
}

// mostPaced bounds how many stages a look asks for their pace; they may be a ring.
const mostPaced = 16

// slowestPace is the seconds for each envelope in the slowest stage that all work of s, which is no part, is known to pass, or 0.
func (s *Stage) slowestPace(left *int) float64 {
	if *left--; *left < 0 {
		return 0
	}
	each, topic := s.ownPace()
	if topic != nil {
		for _, sub := range *topic.subs.Load() {
			if sub.lag == LagWait {
				each = max(each, cmp.Or(sub.to.whole, sub.to).slowestPace(left))
			}
		}
	}
	if next := s.ways.next.Load(); s.ways.allLeadTo(next) {
		each = max(each, next.slowestPace(left))
	}
	return each
}

// ownPace is that of s alone, by the first part that knows it. A topic has none.
func (s *Stage) ownPace() (each float64, t *topic) {
	var service time.Duration
	for _, p := range s.workers() {
		p.mu.Lock()
		if service, t = p.mu.per, p.mu.topic; p.mu.desk != nil {
			service = p.sizerLocked().state().Service
		}
		p.mu.Unlock()
		if t != nil {
			return 0, t
		}
		if service > 0 {
			break
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return service.Seconds() / float64(s.workersLocked()), nil
}

// resizeUnspent changes the room, puts that into force and returns it. No lock is held.
func (s *Stage) resizeUnspent(change func(was int) int) int {
	for {
		was := s.unspent.size.Load()
		size := change(int(was))
		if size == int(was) {
			return size
		}
		if s.unspent.size.CompareAndSwap(was, int64(size)) {
			s.fitToRoomOnTop()
			s.repayAll()
			return size
		}
	}
}

// lapseUnspentLocked gives back the places of n credits that have lapsed. Their room goes
// first, or they would be granted all at once. It may release s.mu meanwhile.
func (s *Stage) lapseUnspentLocked(n int) {
	if all := cmp.Or(s.whole, s); n > 0 && all.unspent.size.Load() > 0 {
		s.unlockAndStart()
		all.resizeUnspent(func(was int) int { return max(0, was-n) })
		if s.mu.Lock(); s.whole != nil && s.mu.desk != nil && !s.mu.emptied {
			n = s.repayWithLocked(n)
		}
	}
	s.releaseAsideLocked(n)
}

// holdersEvery is how often a stage looks whether a producer that has acquired credits was collected.
const holdersEvery = time.Second

// watchHoldersLocked has somebody do so, unless the end of the lease comes as soon.
func (d *desk) watchHoldersLocked() {
	if s := d.stage; !d.watching && s.mu.cfg.Credit.Lease > holdersEvery {
		d.watching = true
		s.bus.timers.push(s.bus.clock.Now()+int64(holdersEvery), (*holdersTimer)(d))
	}
}

// holdersTimer makes these looks. A clean-up can wake nobody, see forgetProducer, and those
// who wait already do not look again.
type holdersTimer desk

func (t *holdersTimer) fire(int64) {
	d := (*desk)(t)
	s := d.stage
	s.mu.Lock()
	d.watching = false
	s.reapLanesLocked()
	if s.mu.desk == d && slices.ContainsFunc(d.ahead, func(a *account) bool { return a.led.Held() > 0 }) {
		d.watchHoldersLocked()
	}
	s.unlockAndStart()
}

// exclusiveLocked is how many credits a producer may keep beside those that it has acquired. These may be half of the
// window less what is left to hops, so there are none while an Acquire needs more than the other half.
func (s *Stage) exclusiveLocked() int {
	d := s.mu.desk
	n, largest := d.ledger.Exclusive(), int(s.acquires.Load())
	if reserve := d.window - int(s.most.Load()); reserve > 0 {
		n = min(n, max(0, d.ledger.Window()-reserve)/(2*max(1, len(d.accounts))))
	}
	if n > 0 && s.whole != nil {
		largest = s.whole.largestAcquire()
	}
	if s.needsExclusiveLocked(largest) {
		return 0
	}
	return n
}

func (s *Stage) needsExclusiveLocked(n int) bool {
	return n > 1 && 2*int64(n) > int64(s.mostSoonLocked())
}

// recallForLocked calls them back for such an Acquire of n, which has lined up.
func (s *Stage) recallForLocked(n int) {
	if !s.needsExclusiveLocked(n) {
		return
	}
	s.mu.desk.recallLocked()
	if s.whole != nil {
		s.mu.notes = append(s.mu.notes, note{to: s, recall: true})
	}
}
