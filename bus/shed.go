package bus

import (
	"sync"
	"time"

	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/shedder"
)

// askedStages is how many shedders on an itinerary are provided for; more take memory, and have no lots.
const askedStages = 16

// asking is one publish at the door: what the shedders of the stages that it
// is to visit were asked, in visiting order.
type asking struct {
	now       time.Duration
	transit   time.Duration // until it arrives at the stage that is asked next
	tail      time.Duration // how long it takes after that stage, if no later shedder counts that
	tails     bool          // that counts for this publish
	gathering time.Duration // behind what is Gathered, which is in no wait that was predicted
	doubt     float64       // variance of the waits in transit that were guessed, in ns²
	turn      turnAhead
	before    int    // how much is in the stages until there
	inFront   int    // of that: neither delayed nor of a lower class
	postponed int    // what is published for later there, and not in before
	delayed   bool   // so is this publish
	later     bool   // it does not arrive now: a delayed publish, or not the first stage
	dueAt     *Stage // the first stage of a delayed publish, to which no hop brings it
	at        *Stage // whose shedder is being asked: at its door, but not in asked yet
	asked     []question
	n         int
	extension extension       // that it is taken to make after the stage that was asked last
	guessed   int             // stages of extensions that it has visited
	beyond    map[*door]int32 // how often each is in asked after the first askedStages
	late      bool            // a stage before waits for the loop of its shard, which no forecast knows
	on        wayOn           // after the stage that is asked
	obstructs *door           // of the next stage, see Request.Obstructs
	inOrder   *door           // likewise, see forksInOrderLocked
	inside    bool            // the work was accepted before: fairness by sender is over
	hop       bool            // and it comes from another stage
	nested    bool            // see Bus.nested
	pushOut   int             // take the place of the newest below this class; -1 is no
	noted     bool            // changes of the first stage's load are, since before it was asked; see standing
	waiting   int             // at the stage that was asked last, or notAlike
	instead   shedder.Verdict // with pushOut: the refusal if that fails
}

type question struct {
	stage *Stage
	req   shedder.Request
	aside bool // it is not at the door any more
}

func newAskings() *sync.Pool {
	return &sync.Pool{New: func() any { return &asking{asked: make([]question, askedStages)} }}
}

// ask asks the shedders of the stages that e is to visit whether it is let in:
// the worst answer counts, and each hears how long the stages before it take,
// so that a bottleneck at the third stage sheds at the first. A nil asking
// admits without any account. The caller ends it with settle.
//
// hot: 0 allocs
func (s *Stage) ask(e *Envelope, par *parent, nested bool) (*asking, error) {
	if s.shed == nil && e.Slip.route == nil && s.mu.topic == nil {
		return nil, nil //nolint:nilnil // nobody to ask is the common case
	}
	a, _ := s.bus.askings.Get().(*asking)
	a.begin(s)
	a.nested = nested
	a.noted = s.shed != nil && s.door.standing.state.Load() != standsNot
	delayed := par != nil && par.later != nil
	if delayed {
		a.transit, a.later, a.delayed = max(0, time.Duration(par.later.when)-a.now), true, true
		a.dueAt = s
	}
	answered := false
	defer func() {
		if !answered { // a policy has called runtime.Goexit
			a.settle(s.bus, false)
		}
	}()
	slip := e.Slip
	for st := s; st != nil; a.later = true {
		a.lookAhead(st, e, slip, delayed)
		if v, at := a.visit(st, e, slip.Len() > 0); at != nil {
			answered = true
			err := s.refuseShed(&v, at)
			if at == s && !a.later {
				s.letStand(a, e, err)
			} else if delayed {
				err = s.refusalForLater(err, e, par.later.when)
			}
			a.settle(s.bus, false)
			return nil, err
		}
		if slip.Len() == 0 {
			break
		}
		st, slip = st.partAsked(slip.resolve(s.bus), e), slip.rest()
	}
	answered = true
	return a, nil
}

func (a *asking) begin(s *Stage) {
	if s.slow.Load() || s.idle.Load() {
		a.now = time.Duration(s.bus.clock.Tick())
	} else { // by the coarse clock, which moves once a claim, all work would seem to come in lumps
		a.now = time.Duration(s.bus.clock.Touch())
	}
	a.reset()
}

// reset forgets the way of the publish before.
func (a *asking) reset() {
	a.transit, a.before, a.later, a.late, a.n, a.pushOut = 0, 0, false, false, 0, -1
	a.on, a.inside, a.hop, a.tail, a.gathering, a.guessed, a.inFront = wayOn{}, false, false, 0, 0, 0, 0
	a.turn, a.doubt, a.tails, a.nested, a.postponed, a.delayed = turnAhead{}, 0, false, false, 0, false
	a.obstructs, a.inOrder, a.dueAt = nil, nil, nil
}

// lookAhead notes what the shedders of st have to know of slip, e's way after it. The queues
// there say nothing about a publish that is delayed.
func (a *asking) lookAhead(st *Stage, e *Envelope, slip Slip, delayed bool) {
	a.on, a.tail = slip.wayOn(st.bus), 0
	if a.tails = e.deadline != 0 && !delayed; a.tails && (st.shed != nil || st.mu.topic != nil) {
		a.tail = st.tailAfter(e, extension{slip, slip.Len()}, a.now)
	}
}

// visit asks st, or the subscribers that it waits for, and adds the time that
// the work spends there. at is the stage that refuses, or nil.
func (a *asking) visit(st *Stage, e *Envelope, goesOn bool) (v shedder.Verdict, at *Stage) {
	if st.mu.topic != nil {
		return a.visitSubscribers(st, e, goesOn)
	}
	if st.shed == nil {
		if goesOn {
			a.guess(st, e)
		}
		return v, nil
	}
	own := int32(0) // an itinerary that comes back is not in its own way
	if a.n >= askedStages {
		own = a.extend(st.door)
	}
	for i := range a.asked[:min(a.n, askedStages)] {
		if a.asked[i].stage.door == st.door {
			own++
		}
	}
	if !a.later && !a.inside {
		st.letParkedIn()
	}
	q := &a.asked[a.n]
	st.describeLoad(a, e, own, &q.req)
	a.at = st
	v = st.shed.Decide(&q.req)
	a.at, q.req.Full = nil, false // for an Undo that is up to noteRefusal
	if v.Action == shedder.Refuse || (faults.On(faults.ShedSticks) && st.refused[reason.Shed].Load()+st.refused[reason.ShedDeadline].Load() > 0) {
		st.door.asking.Add(-1)
		return v, st
	}
	if v.Action == shedder.PushOut {
		a.pushOut, a.instead = q.req.Class, v
	}
	q.stage = st
	a.n++
	a.pass(v.Wait)
	a.pass(v.Service)
	if a.extension.n > 0 && !a.inside {
		return a.follow(st, a.extension, e)
	}
	return v, nil
}

// extend makes room for a question at d, one of a long way, and returns how many such there were before.
func (a *asking) extend(d *door) int32 {
	if a.n == len(a.asked) {
		a.asked = append(a.asked, question{})
	}
	if a.beyond == nil {
		a.beyond = map[*door]int32{}
	}
	if a.n == askedStages {
		clear(a.beyond) // of an earlier publish
	}
	a.beyond[d]++
	return a.beyond[d] - 1
}

// pass adds a time on the way, whatever a policy makes of it.
func (a *asking) pass(d time.Duration) {
	a.transit = min(a.transit+min(max(0, d), maxDuration), maxDuration)
}

// stepAside leaves the doors of the later stages: the publish waits for room in
// the first one, nobody knows for how long.
func (a *asking) stepAside() {
	if a == nil {
		return
	}
	for i := range a.asked[:a.n] {
		if q := &a.asked[i]; q.req.Later && !q.aside {
			q.aside = true
			q.stage.door.asking.Add(-1)
		}
	}
}

// noteRefusal tells the first stage's shedder if its queue has refused the publish, and those of later stages that are full, too.
func (a *asking) noteRefusal(err error) {
	r, ok := err.(*RejectedError) //nolint:errorlint // the bus's own, never wrapped
	if !ok || a == nil || (r.Reason != reason.Full && r.Reason != reason.NoCredit && r.Reason != reason.Newest) {
		return
	}
	for i := range a.asked[:a.n] {
		q := &a.asked[i]
		q.req.Full = !q.req.Later || q.isFull()
	}
}

// settle ends the asking: admitted or not.
func (a *asking) settle(b *Bus, admitted bool) {
	if a == nil {
		return
	}
	if a.at != nil {
		a.at.door.asking.Add(-1)
		a.at = nil
	}
	if !admitted {
		undo(a.asked[:a.n])
		b.askings.Put(a)
		return
	}
	for i := range a.asked[:a.n] {
		q := &a.asked[i]
		switch {
		case q.aside:
			q.stage.door.coming.add(time.Duration(b.clock.Tick()), q.req.Transit)
		case q.req.Later:
			q.stage.door.coming.add(q.req.Now, q.req.Transit)
		}
		q.leave()
	}
	b.askings.Put(a)
}

// undo takes admissions back, all of them also if a policy calls runtime.Goexit.
func undo(qs []question) {
	defer func() {
		if len(qs) > 0 {
			qs[0].leave()
			undo(qs[1:])
		}
	}()
	for ; len(qs) > 0; qs = qs[1:] {
		qs[0].stage.shed.Undo(&qs[0].req)
		qs[0].leave()
	}
}

// leave takes q from its door, and forgets it.
func (q *question) leave() {
	if !q.aside {
		q.stage.door.asking.Add(-1)
	}
	*q = question{}
}

// describeLoad fills in what s's shedder is asked. e is at the door own times
// already.
func (s *Stage) describeLoad(a *asking, e *Envelope, own int32, r *shedder.Request) {
	m, key := &s.mu, a.keyOf(e)
	s.mu.Lock()
	behind := s.behindStuckLocked(key, int64(a.now))
	*r = shedder.Request{Now: a.now, Transit: a.transit, Later: a.later, Again: own > 0, Hop: a.hop, Key: key, Load: s.loadLocked()}
	r.Provisional = a.provisionalLocked(s, r)
	if a.waiting = notAlike; a.noted && !a.later {
		a.waiting = s.waitingForAnyLocked(&r.Load)
	}
	if m.classes != nil {
		m.classes.describe(s, r, e)
	}
	if a.followsKeyLocked(s, e, r, behind) {
		s.describeKeyLocked(r, behind)
	}
	if r.Place = s.placeLocked(r); r.Place == 0 { // else only those in its own queue count
		r.Ahead -= s.belowInSiblings(r.Class)
	}
	r.Obstructs = s.obstructsLocked(a, r)
	a.obstructs, a.inOrder = nil, s.forksInOrderLocked(a)
	if r.Waiting > 0 {
		s.weighBranchesLocked(&r.Load, r.Class, a.on)
		a.obstructs = s.obstructedLocked(a, r)
		r.Starting = s.startingOfAllLocked()
		s.describeGatheredLocked(e, r)
		r.Place = max(r.Place, s.placeInSlotLocked(key, &r.Load, a.before))
	}
	free := 0
	if r.Waiting > 0 && (!a.later || !s.crowded()) { // hops that are parked may have got other keys on their way
		free = s.freeForLocked(key, &r.Load)
	}
	if free > 0 {
		a.waiting = notAlike // it is refused for those at the door with it
	}
	fit, sharing := a.allowForTurnsLocked(s, e, r), s.doorRoomLocked(r)
	delayed := s.delayedOfAllLocked()
	retries := max(0, delayed-s.postponedOfAll())
	before, postponed, late := max(0, a.before-fit)+retries, a.postponed+delayed-retries, a.late
	a.leaveLocked(s, e, &r.Load)
	a.before -= r.Gathered / gatheredSpare
	var unasked extension
	a.extension, unasked = m.extensions.next(a.tails)
	s.mu.Unlock()
	r.Inbound = s.inbound(a, r.Waiting, before, postponed, late)
	others := int(s.door.asking.Add(1) - 1 - own) // at the door together: each counts for the next
	r.Passes = others < free
	r.Waiting += others + behind
	r.Ahead += others + behind
	if e.deadline != 0 {
		needed := a.tail + s.tailAfter(e, unasked, a.now) + a.gathering + margin(waitDeviations, a.doubt)
		r.Deadline = max(1, time.Duration(e.deadline-s.bus.epoch)-needed) // 0 would be none
	}
	a.allowForJournal(s, r, others)
	a.gatherAtDoor(r, sharing, others)
	if s.load.below != nil {
		s.addEvictableOfSiblings(r)
	}
	if e.Meta != nil && !a.inside {
		r.Sender = e.Meta.Sender
	}
}

// provisionalLocked says whether s will be asked again about r, when a hop brings it.
func (a *asking) provisionalLocked(s *Stage, r *shedder.Request) bool {
	return s.mu.cfg.ShedInside && r.Later && (s != a.dueAt || r.Again)
}

// followsKeyLocked says whether what waits for the key of e matters. A retry comes before that. And while all workers
// are busy it changes no answer but for a deadline, the last places or a key that pauses, and would keep a flood from the short way.
func (a *asking) followsKeyLocked(s *Stage, e *Envelope, r *shedder.Request, stuck int) bool {
	if a.inside && !a.hop {
		return false
	}
	left := r.Capacity - r.Waiting
	return e.deadline != 0 || r.Busy < r.Concurrency || stuck > 0 || s.mu.keyed.pauses(r.Key) ||
		(r.Waiting >= left && s.followersLocked(r) >= left)
}

// keyOf is the key that e has in the stage that is asked, as far as that is known.
func (a *asking) keyOf(e *Envelope) string {
	if a.hop {
		return e.nextKey()
	}
	return e.Key
}

// loadLocked is what the stage has in hand.
func (s *Stage) loadLocked() shedder.Load {
	m := &s.mu
	if m.ready.n > 0 && s.sortsLanes() {
		s.sortLanesLocked() // what is on its way in waits as well
	}
	l := shedder.Load{
		Waiting: s.startableLocked(), Busy: m.executed, Concurrency: s.workersLocked(),
		Capacity: m.cfg.Capacity, Held: !s.runnableLocked(),
	}
	if s.whole != nil {
		s.addSiblings(&l)
	}
	if m.pull != nil {
		l.Busy, l.Concurrency = s.outstandingLocked(), s.workersLocked()
	}
	l.Ahead = l.Waiting
	return l
}

// workersOfAllLocked is workersLocked of the whole stage.
func (s *Stage) workersOfAllLocked() int {
	if s.whole == nil || s.mu.pull != nil {
		return s.workersLocked()
	}
	return s.bus.handlersAtMost(s.whole.info.Load().mostInFlight())
}

// workersLocked is how many envelopes handlers or consumers can have at once.
func (s *Stage) workersLocked() int {
	if s.mu.pull != nil {
		return max(1, min(int(s.consumers().n.Load()), s.mu.cfg.mostInFlight()))
	}
	return s.bus.handlersAtMost(s.mu.cfg.mostInFlight())
}

// handlersAtMost is how many of n handlers the bus lets run at once.
func (b *Bus) handlersAtMost(n int) int {
	if limit := b.maxHandlers(); limit > 0 {
		return min(n, limit)
	}
	return n
}

// startableLocked is how many envelopes wait for nothing but an executor.
func (s *Stage) startableLocked() int {
	n := s.queuedLocked() + s.mu.due.Len() + s.heldLocked() - s.mu.keyed.paused()
	if s.mu.claimed == 0 {
		return n
	}
	for _, ex := range s.mu.execs {
		if ex.working && !ex.single {
			w := ex.claim.Load()
			n += claimLim(w) - claimCur(w)
		}
	}
	return n
}

// describe adds what the classes know of e's place.
func (l *lanes) describe(s *Stage, r *shedder.Request, e *Envelope) {
	c := l.classOf(e)
	r.Class, r.Classes, r.Share = c, len(l.classes), float64(l.classes[c].MinShare)/wholeOne
	r.Ahead = r.Waiting
	for i := c + 1; i < len(l.q); i++ {
		n := l.q[i].Len() + s.heldOfLocked(i)
		r.Ahead -= n
		if n > 0 && !r.Later && !s.shed.Exempts(i) {
			r.Evictable += s.freshOfLocked(i, n)
		}
	}
}

// shedInside asks the stage's own shedder about work under way and returns why
// it refuses, or None. onward is e's way after s. Without hop it is a retry.
func (s *Stage) shedInside(e *Envelope, onward Slip, hop bool) reason.Reason {
	if s.shed == nil {
		return reason.None
	}
	a, _ := s.bus.askings.Get().(*asking)
	a.begin(s)
	admitted := false
	defer func() { a.settle(s.bus, admitted) }() // also if the policy calls runtime.Goexit
	a.on = onward.wayOn(s.bus)
	a.inside, a.hop = true, hop
	v, at := a.visit(s, e, false)
	admitted = at == nil && (a.pushOut < 0 || !hop || s.pushOut(a.pushOut)) // a retry has its place, and may never come
	if admitted {
		return reason.None
	}
	return shedReason(&v)
}

// wouldRetry says whether a failure of e that asks for kind leads to a retry, as
// far as the number of attempts goes: else its shedder is not asked.
func (s *Stage) wouldRetry(e *Envelope, kind outcomeKind) bool {
	if kind != outNack {
		return kind == outRetry
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return int(e.failures)+1 < s.mu.cfg.Retry.MaxAttempts
}

// pushOut ends the newest envelope of the lowest class below class that has
// only come to wait here: first stage, first attempt, not started. It reports
// whether work of class may come in: there was one, whose place is free now, or the
// class is exempt from shedding.
func (s *Stage) pushOut(class int) bool {
	return s.pushOutHere(class) || s.pushOutOfSiblings(class) || s.shed.Exempts(class)
}

func (s *Stage) pushOutHere(class int) bool {
	var victim Envelope
	s.mu.Lock()
	s.sortLanesLocked()
	ok := s.mu.classes.removeNewest(s, class, &victim)
	if ok {
		s.endLocked(&victim, Dropped, reason.PushedOut)
		s.releaseAsideLocked(1)
	}
	s.unlockAndStart()
	if ok {
		s.dropped(&victim, reason.PushedOut)
	}
	return ok
}

// doomed says whether e, which starts at now, cannot meet its deadline any
// more. The first few calls behind an overloaded journal do not tell: what they published has waited
// there behind all that was let in meanwhile, and what is dropped would teach nothing better.
func (s *Stage) doomed(e *Envelope, now int64) bool {
	return s.shed.Doomed(time.Duration(now), time.Duration(e.deadline-s.bus.epoch)) &&
		(s.shed.Bound() > 0 || !s.bus.accepting.queue.overloaded()) && !s.exempts(e)
}

// exempts says whether the class of e is never shed. No lock is held.
func (s *Stage) exempts(e *Envelope) bool {
	if s.mu.classes == nil { // immutable once registered
		return s.shed.Exempts(0)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.shed.Exempts(s.mu.classes.classOf(e))
}

// refuseShed counts and returns a refusal of the shedder of at, a stage on the
// itinerary.
func (s *Stage) refuseShed(v *shedder.Verdict, at *Stage) *RejectedError {
	why := shedReason(v)
	s.refused[why].Add(1)
	// One shared error for each stage that refuses: those of two stages that
	// share a cell take turns.
	snap := &s.shedSnaps[at.index%len(s.shedSnaps)]
	now := s.bus.clock.Coarse()
	at.door.noteShed(now)
	e := snap.err.Load()
	if e != nil && e.Reason == why && e.Rule == v.Rule && e.At == at.name && now-snap.at.Load() < snapshotAge {
		return e
	}
	s.bus.accepting.probe.wanted.Store(true) // here it costs a flood nothing
	e = s.describe(why)
	e.At, e.Rule, e.Limit, e.Value, e.RetryAfter = at.name, v.Rule, v.Limit, v.Value, v.RetryAfter
	e.remedy = at.shedRemedy(v)
	snap.at.Store(now)
	snap.err.Store(e)
	return e
}

// shedReason is why v refuses; a policy may leave that open.
func shedReason(v *shedder.Verdict) reason.Reason {
	if v.Reason == reason.None || int(v.Reason) >= reason.Count {
		return reason.Shed
	}
	return v.Reason
}

// Shedder returns the stage's shedder, or nil. If its Tune or Kill lifts the bound at which hops are parked,
// they enter when the stage next gets or finishes work, and at the latest when their HopTimeout is over.
func (s *Stage) Shedder() *shedder.Shedder { return s.shed }

// ShedderState returns the measurements of the stage's shedder and why it refuses work, or the
// zero State if the stage has no shedder.
func (s *Stage) ShedderState() shedder.State {
	if s.shed == nil {
		return shedder.State{}
	}
	return s.shed.State(time.Duration(s.bus.clock.Now()))
}

// Shedding says whether the stages may shed; see [Bus.SetShedding].
func (b *Bus) Shedding() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return !b.mu.shedOff
}

// SetShedding turns all shedding of the bus off or back on, for existing and future stages. The
// shedders keep learning while it is off. If another call changes the setting while the State
// hook runs, the hook is called again, so its last call shows the current setting.
//
// A shedder that is on takes a backlog for overload. It may push out work of low classes and deny
// retries. Hops wait at its bound and may time out, or become dead letters at once with
// ShedInside. So let long queues drain before you turn it back on; [Bus.Pause] helps.
func (b *Bus) SetShedding(on bool) {
	b.mu.Lock()
	b.mu.shedOff = !on
	stages := b.stagesNow()
	for _, s := range stages {
		if s.shed != nil && !faults.On(faults.KillIgnored) {
			s.shed.Kill(!on)
		}
	}
	b.mu.Unlock()
	for _, s := range stages {
		if s.shed != nil { // hops may wait at a bound that is no more
			s.mu.Lock()
			s.unlockAndStart()
		}
	}
	for ; ; on = !on { // a later call may overtake a slow hook
		state := "shedding on"
		if !on {
			state = "shedding off"
		}
		if b.fireState(StateInfo{State: state}); b.Shedding() == on {
			return
		}
	}
}
