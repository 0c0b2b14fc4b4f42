package bus

import (
	"maps"
	"slices"
	"time"
)

// With Credit, callers can have all places of a stage whose queue is empty. A copy is then parked there, and
// unlike a hop it has no time limit. That is a deadlock only if each of these callers waits for such a copy,
// or for a handler that does: any other gives its credit back some time.

// filledStage is a stage of which only callers have places.
type filledStage struct {
	holders []*executor
	parked  []*call // whose copies wait for one of these places
}

// jammedAt says whether a copy of c's envelope has waited for d for a place at s that none will give up.
func (c *caller) jammedAt(s *Stage, all []callWay, d time.Duration) bool {
	if s.filledByCallers(d) == nil {
		return false
	}
	reached := s.reachedByCalls(all)
	filled := filledAmong(reached, d)
	for was := 0; was != len(filled); {
		was = len(filled)
		stuck := s.bus.callers.waitingIn(filled)
		maps.DeleteFunc(filled, func(_ *Stage, f filledStage) bool {
			return slices.ContainsFunc(f.holders, func(ex *executor) bool { return !stuck[ex] })
		})
	}
	return slices.Contains(filled[s].parked, c.call)
}

// filledAmong also counts what is parked at a topic for its subscribers: their copies may have its places.
func filledAmong(stages []*Stage, d time.Duration) map[*Stage]filledStage {
	filled := map[*Stage]filledStage{}
	for _, s := range stages {
		if holders := s.filledByCallers(d); holders != nil {
			filled[s] = filledStage{holders: holders}
		}
	}
	for _, at := range stages {
		parked := at.parkedCalls(d)
		if parked == nil {
			continue
		}
		for _, s := range at.appendWithSubscribers(nil, at.bus.left.Load()) {
			if f, ok := filled[s]; ok {
				f.parked = append(f.parked, parked...)
				filled[s] = f
			}
		}
	}
	return filled
}

// filledByCallers returns the executors of s if a copy has been parked there for d, and all places that
// could come back are theirs, and they wait in Calls.
func (s *Stage) filledByCallers(d time.Duration) (holders []*executor) {
	waited, now := false, s.bus.clock.Now()
	for _, p := range s.workers() {
		p.mu.Lock()
		others := p.callingLocked() < len(p.mu.execs) || p.depthLocked() > 0 || p.creditsToComeLocked()
		if a := p.mu.arrivals.Front(); a != nil && a.isCopyFrom(now-int64(d)) {
			waited = true
		}
		holders = append(holders, p.mu.execs...)
		p.mu.Unlock()
		if others {
			return nil
		}
	}
	if !waited {
		return nil
	}
	return holders
}

// creditsToComeLocked says whether s may get room without a handler's return: the journal has yet to record
// a publish, a producer has credits, or the window is shut.
func (s *Stage) creditsToComeLocked() bool {
	d := s.mu.desk
	if d != nil {
		d.tellLocked()
	}
	return s.mu.journaled > 0 || s.windowShutLocked() || (d != nil && d.ledger.Unspent() > 0)
}

// isCopyFrom says whether a is a copy that was made by then.
func (a *arrival) isCopyFrom(then int64) bool { return !a.isHop() && a.env.entered <= then }

// parkedCalls returns the Calls of which a copy has been parked at s for d.
func (s *Stage) parkedCalls(d time.Duration) (calls []*call) {
	then := s.bus.clock.Now() - int64(d)
	for _, p := range s.workers() {
		p.mu.Lock()
		for a := range p.mu.arrivals.All {
			if c := a.env.awaitedBy(); c != nil && a.isCopyFrom(then) {
				calls = append(calls, c)
			}
		}
		p.mu.Unlock()
	}
	return calls
}

// awaitedBy returns the Call of e, or of what e is a copy of, or nil. e must not end meanwhile.
func (e *Envelope) awaitedBy() *call {
	for e.flags&flagCopy != 0 {
		g := e.par.group
		if g.plain.has(int(e.member)) {
			return nil
		}
		e = &g.c.Items[g.c.Rd+int(e.member)]
	}
	if e.par == nil {
		return nil
	}
	return e.par.call
}

// heldByCall is who cannot go on until a Call has returned.
type heldByCall struct {
	ex, host *executor // the handler, and its host or nil
	serves   *call     // that waits for the handler, or nil
}

// served returns the Call that waits for the envelope in ex's handler, or nil. On a goroutine other than the
// handler's it returns nil, because the handler may be writing to the envelope.
func (ex *executor) served() *call {
	s := ex.stage
	if w := s.bus.worker(); w == nil || !w.handles || w.ex != ex {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	w, ok := ex.pinLocked()
	if !ok {
		return nil
	}
	defer ex.claim.Store(w)
	if e := ex.handledLocked(w); e != nil {
		return e.awaitedBy()
	}
	return nil
}

// noteStanding notes who stands for c's Call while c is listed.
func (cs *callers) noteStanding(c *caller) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if !c.listed {
		delete(cs.stand, c.call)
		return
	}
	if cs.stand == nil {
		cs.stand = map[*call]heldByCall{}
	}
	cs.stand[c.call] = heldByCall{c.ex, c.host, c.serves}
}

// waitingIn returns the executors that stand until a copy has got through one of these stages: those that have
// called, those whose Calls they handle, and so on.
func (cs *callers) waitingIn(filled map[*Stage]filledStage) map[*executor]bool {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	stuck := map[*executor]bool{}
	for _, f := range filled {
		for _, c := range f.parked {
			for at := cs.stand[c]; at.ex != nil; at = cs.stand[at.serves] { // ends: each Call is older than the one before
				stuck[at.ex], stuck[at.host] = true, true
			}
		}
	}
	return stuck
}
