package bus

import (
	"context"

	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/reason"
)

// displaceLocked is what a publish of e with ctx does in a full stage with DropOldest: it gets
// a place and calls use with the lock held, or is refused. It unlocks s.mu.
func (s *Stage) displaceLocked(ctx context.Context, e *Envelope, use func()) error {
	if s.bus.callbacks.swampedFor(e) {
		s.unlockAndStart()
		return s.refuseSwamped()
	}
	var victim Envelope
	from, ok := s, faults.On(faults.NoEviction)
	if !ok {
		from, ok = s.takeByForceLocked(&victim)
	}
	var ofHops []leftover
	for ; ok && s.hopDisplacesLocked(); from, ok = s.takeByForceLocked(&victim) {
		s.enterHopLocked() // it was parked when there was nothing to evict, and comes first
		if from != nil {
			ofHops = append(ofHops, leftover{at: from, env: victim})
		}
	}
	why := reason.None
	switch {
	case !ok:
		why = reason.Full
	case s.shutToLocked(ctx):
		why = reason.Closed
		s.releaseAsideLocked(1)
	default:
		use()
	}
	s.unlockAndStart()
	if len(ofHops) > 0 {
		s.droppedAll(ofHops, reason.Evicted)
	}
	if ok && from != nil {
		from.dropped(&victim, reason.Evicted)
	}
	if why != reason.None {
		return s.refuse(why, nil)
	}
	return nil
}

// displaceForHopLocked gets a hop that has found none free a place in a stage with DropOldest: one that a
// claim no longer needs or another part has free, else that of a victim, which it appends.
func (s *Stage) displaceForHopLocked(victims *[]leftover) bool {
	if s.helpLocked(); s.free.Load() <= 0 {
		s.borrow(forWorkInside, lendLot-int(s.free.Load())) // also if the part is sated: the hop does not wait for its own to come back
	}
	if s.takeForHops(1, 1) == 1 {
		return true
	}
	var victim Envelope
	if s.free.Load() > 0 || s.hasRichSibling() || !s.evictLocked(&victim) { // that one is likely to have older ones
		return false
	}
	*victims = append(*victims, leftover{at: s, env: victim})
	return true
}

// displaceForParked lets the hops that are parked at a full stage with DropOldest evict, as long as there
// is something to evict: they came under another policy, or that is on another shard. It appends the
// victims, which the caller has to tell of. No lock is held.
func (s *Stage) displaceForParked(victims []leftover) []leftover {
	for ok := true; ok; {
		var victim Envelope
		s.mu.Lock()
		if !s.hopDisplacesLocked() {
			s.mu.Unlock()
			break
		}
		var from *Stage
		if from, ok = s.takeByForceLocked(&victim); ok && s.hopWaitsLocked() {
			s.enterHopLocked()
		} else if ok { // it has left meanwhile
			s.releaseAsideLocked(1)
		}
		s.unlockAndStart()
		if ok && from != nil {
			victims = append(victims, leftover{at: from, env: victim})
		}
	}
	return victims
}

// displaceApart is displaceForParked for who must not wait for the journal.
func (s *Stage) displaceApart() {
	victims := s.displaceForParked(nil)
	if len(victims) > 0 && s.bus.cfg.Journal != nil {
		go s.droppedAll(victims, reason.Evicted) // ends when they are recorded
		return
	}
	s.droppedAll(victims, reason.Evicted)
}

func (s *Stage) hopDisplacesLocked() bool {
	return s.mu.cfg.Full == DropOldest && s.free.Load() <= 0 && s.hopWaitsLocked()
}

// hopWaitsLocked says whether a parked hop can have the place of a victim. Copies never evict, so it passes them.
func (s *Stage) hopWaitsLocked() bool {
	if s.mu.closed || s.mu.emptied {
		return false
	}
	for a := range s.mu.arrivals.All {
		if a.isHop() || !s.crowded() {
			return a.isHop()
		}
	}
	return false
}

func (a *arrival) isHop() bool { return a.env.flags&flagCopy == 0 }

// enterHopLocked lets the first parked hop enter; there is a place for it.
func (s *Stage) enterHopLocked() {
	m := &s.mu
	if m.arrivals.Front().isHop() {
		s.enterArrivalLocked()
		return
	}
	var a arrival
	m.arrivals.RemoveFirst(&m.arrPool, &a, (*arrival).isHop)
	s.admitArrivalLocked(&a, 1) // wherever it was: that is counted anew
	s.findLastHopLocked()
}

// takeByForceLocked gets a place: that of victim, which it has evicted from that stage, or with
// nil a free one of another part. It may release s.mu meanwhile.
func (s *Stage) takeByForceLocked(victim *Envelope) (from *Stage, ok bool) {
	if s.whole == nil {
		return s.vacateLocked(victim)
	}
	parked := s.hopWaitsLocked()
	s.unlockAndStart()
	if parked && s.seekForHops(1) == 1 { // under another policy a sated part lets them wait, whatever its siblings have
		s.mu.Lock()
		s.feedArrivalsLocked() // more may have been borrowed
		return nil, true
	}
	from, ok = s.vacate(victim)
	if s.mu.Lock(); ok {
		s.lent.Add(1)
	}
	return from, ok
}

// vacateRounds bounds how often all parts are looked at: places that hops have reserved
// are never found.
const vacateRounds = 16

// vacate takes a place away from some part, for the part s: a free one, or that of victim,
// which it has evicted from that part. No lock is held. Places move between the parts
// meanwhile, so that there is none only if all were seen in use.
func (s *Stage) vacate(victim *Envelope) (from *Stage, ok bool) {
	for range vacateRounds {
		used, first, all := 0, s.partToEvictFrom(), s.whole.parts()
		for i := range all {
			p := all[(first+i)%len(all)]
			p.mu.Lock()
			p.helpLocked()
			if ok = p.takeFreeLocked(); !ok && p.mayGiveLocked(s) {
				from, ok = p.vacateLocked(victim)
			}
			if ok {
				p.lent.Add(-1)
			}
			used += p.depthLocked() + p.mu.journaled
			if p.unlockAndStart(); ok {
				return from, true
			}
		}
		if used >= s.whole.info.Load().Capacity {
			break
		}
	}
	return nil, false
}

// vacateLocked evicts here. Claims come last, since they are about to be started: if they
// have been meanwhile, it takes a place that this has freed, and from is nil.
func (s *Stage) vacateLocked(victim *Envelope) (from *Stage, ok bool) {
	if s.mu.claimed > 0 && s.evictableLocked().q == nil {
		s.runJobsApart(s.takeBackLocked())
		if s.helpLocked(); s.takeFreeLocked() {
			return nil, true
		}
	}
	if !s.evictLocked(victim) {
		return nil, false
	}
	return s, true
}

// mayGiveLocked says whether the place of an envelope of s can go to that part. The one above
// capacity cannot leave: no hop would ever get into s again.
func (s *Stage) mayGiveLocked(to *Stage) bool {
	return s == to || !s.mu.escape || s.capacityNow() > int(s.free.Load())
}

// partToEvictFrom is the index of the part with the oldest envelope of the lowest class.
func (s *Stage) partToEvictFrom() (index int) {
	class, entered := -1, int64(0)
	for i, p := range s.whole.parts() {
		p.mu.Lock()
		if v := p.evictableLocked(); v.q != nil && p.mayGiveLocked(s) && (v.class > class || (v.class == class && v.e.entered < entered)) {
			index, class, entered = i, v.class, v.e.entered
		}
		p.mu.Unlock()
	}
	return index
}

// evictLocked takes the oldest envelope that was never started; its token
// stays taken for the newcomer.
func (s *Stage) evictLocked(victim *Envelope) bool {
	m, v := &s.mu, s.evictableLocked()
	if v.q == nil {
		return false
	}
	var retries fifo
	for ; v.q.Front() != v.e; v.q.Skip(&m.pool, 1) {
		retries.PushSparing(&m.pool, v.q.Front())
	}
	v.q.Pop(&m.pool, victim)
	v.q.Prepend(&retries)
	if v.count != nil {
		*v.count--
	}
	if v.edge != nil { // a part can have Credit already while a sibling still evicts
		v.edge.feelLocked()
	}
	switch {
	case v.side == nil:
	case m.classes != nil:
		m.locks.evicted(v.class, v.side)
	default:
		m.keyed.evicted(v.side)
	}
	if k := m.keyed; k != nil && k.stuck {
		k.offer(k.slotOf(victim.Key)) // the next one may go another way
	}
	s.endLocked(victim, Dropped, reason.Evicted)
	return true
}

// evictable is where the envelope waits that is to be evicted next.
type evictable struct {
	q     *fifo     // nil is none
	e     *Envelope // in q, behind nothing but retries
	class int
	count *int       // that includes it, or nil
	side  *followers // whose list q is, or nil
	edge  *edge      // at which q is set aside, or nil
}

// firstOf returns the first of q that was never started, or nil. In sharded mode a retry
// whose key is in a handler waits in front of the others.
func firstOf(q *fifo) *Envelope {
	if e := q.Front(); e == nil || e.flags&flagRequeued == 0 || faults.On(faults.EvictsRetries) {
		return e
	}
	for e := range q.All {
		if e.flags&flagRequeued == 0 {
			return e
		}
	}
	return nil
}

// consider makes v the first of q if that has entered earlier.
func (v *evictable) consider(q *fifo, count *int, side *followers) {
	if e := firstOf(q); e != nil && (v.e == nil || e.entered < v.e.entered) {
		v.q, v.e, v.count, v.side, v.edge = q, e, count, side, nil
	}
}

// evictableLocked finds the oldest envelope of the lowest class.
func (s *Stage) evictableLocked() evictable {
	m := &s.mu
	switch {
	case (m.arrivals.Len() > 0 && !s.hopWaitsLocked()) || m.waiters.Len() > 0:
		return evictable{} // others come first
	case faults.On(faults.EvictsRetries) && m.due.Len() > 0:
		return evictable{q: &m.due, e: m.due.Front()}
	}
	for class := max(0, len(m.cfg.Classes)-1); class >= 0; class-- {
		if v := s.oldestOfLocked(class); v.q != nil {
			return v
		}
	}
	return evictable{}
}

// oldestOfLocked finds the oldest of a class. Of those that have entered at the same time it is one that was
// set aside, for room in its next stage or for its key: they were ahead of all in the queue.
func (s *Stage) oldestOfLocked(class int) evictable {
	m, v := &s.mu, evictable{class: class}
	for _, e := range m.edges {
		if v.consider(&e.held[class], nil, nil); v.q == &e.held[class] {
			v.edge = e
		}
	}
	switch {
	case m.classes != nil:
		if sides := m.locks.sidesOf(class); len(sides) > 0 {
			v.consider(&sides[0].fifo, nil, sides[0])
		}
		v.consider(&m.classes.q[class], &m.classes.n, nil)
	case m.keyed != nil:
		if q, side := m.keyed.oldest(); q != nil {
			v.consider(q, &m.keyed.n, side)
		}
	default:
		v.consider(&m.back, nil, nil)
		v.consider(&m.q, nil, nil)
	}
	return v
}
