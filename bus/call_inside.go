package bus

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// A handler keeps what it has while it waits in a Call: its place, its key, its shard, its permit. If the
// envelope needs one of them, or a handler that it waits for does, all would wait for ever. So such a
// Call looks once in each HopTimeout.

// caller is a handler that waits in a Call.
type caller struct {
	ex      *executor
	held    *executor // that stands meanwhile: ex, or one that waits for the hook that calls
	call    *call
	way     callWay
	keyless bool // the envelope has no key, nor a hop at which it could get one

	waited time.Duration // at the latest look
	listed bool          // among the bus's callers
	host   *executor     // in whose turn it runs, if any, since it is listed
	serves *call         // the Call that waits for this handler, if that is known, since it is listed
}

// callWay is what a handler of one stage waits for.
type callWay struct {
	from, to *Stage // as they were registered
	slip     Slip
	added    *route // as of the latest look
	left     uint64 // Bus.left before the publish: who has left a topic since may have a copy
}

// callers counts those that have waited for a HopTimeout, so that a Call that ends in time shares nothing.
type callers struct {
	mu    sync.Mutex // a leaf
	byWay map[callWay]int
	stand map[*call]heldByCall
	// changes counts the beginnings and the ends of changes to the parts of a stage: it is odd during one.
	changes atomic.Uint32
}

// beginChange keeps Calls from being taken for deadlocks until end is called: meanwhile work and credits
// are on their way between parts. The caller holds bus.tuning, and must not wait for a handler.
func (cs *callers) beginChange() (end func()) {
	cs.changes.Add(1)
	return func() { cs.changes.Add(1) }
}

// callerOf returns who calls s with ctx and e; its ex is nil if that is no handler of the bus.
func (s *Stage) callerOf(ctx context.Context, e *Envelope, c *call, left uint64) caller {
	b := s.bus
	held, ex := b.whoWaits(ctx)
	if ex == nil {
		return caller{held: held}
	}
	return caller{
		ex: ex, held: held, call: c, keyless: e.Key == "" && e.Slip.Len() == 0,
		way: callWay{from: cmp.Or(ex.stage.whole, ex.stage), to: s, slip: e.Slip, left: left},
	}
}

// obstructs returns what the handler is in the way of, after it has waited so long once more, or nil.
func (c *caller) obstructs(limit time.Duration) error {
	s, since := c.ex.stage, c.ex.busySince()
	b := s.bus
	c.waited += limit
	c.followSlip()
	c.list(since != 0 && time.Duration(b.clock.Now()-since) >= c.waited)
	switch {
	case !c.listed: // it has left the Call to a goroutine, and has returned
		return nil
	case b.permits.allCall():
		return errHoldsPermit
	case b.cfg.Pin != nil && !s.blocking && c.ex.holdsOthersUp(): // else the loop is lent
		return errHoldsShard
	}
	changes := b.callers.changes.Load()
	err := c.closesRing(b.callers.ways(), limit)
	if changes%2 == 1 || b.callers.changes.Load() != changes { // the next look has to tell
		return nil
	}
	return err
}

// noteNewSlip adds the stages of the slip that a handler has left e with to those that a Call knows it
// to come to. Earlier ones stay: a retry would be at one of them.
func (e *Envelope) noteNewSlip() {
	if e.par == nil || e.par.call == nil {
		return
	}
	added := &e.par.call.added
	known := Slip{route: added.Load()}.ahead()
	if known == nil && e.Slip.at == 0 {
		added.Store(e.Slip.route)
		return
	}
	names := slices.Clip(known)
	for _, name := range e.Slip.ahead() {
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	if len(names) > len(known) {
		added.Store(&route{names: names})
	}
}

// followSlip takes up what has been added since the last look.
func (c *caller) followSlip() {
	was := c.way
	if c.way.added = c.call.added.Load(); c.way == was {
		return
	}
	c.keyless = false
	if all := &c.ex.stage.bus.callers; c.listed {
		all.add(c.way, 1)
		all.add(was, -1)
	}
}

// list notes whether the handler waits.
func (c *caller) list(waits bool) {
	if waits == c.listed {
		return
	}
	n := -1
	if c.listed = waits; waits {
		n, c.host, c.serves = 1, c.ex.host(), c.ex.served()
	}
	b := c.ex.stage.bus
	c.ex.longCalls.Add(int32(n))
	b.callers.add(c.way, n)
	b.callers.noteStanding(c)
	if c.host != nil { // it keeps its place, too, as if it had called the handler's stage
		c.host.longCalls.Add(int32(n))
		b.callers.add(callWay{from: c.host.stage.whole, to: c.way.from}, n)
	}
	b.permits.noteCalls(c.ex, n)
}

func (cs *callers) add(w callWay, n int) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.byWay == nil {
		cs.byWay = map[callWay]int{}
	}
	if cs.byWay[w] += n; cs.byWay[w] == 0 {
		delete(cs.byWay, w)
	}
}

func (cs *callers) ways() []callWay {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	return slices.Collect(maps.Keys(cs.byWay))
}

// appendVisits appends the stages that the envelope, or a copy of it, is known to come to.
func (w callWay) appendVisits(dst []*Stage) []*Stage {
	dst = w.to.appendWithSubscribers(dst, w.left)
	for _, name := range slices.Concat(w.slip.ahead(), Slip{route: w.added}.ahead()) {
		dst = w.to.bus.lookup(name).appendWithSubscribers(dst, w.left)
	}
	return dst
}

// appendWithSubscribers appends s, and all that it has copies made for, unless it is nil or there already.
// left is as in a callWay.
func (s *Stage) appendWithSubscribers(dst []*Stage, left uint64) []*Stage {
	if s == nil || slices.Contains(dst, s) {
		return dst
	}
	dst = append(dst, s)
	if t := s.mu.topic; t != nil { // immutable
		for _, sub := range *t.subs.Load() {
			dst = sub.to.appendWithSubscribers(dst, left)
		}
		for _, to := range s.leftSince(left) {
			dst = to.appendWithSubscribers(dst, left)
		}
	}
	return dst
}

// noteLeft notes that the topic s makes no copies for to any more, on any shard.
func (s *Stage) noteLeft(to *Stage) {
	s.mu.Lock()
	defer s.mu.Unlock()
	t := s.mu.topic
	if t.left == nil {
		t.left = map[*Stage]uint64{}
	}
	t.left[to] = s.bus.left.Add(1)
}

// leftSince returns the subscribers that have left the topic s since Bus.left was n.
func (s *Stage) leftSince(n uint64) (gone []*Stage) {
	if s.bus.left.Load() == n {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for to, at := range s.mu.topic.left {
		if at > n {
			gone = append(gone, to)
		}
	}
	return gone
}

// closesRing returns an error if the envelope may be kept waiting by callers that wait for c's stage.
func (c *caller) closesRing(all []callWay, limit time.Duration) error {
	own := c.way.from
	kept := func(p *Stage) bool { return p.keptByCallers(limit, c.keyless) }
	for _, s := range c.way.appendVisits(nil) {
		if !s.callsLeadTo(own, all) || (!slices.ContainsFunc(s.workers(), kept) && !c.jammedAt(s, all, limit)) {
			continue
		}
		if s == own {
			return errHoldsPlace
		}
		return &causeError{fmt.Sprintf("handlers of stage %q keep a place or a key that the envelope needs, and wait in Calls "+
			"that lead back to %q; publish instead, or Push", s.name, own.name), context.DeadlineExceeded}
	}
	return nil
}

// callsLeadTo says whether s is other, or has handlers whose Calls lead there, be it over those of others.
func (s *Stage) callsLeadTo(other *Stage, all []callWay) bool {
	return slices.Contains(s.reachedByCalls(all), other)
}

// reachedByCalls returns s and the stages that the Calls of its handlers lead to, be it over those of others.
func (s *Stage) reachedByCalls(all []callWay) []*Stage {
	reached := []*Stage{s}
	for i := 0; i < len(reached); i++ {
		for _, w := range all {
			if w.from == reached[i] {
				reached = w.appendVisits(reached)
			}
		}
	}
	return reached
}

// keptByCallers says whether something has waited for its start at s for d, and may do so until a
// Call returns: all its handlers are in one, or it keeps keys apart.
func (s *Stage) keptByCallers(d time.Duration, keyless bool) bool {
	s.mu.Lock()
	m := &s.mu
	first := s.oldestLocked()
	byKey := s.ordered || (!keyless && (m.keyed != nil || m.locks != nil))
	allCall := s.callingLocked() == len(m.execs)
	s.mu.Unlock()
	switch {
	case first == 0 || time.Duration(s.bus.clock.Now()-first) < d:
		return false
	case byKey:
		return true
	case s.whole != nil && (!s.needsLoop() || s.whole.limits.awaited(s)): // the parts take turns with the handlers
		return allCall && s.whole.allPartsCall() && s.stillHas(first)
	}
	return allCall
}

// stillHas says that the oldest which waits at s has entered at first. If that was started while the parts
// were looked at, its permit may be free again, and the callers have all that are out.
func (s *Stage) stillHas(first int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.oldestLocked() == first
}

// callingLocked is how many executors of s wait for a Call.
func (s *Stage) callingLocked() (n int) {
	for _, ex := range s.mu.execs {
		n += int(min(1, ex.longCalls.Load()))
	}
	return n
}

// allPartsCall says whether callers have all permits of a whole that are out. One that is on its way
// from one part to another is in none of them.
func (s *Stage) allPartsCall() bool {
	calling := 0
	for _, p := range s.parts() {
		p.mu.Lock()
		calling += p.callingLocked()
		p.mu.Unlock()
	}
	s.limits.mu.Lock()
	defer s.limits.mu.Unlock()
	return calling >= s.limits.mu.running
}
