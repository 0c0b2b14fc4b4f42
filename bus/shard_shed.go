package bus

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/sedabus/seda/shedder"
)

// One shedder stands for a stage in sharded mode: it is told of the work of all
// parts together. A part leaves what it has in hand where its siblings can read
// it without its lock.

// partLoad is what siblings know of a part beside its entry in door.loads.
type partLoad struct {
	sampled atomic.Int32   // with Credit: how many behindKeysLocked has last seen waiting
	seldom  [seldoms]int32 // its terms of door.sums; guarded by its lock

	below *[maxClasses]atomic.Int32 // of those that wait: in the classes below each; nil without classes
}

// seldom names a figure that is mostly 0, or changes only with slow calls. The parts keep its sum up to date, so that
// a question need not visit each. A sum of what waits would be one cache line that every publish writes.
type seldom int

const (
	seldomAside seldom = iota
	seldomOutOfLine
	seldomDelayed
	seldomStarting
	seldomFreeKeys // not seldom, but only of an ordered pull stage, whose parts share a count of deliveries anyway
	seldoms
)

// setTermLocked makes n the part's term of a sum.
func (s *Stage) setTermLocked(figure seldom, n int) {
	if was := s.load.seldom[figure]; was != int32(n) {
		s.load.seldom[figure] = int32(n)
		s.door.sums[figure].Add(int32(n) - was)
	}
}

// ofSiblingsLocked is that sum over the other parts, if there are any.
func (s *Stage) ofSiblingsLocked(figure seldom) int {
	if s.whole == nil || s.door == nil {
		return 0
	}
	return int(s.door.sums[figure].Load() - s.load.seldom[figure])
}

// shareShedder lets a part use the shedder of its whole.
func (s *Stage) shareShedder(whole *Stage) {
	if whole.shed == nil {
		return
	}
	s.shed, s.door = whole.shed, whole.door
	s.door.loads.provideFor(s.home.index)
	if len(s.mu.cfg.Classes) > 1 {
		s.load.below = new([maxClasses]atomic.Int32)
	}
}

// savedInParts is how many starts a class may save up in each part of a stage with a shedder.
const savedInParts = 4

// shareSaved is how much a class without work can be owed: as a rule nothing. But a shedder admits a
// class at its share of all parts, and pushes out what is not started at that pace. So few wait then
// that most parts have none, and the starts there would earn the class nothing.
func (s *Stage) shareSaved() int {
	if s.shed == nil || s.whole == nil || s.whole.place.Load().homes == 1 {
		return 0
	}
	return savedInParts * wholeOne
}

// noteLoadLocked leaves what s has in hand, if it is a part.
func (s *Stage) noteLoadLocked() {
	if s.shed == nil || s.whole == nil {
		return
	}
	s.door.loads.note(s.home.index, s.startableLocked(), s.mu.executed)
	s.setTermLocked(seldomAside, s.asideLocked())
	s.setTermLocked(seldomOutOfLine, s.outOfLineLocked())
	s.setTermLocked(seldomDelayed, s.mu.delayed)
	s.setTermLocked(seldomStarting, s.startingLocked())
	if s.mu.pull != nil {
		s.noteHeadLocked()
		s.setTermLocked(seldomFreeKeys, s.freeKeysLocked())
	}
	if s.load.below != nil {
		s.noteBelowLocked()
	}
}

func (s *Stage) noteBelowLocked() {
	n, q := 0, s.mu.classes.q
	for c := len(q) - 1; c > 0; c-- {
		n += q[c].Len() + s.heldOfLocked(c)
		storeChanged(&s.load.below[c-1], n)
	}
}

// belowInSiblings is how many of lower classes than that wait in the other parts.
func (s *Stage) belowInSiblings(class int) (n int) {
	if s.load.below == nil {
		return 0
	}
	for _, p := range s.whole.parts() {
		if p != s {
			n += int(p.load.below[class].Load())
		}
	}
	return n
}

// addEvictableOfSiblings tells r of what it may push out in the other parts: the bound is one for all, and
// a short one may be reached without any here. Their locks are taken only then. No lock is held.
func (s *Stage) addEvictableOfSiblings(r *shedder.Request) {
	if r.Ahead == r.Waiting || r.Later || r.Place > 0 || r.Waiting+r.Inbound < s.shed.Bound() {
		return
	}
	for _, p := range s.whole.parts() {
		if p != s && r.Evictable < freshSample && p.load.below[r.Class].Load() > 0 {
			p.mu.Lock()
			r.Evictable += p.mu.classes.freshBelowLocked(p, r.Class)
			p.mu.Unlock()
		}
	}
}

// pushOutOfSiblings is pushOutHere in one of the other parts, the next one first.
func (s *Stage) pushOutOfSiblings(class int) bool {
	if s.load.below == nil {
		return false
	}
	all := s.whole.parts()
	for i := 1; i < len(all); i++ {
		if p := all[(s.home.index+i)%len(all)]; p.load.below[class].Load() > 0 && p.pushOutHere(class) {
			return true
		}
	}
	return false
}

// storeChanged is for what mostly stays 0: a store costs far more than a look.
func storeChanged(a *atomic.Int32, n int) {
	if a.Load() != int32(n) {
		a.Store(int32(n))
	}
}

// startingLocked is how many executors of slow handlers are on their way to an envelope.
func (s *Stage) startingLocked() int {
	m := &s.mu
	if m.pace.mean < slowHandler {
		return 0
	}
	n := min(m.active-m.executed, s.queuedLocked())
	if k := m.keyed; k != nil && !k.loose {
		n = min(n, k.ready.n) // several may have been started for one key
	}
	return max(0, n)
}

// startingOfAllLocked is startingLocked with those of the siblings.
func (s *Stage) startingOfAllLocked() int {
	return s.startingLocked() + s.ofSiblingsLocked(seldomStarting)
}

// delayedOfAllLocked is how many are delayed in s and its siblings.
func (s *Stage) delayedOfAllLocked() int {
	return s.mu.delayed + s.ofSiblingsLocked(seldomDelayed)
}

// addSiblings makes the load of a part that of its stage; without a shedder only the limits, see lineLocked.
func (s *Stage) addSiblings(l *shedder.Load) {
	info := s.whole.info.Load()
	l.Capacity = info.Capacity
	l.Concurrency = s.bus.handlersAtMost(info.mostInFlight())
	if s.shed == nil { // what they have left is as of the end of their last call, and may have expired since
		return
	}
	waiting, busy := s.door.loads.beside(s.home.index)
	l.Waiting += waiting
	l.Busy += busy
}

// inSiblingsLocked is how many the other parts have beyond the Load of s, which has own. Without a shedder they
// leave nothing to read: they are taken to have as many each, as far as their places are taken. What is postponed is left out.
func (s *Stage) inSiblingsLocked(own int) int {
	postponed := s.postponedOfAll() - int(s.postponed.Load())
	switch {
	case s.whole == nil:
		return 0
	case s.shed == nil && own == 0:
		return s.busyInSiblingsLocked()
	case s.shed == nil:
		taken := s.whole.placesTaken() - s.taken() - postponed
		return max(0, min(taken, product(own, s.whole.place.Load().homes-1))) + s.busyInSiblingsLocked()
	}
	return max(0, s.ofSiblingsLocked(seldomOutOfLine)-postponed)
}

// busyInSiblingsLocked is how many slow handlers the other parts run, where the stage counts them. What
// these have takes no place, but with Credit, and in a wide stage it is most of what is under way.
func (s *Stage) busyInSiblingsLocked() int {
	p := &s.whole.limits.permits
	if s.mu.desk != nil || s.mu.pace.mean < slowHandler || !p.limited.Load() {
		return 0
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return max(0, p.mu.running-s.mu.active)
}

// turnRoomForLocked is turnRoomLocked for all handlers, unless e is on its way to the slower stage: it would only wait there.
// But where that is one branch of several, the queue here is that of the others, and no reason to refuse e.
func (s *Stage) turnRoomForLocked(e *Envelope, r *shedder.Request) int {
	n := s.turnRoomLocked()
	if n == 0 || (slices.Contains(e.Slip.ahead(), s.mu.turn.of) && !s.branches.Load()) {
		return 0
	}
	if r.Place > ownTurns*(n+1) {
		return n // a key cannot use the turns of other shards
	}
	return product(n, r.Concurrency)
}

// ownTurns is for how many turns work may wait on the shard of its key, and still have the room of all.
const ownTurns = 2

// describeGatheredLocked tells r, for which some wait, how many of these are no queue. The wait of a key is
// predicted from its Place alone, so a line that is expiring is taken off that, too, if it fits into one turn.
func (s *Stage) describeGatheredLocked(e *Envelope, r *shedder.Request) {
	r.Gathered = s.gatheredLocked(e, r)
	if r.Gathered == r.Waiting && r.Place > 0 && r.Place <= s.turnRoomLocked()+1 {
		r.Place = max(1, r.Place-s.startableLocked())
	}
}

// gatheredLocked is Request.Gathered: that room, that for a shortfall or for claims that share the journal, or, for a narrow stage that takes turns with a slow next one,
// two for each shard that it feeds.
func (s *Stage) gatheredLocked(e *Envelope, r *shedder.Request) int {
	n := s.turnRoomForLocked(e, r)
	if owed, by := s.shortfallLocked(); owed > n && !slices.Contains(e.Slip.ahead(), by) {
		n = owed
	}
	n = max(n, product(s.sharingRoomLocked(1), r.Concurrency))
	if r.Key == "" && s.home != nil && s.mu.count.hopped > 0 && s.takesTurnsLocked(int64(r.Now)) {
		n = max(n, 2*(s.whole.place.Load().n-r.Concurrency))
	}
	if n >= r.Waiting && s.firstExpiresLocked(e, int64(r.Now)) {
		return r.Waiting
	}
	return max(0, min(n, r.Waiting-1))
}

// firstExpiresLocked says that the first in line is unlikely to be handled, if its deadline is like that of e: shorter than
// the slow call, and more than half gone. Were it counted, it could keep out all that comes late enough in that call.
func (s *Stage) firstExpiresLocked(e *Envelope, now int64) bool {
	if e.deadline == 0 {
		return false
	}
	left := s.bus.timeLeft(e, now)
	if left >= s.mu.turn.time {
		return false
	}
	first := s.oldestLocked()
	return first != 0 && time.Duration(now-first) > left/2
}

// turnAhead is what waits for a turn in the stages that a publish visits before the one that is asked.
type turnAhead struct {
	n    int
	time time.Duration // of such a turn
}

// allowForTurnsLocked returns how many of these are no queue to s either, since they fit into its turn, and adds those of s.
func (a *asking) allowForTurnsLocked(s *Stage, e *Envelope, r *shedder.Request) (fit int) {
	t := &a.turn
	if call := s.mu.pace.mean; t.n > 0 && call > 0 && s.needsLoop() {
		fit = max(0, min(t.n, product(fitBeside(call, t.time), r.Concurrency)-r.Gathered))
	}
	if room := s.turnRoomForLocked(e, r); room > 0 {
		t.n, t.time = t.n+min(r.Gathered, room), max(t.time, s.mu.turn.time)
	}
	if e.deadline != 0 && s.bus.timeLeft(e, int64(a.now)) < t.time {
		return fit // what came early in the slow call expires, and takes no time: it is the latest that can be in time
	}
	n := r.Gathered + fit
	if r.Ahead < r.Gathered && s.sharingRoomLocked(1) > 0 { // a higher class passes what is gathered for the journal
		n = r.Ahead + fit
	}
	if n > 0 { // s has its loops for half of the time at most
		a.gathering = max(a.gathering, 2*s.mu.per*time.Duration(n)/time.Duration(max(1, r.Concurrency)))
	}
	return fit
}

// takesTurnsLocked says whether a slow handler of another stage has the loop that s needs, or s makes up for that now.
func (s *Stage) takesTurnsLocked(now int64) bool {
	return now < s.mu.feedsUntil || s.loopIsSlowLocked()
}

// loopIsSlowLocked says whether a slow handler of another stage has the loop that s needs.
func (s *Stage) loopIsSlowLocked() bool {
	ex := s.home.watch.at.Load()
	return !s.blocking && ex != nil && ex.stage.whole != s.whole && ex.stage.slow.Load()
}

// gatheredSpare is the part of what is gathered that is no queue to later stages either: they have to do with
// one lump until the next. With a half their waits grow, and little more gets done.
const gatheredSpare = 4

// placeLocked is the Place of r.
func (s *Stage) placeLocked(r *shedder.Request) int {
	c := &s.mu.cfg
	if s.whole == nil || r.Key == "" || c.Concurrency > 1 || c.Spread || c.Pull || r.Concurrency < max(2, s.whole.place.Load().homes) {
		return 0
	}
	if r.Class < r.Classes-1 && !r.Later && !r.Hop && s.mu.desk == nil { // it passes parked hops, as without shards
		return 1 + s.startableLocked()
	}
	return 1 + s.startableLocked() + max(0, int(s.lastHop.Load()))
}

// partAsked is the part whose shedder is asked about e, which comes from s.
func (s *Stage) partAsked(to *Stage, e *Envelope) *Stage {
	if to == nil || to.parts() == nil {
		return to
	}
	if s.home != nil && e.Key == "" {
		return s.sibling(to)
	}
	return to.partOf(e)
}

// boundOfPart is what the siblings leave of a bound.
func (s *Stage) boundOfPart(bound int) int {
	waiting, _ := s.door.loads.beside(s.home.index)
	return max(1, bound-waiting)
}

// keepFromHops is told what a part has beyond its Capacity, before borrowed places become free: they
// must not raise the shedder's bound. It needs no lock, and only raises the slack: who lowers it has to serve those who wait.
func (s *Stage) keepFromHops(lent int64) {
	places := s.hopPlaces.Load()
	if places == 0 {
		return
	}
	slack := int64(s.info.Load().Capacity) + lent - int64(places)
	for old := s.slack.Load(); old < slack && !s.slack.CompareAndSwap(old, slack); {
		old = s.slack.Load()
	}
}

// parkedForPlacesLocked is how many of the arrivals would enter if there were places. The others wait at the
// shedder's bound: parts that borrowed for these would take the free places from each other, and from a high class.
func (s *Stage) parkedForPlacesLocked() int {
	if places := int(s.hopPlaces.Load()); places > 0 {
		return min(s.mu.arrivals.Len(), max(0, places-s.taken()))
	}
	return s.mu.arrivals.Len()
}
