package bus

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/sedabus/seda/internal/clock"
	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/internal/queue"
	"github.com/sedabus/seda/reason"
)

// lane is a Producer's own way into a stage. A publish fills the next slot of
// the lane's open chunk and makes it visible with one compare-and-swap of the
// chunk's mark; the stage's lock is taken once a chunk.
//
// The mark holds n, the envelopes published, and lim, the end of the places
// that the lane has leased. The stage takes a lease back by lowering lim to n,
// so that a place that nobody uses keeps nobody out.
type lane struct {
	stage *Stage
	bus   *Bus         // the stage's, one pointer nearer
	clock *clock.Clock // likewise
	par   parent       // leads a publish that takes the long way back to the lane
	c     *chunk       // the open chunk: replaced by the producer, with stage.mu held
	ids   idBlock      // the producer's
	slip  Slip         // of the last envelope in the open chunk
	mixed bool         // not all in it have the same
	tag   uint8        // acct.tag
	lots  lots
	taken *allowance // the lot of the latest envelope, or nil

	_ [64]byte // above for the producer alone

	acct account // its credits, in a stage with Credit

	_ [64]byte

	ready  atomic.Bool // listed, or about to be
	orphan atomic.Bool // its producer was collected

	// Guarded by stage.mu. The open chunk's Rd is the first unread envelope.
	turns  int  // that it has kept in a row
	full   fifo // what came before the open chunk
	next   *lane
	listed bool
	off    bool
	told   bool // the ledger may know of unspent credits

	_ [64]byte
}

const (
	maxLanes      = 256 // a stage's further producers publish without one
	fewLanes      = 8   // so many have large chunks even in a part whose places would not fill one
	laneLimShift  = 8
	laneCountMask = 0xff
)

func laneMark(n, lim int) uint32 { return uint32(lim)<<laneLimShift | uint32(n) }

// newLane returns a lane into s, or nil where a stage has none: nothing may be
// evicted there, nor classes wait for credits.
func (s *Stage) newLane() *lane {
	s.mu.Lock()
	defer s.mu.Unlock()
	m := &s.mu
	s.reapLanesLocked()
	if (m.classes != nil && m.desk != nil) || s.laneless.Load() || len(m.lanes) >= maxLanes || m.closed {
		return nil
	}
	l := &lane{stage: s, bus: s.bus, clock: s.bus.clock}
	l.acct.stage, l.acct.lane = s, l
	l.par.lane, l.par.acct = l, &l.acct
	m.lanes = append(m.lanes, l)
	return l
}

// put publishes e through the lane.
//
// hot: 0 allocs, no locks, no time unless the stage is slow
func (l *lane) put(ctx context.Context, e *Envelope) error {
	for !l.putLeased(e) {
		if leased, err := l.lease(ctx, e); !leased {
			return err
		}
	}
	return nil
}

// takesAtOnce says that e needs nothing but a place.
func (l *lane) takesAtOnce(e *Envelope) bool {
	return l.stage.gates.Load() == 0 && e.deadline == 0 && !l.bus.mustCheckWay(e)
}

// putLeased puts e into a place that the lane has leased, and reports whether it has one.
func (l *lane) putLeased(e *Envelope) bool {
	s, c := l.stage, l.c
	if c == nil {
		return false
	}
	w := c.Mark.Load()
	n := w & laneCountMask
	if n >= w>>laneLimShift {
		return false
	}
	slot := &c.Items[n]
	slot.fill(e, l.ids.id(l.bus), l.clock.Coarse())
	slot.member = l.tag
	if e.hasExtras() {
		slot.fillExtras(e)
		l.mixed = l.mixed || e.rekeyed()
	}
	if (e.Slip != l.slip && !l.mixed) || s.marks.Load() != nil || s.slow.Load() || s.unattended.Load() {
		l.complete(slot, n == 0)
	}
	if !c.Mark.CompareAndSwap(w, w+1) {
		*slot = Envelope{} // the place was called back, and who gets the chunk next expects it empty
		return false
	}
	if !l.ready.Load() && !l.ready.Swap(true) {
		l.offer(c, int(n))
	}
	return true
}

// complete does for e, the next in the open chunk, what few envelopes need.
func (l *lane) complete(e *Envelope, first bool) {
	s := l.stage
	if !first && e.Slip != l.slip {
		l.mixed = true
	}
	l.slip, e.entered = e.Slip, s.stamp()
	if k := s.marks.Load(); k != nil {
		e.member = k.mark(e.Key)
	}
}

// offer lists the lane, whose first unread envelope is c.Items[i].
func (l *lane) offer(c *chunk, i int) {
	s := l.stage
	s.mu.Lock()
	alone := false
	if c.Rd <= i {
		e, before := &c.Items[i], s.bus.clock.Coarse()
		e.entered = s.restampLocked(e.entered)
		alone = s.unwatchedLocked() && e.entered-before > lonely
	}
	if !l.listed && !l.off {
		s.mu.ready.push(l)
	}
	s.unlockAndBegin(alone)
}

// lease opens a chunk or leases places; leased is false where it has published
// e itself, the long way, or was refused by the full policy.
func (l *lane) lease(ctx context.Context, e *Envelope) (leased bool, err error) {
	s := l.stage
	if why := s.refusesAtOnce(ctx); why != reason.None {
		return false, s.refuse(why, nil)
	}
	now := s.stamp()
	s.mu.LockPatiently()
	m := &s.mu
	if m.desk != nil {
		return l.leaseCreditLocked(ctx, e, now) // unlocks
	}
	if l.off || s.laneless.Load() || m.draining || m.waiters.Len() > 0 || m.arrivals.Len() > 0 || l.astrayLocked(e) {
		l.sealLocked()
		return false, s.enterFull(ctx, e, &l.par, now) // unlocks
	}
	got := s.takePlaces(l.lot())
	if got == 0 {
		s.helpLocked()
		if !s.sated() {
			s.borrow(forPublishes, lendLot)
		}
		got = s.takePlaces(l.lot())
	}
	if got == 0 {
		l.sealLocked()
		return false, s.enterFull(ctx, e, &l.par, now) // unlocks
	}
	l.leaseLocked(got)
	s.unlockAndStart()
	return true, nil
}

// lot is how many places to lease: a chunk's worth, and fewer when the stage has few
// left for all its lanes. Where handlers are fast the last ones go in one lot: a lease
// costs more than several envelopes there, and is called back if it is not used.
func (l *lane) lot() int {
	s := l.stage
	if s.slow.Load() || s.mu.desk != nil {
		return int(min(max(1, s.free.Load()/4), queue.Len))
	}
	return int(min(max(1, int64(min(queue.Len/2, s.capacityNow()/max(4, len(s.mu.lanes)))), s.free.Load()/4), queue.Len))
}

// leaseLocked adds places to the open chunk, opening a new one if it is used
// up.
func (l *lane) leaseLocked(n int) {
	l.openLocked()
	if rest := n - l.extendLocked(n); rest > 0 {
		l.stage.free.Add(int64(rest))
	}
	l.stage.watchAheadLocked(n - 1)
}

// openLocked makes sure that there is an open chunk with space.
func (l *lane) openLocked() {
	if l.c != nil && int(l.c.Mark.Load()&laneCountMask) == len(l.c.Items) {
		l.sealLocked()
	}
	switch s := l.stage; {
	case l.c != nil:
	case s.whole != nil && len(s.mu.lanes) > fewLanes && s.capacityNow() < queue.Len:
		l.c = s.mu.pool.For(queue.Small) // there may be one for each producer and shard
	default:
		l.c = s.mu.pool.Next(l.full.Len())
	}
}

// extendLocked leases up to n places more in the open chunk and returns how
// many it has space for. Only the producer calls it.
func (l *lane) extendLocked(n int) int {
	l.stage.mu.leased = true
	l.stage.loosenLocked()
	w := l.c.Mark.Load()
	n = min(n, len(l.c.Items)-int(w>>laneLimShift))
	l.c.Mark.Store(laneMark(int(w&laneCountMask), int(w>>laneLimShift)+n))
	return n
}

// sealLocked gives the open chunk to the stage with what is in it. Only the
// producer calls it, or somebody who knows that it is gone.
func (l *lane) sealLocked() {
	if l.c == nil {
		return
	}
	if l.acct.led != nil {
		l.acct.foldLocked()
	} else {
		l.revokeLocked()
	}
	c := l.c
	l.c = nil
	c.N = int(c.Mark.Load() & laneCountMask)
	c.Mark.Store(0)
	c.Alike = !l.mixed
	l.mixed = false
	l.acct.booked = 0
	s := l.stage
	if c.Size() == 0 {
		s.mu.pool.Put(c)
		return
	}
	s.countLanedLocked(c.Size())
	l.full.Append(&s.mu.pool, c)
	l.listLocked()
}

// revokeLocked takes back the places that the lane has leased and not used.
func (l *lane) revokeLocked() {
	if l.c == nil {
		return
	}
	if l.acct.led != nil {
		l.acct.recallLocked(l.stage.mu.desk.now(), l.stage.exclusiveLocked())
		return
	}
	for {
		w := l.c.Mark.Load()
		n, lim := int(w&laneCountMask), int(w>>laneLimShift)
		if lim <= n {
			return
		}
		if l.c.Mark.CompareAndSwap(w, laneMark(n, n)) {
			l.stage.free.Add(int64(l.stage.lessOwed(lim - n)))
			return
		}
	}
}

// unreadLocked is how many envelopes of the open chunk the stage has not seen.
func (l *lane) unreadLocked() int {
	if l.c == nil {
		return 0
	}
	return int(l.c.Mark.Load()&laneCountMask) - l.c.Rd
}

// gatherLocked moves what is published in the open chunk to the stage's side.
func (l *lane) gatherLocked() {
	unread := l.unreadLocked()
	if unread == 0 {
		return
	}
	c, s := l.c, l.stage
	n := c.Rd + unread
	l.bookReadLocked(n)
	s.countLanedLocked(n - c.Rd)
	l.full.PushRange(&s.mu.pool, c, c.Rd, n)
	clear(c.Items[c.Rd:n])
	c.Rd = n
}

// countLanedLocked enters n envelopes of a lane into the account.
func (s *Stage) countLanedLocked(n int) {
	s.mu.count.accepted += uint64(n)
	s.mu.count.entered += uint64(n)
	s.mu.laned += n
}

func (l *lane) listLocked() {
	if !l.listed && !l.off {
		l.ready.Store(true)
		l.stage.mu.ready.push(l)
	}
}

// appendLocked enters an envelope that took the long way, and holds a place.
func (l *lane) appendLocked(e *Envelope, now int64) {
	s := l.stage
	l.sealLocked()
	s.countLanedLocked(1)
	slot, _ := l.full.Slot(&s.mu.pool)
	*slot = *e
	s.initLocked(slot, nil, now)
	slot.member = l.acct.tag
	l.listLocked()
}

// claimLane makes ex's claim from the first lane that has something to start.
func (s *Stage) claimLane(ex *executor, limit int, force bool) bool {
	if s.sortsLanes() {
		return false // it would overtake what has gone from the lane to the queue
	}
	for s.mu.ready.n > 0 && !s.mu.stalled && !ex.barredLocked() {
		l := s.mu.ready.pop()
		if l.full.Len() == 0 {
			l.gatherLocked()
		}
		if s.mu.ready.n > 0 && l.full.Len() < s.tooManyToPoolLocked(limit, 1) {
			s.poolLanesLocked(l, limit)
			if s.claimFrom(ex, &s.mu.back, limit, force) {
				return true
			}
			continue
		}
		before := l.full.Len()
		ok := before > 0 && s.claimFrom(ex, &l.full, limit, force)
		s.mu.laned -= before - l.full.Len()
		l.relistLocked()
		if s.slow.Load() {
			l.keepTurnLocked()
		}
		if ok {
			return true
		}
	}
	return false
}

// tooManyToPoolLocked is from how many a lane has a claim of its own, and shares none that has so many of other lanes.
// Claims are pooled where they cost more than their calls: those of brief handlers, and behind a journal.
func (s *Stage) tooManyToPoolLocked(limit, others int) int {
	switch per := s.mu.per; {
	case s.sharing.gathers():
		return limit - others + 1
	case limit >= mostBatch && per > 0 && per < briefHandler && others <= queue.Len/2:
		return scattered
	}
	return 0
}

// poolLanesLocked puts the few envelopes of l, and of the next lanes that have few, at the
// front of the queue for one claim. Producers that have waited for room leave one each.
func (s *Stage) poolLanesLocked(l *lane, limit int) {
	m := &s.mu
	for left := m.ready.n; ; left-- {
		m.laned -= l.full.Len()
		m.back.AppendDensely(&m.pool, &l.full)
		l.relistLocked()
		if next := m.ready.head; left == 0 || next.full.Len()+next.unreadLocked() >= s.tooManyToPoolLocked(limit, m.back.Len()) {
			return
		}
		l = m.ready.pop()
		l.gatherLocked()
	}
}

// relistLocked lists a lane again that has more, else lets the producer list
// it with its next envelope.
func (l *lane) relistLocked() {
	if l.off {
		return
	}
	if l.full.Len() == 0 {
		l.ready.Store(false)
		if l.unreadLocked() == 0 || l.ready.Swap(true) {
			return
		}
	}
	l.listLocked()
}

// gatherLanesLocked makes the books exact: everything published is counted.
func (s *Stage) gatherLanesLocked() {
	for _, l := range s.mu.lanes {
		if !l.listed && l.unreadLocked() > 0 { // its producer is on the way to offer, and will come too late for that
			e := &l.c.Items[l.c.Rd]
			e.entered = s.restampLocked(e.entered)
		}
		l.gatherLocked()
		if l.full.Len() > 0 && !l.listed && !l.off {
			s.mu.ready.push(l) // not marked as ready: its producer has to come all the same, since the caller may start nobody
		}
	}
}

// revokeLanesLocked takes all unused leases back.
func (s *Stage) revokeLanesLocked() {
	if s.mu.desk != nil {
		s.mu.desk.recallLocked()
	} else if s.mu.leased {
		s.mu.leased = false
		for _, l := range s.mu.lanes {
			l.revokeLocked()
		}
	}
	s.tellRoomLocked()
}

// closeLanesLocked moves everything in lanes to the queue's end, oldest first, and ends their use. It is
// not merged with the queue, which may have earlier envelopes of a producer behind younger ones of others.
func (s *Stage) closeLanesLocked() {
	s.laneless.Store(true)
	m := &s.mu
	var left sideLists
	for _, l := range m.lanes {
		l.revokeLocked()
		l.gatherLocked()
		m.laned -= l.full.Len()
		rest := new(followers)
		rest.AppendAll(&l.full)
		left.fix(rest)
	}
	var all fifo
	for len(left) > 1 {
		first := left[0]
		all.Push(&m.pool, first.Front())
		first.Skip(&m.pool, 1)
		left.fix(first)
	}
	if len(left) == 1 {
		all.AppendAll(&left[0].fifo)
	}
	m.enqueueAll(&all)
}

// spillLocked moves what the stage has of the lane to the queue's end.
func (l *lane) spillLocked() {
	m := &l.stage.mu
	m.laned -= l.full.Len()
	m.enqueueAll(&l.full)
}

// enqueueAll empties q into the queue.
func (m *stageMu) enqueueAll(q *fifo) {
	switch {
	case m.keyed != nil:
		m.keyed.pushAll(&m.pool, q)
	case m.classes != nil:
		m.classes.pushAll(&m.pool, q)
	default:
		m.q.AppendDensely(&m.pool, q)
	}
}

// sortsLanes says that lanes are only the way in: what waits has to be in the stage's
// own queues, where it is told apart by class, and counted for the shedder.
func (s *Stage) sortsLanes() bool { return s.mu.classes != nil || s.shed != nil } // both are immutable

// sortLanesLocked moves what producers have published to the stage's own queues.
func (s *Stage) sortLanesLocked() {
	for range s.mu.ready.n { // those that have more by the time are listed again
		l := s.mu.ready.pop()
		l.spillLocked()
		l.sortLocked()
		l.relistLocked()
	}
}

// sortLocked is gatherLocked and spillLocked for the open chunk, with one copy
// instead of two.
func (l *lane) sortLocked() {
	unread := l.unreadLocked()
	if unread == 0 {
		return
	}
	c, m := l.c, &l.stage.mu
	n := c.Rd + unread
	l.bookReadLocked(n)
	m.count.accepted += uint64(unread)
	m.count.entered += uint64(unread)
	switch {
	case m.keyed == nil && m.classes == nil:
		m.q.PushRange(&m.pool, c, c.Rd, n)
	case m.classes != nil:
		m.classes.pushEach(&m.pool, c.Items[c.Rd:n])
	default:
		m.keyed.pushRange(&m.pool, c, c.Rd, n)
	}
	clear(c.Items[c.Rd:n])
	c.Rd = n
}

// spreadLanes moves what lanes have to the slots of an ordered stage, until
// those hold enough for claims of a good size. It moves one lane in any case:
// a lane that is listed counts as something to claim. Two rounds get all that was there; further
// ones would run after a producer, for an envelope or two each.
func (s *Stage) spreadLanes() {
	k := s.mu.keyed
	for i, most := 0, 2*s.mu.ready.n; s.mu.ready.n > 0 && (i == 0 || (i < most && k.n < len(k.slots)*queue.Len/2)); i++ {
		l := s.mu.ready.pop()
		if l.full.Len() > 0 {
			l.spillLocked() // the open chunk may be full by its next turn, and need no copy
		} else {
			l.sortLocked()
		}
		l.relistLocked()
	}
}

// close ends the lane when its producer is closed.
func (l *lane) close() {
	s := l.stage
	for i, now := 0, s.stampHere(); i < len(l.lots); i++ {
		l.lots[i].tellCame(now)
	}
	s.mu.Lock()
	if !l.off {
		l.closeLocked()
		if s.mu.waiters.Len() > 0 {
			s.feedWaitersLocked()
		}
		s.tellRoomLocked()
	}
	s.unlockAndStart()
}

func (l *lane) closeLocked() {
	s := l.stage
	l.sealLocked()
	l.spillLocked()
	s.mu.ready.remove(l)
	l.off = true
	l.acct.closeLocked()
	if i := slices.Index(s.mu.lanes, l); i >= 0 {
		s.mu.lanes = slices.Delete(s.mu.lanes, i, i+1)
	}
}

// reapLanesLocked closes the lanes of producers that were collected.
func (s *Stage) reapLanesLocked() {
	if faults.On(faults.CreditOrphanKeeps) || !s.mu.orphans.Load() || !s.mu.orphans.Swap(false) {
		return
	}
	for _, l := range slices.Clone(s.mu.lanes) {
		if l.orphan.Load() {
			l.closeLocked()
		}
	}
	if s.mu.desk != nil {
		s.mu.desk.reapLocked()
	}
}
