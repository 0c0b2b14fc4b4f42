package bus

import (
	"math/rand/v2"
	"sync/atomic"
)

// edge is what a stage knows of one next stage. Stage.mu guards it, but for the
// atomics.
type edge struct {
	from, to *Stage
	starting int         // claims of one that may park there
	parked   int         // own envelopes that wait for room there
	held     held        // envelopes set aside until there is room
	shares   *lanes      // whose turn it is among those; nil without classes
	due      fifo        // retries likewise: they are not evicted, and come first
	gone     int         // parked ones that have left while some waited for their start, since the last of these
	most     int         // that were parked at a time meanwhile
	again    int64       // bus clock before which they are not sorted anew, see watchHeldLocked
	age      int         // in sharded mode: of the placement of to's stage when the first of them was
	want     atomic.Bool // from waits to be told of room
	asks     int         // in a topic: how often it has done so
	asksFor  uint64      // after so many claims
	clog     *clog       // publishes that wait until less waits here
	felt     int         // the backlog, as that knows it
}

// takePlaces takes up to n free places, without a lock.
func (s *Stage) takePlaces(n int) int { return s.takeLeaving(0, 1, n) }

// takeForCopies is takePlaces for copies of a pub/sub stage, which stop at the
// window of a stage with Credit. In sharded mode those of the siblings count as well.
func (s *Stage) takeForCopies(n int) int {
	got := s.takeLeaving(s.beyond.Load(), 1, n)
	if got < n && s.borrowFirst(n-got+max(0, -s.roomForCopies())) > 0 { // also for what the part has beyond a window that has shrunk
		got += s.takeLeaving(s.beyond.Load(), 1, n-got)
	}
	return got
}

// takeAtLeast takes up to n free places, or none if there are fewer than least.
func (s *Stage) takeAtLeast(least, n int) int { return s.takeLeaving(0, least, n) }

// takeForHops is takeAtLeast for hops, which stop at the shedder's bound.
func (s *Stage) takeForHops(least, n int) int { return s.takeLeaving(s.slack.Load(), least, n) }

// takeLeaving takes up to n free places but leaves slack of them, or none if
// that makes fewer than least.
func (s *Stage) takeLeaving(slack int64, least, n int) int { return s.free.take(slack, least, n) }

// lotFor is the number of places that an upstream stage waits for before it
// starts a chunk: in a stage of fast handlers a hand-over of few envelopes
// costs more than it brings.
func (s *Stage) lotFor(n int) int {
	if s.slow.Load() || s.idle.Load() {
		return 1
	}
	return max(1, min(n, wakeLot, (s.info.Load().Capacity-int(s.slack.Load()))/4))
}

// wakeLot is the usual size of such a lot.
const wakeLot = 32

func (s *Stage) findEdge(to *Stage) *edge {
	for _, e := range s.mu.edges {
		if e.to == to {
			return e
		}
	}
	return nil
}

func (s *Stage) edgeLocked(to *Stage) *edge {
	if e := s.findEdge(to); e != nil {
		return e
	}
	e := &edge{from: s, to: to, held: make(held, max(1, len(s.mu.cfg.Classes)))}
	if l := s.mu.classes; l != nil {
		e.shares = newLanes(l.classes)
		e.shares.q = e.held
	}
	if s.whole != nil && to.whole != nil {
		e.clog = s.leadToLocked(to.whole).clog
	} else {
		e.clog = &clog{from: s, to: to}
	}
	s.mu.edges = append(s.mu.edges, e)
	to.upstream.add(e)
	if s.whole == nil {
		s.tellOfWayLocked(to)
	}
	s.bus.edgesMade.Add(1)
	return e
}

// leadToLocked returns the edge that stands for all from s and its siblings to parts of next, and marks the stages of the
// rings that it closes. Of two who close one at the same time, one sees the edge of the other.
func (s *Stage) leadToLocked(next *Stage) *edge {
	w := s.whole
	if e := next.upstream.from(w); e != nil {
		return e
	}
	e := next.upstream.add(&edge{from: w, to: next, clog: &clog{from: w, to: next}})
	for _, at := range w.ringOf() {
		s.markRingLocked(at)
	}
	s.tellOfWayLocked(next)
	return e
}

// markRingLocked notes that at is in a ring. The parts that lead there have the whole egress cap
// from now on, and are told when the lock of s is released.
func (s *Stage) markRingLocked(at *Stage) {
	if at.circles.Swap(true) {
		return
	}
	for _, p := range at.parts() {
		if list := p.upstream.list.Load(); list != nil {
			for _, e := range *list {
				s.noteLocked(e.from, 0, false)
			}
		}
	}
}

// upstreams are the edges into a stage: replaced, never changed.
type upstreams struct {
	list    atomic.Pointer[[]*edge]
	wanting atomic.Int32 // edges whose stage waits to be told of room
}

// from returns the edge from s, or nil.
func (u *upstreams) from(s *Stage) *edge {
	if list := u.list.Load(); list != nil {
		for _, e := range *list {
			if e.from == s {
				return e
			}
		}
	}
	return nil
}

// add returns e, or the edge from the same stage that was there first.
func (u *upstreams) add(e *edge) *edge {
	for {
		old := u.list.Load()
		if first := u.from(e.from); first != nil {
			return first
		}
		next := []*edge{e}
		if old != nil {
			next = append(next, *old...)
		}
		if u.list.CompareAndSwap(old, &next) {
			return e
		}
	}
}

// wantRoom lets the next stage tell of room; false means that there is some
// now.
func (e *edge) wantRoom(lot int) bool {
	if !e.want.Load() && !e.want.Swap(true) {
		e.to.countWanting(1)
	}
	return e.to.hopRoom() < int64(lot)
}

// countWanting counts the edges whose stages wait for room in s.
func (s *Stage) countWanting(n int32) {
	s.upstream.wanting.Add(n)
	if s.whole != nil {
		s.whole.wanting.Add(n)
	}
}

// tellRoomLocked notes the upstream stages that wait for room here.
func (s *Stage) tellRoomLocked() {
	if s.upstream.wanting.Load() == 0 {
		return
	}
	if s.hopRoom() >= int64(s.lotFor(wakeLot)) {
		s.tellUpstreamLocked()
	}
}

// tellUpstreamLocked notes them whatever room there is. Who runs first takes all of it,
// so the order is left to chance.
func (s *Stage) tellUpstreamLocked() {
	if s.upstream.wanting.Load() == 0 {
		return
	}
	s.mu.contest.told = true
	all := *s.upstream.list.Load()
	first := rand.IntN(len(all))
	for i := range all {
		if e := all[(first+i)%len(all)]; e.want.Load() && e.want.Swap(false) {
			s.countWanting(-1)
			s.noteLocked(e.from, 0, false)
		}
	}
}

// parkedFor is how many envelopes wait parked for room in to.
func (s *Stage) parkedFor(to *Stage) int {
	if s.mu.parked == 0 {
		return 0
	}
	if e := s.findEdge(to); e != nil {
		return e.parked
	}
	return 0
}

// allowedLocked returns how many of the first n envelopes of c may be started.
// One may be started as long as fewer than the egress cap are parked for its
// next stage; several need a place there each. With force it is one.
func (s *Stage) allowedLocked(ex *executor, c *chunk, n int, force bool) int {
	if n > 1 {
		n = s.contemporaries(c, s.inTimeLocked(&c.Items[c.Rd], n))
	}
	if n == 1 || force {
		return s.allowedOne(ex, &c.Items[c.Rd], force)
	}
	if s.mu.topic != nil { // its envelopes travel on when their copies have ended
		return n * s.allowedOne(ex, &c.Items[c.Rd], false)
	}
	if e := &c.Items[c.Rd]; c.Alike || goingAlike(c.Items[c.Rd:c.Rd+n]) == n {
		if e.Slip.route == nil {
			return n
		}
		next := e.Slip.resolve(s.bus)
		if to, _ := ex.partOfAll(next, c.Items[c.Rd:c.Rd+n]); next == nil || to != nil {
			return s.allowedAlike(ex, e, next, to, n)
		}
	}
	return s.allowedMixed(ex, c, n)
}

// allowedOne says whether e may be started without a place held for it. With
// force it may if it goes to a stage of the ring that is to be moved.
func (s *Stage) allowedOne(ex *executor, e *Envelope, force bool) int {
	if e.Slip.route == nil || (len(s.mu.edges) == 0 && s.mu.desk == nil) { // a desk has to know of branches before one is full
		return 1
	}
	next := e.Slip.resolve(s.bus)
	if next == nil {
		return 1
	}
	s.mu.desk.goesTo(next)
	to := s.partAhead(next, e)
	way := s.findEdge(to)
	if way == nil {
		if !s.olderAheadLocked(to, to.whole.ageNow()) {
			return 1
		}
		way = s.edgeLocked(to)
	}
	if s.overtakes(ex, to) || ((!force || !s.inRingLocked(to)) && !way.openLocked()) {
		s.blockedOn.Store(to)
		return 0
	}
	way.starting++
	way.gone = 0
	ex.way = way
	return 1
}

// openLocked says whether one more envelope may be started for the edge: while
// nobody waits and there is room, or up to the egress cap.
func (e *edge) openLocked() bool {
	if e.to.brisk() { // it has room soon, without anything being parked there
		lot := e.to.lotFor(wakeLot)
		if e.to.hopRoom() >= int64(lot) || !e.wantRoom(lot) {
			return e.parked <= 0
		}
		if e.to.brisk() { // still: it tells when that changes
			return false
		}
	}
	if e.parked+e.starting < e.from.capForLocked(e.to) || e.overtakenLocked() {
		return true
	}
	// The calls that have been started may take hours, and no parked hop would tell of room, or show that a ring stands.
	return e.parked <= 0 && (e.hasRoom() || e.to.hasWayTo(e.from))
}

// hasRoom says whether the next stage has a place for one hop. If not, it tells when it has.
func (e *edge) hasRoom() bool {
	return e.to.hopRoom() > 0 || !e.wantRoom(1) || (e.from.borrowAhead(e.to, 1) && e.to.hopRoom() > 0)
}

// overtakenLocked says that one may start beyond the egress cap, because it has waited for more
// parked hops than there were at a time: those that handlers push can keep the edge at the cap for good. A lump
// that only drains does not count, or who works in batches would get one of a single envelope.
func (e *edge) overtakenLocked() bool { return e.parked > 0 && e.gone > e.most }

// leaveWayLocked ends what allowedOne has begun.
func (ex *executor) leaveWayLocked() {
	if ex.way == nil {
		return
	}
	ex.way.starting--
	ex.way = nil
	if k := ex.stage.mu.keyed; k != nil && k.stuck {
		k.offerAll() // it may have been this claim that was in the way
	}
}

// markBlockedLocked notes, after a claim that found nothing, a next stage for
// whose room something here waits.
func (s *Stage) markBlockedLocked() {
	if len(s.mu.edges) == 0 || s.queuedLocked()+s.heldLocked() == 0 {
		return
	}
	for _, e := range s.mu.edges {
		if e.parked >= s.capForLocked(e.to) { // nothing starts, while others may only want room
			s.blockedOn.Store(e.to)
			return
		}
	}
	for _, e := range s.mu.edges {
		if e.held.Len() > 0 || e.want.Load() {
			s.blockedOn.Store(e.to)
			return
		}
	}
}

// inTheWay is a next stage for whose room work here waits, or nil. A part may have lent its
// places to the sibling whose work does. What a sibling has noted stays until its next claim,
// so it counts only while there is no room. No lock is needed.
func (s *Stage) inTheWay() *Stage {
	if to := s.blockedOn.Load(); to != nil || s.whole == nil {
		return to
	}
	for _, p := range s.whole.parts() {
		if to := p.blockedOn.Load(); to != nil && to.shutsHopsOut() {
			return to
		}
	}
	return nil
}

func (s *Stage) shutsHopsOut() bool { return s.crowded() || s.hopRoom() <= 0 }

// capForLocked is the egress cap towards to. Parts share it, but not towards a
// ring: a way in would get too little, and so would a part that has more work than its siblings, since
// publishers leave no room in a ring, and each of its handlers runs on the cap.
func (s *Stage) capForLocked(to *Stage) int {
	switch share := s.mu.cfg.egressShare; {
	case share == 0:
		return s.mu.cfg.egressCap()
	case to.whole.circles.Load():
		return s.whole.info.Load().egressCap()
	default:
		return share
	}
}
