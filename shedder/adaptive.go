package shedder

import (
	"math"
	"math/bits"
	"time"

	"github.com/sedabus/seda/internal/drain"
	"github.com/sedabus/seda/reason"
)

// Adaptive is the default admission policy, and needs no configuration. It measures the stage's
// service time and throughput, and limits the queue accordingly. It predicts the wait of the
// next unit of work from the current queue, instead of learning it from past waits. So there is
// no interval during which a flash crowd gets in, no baseline that drifts, and no state that
// outlasts the overload.
//
// The bound on the queue:
//
//   - In standing (sustained) overload, the queue may hold as much as can be done in the target
//     time, which is [AdaptiveConfig.TargetFactor] mean service times, and at least
//     [AdaptiveConfig.FloorJobs].
//   - A burst may use a much longer queue. Refusals use up this burst budget while demand
//     exceeds capacity by more than chance explains; idle workers restore it.
//   - If the arrivals of an overload pause again and again, so that workers idle, the queue may
//     hold enough to bridge such a gap. That applies to gaps of up to seven service times or
//     five times [AdaptiveConfig.MinTarget], whichever is more, within a quarter of
//     [AdaptiveConfig.Budget]. It ends when work in these places would miss its deadline.
//   - If most callers leave during service after having waited (see [Promise.Done]), the queue
//     is cut to half a round of the workers until most callers stay ([RuleDeserted]). Adaptive
//     learns of this when it is used alone or in a [Chain], but not inside another policy. If
//     their work is completed anyway ([Done.Patience]), the queue is cut to about half the time
//     that they stay.
//   - A hop that was admitted at the door of its itinerary is counted once, and has more than
//     twice the room when it arrives, so that the excess is refused at the door.
//
// Deadlines:
//
//   - Work that is predicted to miss its deadline is refused. But if no service has confirmed
//     the prediction for 16 service times, or for both 10 s and four times what the deadline
//     allows, a free worker tries one unit. A completely idle stage does so after 16 of its
//     usual service times. If that unit finishes in time, as after an outage, the service time
//     is learnt again.
//   - Work whose deadline is too short for the mean service time may be of a cheaper kind. A
//     free worker takes it if the fastest recent service would be in time. If it has to wait,
//     it is judged by how long such work has taken ([Done.Urgent]). While neither is known, one
//     unit is tried every 16 service times ([RuleTrial]).
//   - If three in four units are late because of their service time alone, the workers may be
//     contending for something, such as a connection pool. Work with a deadline is then
//     admitted only while so little is in progress that nearly all of it is in time
//     ([RuleCongested]). Low classes and senders above their share get the least. This ends
//     with the overload, or if it does not help.
//
// Classes and senders:
//
//   - Until the bound is reached there is room for every class. After that, low classes are
//     refused first, and may be pushed out. A backlog of them that cannot be pushed out does not
//     keep a higher class out, but see [Guards].Exempt.
//   - If the queue is full before the bound is reached, and so refuses work itself in an
//     overload, classes and senders are told apart below the length at which it was full.
//   - While work is being refused, the senders of a class get equal shares of the work done for
//     that class, and none gets more than it asks for.
//
// Work that only one worker can serve:
//
//   - If each worker has its own queue ([Request.Place]), the wait is predicted from that
//     queue. It may hold its share of the bound, or enough to keep its worker busy 95 % of the
//     time.
//   - While workers are idle, the line for one key ([Request.Behind]) or one worker may be no
//     longer than the number of places left or a burst for a single worker, whichever is more.
//     For a key this also applies while all workers are busy. A line that has filled the queue
//     ([Request.Full]) is limited to half of what the queue held, but no less than three for
//     a key and [AdaptiveConfig.BurstJobs] for a worker, until it empties. The line of a
//     [Request.Key] that does not empty is brought down to such a burst. Budget and
//     [Guards.MaxTarget] apply to these lines too. None of this applies with only one worker.
//   - Once more than half of the places are [Request.Aside], a line that is [Request.Paused]
//     may be no longer than the places left, and its share of these falls to zero as the rest
//     are set aside. That applies with any number of workers, idle or not, measured or not.
//     A line that is [Request.Stuck] counts towards that half itself.
//
// A stage with a free worker and nothing waiting refuses work only because of a deadline, such
// a line, or [Request.Obstructs]. The same is true of a stage that has finished too little work
// to be measured, unless its callers leave. A stage that is held ([Load.Held]) refuses nothing:
// its queue enforces its own capacity.
//
// Failed work counts like any other, since it occupied a worker. Only the long-term service
// time is not learnt from calls that fail at once.
//
// An Adaptive is a [Policy], and is not safe for concurrent use.
type Adaptive struct {
	cfg        AdaptiveConfig
	deviations float64 // of cfg, but 0 for no margin: there that is the default
	k          constants

	now     time.Duration // of the latest call; follows a clock that jumps
	workers float64       // Load.Concurrency as last seen, at least 1
	load    Load

	service drain.Service
	leaving drain.Departures
	demand  demand
	habit   habit
	gaps    gaps
	spares  spares
	coming  announced
	ceiling ceiling
	lines   lines
	filled  filled
	doubt   doubt
	quick   quickest
	useful  useful
	hangs   float64       // calls that were taken for such of late
	spareAt time.Duration // when a request found an idle worker last
	emptyAt time.Duration // when one that looked late found all of them idle
	idles   float64       // how many such requests in an overload may yet be chance
	supply  float64       // drain, as the demand is compared with it
	drain   float64       // units a nanosecond; 0 until warm
	mean    float64       // service time in ns, or Guards.Baseline
	warm    bool
	ended   time.Duration // when work ended last, or could not because the stage was held
	frozen  bool          // mean is Guards.Baseline
	apart   bool          // workers have been seen to have queues of their own
	guarded bool          // a guard rail changed something, or desertion

	// what follows from them
	each      float64 // ns a unit, 1/drain
	span      float64 // ns of an epoch
	whole     float64 // units in an epoch
	perSpan   float64 // 1/span
	deviation float64 // of the service time, in ns
	variation float64 // its square in means
	sigma     float64 // its root: the deviation in means
	shape     float64 // of the floor, see idleShape, and the load and workers that it is of
	shapeOf   float64
	shapeFor  float64
	service0  time.Duration

	low, high float64 // bound on what waits: standing, and in a burst
	own       float64 // least bound on what waits for a worker with a queue of its own
	firm      float64 // bound in a burst that is overload for sure
	atOnce    float64 // least bound in a burst that comes while a worker has just been idle
	grace     float64 // ns that this is
	silence   float64 // ns without any end while all workers are busy that chance explains
	still     float64 // bound on what waits while it lasts for longer, at first
	alone     float64 // ns from which a time without any end is a lull
	stood     standstill
	lull      lull
	lot       float64 // units that end at once: the most of late
	excused   float64 // by how much that burst led what can be done
	trueLow   float64 // low without the guard rails
	cap       float64 // Guards.MaxTarget in units, or less for desertion; +Inf is none
	burst     float64 // X: the part of high-low that is left, 0 to 1

	ends    time.Duration // end of the interval under way
	least   int           // shortest queue seen in it
	refused bool          // something was refused in it
	choosy  bool          // classes or senders were told apart in it
	lateAt  time.Duration // when a sender was refused last for the sake of deadlines
	shedAt  time.Duration
	shed    bool // refused or pushed out of late

	epoch   uint32
	began   time.Duration // of the epoch
	could   counter       // what could have been done, up to counted
	counted time.Duration
	classes [classSlots]class
	fairs   [classSlots]fair // senders compete within their class
	fair    *fair            // of the request under way

	congestion congestion
	desertion  desertion
}

// NewAdaptive returns an Adaptive, or an error that names every field of c
// that is out of its bounds.
func NewAdaptive(c AdaptiveConfig) (*Adaptive, error) {
	if err := c.validate(); err != nil {
		return nil, err
	}
	a := &Adaptive{cfg: c.withDefaults(), k: sweptConstants(), burst: 1, workers: 1, cap: math.Inf(1), span: float64(time.Second), perSpan: 1e-9}
	a.deviations = max(a.cfg.Deviations, 0)
	return a, nil
}

// Tune replaces the configuration. What was measured is kept. After an error
// nothing has changed.
func (a *Adaptive) Tune(c AdaptiveConfig) error {
	if err := c.validate(); err != nil {
		return err
	}
	if c = c.withDefaults(); c.Senders != a.cfg.Senders {
		clear(a.fairs[:])
	}
	a.cfg, a.deviations = c, max(c.Deviations, 0)
	a.derive()
	return nil
}

// Config returns the configuration in force, with its defaults filled in.
func (a *Adaptive) Config() AdaptiveConfig { return a.cfg }

// Admit decides about one unit of work. Wait and Service of the verdict are
// filled in for every action; RetryAfter is the predicted wait rounded up to a
// power of two nanoseconds, so that few values exist and errors that carry it
// can be shared. It leaves out the places that bridge gaps in the arrivals.
//
// hot: 0 allocs
func (a *Adaptive) Admit(r *Request) (v Verdict) {
	if !a.plain(r, &v) {
		a.admit(r, &v)
	}
	return v
}

// admit decides about any request, into a verdict that is zero.
func (a *Adaptive) admit(r *Request, v *Verdict) {
	l := a.advance(r.Now, &r.Load)
	if a.guarded || r.Guards.measured() {
		a.guard(r.Guards)
	}
	if l.Held {
		a.demand.last = max(a.demand.last, a.now)
		a.ended = a.now // that nothing ends is no standstill
		v.Service = a.service0
		return
	}
	a.coming.take(r)
	a.fair = &a.fairs[slotOf(r)]
	c := a.ask(r, l)
	switch {
	case a.congestion.window > 0 && a.congested(r, l, c, v):
	case r.Obstructs:
		a.obstructs(r, l, v)
	case !a.warm:
		a.cold(r, v)
	default:
		a.judge(r, l, c, v)
	}
	if r.Deadline != 0 && v.Action != Refuse && a.probes(r, l) {
		a.doubt.tried, a.doubt.within = a.now, r.Deadline-a.now
		v.Service = 0 // or a later stage would refuse it for that
	}
	if v.Action != Refuse {
		a.admitted(r, c, v.Rule)
	}
}

// admitted notes that r, of class c, was let in by that rule.
func (a *Adaptive) admitted(r *Request, c *class, by Rule) {
	if r.Later {
		a.coming.add(r, by)
	}
	if c != nil && !a.coming.here {
		c.tokens = max(c.tokens-1, -a.mayOwe(c))
	}
}

// judge decides about work of class c, which is nil without classes.
func (a *Adaptive) judge(r *Request, l *Load, c *class, v *Verdict) {
	queue, ahead := a.inLine(r, l)
	idle := r.Passes || (l.Waiting == 0 && l.Busy < l.Concurrency)
	if r.Later {
		queue, ahead, idle = a.later(r, l)
	}
	v.Service = a.service0
	w := wait{ahead: ahead, of: a.low}
	switch {
	case idle:
	case r.Place > 0:
		w = a.ownWait(r, queue, ahead)
	default:
		w.mean, w.services = (ahead+1)*a.each, (ahead+1)/(a.workers*a.workers)
	}
	if r.Behind > 0 { // and one in service
		w.mean = max(w.mean, float64(r.Behind+1)*a.mean-float64(max(r.Transit, 0)))
		w.services = max(w.services, (ahead+1)/(a.workers*a.workers))
	}
	v.Wait = toDuration(w.mean)
	if r.Deadline != 0 && a.late(r, l, v, w) {
		a.lostToOthers(r, ahead)
		return
	}
	a.fair.tight = a.fair.on && a.nearlyLate(r, w)
	a.byLengths(r, l, c, v, queue, ahead, idle)
}

// byLengths is the rest of judge, for work that would be in time.
func (a *Adaptive) byLengths(r *Request, l *Load, c *class, v *Verdict, queue, ahead float64, idle bool) {
	if r.Full {
		a.foundFilled(r)
	}
	if a.cutsPausedLine(r, v) {
		return
	}
	if limit, long := a.longLine(r); long && !a.coming.here {
		a.refuse(v, RuleKey, limit, float64(max(lineOf(r), a.fillingLine(r))))
		return
	}
	if r.Place > 0 {
		queue, ahead = a.byOwnQueue(r, queue, ahead)
	}
	if (!idle || a.contested(r, l)) && !a.coming.fits(queue, a.bound(), a.cap) {
		a.decide(r, l, c, v, queue, ahead)
	}
}

// contested says that work for later has to stand up to other classes and senders although
// all that waits will be done by then: these may come by a shorter way meanwhile.
func (a *Adaptive) contested(r *Request, l *Load) bool {
	return r.Later && a.scarce() && l.Waiting > 0 && !r.Passes && (r.Classes > 1 || r.Sender != "")
}

// decide applies the fairness, the classes and the bound to work that has to
// wait.
func (a *Adaptive) decide(r *Request, l *Load, c *class, v *Verdict, queue, ahead float64) {
	bound := a.bound() + a.spareLater(r)
	if queue >= a.still {
		bound = a.room(r, queue, bound)
	}
	usual := min(bound, a.cap)
	bound = min(a.belowCeiling(bound), a.cap)
	room, own, served := bound, bound, false
	if c != nil {
		own, served = a.classBound(c, bound)
	}
	a.fair.latest = nil
	if r.Sender != "" && a.scarce() {
		var ok bool
		if room, ok = a.share(r, v, bound, queue, served); !ok {
			return
		}
		room += a.ceiling.leavesOut(r, l, room > bound, usual-bound)
	}
	if c == nil || queue < room && !a.shed { // there is room for every class
		own = room
	} else if own = a.leave(c, own+room-bound, ahead); ahead >= own {
		if !c.onShare(room > bound, a.turnTakes()) {
			a.classFull(r, l, c, v, own, ahead)
		}
		return
	}
	switch {
	case queue < room:
	case a.mayPushOut(r, l, c):
		a.pushOut(v, bound, queue)
	case queue < own, c.passesBacklog(r, served, queue-ahead >= room):
	default:
		a.turnAway(v, a.rule(queue), bound, queue)
	}
}

// passesBacklog says that r gets in although lower classes, which cannot be pushed out, make the queue too long:
// their hops may keep it so for ever. With filled they reach the bound by themselves. c may be nil.
func (c *class) passesBacklog(r *Request, served, filled bool) bool {
	return c != nil && (served || filled) && !r.Guards.exemptsBelow(r.Class)
}

// pushOut completes v to an admission in place of another.
func (a *Adaptive) pushOut(v *Verdict, limit, value float64) {
	a.shed, a.shedAt = true, a.now
	v.Action, v.Rule = PushOut, RuleBound
	v.Limit, v.Value = limit, value
}

// turnAway refuses what the fairness has let pass.
func (a *Adaptive) turnAway(v *Verdict, rule Rule, limit, value float64) {
	a.fair.undoLatest()
	a.refuse(v, rule, limit, value)
}

// rule says which rule a full bound stands for.
func (a *Adaptive) rule(queue float64) Rule {
	if !a.guarded {
		return RuleBound
	}
	switch {
	case a.desertion.on && queue >= a.whileDeserted():
		return RuleDeserted
	case a.bound() > a.cap && queue < a.bound():
		return RuleTarget
	case a.frozen && queue < a.trueLow+a.burst*(a.high-a.low):
		return RuleBaseline
	}
	return RuleBound
}

// refuse completes v to a refusal and spends burst budget.
func (a *Adaptive) refuse(v *Verdict, rule Rule, limit, value float64) {
	a.shed, a.shedAt = true, a.now
	if rule != RuleFair {
		a.spend(1)
	}
	a.decline(v, rule, limit, value)
	if a.gaps.places > 0 && rule != RuleKey {
		v.RetryAfter = quantise(min(v.Wait, a.longestHint()))
	}
}

// decline completes v to a refusal that is no sign of a queue at its bound.
func (a *Adaptive) decline(v *Verdict, rule Rule, limit, value float64) {
	a.refused = true
	v.Action, v.Rule, v.Reason = Refuse, rule, reason.Shed
	v.Limit, v.Value = limit, value
	v.RetryAfter = quantise(v.Wait)
}

// Undo takes back an admission.
func (a *Adaptive) Undo(r *Request) {
	if r.Deadline != 0 && spare(&a.load) {
		a.doubt.undo(r)
	}
	if r.Deadline != 0 {
		a.quick.undo(r)
		a.lateFurtherOn(r)
	}
	if r.Later {
		a.coming.undo()
	}
	if r.Full {
		a.foundFull(r)
		a.foundFilled(r)
	}
	if r.Sender != "" {
		a.fairs[slotOf(r)].undo(r.Sender)
	}
}

// Done reports work that has ended.
//
// hot: 0 allocs
func (a *Adaptive) Done(d *Done) {
	if d.N <= 0 {
		return
	}
	if a.spares.n > 0 {
		a.countSpares()
	}
	busy := a.load.Busy >= a.load.Concurrency
	l := a.advance(d.Now, &d.Load)
	a.verify(d)
	a.learnQuick(d)
	if d.Allowed > 0 {
		a.congestion.learn(a.now, d)
	}
	if d.Patience > 0 {
		a.doneInVain(d)
	} else if a.desertion.part > 0 {
		a.stayed(d)
	}
	a.noteLot(d)
	service, squares := a.resume(d, l, busy)
	a.ended = a.now
	a.idles = min(a.idles+float64(d.N)*a.k.idleOften, a.k.idleMost)
	most := math.Inf(1)
	if a.drain > 0 {
		most = a.k.outlier * (float64(d.N) + a.workers) / a.drain
	}
	a.learn(d, service, squares)
	a.leaving.Add(a.now, d.N, l.Waiting, a.satWindow(), most)
	if a.guarded || d.Guards.measured() {
		a.guard(d.Guards)
	}
	a.derive()
}

// Bound returns how many units may wait, or 0 while that is not known.
func (a *Adaptive) Bound() int {
	if !a.warm {
		return 0
	}
	return int(clampTo(math.Ceil(min(a.bound(), a.cap)), 1, 1<<30))
}

// Inspect fills in what the policy knows.
func (a *Adaptive) Inspect(now time.Duration, st *State) {
	if a.spares.n > 0 {
		a.countSpares()
	}
	st.Policy = "adaptive"
	st.Warm = a.warm
	st.Service = a.service0
	st.ServiceDev = toDuration(a.deviation)
	st.ServiceRatio = a.service.Mean() / max(a.service.Slow, 1) // as in Mean, or among calls that take no time it would grow without end
	st.DrainRate = a.drain * 1e9
	if a.drain > 0 {
		st.Target = toDuration(min(max(a.low, a.gaps.places), a.cap) / a.drain)
	}
	st.Bound = a.Bound()
	if a.congestion.limits(now) {
		st.Window = int(math.Ceil(min(a.congestion.window, 1<<30)))
	}
	st.Burst = a.burst
	st.Load = a.load
}

// quantise rounds d up to a power of two.
func quantise(d time.Duration) time.Duration {
	if d <= 1 {
		return max(d, 0)
	}
	return 1 << min(bits.Len64(uint64(d-1)), 62)
}
