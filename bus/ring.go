package bus

import (
	"cmp"
	"slices"

	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/internal/invariant"
)

// jammedLocked says whether nothing here can be started while s waits for
// stages that do not get on either: then s may be part of a ring of stages that
// only wait for each other.
func (s *Stage) jammedLocked() bool {
	if s.occupiedLocked() || (!s.betweenLocked() && s.mu.arrivals.Len() == 0 && s.blockedOn.Load() == nil) || s.mayStartLocked() {
		return false
	}
	if !invariant.Enabled && !s.mayCircle() { // the assertion build searches all the same, and has to find nothing
		return false
	}
	var ahead [8]*Stage
	return (s.mu.arrivals.Len() > 0 && s.owes()) || len(s.aheadLocked(ahead[:0])) > 0
}

// betweenLocked says that hops wait here, and others of its own elsewhere. Where the parts of a stage
// have too much together, one of the two is enough: a sibling may have the other. And a topic that holds
// its queue back is taken to wait for all full subscribers: whoever is counted into a ring is relied on to look again.
func (s *Stage) betweenLocked() bool {
	switch arrivals := s.mu.arrivals.Len() > 0; {
	case s.owes():
		return arrivals || s.sentLocked() > 0
	case arrivals:
		return s.mu.parked > 0
	}
	return s.sentLocked() > 0 && len(cmp.Or(s.whole, s).topics.all()) > 0
}

// owes says that s is a part of a stage that has more than its capacity, or its fixed window. It lets nobody in before it or its siblings have given places up.
func (s *Stage) owes() bool { return s.whole != nil && s.whole.owed.Load() > 0 }

// mayStartLocked says whether something starts as soon as there is a permit, or a
// consumer.
func (s *Stage) mayStartLocked() bool { return s.runnableLocked() && s.claimableLocked() }

// halted says, without the lock, whether s does not get on by itself, as far as
// it can be told from outside.
func (s *Stage) halted() bool {
	return s.idle.Load() || s.blockedOn.Load() != nil || (s.wedged.Load() && s.crowded())
}

// occupiedLocked says whether s is at work, and looks for a ring itself when that ends.
func (s *Stage) occupiedLocked() bool {
	return (s.mu.active > 0 || s.outLocked() > 0) && !s.wedgedLocked()
}

// wedgedLocked says that s has a handler to spare and nothing for it, between hops that wait here and
// its own that wait elsewhere. Those that are at work may be for hours.
func (s *Stage) wedgedLocked() bool {
	m := &s.mu
	if !s.betweenLocked() {
		return false
	}
	spare := m.active == m.executed && m.active < s.widthLocked()
	if m.pull != nil {
		spare = s.outstandingLocked() < m.cfg.MaxOutstanding
	}
	return spare && !s.claimableLocked()
}

// mayStandLocked is a first look whether s may be jammed. It tells others whether s is wedged.
func (s *Stage) mayStandLocked() bool {
	wedged := s.wedgedLocked()
	if wedged != s.wedged.Load() {
		s.wedged.Store(wedged)
	}
	return wedged || s.blockedOn.Load() != nil || (s.mu.active == 0 && s.mu.arrivals.Len() > 0)
}

// aheadLocked appends to list the stages whose room s waits for and that do not
// get on: envelopes of its own are parked there, or copies, or it holds its
// queue back for a subscriber.
func (s *Stage) aheadLocked(list []*Stage) []*Stage {
	for _, e := range s.mu.edges {
		if e.parked > 0 && e.to.halted() {
			list = append(list, e.to)
		}
	}
	if t := s.mu.topic; t != nil && (t.held || t.lagging > 0) {
		for _, sub := range *t.subs.Load() {
			list = sub.appendHalted(list, t.lagging > 0, t.behind[cmp.Or(sub.to.whole, sub.to)].n > 0)
		}
	}
	return list
}

// appendHalted appends the subscriber if its topic waits for it, and it is full and does not get on. Copies
// that are parked have followed their keys, to any of its parts. With behind some are parked at this subscriber:
// it may be wedged by them, although only hops make it crowded.
func (sub *subscription) appendHalted(list []*Stage, parked, behind bool) []*Stage {
	parts := []*Stage{sub.to}
	if w := sub.to.whole; w != nil && parked {
		parts = w.parts()
	}
	for _, to := range parts {
		if sub.lag == LagWait && to.hopRoom() <= 0 && (to.halted() || (behind && to.wedged.Load())) {
			list = append(list, to)
		}
	}
	return list
}

// ring returns the stages that wait for s and that s waits for, over others,
// itself included: none if it is part of no ring, or only by way of those without. It holds one lock at a time.
func (s *Stage) ring(without ...*Stage) []*Stage {
	ring := s.ringWithout(without)
	if s.onlySiblings(ring) {
		return nil
	}
	if invariant.Enabled {
		invariant.Check(ring == nil || s.mayCircle(), "stage %q is in a ring by a way that is not known", s.name)
	}
	var full []*Stage
	for _, at := range ring {
		if at.lagsBeside(ring) {
			full = append(full, at)
		}
	}
	if full != nil {
		return s.ringWithout(append(full, without...))
	}
	return ring
}

// onlySiblings says that these are all parts of a stage of which no hop waits for that stage itself. They wait for each other
// while that has more than its capacity, but get on as the next stages do.
func (s *Stage) onlySiblings(these []*Stage) bool {
	w := s.whole
	return w != nil && !slices.ContainsFunc(these, func(o *Stage) bool { return o.whole != w || o.parksAtHome() })
}

// parksAtHome says whether hops of the part wait at a part of its own stage.
func (s *Stage) parksAtHome() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.mu.edges, func(e *edge) bool { return e.parked > 0 && e.to.whole == s.whole })
}

// lagsBeside says whether s is a full topic whose copies wait at a subscriber outside the ring. To move the
// ring would make ever more of them. They give places back when they enter, and s looks again then.
func (s *Stage) lagsBeside(ring []*Stage) (lags bool) {
	if s.mu.topic == nil || s.hopRoom() > 0 { // the first is immutable
		return false
	}
	for _, sub := range *s.mu.topic.subs.Load() {
		if to := sub.to; !lags && !slices.Contains(ring, to) {
			lags = s.parksAt(to)
		}
	}
	return lags
}

// parksAt says whether hops or copies of s wait at to.
func (s *Stage) parksAt(to *Stage) (found bool) {
	to.mu.Lock()
	defer to.mu.Unlock()
	to.mu.arrivals.All(func(a *arrival) bool {
		found = a.from == s
		return !found
	})
	return found
}

// ringWithout is ring by ways that lead through none of these stages.
func (s *Stage) ringWithout(these []*Stage) []*Stage {
	if !s.waitsOverOthers() {
		return nil
	}
	seen, index := []*Stage{s}, map[*Stage]int{s: 0}
	var ahead [][]*Stage
	for i := 0; i < len(seen); i++ {
		next := slices.DeleteFunc(seen[i].waitsFor(nil), func(to *Stage) bool { return slices.Contains(these, to) })
		ahead = append(ahead, next)
		for _, to := range next {
			if _, known := index[to]; !known {
				index[to] = len(seen)
				seen = append(seen, to)
			}
		}
	}
	// Of those that s waits for, only the ones that lead back to it.
	back := make([]bool, len(seen))
	leads := func(to *Stage) bool { return to == s || back[index[to]] }
	for more := true; more; {
		more = false
		for i := range slices.Backward(seen) {
			if !back[i] && slices.ContainsFunc(ahead[i], leads) {
				back[i], more = true, true
			}
		}
	}
	if !back[0] {
		return nil
	}
	ring := seen[:0]
	for i, at := range seen {
		if back[i] {
			ring = append(ring, at)
		}
	}
	return ring
}

// waitsOverOthers says whether a stage that s waits for waits for one in turn. Mostly they
// only wait for their turn, and it takes no memory to find that out.
func (s *Stage) waitsOverOthers() bool {
	var near, far [8]*Stage
	for _, to := range s.waitsFor(near[:0]) {
		if len(to.waitsFor(far[:0])) > 0 {
			return true
		}
	}
	return false
}

// waitsFor appends to list, which is empty, the stages that have to get on before s can.
func (s *Stage) waitsFor(list []*Stage) []*Stage {
	s.mu.Lock()
	list = s.aheadLocked(list)
	t := s.mu.topic
	held := t != nil && t.held
	s.mu.Unlock()
	if t != nil { // a subscriber at which nothing waits would be left to move the ring, and never look for it
		list = slices.DeleteFunc(list, func(to *Stage) bool { return (!held || !s.feeds(to)) && !s.parksAt(to) })
	}
	if s.owes() {
		list = append(list, s.whole.parts()...)
	}
	return list
}

// inRingLocked says whether to is a stage of the ring that is to be moved.
func (s *Stage) inRingLocked(to *Stage) bool { return slices.Contains(s.mu.ring, to) }

// unjam moves the ring of stages that s belongs to, if it does.
func (s *Stage) unjam() {
	if !faults.On(faults.RingStands) {
		moveRing(s.ring(), nil)
	}
}

// moveRing moves a ring that leads through none of going, and then the smaller ones that are left without those that get on by that. These
// may be in their call, or without a consumer, for hours, and who hears of the move need not be of such a ring.
func moveRing(ring, going []*Stage) {
	if !openRoundabout(ring) {
		at := moveOneOf(ring)
		if at == nil {
			return
		}
		going = append(going, at)
	}
	for _, at := range ring {
		if at.getsOn() {
			going = append(going, at)
		}
	}
	var seen []*Stage
	for _, at := range ring {
		if slices.Contains(going, at) || slices.Contains(seen, at) {
			continue
		}
		rest := at.ring(going...)
		if seen = append(seen, rest...); len(rest) < len(ring) {
			moveRing(rest, going)
		}
	}
}

// getsOn says whether s is at work, or will be as soon as there is a permit or a consumer.
func (s *Stage) getsOn() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.occupiedLocked() || s.mayStartLocked()
}

// moveOneOf moves one envelope in the ring, where fewest are parked. Always at the same stage they would pile up there, while
// others let more in from outside. It returns the stage that gets on by that, or one at work to which it is left, or nil.
func moveOneOf(ring []*Stage) *Stage {
	type member struct {
		*Stage
		beyond int
		busy   bool
	}
	all := make([]member, len(ring))
	for i, at := range ring {
		at.mu.Lock()
		all[i] = member{at, at.sentBeyondLocked(), at.occupiedLocked()}
		at.mu.Unlock()
	}
	slices.SortStableFunc(all, func(a, b member) int { return cmp.Compare(a.beyond, b.beyond) })
	var busy *Stage
	for _, at := range all {
		if busy != nil && at.beyond > mostBubbles {
			return busy // it looks again when it stands, but a ring without it cannot wait for that
		}
		if at.moveBubble(ring) {
			return at.Stage
		}
		if at.busy {
			busy = at.Stage
		}
	}
	return nil
}

// mostBubbles is how many a stage parks beyond its handlers for a ring in which another is still at work.
const mostBubbles = 8

// sentBeyondLocked is how many hops and copies wait at other stages beyond one for each handler and edge. No
// egress cap holds back pushed hops, copies, retries and bubbles.
func (s *Stage) sentBeyondLocked() int {
	return max(0, s.sentLocked()-s.workersLocked()*max(1, len(s.mu.edges)))
}

// moveBubble lets one parked hop in, or starts one envelope although its next
// stage has no room, which makes room for one that comes: so a ring moves on.
// It reports whether s gets on.
func (s *Stage) moveBubble(ring []*Stage) bool {
	s.mu.Lock()
	switch {
	case s.occupiedLocked() || !s.runnableLocked():
		s.mu.Unlock()
		return false
	case s.claimableLocked(): // it waits for a permit
		s.mu.Unlock()
		return true
	case s.enterFromRingLocked(0):
		s.unlockAndStart()
		return true
	case !s.mayExceedLocked():
		s.mu.Unlock()
		return false
	case s.mu.pull != nil: // a consumer does it, as soon as there is one
		ok := s.offerInRingLocked(ring)
		if ok {
			s.unlockAndStart()
		} else {
			s.mu.Unlock() // see bubbleLocked
		}
		return ok
	}
	p, ok := s.takePermitsLocked(nil)
	if !ok {
		grants := s.mu.grants
		s.mu.grants = nil
		s.mu.Unlock()
		settleGrants(grants, nil, false)
		return false
	}
	return s.bubbleLocked(p, ring)
}

// hasQueueLocked says whether anything waits to be started.
func (s *Stage) hasQueueLocked() bool {
	return s.queuedLocked()+s.heldLocked()+s.mu.due.Len() > 0
}

// mayExceedLocked says whether one envelope may be started although its next
// stage has no room: its place goes to a hop that waits for it, or it is the
// first one beyond.
func (s *Stage) mayExceedLocked() bool {
	if s.occupiedLocked() || !s.runnableLocked() || !s.hasQueueLocked() {
		return false
	}
	if s.mu.arrivals.Len() > 0 {
		return true
	}
	to := s.blockedOn.Load()
	return to != nil && s.hopRoom() <= 0 && s.parkedFor(to) < s.capForLocked(to)
}

// bubbleLocked starts that envelope, with a permit that is held. It unlocks
// s.mu.
func (s *Stage) bubbleLocked(p permitSet, ring []*Stage) bool {
	s.roomAheadLocked() // look at everything again
	ex := s.startLocked(p)
	s.mu.ring = ring
	ok := s.claimLocked(ex, s.bus.clock.Coarse(), true)
	s.mu.ring = nil
	if ok {
		s.unlockAndStart()
		ex.launch()
		return true
	}
	// Nothing here goes on in the ring. Others of it can move; to look again
	// for them is not for this stage.
	s.watchBehindKeysLocked()
	s.retireLocked(ex)
	ex.permit = permitSet{}
	grants := s.handBackSetLocked(p, s.mu.grants)
	s.mu.grants = nil
	notes := s.mu.notes
	s.mu.notes = nil
	s.mu.Unlock()
	tell(notes)
	settleGrants(grants, nil, false)
	return false
}
