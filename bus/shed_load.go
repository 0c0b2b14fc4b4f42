package bus

import (
	"cmp"
	"math"
	"sync"
	"time"

	"github.com/sedabus/seda/internal/drain"
	"github.com/sedabus/seda/shedder"
)

// feedLocked keeps, for the shedder, what the claim that ends has done: how
// long it took is known of all its calls together. It also earns the stage its
// retries.
func (ex *executor) feedLocked(now int64) {
	n, failed := ex.tally.calls()
	took := time.Duration(max(0, now-ex.start))
	each := took / time.Duration(n)
	ex.fed = shedder.Done{
		Now: time.Duration(now), N: n, Failed: failed, Service: took,
		Squares: float64(took) * float64(each), Shortest: each, Longest: each, Wait: time.Duration(ex.least),
	}
	if ex.recording > 0 { // a queue at the journal must not doom work when it is long gone
		ex.fed.Shortest = max(0, took-ex.stage.bus.accepting.waitIn(ex.recording)) / time.Duration(n)
	}
	if ex.single {
		ex.fed.Allowed, ex.fed.Urgent = ex.allowed, each
		ex.fed.Patience = ex.awaited.patience(ex.start - ex.waited)
	}
	ex.stage.leisure.work(took, now)
	ex.earnLocked()
}

// allowed is the time from e's entry to its deadline; 0 is none.
func (b *Bus) allowed(e *Envelope) time.Duration {
	if e.deadline == 0 {
		return 0
	}
	return max(0, b.timeLeft(e, e.entered))
}

// earnLocked earns the stage its retries for the calls of the claim so far. A failure cannot wait for the end
// of the claim with that: there may be more in it than are saved up.
func (ex *executor) earnLocked() {
	t := &ex.tally
	ex.stage.mu.earnRetries(float64(t.delivered-t.earned), retriesAtMost)
	t.earned = t.delivered
}

// leaseDoneLocked is feedLocked for a pull consumer's delivery, which has made e of the envelope.
func (s *Stage) leaseDoneLocked(l *Lease, e *Envelope, now int64, err error) *shedder.Done {
	took := time.Duration(max(0, now-l.start))
	d, _ := donePool.Get().(*shedder.Done)
	*d = shedder.Done{
		Now: time.Duration(now), N: 1, Service: took, Squares: float64(took) * float64(took),
		Shortest: took, Longest: took, Wait: time.Duration(max(0, l.start-l.given.entered)), Load: s.loadLocked(),
		Allowed: s.bus.allowed(&l.given), Urgent: took, Patience: l.given.par.patience(l.given.entered),
	}
	if err != nil {
		d.Failed = 1
	}
	s.noteBacklogLocked(d)
	s.sampleLocked(extensionOf(l.given.Slip, e.Slip))
	s.leisure.work(took, now)
	s.mu.earnRetries(1, max(retriesAtMost, d.Concurrency)) // the leases of consumers that die run out together
	return d
}

// tellLeaseDone hands that over. No lock is held.
func (s *Stage) tellLeaseDone(d *shedder.Done) {
	s.door.noteEnds(d)
	s.shed.Done(d)
	donePool.Put(d)
}

var donePool = sync.Pool{New: func() any { return new(shedder.Done) }} //nolint:gochecknoglobals // they carry no state between uses

// retriesAtMost bounds the retries that are saved up, unless pull consumers hold more deliveries at once.
const retriesAtMost = 16

// retriesAtFirst is how many a new stage has, for the first failures in a short queue.
const retriesAtFirst = 4

// slack says whether a stage can afford retries beyond its budget: its handlers have time to spare, and most calls
// go well. Where many fail, it may be the retries that keep a dependency down, however few handlers that takes.
type slack struct {
	well float32 // rises while less than failingAtMost of the calls fail, else falls
}

const (
	usedAtMost    = 0.7
	usedSpan      = 64 // failures over which door.used moves
	failingAtMost = 0.4
	wellAtMost    = 16 // failures, either way
)

func (k *slack) called(n float64) { k.well = min(k.well+float32(n*failingAtMost), wellAtMost) }

// failed notes a failure under that load. What a call leaves behind is what one finds that comes.
// Of two parts that do so at once one may go unnoted in the mean.
func (k *slack) failed(d *door, l *shedder.Load) {
	others := min(max(0, l.Busy+l.Waiting-1), l.Concurrency)
	used := math.Float32frombits(d.used.Load())
	d.used.Store(math.Float32bits(used + (float32(others)/float32(max(1, l.Concurrency))-used)/usedSpan))
	k.well = max(k.well-1, -wellAtMost)
}

func (k *slack) affords(d *door) bool {
	return math.Float32frombits(d.used.Load()) < usedAtMost && k.well > 0
}

// earnRetries books n calls, and saves up to most retries.
func (m *stageMu) earnRetries(n float64, most int) {
	m.again = min(m.again+n*m.cfg.Retry.Budget, float64(most))
	m.slack.called(n)
}

// mayRetryLocked says whether one more retry is within the budget. While the
// shedder refuses nothing, because it is off or only observes, and as long as
// the stage is not overloaded every one is: it has shed nothing of late, and no
// more waits than two rounds of its handlers. Once it was, the budget holds until
// it is full again: retries that stop when they have caused an overload, and
// come back when it is over, would keep the stage at its limit. But it never is
// full while more fails than it allows for, so retries are free while most handlers are,
// or while the stage has slack. Nor does a queue count for which it has the leisure.
func (s *Stage) mayRetryLocked(e *Envelope, now int64) bool {
	m := &s.mu
	if s.shed == nil || !s.shed.Sheds() {
		return true
	}
	l := s.loadLocked()
	l.Waiting = max(0, l.Waiting-product(s.turnRoomLocked(), l.Concurrency)) // these wait for a slower stage, however little s has to do
	m.slack.failed(s.door, &l)
	batch := s.atLeisureLocked(&l, now) && (!m.sparing || m.again >= retriesAtMost)
	over := (l.Waiting > 2*l.Concurrency && !batch) || s.shed.Overloaded(time.Duration(now))
	if !over && (!m.sparing || m.again >= retriesAtMost) {
		m.sparing, s.failing = false, nil
		return true
	}
	if !over && (m.slack.affords(s.door) || 2*(l.Busy+l.Waiting) < l.Concurrency) {
		return true
	}
	m.sparing = true
	return s.spendRetryLocked(e)
}

// tellSheddersLocked tells the stage's own of the claim, or without one those further on of what has come of
// lots. It returns the time, which is later than now if it has released the lock.
func (ex *executor) tellSheddersLocked(now int64) int64 {
	switch s := ex.stage; {
	case ex.fed.N > 0:
		ex.tellShedderLocked()
	case len(s.mu.lots) > 0 && s.shed == nil:
		s.tellLotsLocked(now)
	default:
		return now
	}
	return ex.stage.bus.clock.Touch()
}

// tellShedderLocked hands it over. The lock is released meanwhile; the executor
// is between two claims.
func (ex *executor) tellShedderLocked() {
	s := ex.stage
	s.tellLotsLocked(int64(ex.fed.Now))
	ex.fed.Load = s.loadLocked()
	s.noteBacklogLocked(&ex.fed)
	s.sampleLocked(ex.extension)
	ex.extension = extension{}
	s.mu.Unlock()
	defer func() { ex.fed.N = 0 }() // also if the policy calls runtime.Goexit
	s.door.noteEnds(&ex.fed)
	s.shed.Done(&ex.fed)
	s.mu.Lock()
	s.strictLocked(ex.fed.Waiting)
}

// hopRoom is how many places are left for hops: they stop at the shedder's
// bound where one is on, else at the capacity. What waits in a stage that is
// suspended or has no handler says nothing about overload.
func (s *Stage) hopRoom() int64 { return s.free.Load() - s.slack.Load() }

// mostBound is more than fits into memory, and leaves room to add to a policy's bound without an overflow.
const mostBound = math.MaxInt / 8

// roomBeyondBound is for how many of n that are no queue the shedder has room beyond its bound.
func (s *Stage) roomBeyondBound(n int) int { return max(0, min(n, s.shed.BoundWith(n)-s.shed.Bound())) }

// boundHopsLocked takes the shedder's bound over for hops, unless nothing starts
// because somebody wants it so, or each is asked about. What is delayed, behind
// a key that pauses, or parked here is not in the queue that the bound is for.
func (s *Stage) boundHopsLocked() {
	m := &s.mu
	var slack int64
	places := 0
	if bound := min(s.shed.Bound(), mostBound); bound > 0 && s.runnableLocked() && !m.cfg.ShedInside && !s.door.unbounded.Load() {
		if s.door.forks.Load() {
			bound += min(bound, s.asideOfAllLocked()) // room for those that go to other branches
		}
		if s.waitsForKeysLocked() {
			bound *= 2 // room for those of other keys
		}
		owed, _ := s.shortfallLocked()
		bound += owed
		if room := s.sharingRoomLocked(2); room > 0 { // a claim of the stage before holds places here, too
			bound += s.roomBeyondBound(product(room, s.workersOfAllLocked()))
		}
		capacity := m.cfg.Capacity
		if s.whole != nil { // the siblings' work is within the bound, too
			capacity = s.capacityNow()
			bound = s.boundOfPart(bound) + s.turnRoomLocked()
		}
		places = bound + m.delayed + m.keyed.paused() + max(0, m.parked)
		if m.desk != nil {
			places += m.executed + s.outLocked() // these hold their places, and do not wait
		}
		slack = int64(max(0, capacity-places))
	}
	if s.whole != nil {
		storeChanged(&s.hopPlaces, min(places, maxCapacity))
	}
	slack = max(slack, s.beyond.Load())
	old := s.slack.Load() // others only read it, and often
	if slack == old {
		return
	}
	s.slack.Store(slack)
	if slack < old {
		s.feedArrivalsLocked()
		s.tellRoomLocked()
	}
}

// passesParkedLocked says whether a publish may take a place although hops are parked. These wait
// at the shedder's bound, and not for the places beyond it, which are for those that it lets in
// all the same: a high class, a free key. But that must not keep the hops out until they time out,
// nor fill a ring that has stood still: half of those places are left for it to move by.
func (s *Stage) passesParkedLocked() bool {
	m := &s.mu
	if m.desk != nil || s.slack.Load() <= 0 || s.hopRoom() > 0 {
		return false
	}
	if m.round.ring != nil && 2*s.free.Load() <= s.slack.Load() {
		return false
	}
	return time.Duration(s.bus.clock.Coarse()-m.arrivals.Front().env.entered) < m.cfg.HopTimeout/2
}

// passParkedLocked is passesParkedLocked for a publish that is about to take the place.
func (s *Stage) passParkedLocked() bool {
	passes := s.passesParkedLocked()
	if m := &s.mu; passes && m.classes != nil && int64(m.passers) < s.slack.Load() {
		m.passers++
		if s.whole != nil { // parts that fill at the same time each take what the others seem to leave of the bound
			m.passers = max(m.passers, int32(min(1-s.hopRoom(), s.slack.Load())))
		}
	}
	return passes
}

// paysForPassersLocked says whether n places that come back make up for such publishes, instead of going to the
// hop above the bound. Else each would let another hop in, and the queue would grow by every such publish until
// it is full, and has no place for a high class.
func (s *Stage) paysForPassersLocked(n int) bool {
	m := &s.mu
	if n > int(m.passers) || s.hopRoom()+int64(n) > 0 {
		m.passers = 0
		return false
	}
	if m.arrivals.Len() == 0 || !s.passesParkedLocked() { // later then: no hop is to time out for it
		return false
	}
	m.passers -= int32(n)
	return true
}

// pace is the service time of late, for the shedders on the way of a stage that has none. They may
// refuse all work because of it, so it is believed only while services bear it out.
type pace struct {
	mean  time.Duration
	borne int64 // bus clock, when one did last
}

// paceSpan is over how many claims the mean moves.
const paceSpan = 16

func (p *pace) stale(now int64) bool {
	return time.Duration(now-p.borne) > drain.StaleAfter || p.belied(now)
}

// belied says that many services of that mean would have ended since one bore it out.
func (p *pace) belied(now int64) bool { return time.Duration(now-p.borne)/drain.StaleMeans > p.mean }

// add takes a service time in. While work is queued more of them follow, and seconds raise no doubt:
// where calls take minutes, each that is quicker than the mean would become the mean.
func (p *pace) add(per time.Duration, now int64, queued bool) {
	quicker := float64(per) < drain.BearsOut*float64(p.mean)
	if p.mean < paceSpan || (quicker && (p.belied(now) || !queued && p.stale(now))) {
		p.mean, quicker = per, false
	}
	p.mean += min((per-p.mean)/paceSpan, p.mean) // a call that has hung doubles it at most
	if !quicker {
		p.borne = now
	}
}

// notePaceLocked takes a service time into the stage's pace.
func (s *Stage) notePaceLocked(per time.Duration, now int64) {
	s.mu.pace.add(per, now, s.queuedLocked() > 0)
	if s.mu.pace.mean >= watchAfter && s.bus.permits.wanted() {
		s.noteShortfallLocked(now)
	}
	if s.shed != nil && s.bus.cfg.Journal != nil {
		// Not the pace itself: where a slow journal lets little through, that begins anew with each quick call.
		mean := cmp.Or(time.Duration(s.door.pace.Load()), per)
		s.door.pace.Store(int64(mean + min((per-mean)/paceSpan, s.mu.pace.mean)))
	}
	if slow := s.mu.pace.mean >= slowHandler; slow != s.slowOnAverage.Load() { // publishers read its line
		s.slowOnAverage.Store(slow)
	}
	if singly := s.mu.pace.mean >= slowHandler || s.besideSlowLocked(); singly != s.dealtSingly.Load() {
		s.dealtSingly.Store(singly)
	}
}

// stuckAfter is how long a handler has had its key at least when that is taken for stuck.
const stuckAfter = time.Second

// behindStuckLocked takes what waits behind stuck handlers out of the queue's length, and
// returns how many do behind key: they are in the way of no other.
func (s *Stage) behindStuckLocked(key string, now int64) int {
	k := s.mu.keyed
	if k == nil || k.serial || k.n == 0 {
		return 0
	}
	s.findStuckLocked(now)
	if side := k.slotOf(key).held[key]; side != nil && side.stuck && side.delayed {
		return side.Len()
	}
	return 0
}

// stuckLimitLocked is how long a handler of s may have its key before that is taken for stuck.
func (s *Stage) stuckLimitLocked() int64 {
	return int64(max(stuckAfter, drain.StaleMeans*s.mu.pace.mean))
}

// findStuckLocked pauses the lines of the keys that are stuck, if all that waits does so for its key.
func (s *Stage) findStuckLocked(now int64) {
	m, k, limit := &s.mu, s.mu.keyed, s.stuckLimitLocked()
	if !k.onlyFollowers() || now-k.began <= limit {
		return
	}
	k.began = now
	for _, ex := range m.execs {
		switch {
		case !ex.working:
		case ex.holding && now-ex.start > limit:
			s.stickLocked(ex.slot.held[ex.key], now-ex.start)
		default:
			k.began = min(k.began, ex.start)
		}
	}
	for i := 0; k.guests > 0 && i < len(k.sides); i++ { // calls that began before the stage moved
		switch side := k.sides[i]; {
		case side.guest == nil:
		case now-side.guest.start > limit:
			s.stickLocked(side, now-side.guest.start)
		default:
			k.began = min(k.began, side.guest.start)
		}
	}
	if m.pull != nil && m.pace.borne != 0 { // some consumers settle all that they have every few seconds
		s.findStuckLeasesLocked(now, limit)
	}
}

// findStuckLeasesLocked does the same for the keys that consumers hold.
func (s *Stage) findStuckLeasesLocked(now, limit int64) {
	k := s.mu.keyed
	for _, l := range s.mu.pull.out {
		switch {
		case l.slot == nil:
		case now-l.start > limit:
			s.stickLocked(l.slot.held[l.key], now-l.start)
		default:
			k.began = min(k.began, l.start)
		}
	}
	// There may be so many that another one is due at each publish: the next look is put off.
	k.began = max(k.began, now-limit+limit/stuckLooks-1)
}

// stickLocked pauses the line behind a call that has taken so long. side may be nil.
func (s *Stage) stickLocked(side *followers, took int64) {
	if side != nil && !side.delayed {
		s.allowPausedRoomLocked(time.Duration(took))
		s.mu.keyed.stick(side)
	}
	s.noteLoadLocked()
}

// freeForLocked is how many handlers could start an envelope with that key at once, although
// others wait: these do for their own keys, or on other shards.
func (s *Stage) freeForLocked(key string, l *shedder.Load) int {
	m, k := &s.mu, s.mu.keyed
	if (m.pull != nil && k == nil) || m.lined || m.parked > 0 || l.Held || (k != nil && k.has(key)) || m.locks.busy(key) {
		return 0
	}
	free := min(l.Concurrency-l.Busy, s.idleLocked())
	if k != nil && free > 0 && k.slotOf(key).q.Len() > 0 { // all that came just before may want a handler each
		return s.lessWantedLocked(free + k.ready.n - k.inSlots())
	}
	if s.startableLocked() == 0 && m.executed == 0 {
		return free
	}
	return s.lessWantedLocked(free)
}

// idleLocked is how many of the handlers that s may use have nothing of it, or how many consumers
// have nothing and will find nothing in the other parts.
func (s *Stage) idleLocked() int {
	if s.mu.pull != nil {
		return s.workersLocked() - s.outstandingLocked() - s.ofSiblingsLocked(seldomFreeKeys)
	}
	return s.mu.cfg.Concurrency - s.mu.executed
}

// freeKeysLocked is about how many envelopes of an ordered stage wait for a worker, and not for their key.
func (s *Stage) freeKeysLocked() int {
	if k := s.mu.keyed; k != nil {
		return k.ready.n + s.mu.due.Len()
	}
	return 0
}

// waitsForKeysLocked says that a handler is free, and all that waits does so for its key.
func (s *Stage) waitsForKeysLocked() bool {
	m := &s.mu
	return m.keyed != nil && !m.keyed.serial && m.keyed.n > 0 && s.lessWantedLocked(s.idleLocked()) > 0
}

// lessWantedLocked is what is left of so many free handlers when those have one whose keys are free.
func (s *Stage) lessWantedLocked(free int) int {
	switch m := &s.mu; {
	case m.due.Len()+s.heldLocked() > 0:
	case m.keyed != nil && !m.keyed.stuck:
		return free - m.keyed.ready.n
	case m.locks != nil && !m.locks.anyReady():
		return free - m.classes.n
	}
	return 0
}

// placeInSlotLocked is Request.Place where quick handlers claim whole slots, each of which is then the queue of
// one. It is 0 for a short one that has to wait for a handler as well, or which a backlog of so many in the stages before may fill.
func (s *Stage) placeInSlotLocked(key string, l *shedder.Load, before int) int {
	m, k := &s.mu, s.mu.keyed
	if k == nil || len(k.slots) == 1 || key == "" || m.batch <= 1 || m.pull != nil {
		return 0
	}
	slot := k.slotOf(key)
	if len(slot.held) > 0 || (m.sharesWait() && !s.slotsSufficeLocked(slot, deepSlots)) { // its keys are told apart, or may be
		return 0
	}
	n := slot.q.Len() + s.unstartedOfLocked(slot)
	long := product(n, l.Concurrency) >= l.Waiting
	if long || (before < mostBatch && s.lessWantedLocked(min(l.Concurrency-l.Busy, s.idleLocked())) > 0) {
		return 1 + n
	}
	return 0
}

// unstartedOfLocked is how many wait in the claim that owns slot.
func (s *Stage) unstartedOfLocked(slot *keySlot) int {
	for i := 0; slot.busy && i < len(s.mu.execs); i++ {
		if ex := s.mu.execs[i]; ex.owns(slot) && !ex.single {
			w := ex.claim.Load()
			return claimLim(w) - claimCur(w)
		}
	}
	return 0
}

func (s *Stage) followersLocked(r *shedder.Request) int {
	return s.mu.keyed.lineOf(r.Key) + s.mu.locks.followersOf(r.Key, r.Class)
}

// describeKeyLocked says what waits for the key of r, stuck of which are not in its Load.
func (s *Stage) describeKeyLocked(r *shedder.Request, stuck int) {
	r.Behind = s.followersLocked(r)
	r.Full = r.Later && r.Behind > 0 && s.crowded()
	if r.Behind == 0 {
		return
	}
	r.Paused, r.Stuck = s.mu.keyed.pauses(r.Key), stuck > 0
	aside := s.takenOfAllLocked() - r.Waiting - stuck
	if d := s.mu.desk; d != nil {
		if !r.Paused { // other lines have no room beyond the window
			return
		}
		aside -= r.Busy + d.ledger.Unspent() // these have places too
		if window := cmp.Or(s.whole, s).info.Load().Credit.Window; window > 0 {
			r.Capacity = min(r.Capacity, window)
		}
	}
	r.Aside = max(0, aside)
}

// shedsNow says that work is being refused, so that a short queue is no sign of enough executors.
func (s *Stage) shedsNow() bool {
	if s.shed == nil {
		return false
	}
	at := s.door.shedAt.Load()
	return at != 0 && s.bus.clock.Coarse()-at < int64(watchAfter)
}
