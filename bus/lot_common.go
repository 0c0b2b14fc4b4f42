package bus

import (
	"context"
	"time"
)

// publishCleared publishes e, with a ctx that lasts, if it is cleared as for a lane.
// done is false, and nothing has happened, if that has to be looked at for e by
// itself.
//
// hot: 0 allocs, no time while a lot lasts, handlers are fast and the deadline is far
func (s *Stage) publishCleared(ctx context.Context, e *Envelope, par *parent, g gates) (done bool, err error) {
	asks := s.asksShedders(e, g)
	if s.bus.mustCheckWay(e) || (asks && !s.usesLots()) {
		return false, nil
	}
	now := s.stampHere()
	left := s.bus.timeLeft(e, now)
	if !asks && s.bus.inTime(e, left) {
		return true, s.enter(ctx, e, par)
	}
	return left >= soon && s.enterByLot(e, par, left, now), nil
}

// asksShedders says whether there may be one on the way of e, by the gates of s.
func (s *Stage) asksShedders(e *Envelope, g gates) bool {
	return g&gateShed != 0 && (s.shed != nil || e.Slip.route != nil || s.mu.topic != nil)
}

// usesLots says whether s has common lots. Slow and idle stages use none: publishes come too
// seldom to use a lot up.
func (s *Stage) usesLots() bool { return !s.slow.Load() && !s.idle.Load() }

// enterByLot enters e as one of a lot. All who publish without a lane share those of
// the stage, since they take its lock anyhow.
func (s *Stage) enterByLot(e *Envelope, par *parent, left time.Duration, now int64) bool {
	s.mu.LockAmong(&s.entering)
	a := s.lotLocked(e, 1, now)
	entered := a != nil && left >= soon+a.way && a.take(e)
	if entered && (par == nil || s.anonymousLocked(par)) && s.joinLocked(e, now) {
		if s.door != nil {
			s.door.standing.end()
		}
		s.mu.Unlock()
		return true
	}
	if entered && !s.takePlaceLocked(e, par) {
		a.giveBack(e)
		entered = false
	}
	if entered {
		s.admitLocked(e, par, now)
	}
	s.unlockAndStart()
	return entered
}

// lotLocked is the common lot for e, if there is one. It releases the lock while it asks
// for the next one, which it does unless as many are left as are wanted.
func (s *Stage) lotLocked(e *Envelope, want int, now int64) *allowance {
	a, lasts := s.mu.lots.pick(e, now)
	if a == nil || (lasts && a.left >= want) {
		return a
	}
	a.out = true
	s.mu.Unlock()
	lasts = a.renew(s, e, now)
	s.mu.Lock()
	if a.out = false; lasts {
		return a
	}
	return nil
}

// tellLotsLocked tells the shedders what has come of the common lots, which last. It
// releases the lock meanwhile.
func (s *Stage) tellLotsLocked(now int64) {
	for _, a := range s.mu.lots {
		if a.out || a.came[0].n == 0 {
			continue
		}
		told := allowance{came: a.came, stops: append(make([]stop, 0, askedStages), a.stops...)}
		a.came = [lotClasses]lotTally{}
		s.mu.Unlock()
		told.tellCame(now)
		s.mu.Lock()
	}
}
