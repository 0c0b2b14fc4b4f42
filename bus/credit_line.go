package bus

import "time"

// kinds tells whether those who wait differ in weight, in class, or in that they bring a batch, without a look at each: numbers
// are all the same if their squares add up to as many squares of their mean.
type kinds struct{ n, sum, squares int64 }

// kind is class and weight in one number, above 0.
func (a *account) kind() int64 { return int64(a.class*maxWeight + max(1, a.weight)) }

// add counts one more waiter of a, or with -1 one less.
func (k *kinds) add(a *account, batch bool, d int64) {
	kind := a.kind()
	if batch {
		kind = -kind
	}
	k.n += d
	k.sum += d * kind
	k.squares += d * kind * kind
}

// unequal says that they do. Then each credit has to be granted by itself: of a lot, who waits
// for one gets one, whatever its weight or class, and a batch the rest.
func (k *kinds) unequal() bool {
	mean := k.sum / max(1, k.n)
	return k.squares != k.n*mean*mean
}

// grantsSingly says that handlers take so long that a wake for each credit does not matter.
func (s *Stage) grantsSingly() bool { return s.slow.Load() || s.slowOnAverage.Load() }

// othersWaitLocked says that somebody waits besides who is being served, in any part. Then no credits are
// granted ahead: that one has called such back when it came, and does not do it again.
func (s *Stage) othersWaitLocked() bool {
	here := s.mu.waiters.Len() > 1 || s.mu.room != nil
	if here || s.whole == nil {
		return here
	}
	n := s.whole.hungry.Load()
	return int(s.whole.waiting.Load()) > s.mu.waiters.Len() || n > 1 || (n == 1 && !s.starves.Load())
}

// nextLacksLocked says that the free credits here do not serve the one whose turn it is: they are too
// few, or none are granted.
func (s *Stage) nextLacksLocked() bool {
	d := s.mu.desk
	if d == nil {
		return false
	}
	next := d.ledger.Next()
	return !s.grantsLocked() || (next != nil && int64(next.Wanted()) > s.free.Load()-s.mu.shut)
}

// mayLineUpLocked says whether MaxWaiters allows one more, who has to line up then: in sharded
// mode that one is counted already, since others line up at other parts at the same time.
func (s *Stage) mayLineUpLocked() bool {
	if s.whole == nil {
		return s.mu.waiters.Len() < s.mu.cfg.MaxWaiters
	}
	for waiting := &s.whole.waiting; ; {
		n := waiting.Load()
		if int(n) >= s.mu.cfg.MaxWaiters {
			return false
		}
		if waiting.CompareAndSwap(n, n+1) {
			return true
		}
	}
}

// unlistLocked takes w off the list of waiters, so that another one may wait.
func (s *Stage) unlistLocked(w *waiter) {
	s.mu.waiters.Remove(&w.link)
	if s.whole != nil {
		s.whole.waiting.Add(-1)
	}
}

// lineUpLocked lets w wait for room, or for its producer's turn.
func (s *Stage) lineUpLocked(w *waiter) {
	s.mu.waiters.Push(w, &w.link)
	if s.mu.desk == nil {
		return
	}
	if w.acct == nil {
		w.acct = s.payerLocked(&w.env, w.par)
	}
	w.since = int64(s.mu.desk.now())
	w.acct.waits.begin(w.since)
	if int(s.acquires.Load()) < w.want {
		s.acquires.Store(int32(w.want))
		if s.whole != nil {
			s.whole.gathering.begin(s)
		}
	}
	s.takeTurnLocked(w)
	s.watchUnspentLocked()
}

// takeTurnLocked puts w into its account's line. The ledger hears first of what the
// account still has in hand: a grant that it is told of later would end the want.
func (s *Stage) takeTurnLocked(w *waiter) {
	a := w.acct
	if a.fresh > 0 {
		s.mu.desk.tellLocked()
	}
	s.mu.desk.tellSpentLocked()
	if s.whole != nil && s.taken() <= 0 { // siblings may have used up the window, without a grant here
		s.mu.desk.ledger.Forgive()
	}
	a.turns.Push(w, &w.turn)
	s.mu.desk.kinds.add(a, w.batch != nil, 1)
	if a.turns.Front() == w {
		s.mu.desk.ledger.Want(a.led, max(1, w.want))
		s.noteFirstLocked(a)
	}
}

// forgiveIfEmptyLocked ends the debts of an overload when its work is done. The ledger cannot see that:
// it hears of later publishes only when the window is full again. That of a part hears of each.
func (s *Stage) forgiveIfEmptyLocked() {
	if d := s.mu.desk; d != nil && s.whole == nil && s.taken() <= d.ledger.Unspent() {
		d.ledger.Forgive()
	}
}

// leaveLineLocked takes w out of the line: it was served or gives up.
func (s *Stage) leaveLineLocked(w *waiter) {
	s.unlistLocked(w)
	a := w.acct
	if a == nil {
		return
	}
	s.leaveTurnLocked(w)
	if w.want > 0 && w.want == int(s.acquires.Load()) {
		s.leftLargestLocked()
	}
	now := int64(s.mu.desk.now())
	a.waits.end(now)
	d := s.mu.desk
	if d.waited += time.Duration(max(0, now-w.since)); d.waited > maxDuration {
		d.blocked, d.waited = d.blocked+float64(d.waited), 0
	}
	w.acct = nil
}

// leftLargestLocked finds the largest Acquire that still waits, as a rule one as large as
// the one that has left.
func (s *Stage) leftLargestLocked() {
	was, most := int(s.acquires.Load()), 0
	for w := s.mu.waiters.Front(); w != nil && most < was; w = w.link.Next() {
		most = max(most, w.want)
	}
	s.acquires.Store(int32(most))
	if s.whole == nil {
		return
	}
	s.passTurnLocked()
	if most < was && s.whole.stretched.Load() {
		s.fitLaterLocked()
	}
}

// leaveTurnLocked takes w out of its account's line.
func (s *Stage) leaveTurnLocked(w *waiter) {
	a := w.acct
	head := a.turns.Front() == w
	a.turns.Remove(&w.turn)
	s.mu.desk.kinds.add(a, w.batch != nil, -1)
	if head {
		want := 0
		if next := a.turns.Front(); next != nil {
			want = max(1, next.want)
		}
		s.mu.desk.ledger.Want(a.led, want)
		s.noteFirstLocked(a)
	}
}

// moveTurnLocked lets w wait on in the line of those who publish without a
// Producer: its own is closed.
func (s *Stage) moveTurnLocked(w *waiter) {
	s.leaveTurnLocked(w)
	now := s.bus.clock.Tick()
	w.acct.waits.end(now)
	w.acct = s.mu.desk.plain[w.acct.class]
	w.acct.waits.begin(now)
	s.takeTurnLocked(w)
}
