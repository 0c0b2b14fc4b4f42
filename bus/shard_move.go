package bus

import (
	"cmp"
	"runtime"
	"slices"

	"github.com/sedabus/seda/internal/queue"
)

// A stage in sharded mode changes where it has its work without waiting for any
// handler. While it does, nothing of the stage starts, each part is emptied, and
// what waited is dealt out anew; who comes to an emptied part waits for the end of
// that, which takes as long as copying the queues. What is in a handler stays
// there, and its key is held where it belongs now until that handler is done.

// move is one such change.
type move struct {
	whole *Stage
	to    *placement
	wider bool // there are more homes than before
	bags  []bag
	pass  []*passage
	edges []detour
	pool  queue.Pool[Envelope]
	apool queue.Pool[arrival]
}

// bag is what a part is to get.
type bag struct {
	due      fifo
	queue    merger
	arrivals queue.FIFO[arrival]
	keys     []string // of retries that wait for their time, in an ordered stage
}

// detour is a parked hop of from that waits at another part now.
type detour struct{ from, was, now *Stage }

// rehome puts the stage's work where to says, and its settings into force. The
// caller holds bus.tuning.
func (s *Stage) rehome(to *placement, old, next *StageConfig) {
	from := s.place.Load()
	to.parts, to.age = from.parts, from.age+1
	for _, l := range s.locals { // the stage stands; before its parts are emptied, so that nobody waits for the user's function
		l.move(from, to)
	}
	defer s.bus.callers.beginChange()()
	mv := &move{
		whole: s, to: to, wider: to.homes > from.homes, bags: make([]bag, len(to.parts)),
		pool: queue.NewPool[Envelope](s.bus.chunks), apool: queue.NewPool[arrival](s.bus.arrs),
	}
	open := make(chan struct{})
	s.gate.Add(1)
	s.moving.Store(&open)
	for _, p := range to.parts {
		mv.empty(p)
	}
	s.bus.moves.Add(1)
	s.setPlace(to)
	s.applyToParts(old, next)
	s.sharePlaces()
	for i := range mv.bags {
		mv.fill(to.parts[i], &mv.bags[i])
	}
	for _, p := range mv.pass {
		p.settleIn(to)
	}
	for _, p := range to.parts {
		p.mu.Lock()
		p.mu.emptied = false
		p.mu.Unlock()
	}
	s.moving.Store(nil)
	close(open)
	for _, d := range mv.edges {
		d.from.turnParked(d.was, d.now)
	}
	mv.tellAround()
	s.openGate()
	s.bus.settled()
}

// empty takes everything out of p that has not been started.
func (mv *move) empty(p *Stage) {
	m := &p.mu
	m.Lock()
	for !mv.noteRetries(p) {
		m.Unlock()
		runtime.Gosched()
		m.Lock()
	}
	m.moved, m.emptied = true, true
	p.blockedOn.Store(nil)
	for _, l := range m.lanes {
		l.revokeLocked()
	}
	mv.settleApart(p, p.stopLocked())
	mv.noteHandlers(p)
	for _, e := range m.edges {
		e.feelLocked()
	}
	p.oweEscapeLocked()
	mv.takeQueues(p)
	p.keepLimitsLocked() // the hop timeout may be lowered while they are on their way
	m.arrivals.RemoveIf(&m.arrPool, func(a *arrival) bool {
		to := mv.to.of(&a.env, p)
		if to == p {
			return false
		}
		mv.bags[to.home.index].arrivals.Push(&mv.apool, a)
		if a.env.flags&flagCopy == 0 {
			mv.edges = append(mv.edges, detour{a.from, p, to})
		}
		return true
	})
	p.unlockAndStart() // nothing starts, but others may be told something
}

// settleApart lets others settle what was finished in claims that were taken back;
// the stage waits for that.
func (mv *move) settleApart(p *Stage, jobs []job) {
	if len(jobs) == 0 {
		return
	}
	for i := range jobs {
		jobs[i].keep = false // its key is held by a pass
	}
	mv.whole.gate.Add(1)
	go func() { // ends when they are settled
		p.runJobs(jobs)
		mv.whole.openGate()
	}()
}

// bagOf is the bag of the part that e of p goes to.
func (mv *move) bagOf(e *Envelope, p *Stage) *bag {
	to := mv.to.of(e, p)
	if mv.wider && to == p && !mv.to.keyed(e.Key) && (e.member == 0 || e.flags&flagCopy != 0) {
		to = mv.to.at(mv.to.outOfStep(int(e.id))) // so that the new homes have work at once
	}
	if to != p {
		p.lent.Add(-1) // its place goes along
		to.lent.Add(1)
	}
	p.mu.count.moved--
	return &mv.bags[to.home.index]
}

// noteRetries notes the keys that retries hold while they wait for their time,
// which they do where they are. False says that one is on its way from the timers.
func (mv *move) noteRetries(p *Stage) bool {
	m := &p.mu
	if m.keyed == nil || m.keyed.loose || m.closed {
		return true
	}
	var all []*delayedEnvelope
	p.bus.timers.eachOf(p, func(d *delayedEnvelope) {
		if d.retry {
			all = append(all, d)
		}
	})
	if len(all) != m.delayed-m.postponed {
		return false
	}
	for _, d := range all {
		b := &mv.bags[mv.to.of(&d.env, p).home.index]
		b.keys = append(b.keys, d.env.Key)
	}
	return true
}

// takeQueues takes what waits to be started, in an order that keeps that of each
// key.
func (mv *move) takeQueues(p *Stage) {
	m := &p.mu
	take := func(e *Envelope) { mv.bagOf(e, p).queue.add(&mv.pool, e, p) }
	for _, l := range m.lanes {
		l.gatherLocked()
		l.spillLocked()
	}
	m.desk.cutOverdueLocked(maxCapacity)
	m.desk.resetPausedRoomLocked()
	m.locks.recall(p)
	p.recallRetriesLocked()
	drainFIFO(&m.due, &m.pool, func(e *Envelope) { mv.bagOf(e, p).due.Push(&mv.pool, e) })
	p.eachHeldLocked(nil, take)
	drainFIFO(&m.back, &m.pool, take)
	drainFIFO(&m.q, &m.pool, take)
	switch {
	case m.keyed != nil:
		m.keyed.drain(&m.pool, take)
	case m.classes != nil:
		m.classes.drain(&m.pool, take)
	}
}

// fill gives p what it is to get.
func (mv *move) fill(p *Stage, b *bag) {
	m, line := &p.mu, b.queue.line(&mv.pool)
	m.Lock()
	m.keyed, m.locks = keyedFor(&m.cfg), keyLocksFor(&m.cfg)
	m.count.moved += int64(b.due.Len() + line.Len())
	for _, key := range b.keys {
		m.keyed.holdOf(key)
		m.keyed.delay(key, true)
	}
	drainFIFO(&b.due, &mv.pool, func(e *Envelope) {
		if m.keyed != nil && !m.keyed.loose {
			m.keyed.holdOf(e.Key)
		}
		m.due.Push(&m.pool, e)
	})
	switch {
	case m.keyed != nil:
		m.keyed.pushAll(&m.pool, line)
	case m.classes != nil:
		drainFIFO(line, &mv.pool, func(e *Envelope) { m.classes.push(&m.pool, e) })
	default:
		m.back.AppendAll(line) // comes before what is published from now on
	}
	drainArrivals(&b.arrivals, &mv.apool, func(a *arrival) {
		slot, _ := m.arrivals.Slot(&m.arrPool)
		*slot = *a
		p.armParkedLocked(a.until)
	})
	p.findLastHopLocked()
	m.Unlock()
}

// findLastHopLocked looks where the last hop is among the arrivals, after some have come or gone.
func (s *Stage) findLastHopLocked() {
	var n, last int32
	for a := range s.mu.arrivals.All {
		if n++; a.env.flags&flagCopy == 0 {
			last = n
		}
	}
	s.lastHop.Store(last)
}

func drainArrivals(q *queue.FIFO[arrival], pool *queue.Pool[arrival], f func(*arrival)) {
	for a := (arrival{}); q.Len() > 0; {
		q.Pop(pool, &a)
		f(&a)
	}
}

// tellAround lets everybody look again who knows the stage as it was.
func (mv *move) tellAround() {
	before := map[*Stage]bool{}
	for _, p := range mv.to.parts {
		if list := p.upstream.list.Load(); list != nil {
			for _, e := range *list {
				if !before[e.from] {
					before[e.from] = true
					e.from.callHeldBack(mv.whole)
				}
			}
		}
		p.mu.Lock()
		p.feedArrivalsLocked() // places have been dealt out without looking who waits
		if p.mu.waiters.Len() > 0 {
			p.feedWaitersLocked()
		}
		p.tellUpstreamLocked()
		p.unlockAndStart()
	}
	for _, s := range mv.whole.bus.named() {
		if s.mu.topic != nil {
			s.aimParts()
		}
	}
}

// callHeldBack puts what was set aside for want of room in a part of to back to the
// front of the queue: it may go to another part now.
func (s *Stage) callHeldBack(to *Stage) {
	s.mu.Lock()
	s.callBackLocked(to)
	s.roomAheadLocked() // and so may what has waited in the queue itself
	s.unlockAndStart()
}

// callBackLocked is callHeldBack, or for all next stages if to is nil.
func (s *Stage) callBackLocked(to *Stage) {
	s.mu.locks.recall(s) // they came later
	var all []Envelope
	s.eachHeldLocked(to, func(v *Envelope) { all = append(all, *v) })
	for i := range slices.Backward(all) {
		s.pushFrontLocked(&chunk{Items: all}, i)
	}
}

// eachHeldLocked takes out what was set aside for want of room in to, or anywhere if
// that is nil, in the order of each key.
func (s *Stage) eachHeldLocked(to *Stage, take func(*Envelope)) {
	for _, e := range s.heldEdgesLocked(to) {
		e.held.drain(&s.mu.pool, take)
		e.feelLocked()
	}
}

// heldEdgesLocked returns the edges that have some of that, the oldest first.
func (s *Stage) heldEdgesLocked(to *Stage) []*edge {
	held := slices.DeleteFunc(slices.Clone(s.mu.edges), func(e *edge) bool {
		return e.held.Len() == 0 || (to != nil && e.to.whole != to)
	})
	slices.SortStableFunc(held, func(a, b *edge) int { return cmp.Compare(a.age, b.age) })
	return held
}

// staleLocked says whether what is set aside for the edge may belong to another part
// by now.
func (e *edge) staleLocked() bool { return e.to.whole != nil && e.age != e.to.whole.place.Load().age }

// olderAheadLocked says whether something is set aside for the stage of to that was
// when its work was elsewhere, before that age: it comes before all that is newer,
// whichever part that goes to.
func (s *Stage) olderAheadLocked(to *Stage, age int) bool {
	return to.whole != nil && age > 0 && slices.ContainsFunc(s.mu.edges, func(e *edge) bool {
		return e.to.whole == to.whole && e.held.Len() > 0 && e.age < age
	})
}

// turnLocked says whether it is the turn of what is set aside for the edge: nothing
// older may belong there, and its key may not be in a handler.
func (e *edge) turnLocked() bool {
	m := &e.from.mu
	free := func(q fifo) bool { return q.Len() > 0 && !m.keyBusy(q) }
	return slices.ContainsFunc(e.held, free) && !e.from.olderAheadLocked(e.to, e.age)
}

// pushFrontLocked puts c.Items[i] before everything that waits.
func (s *Stage) pushFrontLocked(c *chunk, i int) {
	m := &s.mu
	switch {
	case m.keyed != nil:
		key := c.Items[i].Key
		slot := m.keyed.slotOf(key)
		q := &slot.q
		if side := slot.held[m.keyed.orderKey(key)]; side != nil {
			q = &side.fifo // it comes before those that follow the one in the handler
			defer m.keyed.sides.fix(side)
			if side.delayed {
				m.keyed.aside++
			}
		}
		q.PushFrontRange(&m.pool, c, i, i+1)
		m.keyed.n++
		m.keyed.offer(slot)
	case m.classes != nil:
		m.classes.putBack(&m.pool, c, i, i+1)
	default:
		m.back.PushFrontRange(&m.pool, c, i, i+1)
	}
}

// turnParked books one of s's parked envelopes as parked at another part.
func (s *Stage) turnParked(was, now *Stage) {
	s.mu.Lock()
	held := 0
	for i, to := range [...]*Stage{was, now} {
		e := s.edgeLocked(to)
		before := max(0, e.parked)
		e.parked += 2*i - 1
		e.noteParkedLocked()
		held += max(0, e.parked) - before
		e.feelLocked()
	}
	s.free.Add(-int64(held))
	s.roomAheadLocked()
	s.unlockAndStart()
}

// sharePlaces deals the free places out over those parts that have work.
func (s *Stage) sharePlaces() {
	place, pot := s.place.Load(), 0
	for _, p := range place.parts {
		k := p.takePlaces(maxCapacity)
		p.lent.Add(-int64(k))
		pot += k
	}
	give := func(p *Stage, k int) {
		k = max(0, min(k, pot))
		pot -= k
		p.lent.Add(int64(k))
		p.free.Add(int64(k))
	}
	homes := slices.DeleteFunc(slices.Clone(place.parts), func(p *Stage) bool { return !place.hasHome(p) })
	slices.SortFunc(homes, func(a, b *Stage) int { return cmp.Compare(place.rank(a.home.index), place.rank(b.home.index)) })
	for _, p := range homes {
		give(p, int(p.beyond.Load())) // what is outside a window of credits
	}
	for i, p := range homes {
		give(p, (pot+len(homes)-i-1)/(len(homes)-i))
	}
}

// openGate ends one reason for which nothing of the stage starts.
func (s *Stage) openGate() {
	if s.gate.Add(-1) > 0 {
		return
	}
	for _, p := range s.parts() {
		p.mu.Lock()
		s.bus.backlogs.remove(p) // it may have other homes now, which are idle
		if !p.needsLoop() {
			p.mu.lined = false // that may be for its loop
		}
		p.startManyLocked() // unlocks
	}
}
