package shedder

import (
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sedabus/seda/internal/clock"
	"github.com/sedabus/seda/internal/spin"
	"github.com/sedabus/seda/internal/yield"
	"github.com/sedabus/seda/reason"
)

// Shedder wraps a [Policy] for concurrent use: it serialises the calls, keeps the account,
// applies the guard rails, and recovers if the policy panics. All methods are safe for
// concurrent use. It has no goroutine and need not be closed. Create one with [New] or
// [Default]; the zero value is not usable.
//
// It serves either one stage of a bus, which calls Attach, Decide, Undo and Done, or callers of
// Allow and Acquire.
type Shedder struct {
	clock    *clock.Clock
	attached atomic.Bool
	gate     atomic.Uint32 // a gate
	passed   atomic.Uint64 // admitted without asking the policy
	bound    atomic.Int64  // as the policy says
	shortest atomic.Int64  // service time of late
	learnt   atomic.Int64  // when work ended last, in whole milliseconds
	trial    atomic.Int64  // deadline of the latest work that was admitted by RuleTrial
	unit     atomic.Int64
	exempt   atomic.Uint32 // bits of the classes in Guards.Exempt
	shedAt   atomic.Int64  // time of the latest refusal or push-out for overload; never is none
	tuning   sync.Mutex    // taken before mu; held while a change is made
	flood    flood

	mu struct {
		spin.Mutex

		cfg      Config
		policy   Policy
		adaptive *Adaptive // the policy, if it is the default one
		guards   *Guards   // immutable
		rails    rails
		simple   bool // the policy is the default one, and no guard rail changes anything

		asking    bool // the policy is being called
		panics    uint64
		lastPanic string

		asked, shed, admitted, undone, pushedOut, railed uint64

		flooded   bool          // flood refuses
		refusedAt time.Duration // when the policy refused last by its bound
		floodTold uint64        // of flood.refused, counted
		floodSeen uint64        // of these since refusedAt

		history history
		load    Load // as told with the latest Done
		learned learned

		plain Request       // of Allow; only Now and asked are ever set
		req   Request       // lent to the policy, so that a caller's stays on its stack
		done  Done          // what ended and was not told yet
		since time.Duration // when the first of it did
		slots slots
		errs  refusals

		replaced uint32    // how often the policy was
		panicked func(any) // of Attach
	}

	mostWaiting atomic.Int64 // up to which BoundWith raises bound
	yields      yield.Pacer
}

// never is the time of what did not happen.
const never = -1 << 63

// New returns a Shedder. An error lists every problem with c and matches [ErrInvalid].
func New(c Config) (*Shedder, error) {
	c = c.clone()
	if err := c.validate(); err != nil {
		return nil, err
	}
	s := &Shedder{clock: clock.New()}
	s.shedAt.Store(never)
	s.flood.limit.Store(floodOver)
	s.flood.own.Store(floodOver) // until the law has seen a Place
	s.unit.Store(int64(leastUnit))
	s.mu.learned.reset()
	s.mu.slots.init()
	return s, s.apply(&c)
}

// Attach claims the shedder for one stage. A second call returns [ErrAttached]. If the shedder
// was not created by [New], the error matches [ErrInvalid].
//
// If panicked is not nil, it gets the value of each panic of the policy. It is called on top of
// the stack that panicked, with the shedder locked: it must not wait, panic or use the shedder.
func (s *Shedder) Attach(panicked func(value any)) error {
	if s.clock == nil {
		return fmt.Errorf("%w: a Shedder is made by New or Default", ErrInvalid)
	}
	if s.attached.Swap(true) {
		return ErrAttached
	}
	s.mu.Lock()
	s.mu.panicked = panicked
	s.mu.Unlock()
	return nil
}

// Attached says whether the shedder serves a stage, in which case Allow and Acquire cannot be
// used.
func (s *Shedder) Attached() bool { return s.attached.Load() }

// Now returns the time on the shedder's own clock, which Allow and Acquire use. Use it for a
// request's Deadline, and as the argument of [Shedder.State].
func (s *Shedder) Now() time.Duration { return time.Duration(s.clock.Now()) }

// Decide says whether the unit of work that r describes is admitted. It sets r.Guards if it
// asks the policy. A refusal is a verdict with the action Refuse and a Reason. Every other
// verdict admits, and names the Rule if a guard rail admitted the work. In mode Observe the
// verdict admits, but keeps the Rule and Reason for which the work would have been refused. If
// admitted work is not taken after all, call [Shedder.Undo].
//
// If the policy panics, the work is admitted and the panic is counted. In mode Off or while
// killed, the policy is not asked and everything is admitted.
//
// hot: 0 allocs, one lock or, to refuse in a flood, none, no clock
func (s *Shedder) Decide(r *Request) (v Verdict) {
	if r == nil {
		return v
	}
	g := gate(s.gate.Load())
	if g.closed() {
		r.asked = false
		s.passed.Add(1)
		return v
	}
	if s.flood.on(r.Now) && g.sheds() && s.flood.refuses(r, &v) {
		return v
	}
	if !s.mu.TryLock() { // in line, Lock would be a call
		s.mu.Lock()
	}
	s.decideLocked(r, &v)
	s.mu.Unlock()
	return v
}

// decideLocked asks the policy and the rails, and counts.
func (s *Shedder) decideLocked(r *Request, v *Verdict) {
	m := &s.mu
	if s.flood.refused.Load() != m.floodTold {
		s.countFloodLocked()
	}
	r.Guards, r.policy = m.guards, m.replaced
	plain := m.adaptive != nil && m.adaptive.plain(r, v)
	r.asked = plain || s.ask(r, v)
	m.asked++
	pushes := false
	switch {
	case !r.asked:
		*v = Verdict{Rule: RulePanic}
	case v.Action == Refuse, v.Action == PushOut && r.Evictable <= 0:
		r.asked = false
		if !m.rails.on || !s.railedLocked(m.rails.admit(r), v) {
			s.floodLocked(r, v)
			s.refuseLocked(r, v)
			return
		}
	case v.Action == PushOut:
		pushes = s.pushLocked(r, v)
	default:
		v.Action = Admit
		if v.Rule == RuleTrial {
			s.trial.Store(int64(r.Deadline))
		}
	}
	m.admitted++
	if m.flooded && r.Waiting <= 0 {
		s.ebbLocked()
	}
	if m.rails.on {
		m.rails.count(r, pushes)
	}
}

// pushLocked counts an admission in the place of another, and says whether it takes
// one: a guard rail may let r in without.
func (s *Shedder) pushLocked(r *Request, v *Verdict) bool {
	if s.mu.rails.on && s.railedLocked(s.mu.rails.spare(r), v) {
		return false
	}
	s.mu.pushedOut++
	if !gate(s.gate.Load()).sheds() {
		v.Action = Admit
	} else if !r.Obstructs {
		s.overloadedAt(r.Now)
	}
	return true
}

// railedLocked says whether rule, of a guard rail, admits where the policy would
// shed.
func (s *Shedder) railedLocked(rule Rule, v *Verdict) bool {
	if rule == RuleNone {
		return false
	}
	s.mu.railed++
	v.Action, v.Rule, v.Reason, v.RetryAfter = Admit, rule, reason.None, 0
	return true
}

// refuseLocked counts and keeps a refusal.
func (s *Shedder) refuseLocked(r *Request, v *Verdict) {
	s.mu.shed++
	if s.mu.rails.on {
		s.mu.rails.count(r, true)
	}
	v.Action = Refuse
	if v.Reason == reason.None || int(v.Reason) >= reason.Count {
		v.Reason = reason.Shed
	}
	v.RetryAfter = max(0, v.RetryAfter)
	s.mu.history.keep(r.Now, v)
	if !gate(s.gate.Load()).sheds() {
		v.Action = Admit
		return
	}
	if v.Reason == reason.Shed && v.Rule != RuleKey && !r.Obstructs || v.Reason == reason.ShedDeadline && (r.Waiting > 0 || v.Rule == RuleCongested) {
		s.overloadedAt(r.Now)
	}
}

// shedAtSteps is how exact shedAt is. A store that others can see costs as much
// as a quarter of a decision.
const shedAtSteps = leastUnit / 100

// overloadedAt keeps the time at which work was shed.
func (s *Shedder) overloadedAt(now time.Duration) {
	if since := now - time.Duration(s.shedAt.Load()); since < 0 || since >= shedAtSteps {
		s.shedAt.Store(int64(now))
	}
}

// ask calls the policy. False means that it panicked, and that v means nothing.
func (s *Shedder) ask(r *Request, v *Verdict) (ok bool) {
	defer s.contain()
	s.mu.asking = true
	if a := s.mu.adaptive; a != nil { // straight into v: a verdict is large
		a.admit(r, v)
	} else {
		*v = s.mu.policy.Admit(r)
	}
	s.mu.asking = false
	return true
}

// contain is deferred around each call of the policy, with the lock held.
func (s *Shedder) contain() {
	if !s.mu.asking {
		return
	}
	s.mu.asking = false
	if x := recover(); x != nil {
		s.mu.panics++
		s.mu.lastPanic = textOf(x)
		if s.mu.panicked != nil {
			s.mu.panicked(x)
		}
		return
	}
	// runtime.Goexit: the caller will not come to these.
	s.mu.done.N = 0
	s.mu.Unlock()
}

// textOf describes what was passed to panic, without calling code of others.
func textOf(x any) string {
	switch x := x.(type) {
	case string:
		return x
	case runtime.Error:
		return x.Error()
	}
	return fmt.Sprintf("%T", x)
}

// Undo takes back an admission because something else refused the work. r must be the request
// that was given to Decide. The policy's Undo is called unless the policy was replaced meanwhile.
// The work no longer counts against [Guards].FloorRate.
//
// hot: 0 allocs, one lock, no clock
func (s *Shedder) Undo(r *Request) {
	if r == nil {
		return
	}
	s.mu.Lock()
	s.mu.undone++
	if s.mu.rails.on {
		s.mu.rails.undo(r)
	}
	if s.admittedByPolicyLocked(r) {
		r.asked = false
		s.undo(r)
	}
	s.mu.Unlock()
}

// admittedByPolicyLocked says whether the policy in force has admitted r.
func (s *Shedder) admittedByPolicyLocked(r *Request) bool {
	return r.asked && r.policy == s.mu.replaced
}

func (s *Shedder) undo(r *Request) {
	defer s.contain()
	s.mu.asking = true
	s.mu.policy.Undo(r)
	s.mu.asking = false
}

// Done reports finished work, in any mode. It sets d.Guards. A d with no units is ignored.
//
// hot: 0 allocs, one lock, no clock
func (s *Shedder) Done(d *Done) {
	if d == nil || d.N <= 0 {
		return
	}
	s.mu.Lock()
	s.doneLocked(d)
	s.mu.Unlock()
}

func (s *Shedder) doneLocked(d *Done) {
	s.countFloodLocked()
	d.Guards = s.mu.guards
	l := &s.mu.load
	l.Waiting, l.Ahead, l.Evictable, l.Inbound = d.Waiting, d.Ahead, d.Evictable, d.Inbound
	l.Busy, l.Concurrency, l.Capacity = d.Busy, d.Concurrency, d.Capacity
	s.mu.learned.add(d)
	change(&s.unit, int64(s.mu.learned.unit))
	change(&s.shortest, int64(s.mu.learned.shortest()))
	change(&s.learnt, int64(d.Now.Truncate(time.Millisecond)))
	s.tell(d)
}

// change stores what readers without the lock see, if it is new.
func change(a *atomic.Int64, v int64) {
	if a.Load() != v {
		a.Store(v)
	}
}

func (s *Shedder) tell(d *Done) {
	defer s.contain()
	s.mu.asking = true
	s.mu.policy.Done(d)
	change(&s.bound, int64(s.mu.policy.Bound()))
	change(&s.mostWaiting, int64(mostWaiting(s.mu.policy)))
	s.mu.asking = false
}

// renewBound asks the policy for its bound, with the lock held.
func (s *Shedder) renewBound() {
	defer s.contain()
	s.mu.asking = true
	change(&s.bound, int64(s.mu.policy.Bound()))
	change(&s.mostWaiting, int64(mostWaiting(s.mu.policy)))
	s.mu.asking = false
}

// Bound returns how many units may wait, for work that is admitted without asking, such as
// hops. 0 is no bound, as while nothing is shed: in mode Observe or Off, or while killed.
//
// hot: 0 allocs, no locks, no clock
func (s *Shedder) Bound() int {
	if !gate(s.gate.Load()).sheds() {
		return 0
	}
	return max(0, int(s.bound.Load()))
}

// Doomed reports whether work that starts now cannot meet its deadline, judged by the shortest
// service time of the last eight units of time (see [Shedder.Unit]). A deadline of 0 is none.
// In these cases work is doomed only if its deadline has already passed:
//
//   - Shedding is not in effect; see [Shedder.Sheds].
//   - No work has ended for one unit of time or 5 s, whichever is shorter. Dropped work could
//     not show that the service is fast again.
//   - The deadline is that of the latest admission by [RuleTrial].
//
// hot: 0 allocs, no locks, no clock
func (s *Shedder) Doomed(now, deadline time.Duration) bool {
	if deadline == 0 {
		return false
	}
	if now > deadline || !gate(s.gate.Load()).sheds() {
		return now > deadline
	}
	left := deadline - now // wraps around below 0 when it is huge
	return left >= 0 && int64(left) < s.shortest.Load() && int64(now)-s.learnt.Load() < min(s.unit.Load(), int64(doomsAtMost)) &&
		int64(deadline) != s.trial.Load()
}

// Overloaded reports whether work was refused or pushed out within the last unit of time; see
// [Shedder.Unit]. These refusals do not count: those by a rate limit, those for the line of one key
// ([RuleKey]), those for the sake of other branches ([Request.Obstructs]), and those for a
// deadline that could not be met although nothing was waiting, unless by [RuleCongested].
//
// hot: 0 allocs, no locks, no clock
func (s *Shedder) Overloaded(now time.Duration) bool {
	at := s.shedAt.Load()
	if at == never || !gate(s.gate.Load()).sheds() {
		return false
	}
	// Times of several threads may be a little apart in both directions.
	since := int64(now) - at
	unit := s.unit.Load()
	return -unit < since && since < unit
}

// Sheds says whether refusals are enforced: the mode is On, and the shedder is not killed.
func (s *Shedder) Sheds() bool { return gate(s.gate.Load()).sheds() }

// Exempts says whether [Guards] exempt the class from shedding. Its work is then not pushed out
// either, and starts regardless of what [Shedder.Doomed] predicts.
func (s *Shedder) Exempts(class int) bool {
	return class >= 0 && class < maxClasses && s.exempt.Load()&(1<<class) != 0
}

// Unit is the unit of time for the shedder's judgements: ten mean service times, and at least
// 10 ms.
func (s *Shedder) Unit() time.Duration { return time.Duration(s.unit.Load()) }

// Kill is the kill switch. Kill(true) stops all shedding at once, and Kill(false) lets the mode
// apply again. While killed, the policy is not asked, but keeps learning. A bus's SetShedding
// calls it for every stage.
func (s *Shedder) Kill(on bool) {
	if on {
		s.gate.Or(uint32(killed))
		return
	}
	s.gate.And(^uint32(killed))
}
