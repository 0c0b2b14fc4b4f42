package bus

import (
	"cmp"
	"math"
	"time"

	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/reason"
)

// arrival is a hop that waits for room: it counts in the depth and capacity of
// the stage it comes from.
type arrival struct {
	env   Envelope
	from  *Stage
	since int64 // bus clock at which it was parked
	until int64 // and at which it is given up, unless the hop timeout has been raised
}

// limit is when a is given up, under that hop timeout.
func (a *arrival) limit(timeout time.Duration) int64 { return max(a.until, a.since+int64(timeout)) }

// forever is no limit.
const forever = math.MaxInt64

// takesAll says whether none of these hops or copies can be refused.
func (s *Stage) takesAll(items []Envelope) bool {
	g := gates(s.gates.Load())
	return g&(gateNoHandler|gateShedInside) == 0 && !faults.On(faults.ShedsHops) && (g&gateAccepts == 0 || s.acceptsAll(items))
}

// cannotHandle returns why s has no handler for e, or None.
func (s *Stage) cannotHandle(e *Envelope) reason.Reason {
	g := gates(s.gates.Load())
	if g&gateAccepts != 0 && !s.accepts(e.Payload) {
		return reason.Type
	}
	if g&gateNoHandler != 0 {
		return reason.NoHandler
	}
	return reason.None
}

// refusesHop returns why e cannot enter, or None.
func (s *Stage) refusesHop(e *Envelope) reason.Reason {
	if why := s.cannotHandle(e); why != reason.None {
		return why
	}
	if gates(s.gates.Load())&gateShedInside != 0 || faults.On(faults.ShedsHops) {
		onward := e.Slip // that of a copy is empty
		if onward.Len() > 0 {
			onward = onward.rest()
		}
		return s.shedInside(e, onward, true)
	}
	return reason.None
}

// moveOn makes the envelopes a to b of c ones of s, their next stage, and returns
// the time at which they enter it. The lock is not needed for that, and held for a
// whole chunk it would keep others waiting. In sharded mode it does nothing and
// returns 0: the part that they go to may have to be looked for again.
func (s *Stage) moveOn(c *chunk, a, b int) (now int64) {
	if s.home != nil {
		return 0
	}
	now = s.stampHere()
	moveChunkOn(c, a, b, now)
	if k := s.marks.Load(); k != nil {
		k.markAll(c, a, b)
	}
	return now
}

// moveChunkOn is moveOnAt for c.Items[a:b]. Of those that are alike only the first is asked
// for its way.
func moveChunkOn(c *chunk, a, b int, now int64) {
	items := c.Items[a:b]
	if !c.Alike {
		moveOnAt(items, now)
		return
	}
	rest := items[0].Slip.rest()
	for i := range items {
		e := &items[i]
		e.Slip = rest
		e.enterAt(now)
	}
}

// enterAt resets what is counted for each stage.
func (e *Envelope) enterAt(now int64) {
	e.entered = now
	e.attempt, e.failures, e.member, e.disp = 1, 0, 0, dispAck
	e.flags = e.flags&keepFlags | flagHopped | timedFlag(e)
}

// moveOnAt makes the envelopes ones that enter their next stage at now.
func moveOnAt(items []Envelope, now int64) {
	for i := range items {
		e := &items[i]
		e.step()
		e.enterAt(now)
		if e.rekeyed() {
			e.takeKey()
		}
	}
}

// arriveLocked enters or parks the envelopes, which were moved on at now unless that
// is 0, and counts those that entered in t. It unlocks s.mu.
func (s *Stage) arriveLocked(from *Stage, by *executor, c *chunk, a, b, reserved int, now int64, t *tally) (parked int) {
	m := &s.mu
	if now == 0 {
		now = s.stampHere()
		moveOnAt(c.Items[a:b], now)
	}
	for ; reserved > 0 && m.arrivals.Len() > 0 && !m.closed && !m.emptied; reserved-- {
		s.enterArrivalLocked() // who waits already comes first
	}
	var victims []leftover
	entered, since := 0, int64(0)
	for i := a; i < b; i++ {
		e := &c.Items[i]
		if reserved > 0 {
			reserved--
		} else if !s.placeForHopLocked(&victims) {
			if parked == 0 {
				since = s.bus.clock.Now() // a stamp may be older than the call that has sent it
			}
			s.parkLocked(from, e, since)
			parked++
			continue
		}
		entered++
		s.enqueueLocked(e)
	}
	if parked > 0 && m.round.ring != nil {
		s.feedArrivalsLocked()
	}
	s.welcomeLocked(from, by, entered, now)
	displaces := s.hopDisplacesLocked()
	s.unlockAndFollow(by, now)
	t.hopped += uint64(entered)
	if displaces || len(victims) > 0 {
		s.evictedForHops(from, by, t, victims, displaces)
	}
	return parked
}

// welcomeLocked counts the hops that have entered, and lets by, which may be nil, go on here.
func (s *Stage) welcomeLocked(from *Stage, by *executor, entered int, now int64) {
	if entered > 0 {
		s.hoppedLocked(from, entered)
	}
	if by != nil && (entered > 0 || s.overrunLocked()) {
		by.inviteLocked(s, now)
	}
}

// evictedForHops ends the victims of the hops in t, and with more lets those evict that were parked.
func (s *Stage) evictedForHops(from *Stage, by *executor, t *tally, victims []leftover, more bool) {
	if more {
		victims = s.displaceForParked(victims)
	}
	if s.bus.cfg.Journal != nil {
		from.bookHops(by, t)
	}
	s.droppedAll(victims, reason.Evicted)
}

// arriveWhole moves all of c in, which has a place for each, and returns a
// chunk for it, to be reset. If others wait, who come first, it does as arriveLocked and
// returns c, and how many of its envelopes were parked. In sharded mode it may do
// nothing, and ok is false. It counts those that entered in t. The executor that brings
// them may go on with them here; nil is none. For chosen see turnsAnyAwayLocked.
func (s *Stage) arriveWhole(from *Stage, by *executor, c *chunk, chosen *placement, t *tally) (spare *chunk, parked int, ok bool) {
	now := s.moveOn(c, c.Rd, c.N)
	s.mu.LockPatiently()
	m := &s.mu
	if m.arrivals.Len() > 0 || s.turnsAnyAwayLocked(c, chosen) {
		if now != 0 {
			return c, s.arriveLocked(from, by, c, c.Rd, c.N, c.Size(), now, t), true
		}
		s.mu.Unlock()
		return c, 0, false
	}
	if now == 0 {
		now = s.stampHere()
		moveChunkOn(c, c.Rd, c.N, now)
	}
	s.hoppedLocked(from, c.Size())
	t.hopped += uint64(c.Size())
	switch {
	case m.keyed != nil:
		c = m.keyed.pushChunk(&m.pool, c)
	case m.classes != nil:
		c = m.classes.pushChunk(&m.pool, c)
	default:
		c = m.q.PushChunk(&m.pool, c)
	}
	if by != nil {
		by.inviteLocked(s, now)
	}
	s.unlockAndFollow(by, now)
	return c, 0, true
}

// placeForHopLocked takes a place for a hop: a free one, the one above
// capacity, or that of an evicted envelope.
func (s *Stage) placeForHopLocked(victims *[]leftover) bool {
	m := &s.mu
	if m.arrivals.Len() > 0 || m.closed {
		return false
	}
	if s.free.Add(-1) >= s.slack.Load() {
		return true
	}
	s.free.Add(1)
	if !s.sated() && s.borrowFirst(1) > 0 && s.takeForHops(1, 1) == 1 {
		return true
	}
	if len(m.lanes) > 0 || m.desk != nil { // credits are granted ahead without a lane, too
		s.revokeLanesLocked()
		if s.takeForHops(1, 1) == 1 {
			return true
		}
	}
	if m.cfg.Full == DropOldest && s.displaceForHopLocked(victims) {
		return true
	}
	if s.mayEscapeLocked() {
		m.escape = true
		return true
	}
	return false
}

// mayEscapeLocked says whether a hop may take the place above capacity, or above the window of
// credits. Not while the stage has more than that already, by what is parked or requeued, or because
// it was made smaller: each place that comes back would let one more in, and none pay for these.
func (s *Stage) mayEscapeLocked() bool {
	m := &s.mu
	if m.escape || s.owes() || s.shutToHopsLocked() {
		return false
	}
	if s.free.Load() >= s.beyond.Load() {
		return true
	}
	coming := s.inLineLocked() + s.sentLocked() + m.delayed - m.postponed
	if m.desk != nil {
		coming += m.executed + s.outLocked()
	}
	return coming <= 0 // no place would come back to pay with
}

// inLineLocked is how many wait here for nothing but their start.
func (s *Stage) inLineLocked() int {
	return s.queuedLocked() + s.heldLocked() + s.mu.due.Len() + s.mu.claimed
}

// sentLocked is how many places those hold that wait at other stages: hops and copies.
func (s *Stage) sentLocked() int {
	if t := s.mu.topic; t != nil {
		return max(0, s.mu.parked) + max(0, t.lagging)
	}
	return max(0, s.mu.parked)
}

func (s *Stage) shutToHopsLocked() bool {
	return faults.On(faults.RingStands) || (s.mu.desk != nil && faults.On(faults.CreditRingFull)) || s.windowShutLocked()
}

// windowShutLocked says whether a stage with Credit grants none. A part may have none
// because its siblings have them.
func (s *Stage) windowShutLocked() bool {
	switch {
	case s.mu.desk == nil:
		return false
	case s.whole != nil:
		return s.whole.info.Load().Credit.Window == CreditNone
	default:
		return s.mu.desk.windowNow() == 0
	}
}

// parkLocked lets e wait at s for room.
func (s *Stage) parkLocked(from *Stage, e *Envelope, now int64) {
	m := &s.mu
	until := now + int64(m.cfg.HopTimeout)
	slot, _ := m.arrivals.Slot(&m.arrPool)
	*slot = arrival{env: *e, from: from, since: now, until: until}
	s.armParkedLocked(until)
	if s.lastHop.Swap(int32(m.arrivals.Len())) == 0 {
		s.tellUpstreamLocked() // they may park, too
	}
}

// keepLimitsLocked lets what is parked keep the time that the hop timeout in force gives it.
func (s *Stage) keepLimitsLocked() {
	for a := range s.mu.arrivals.All {
		a.until = a.limit(s.mu.cfg.HopTimeout)
	}
}

// armParkedLocked looks at what is parked at until, if nobody does by then.
func (s *Stage) armParkedLocked(until int64) {
	m := &s.mu
	if until != forever && (m.parkTimer == 0 || until < m.parkTimer) { // the timeout may have been lowered
		m.parkTimer = until
		s.bus.timers.push(until, parkTimeout{s})
	}
}

// addParked books n own envelopes as parked for room in to.
func (s *Stage) addParked(to *Stage, n int) {
	if s.shed != nil {
		s.waysOfAll().note(cmp.Or(to.whole, to))
	}
	s.mu.Lock()
	e := s.edgeLocked(to)
	before := max(0, e.parked)
	e.parked += n
	s.mu.parked += n
	e.noteParkedLocked()
	s.free.Add(-int64(max(0, e.parked) - before))
	e.feelLocked()
	s.unlockAndStart()
}

// feedArrivalsLocked lets parked hops enter while there is room.
func (s *Stage) feedArrivalsLocked() {
	m := &s.mu
	for m.arrivals.Len() > 0 && !m.closed && !m.emptied {
		if m.round.ring != nil && s.enterFromRingLocked(s.sentBeyondLocked()) {
			continue
		}
		if s.free.Add(-1) < s.slack.Load() {
			s.free.Add(1)
			if !s.mayEscapeLocked() {
				return
			}
			m.escape = true
		}
		s.enterArrivalLocked()
	}
}

// feedIdleLocked is feedArrivalsLocked where no executor will give a place back: those that
// producers hold and do not use come back by ways that serve nobody.
func (s *Stage) feedIdleLocked() {
	if s.mu.active == 0 && s.mu.arrivals.Len() > 0 && s.hopRoom() > 0 {
		s.feedArrivalsLocked()
	}
}

// enterArrivalLocked lets the first parked hop enter; there is a place for it.
func (s *Stage) enterArrivalLocked() {
	var a arrival
	s.mu.arrivals.Pop(&s.mu.arrPool, &a)
	s.admitArrivalLocked(&a, 1)
}

// admitArrivalLocked lets a enter, which was at that place among the arrivals, from 1.
func (s *Stage) admitArrivalLocked(a *arrival, place int32) {
	if last := s.lastHop.Load(); last >= place {
		s.lastHop.Store(min(last-1, int32(s.mu.arrivals.Len()))) // some may have left otherwise
	}
	kind := EdgeHop
	if a.env.flags&flagCopy != 0 {
		kind = EdgeCopy
	}
	s.cameLocked(a.from, kind, 1)
	a.env.entered = s.stampHere()
	s.enqueueLocked(&a.env)
	s.noteLocked(a.from, 1, kind == EdgeCopy)
}

// leaveParkedLocked takes n envelopes off the books of those parked for to.
func (s *Stage) leaveParkedLocked(to *Stage, n int) {
	s.noteDepthLocked(0)
	e := s.edgeLocked(to)
	before := max(0, e.parked)
	e.parked -= n // below zero if they were quicker than their own booking
	s.mu.parked -= n
	s.noteUnparkedLocked() // before siblings can see that nothing is parked, see pacedByNextLocked
	e.noteParkedLocked()
	if e.held.Len()+e.due.Len() > 0 || (s.mu.keyed != nil && s.mu.keyed.stuck) {
		if e.gone == 0 {
			e.most = 0
		}
		e.gone, e.most = e.gone+n, max(e.most, before)
	}
	e.feelLocked()
	e.clog.left(n, to)
	s.shrinkWithLumpsLocked()
	s.roomAheadLocked()
	s.releaseBesideLocked(before - max(0, e.parked))
}

// roomAheadLocked lets what waited for room in a next stage be looked at again.
func (s *Stage) roomAheadLocked() {
	s.mu.stalled = false
	s.recallRetriesLocked()
	if s.mu.topic != nil {
		s.mu.topic.held = false
	}
	if s.mu.keyed != nil {
		s.mu.keyed.offerAll()
	}
}

// parkTimeout gives up the hops that have waited for room too long.
type parkTimeout struct{ s *Stage }

func (t parkTimeout) fire(now int64) {
	s := t.s
	var late []arrival
	next := int64(forever)
	s.displaceApart()  // there may be something to evict by now, such as a publish that was for later
	if s.shed != nil { // its bound may have been lifted, of which it tells nobody, and the places may be on other shards
		s.mu.Lock()
		s.unlockAndStart()
	}
	s.mu.Lock()
	s.mu.arrivals.RemoveIf(&s.mu.arrPool, func(a *arrival) bool {
		until := a.limit(s.mu.cfg.HopTimeout)
		if until > now {
			next = min(next, until)
			return false
		}
		a.until = until
		late = append(late, *a)
		return true
	})
	s.lastHop.Store(min(s.lastHop.Load(), int32(s.mu.arrivals.Len())))
	if s.mu.parkTimer <= now { // else another one looks later
		s.mu.parkTimer = 0
		if next != forever {
			s.mu.parkTimer = next
			s.bus.timers.push(next, t)
		}
	}
	if s.mu.waiters.Len() > 0 {
		s.feedWaitersLocked()
	}
	s.unlockAndStart()
	for i := range late {
		late[i].from.letterParked(&late[i].env, s, time.Duration(late[i].until-late[i].since))
	}
}

// letterParked dead-letters e, which was parked at s for room in to, or drops it if it has expired.
func (s *Stage) letterParked(e *Envelope, to *Stage, waited time.Duration) {
	defer s.endsByTime()()
	s.mu.Lock()
	s.leaveParkedLocked(to, 1)
	if e.deadline != 0 && s.bus.expired(e.deadline, s.bus.clock.Now()) { // a redrive would handle it
		s.endLocked(e, Dropped, reason.Expired)
		s.unlockAndStart()
		if s.bus.cfg.Journal != nil {
			to.journalEnd(e, Dropped, reason.Expired) // it has the slip and key of that one
		}
		s.bus.drops.add(to, e, reason.Expired, nil)
		s.bus.finish(e, Result{End: Dropped, Reason: reason.Expired, Stage: s.name})
		s.bus.told()
		return
	}
	s.unlockAndStart()
	s.toLetter(e, letterCause{
		why: reason.HopTimeout, stage: to.name, from: s.name,
		err: &HopError{From: s.name, To: to.name, Reason: reason.HopTimeout, Waited: waited},
	})
}

func (s *Stage) hopTimeout() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.cfg.HopTimeout
}

// bookHops comes before what may take a while: the hops in t are booked, and what they have
// started goes on without by, which may be nil.
func (s *Stage) bookHops(by *executor, t *tally) {
	if by != nil {
		by.letGo()
		by.delayAlong()
	}
	s.mu.Lock()
	s.mu.count.hopped += t.hopped
	t.hopped = 0
	s.mu.Unlock()
}
