package bus

import "sync/atomic"

// gathering lets an Acquire of many have its turn among the waiters of other parts, who would
// take each credit that comes together for it. The parts at which one waits take turns: first
// places come back for everybody as often as it wants credits, then they go to its part, and
// stay there, until that has as many.
// Giving up ends the turn, but what the part has waited for counts towards its next: callers with short
// timeouts would else never get to the end of that wait, nor those behind them to a credit.
type gathering struct {
	at       atomic.Pointer[Stage] // of a whole: the part whose turn it is; nil is none
	deferred atomic.Int32          // of a part: how often places have come back for everybody in its turns
	inHand   atomic.Int32          // of a part: credits that its producers hold; they may be kept for a whole lease
}

// begin makes it p's turn, unless it is another's or no such Acquire waits there.
func (g *gathering) begin(p *Stage) {
	if p.acquires.Load() > 1 && g.at.CompareAndSwap(nil, p) && p.acquires.Load() <= 1 { // it has left meanwhile
		g.end(p)
	}
}

// end passes the turn on if it is p's.
func (g *gathering) end(p *Stage) {
	if !g.at.CompareAndSwap(p, nil) {
		return
	}
	all := p.whole.parts()
	for i := range all {
		g.begin(all[(p.home.index+1+i)%len(all)])
	}
}

// cameBack counts that some places have.
func (g *gathering) cameBack() {
	if p := g.at.Load(); p != nil && p.defers() {
		p.gathering.deferred.Add(1)
	}
}

// defers says that places still come back for everybody in the part's turn.
func (s *Stage) defers() bool { return s.gathering.deferred.Load() < s.acquires.Load() }

// endDeferral notes that an Acquire of n has been served: after the largest the wait begins anew.
func (s *Stage) endDeferral(n int) {
	if s.whole != nil && n > 1 && n == int(s.acquires.Load()) {
		s.gathering.deferred.Store(0)
	}
}

// due returns the part that places go to now, or nil, and how many it lacks; below zero
// that is how many it can spare.
func (g *gathering) due() (p *Stage, lacks int) {
	if p = g.at.Load(); p == nil || p.defers() {
		return nil, 0
	}
	return p, int(p.acquires.Load()) - p.usable() + int(p.gathering.inHand.Load())
}

// contributeLocked sends free places to the sibling whose turn it is.
func (s *Stage) contributeLocked() {
	if to, lacks := s.whole.gathering.due(); to != s && lacks > 0 {
		s.sendLocked(to, s.takeLeaving(s.mu.shut, 1, lacks))
	}
}

// spare is how many of n places the part may give to others.
func (s *Stage) spare(n int) int {
	if at, lacks := s.whole.gathering.due(); at == s {
		return min(n, -lacks)
	}
	return n
}

// savesUp says that the part keeps its free places for an Acquire, and from the publishers of o: a sibling has over twice as many.
// It would else never have more than one Acquire's worth. It keeps none from the part whose turn it is, so two cannot block each other.
func (s *Stage) savesUp(o *Stage) bool {
	return s.acquires.Load() > 1 && s.whole.gathering.at.Load() != o && s.hasRichSibling()
}

// passTurnLocked ends the part's turn, and tells the next one, which may now have what others have saved up.
func (s *Stage) passTurnLocked() {
	g := &s.whole.gathering
	had := g.at.Load() == s
	g.end(s)
	if next := g.at.Load(); had && next != nil && next != s {
		s.mu.notes = append(s.mu.notes, note{up: next, to: s, lend: true})
	}
}

// hoardsLocked says that free places lie here which other parts may have, and which are of no use to
// those who wait: they are too few for an Acquire, or the stage is suspended.
func (s *Stage) hoardsLocked() bool {
	return (s.acquires.Load() > 1 || s.mu.holds.any()) && s.free.Load() > s.mu.shut && s.spare(1) > 0
}

// borrowFirst is borrow for hops and copies, which come before an Acquire.
func (s *Stage) borrowFirst(n int) int {
	got := s.borrow(forWorkInside, n)
	if got == n || s.whole == nil {
		return got
	}
	o, _ := s.whole.gathering.due()
	if o == nil || o == s {
		return got
	}
	k := int64(o.takeLeaving(o.beyond.Load(), 1, n-got))
	o.lent.Add(-k)
	s.keepFromHops(s.lent.Add(k))
	s.free.Add(k)
	return got + int(k)
}
