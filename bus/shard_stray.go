package bus

import (
	"context"

	"github.com/sedabus/seda/internal/queue"
	"github.com/sedabus/seda/reason"
)

// The way to a part may have been chosen before its stage moved. So a part that has
// moved asks of everything that enters whether it belongs there; a stray takes a
// place, and whoever has brought it enters it where it belongs before he goes on.

// strayLocked says whether e, which is about to enter s, belongs to another part.
func (s *Stage) strayLocked(e *Envelope) bool {
	return s.mu.emptied || s.whole.place.Load().of(e, s) != s
}

// strayKeyLocked is strayLocked, in any stage, for one with that key that is not a Producer's.
func (s *Stage) strayKeyLocked(key string) bool {
	return s.mu.moved && (s.mu.emptied || !s.whole.place.Load().keeps(key, s))
}

// anyStrayLocked says whether one of the copies in c does, which a topic brings. Its keys may have other
// shards; and copies without a key come from all, and belong to one in an ordered stage.
func (s *Stage) anyStrayLocked(topic *Stage, c *chunk) bool {
	if s.whole == nil {
		return false
	}
	from, here := topic.whole.place.Load(), s.whole.place.Load()
	aligned := !s.mu.moved && (here.homes == 1 || from.ifFirst().alignedWith(here))
	if aligned && (!s.ordered || here.ofKey("") == s) {
		return false
	}
	if s.mu.emptied {
		return true
	}
	for i, keyless := c.Rd, here.keeps("", s); i < c.N; i++ {
		if key := c.Items[i].Key; (key == "" && !keyless) || (key != "" && !aligned && !here.keeps(key, s)) {
			return true
		}
	}
	return false
}

// passOnLocked leaves e, which has a place here but belongs to another part, to
// whoever releases the lock.
func (s *Stage) passOnLocked(e *Envelope) {
	s.mu.strays = append(s.mu.strays, *e)
	s.mu.count.moved--
	if !s.mayGiveLocked(nil) {
		s.oweEscapeLocked()
	}
	s.lent.Add(-1)
	if e.flags&flagRequeued != 0 {
		s.whole.gate.Add(1) // it may have held its key: nothing starts until it is there
	}
}

// admitStrayLocked is admitLocked for a part that has been moved: it reports whether
// e belongs elsewhere, where it is entered when the lock is released.
func (s *Stage) admitStrayLocked(e *Envelope, par *parent, now int64) bool {
	v := *e
	v.member = 0
	if par != nil && par.acct != nil {
		v.member, par = par.acct.tag, nil
	}
	v.flags = 0
	if !s.strayLocked(&v) {
		return false
	}
	tag := v.member
	s.mu.count.accepted++
	s.mu.count.entered++
	s.initLocked(&v, par, now)
	v.member = tag
	s.passOnLocked(&v)
	return true
}

// astrayLocked says whether e, which its producer is about to put into the lane,
// belongs to another part.
func (l *lane) astrayLocked(e *Envelope) bool {
	s := l.stage
	if !s.mu.moved {
		return false
	}
	place := s.whole.place.Load()
	if s.mu.emptied || place.spread || place.keyed(e.Key) {
		return s.strayLocked(e)
	}
	return place.at(int(l.acct.tag)) != s
}

// leavesLocked says whether the envelope of a publisher that waited here belongs to
// another part. Then it gets the place only and goes there itself: else its next one
// could be there first.
func (s *Stage) leavesLocked(w *waiter) bool {
	if !s.mu.moved {
		return false
	}
	v := Envelope{Key: w.env.Key}
	if w.par != nil && w.par.acct != nil {
		v.member = w.par.acct.tag
	}
	w.alone = s.strayLocked(&v)
	return w.alone
}

// enterReserved enters e, for which s has kept a place.
func (s *Stage) enterReserved(e *Envelope, par *parent) reason.Reason {
	s.mu.Lock()
	defer s.unlockAndStart()
	s.mu.journaled--
	if s.mu.closed {
		s.releaseAsideLocked(1)
		return reason.Closed
	}
	s.admitLocked(e, par, s.bus.clock.Tick())
	return reason.None
}

// turnsAwayLocked says whether one of the arriving hops c.Items[a:b] belongs to
// another part.
func (s *Stage) turnsAwayLocked(c *chunk, a, b int) bool {
	if !s.mu.moved {
		return false
	}
	for i := a; i < b; i++ {
		if s.strayKeyLocked(c.Items[i].nextKey()) {
			return true
		}
	}
	return false
}

// turnsAnyAwayLocked is turnsAwayLocked for all of c, whose way was chosen by that placement; nil is unknown.
func (s *Stage) turnsAnyAwayLocked(c *chunk, chosen *placement) bool {
	return s.mu.moved && (s.mu.emptied || chosen != s.whole.place.Load()) && s.turnsAwayLocked(c, c.Rd, c.N)
}

// lockFor locks the part that the arriving hop c.Items[i] belongs to.
func (s *Stage) lockFor(c *chunk, i int) *Stage {
	for to := s; ; {
		to.mu.Lock()
		if !to.turnsAwayLocked(c, i, i+1) {
			return to
		}
		to.mu.Unlock()
		s.awaitMove()
		to = s.whole.place.Load().of(&Envelope{Key: c.Items[i].nextKey()}, to)
	}
}

// copyApart enters copies, some of which belong to other parts: those of one part after another.
func (s *Stage) copyApart(g *group, sub int, c *chunk) *chunk {
	s.awaitMove()
	var ways [queue.Len]*Stage
	place := s.whole.place.Load() // one for all: each key goes one way
	for i := range c.N {
		ways[i] = place.of(&c.Items[i], s)
	}
	some := s.bus.chunks.Get()
	for i := range c.N {
		to := ways[i]
		if to == nil {
			continue
		}
		for j := i; j < c.N; j++ {
			if ways[j] == to {
				ways[j] = nil
				some.Append(c, j, j+1)
			}
		}
		some = to.arriveCopies(g, sub, some)
		some.Reset()
	}
	s.bus.chunks.Put(some)
	return c
}

// enterAgain is enter after a move.
func (s *Stage) enterAgain(ctx context.Context, e *Envelope, par *parent) error {
	s.awaitMove()
	return s.enter(ctx, e, par)
}

// awaitMove waits for the end of a move, if there is one. No lock is held.
func (s *Stage) awaitMove() {
	if open := s.whole.moving.Load(); open != nil {
		<-*open
	}
}

// handOver enters envelopes at the parts that they belong to. No lock is held; it
// waits for the end of a move.
func (s *Stage) handOver(strays []Envelope) {
	defer s.bus.settled() // a shutdown cannot give up what is in no part
	for i := range strays {
		e := &strays[i]
		for to := s; ; {
			s.awaitMove()
			to = s.whole.place.Load().of(e, to)
			to.mu.Lock()
			if to.strayLocked(e) {
				to.mu.Unlock()
				continue
			}
			if e.disp == dispGone { // a retry that will not come: its key is free
				to.mu.keyed.release(to.mu.keyed.slotOf(e.Key), to.mu.keyed.orderKey(e.Key))
				to.unlockAndStart()
				s.whole.openGate()
				break
			}
			to.lent.Add(1)
			to.mu.count.moved++
			switch {
			case e.flags&flagRequeued != 0:
				to.pushDueLocked(e)
				defer s.whole.openGate()
			case e.member != 0 && to.mu.keyed == nil && to.mu.classes == nil:
				to.mu.back.Push(&to.mu.pool, e) // before what its producer publishes next
			default:
				to.enqueueLocked(e)
			}
			to.unlockAndStart()
			break
		}
	}
}

// pushDueLocked lets a retry start before anything else.
func (s *Stage) pushDueLocked(e *Envelope) {
	if s.mu.moved && s.strayLocked(e) {
		s.passOnLocked(e)
		return
	}
	if s.mu.keyed != nil && !s.mu.keyed.loose {
		s.mu.keyed.holdOf(e.Key)
		s.mu.keyed.delay(e.Key, false)
	}
	s.mu.due.Push(&s.mu.pool, e)
}
