package shedder

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/sedabus/seda/reason"
)

// Promise stands for one admitted unit of work. When the work is over, call exactly one of
// Pass, Fail, Drop and Done, from any goroutine. A second call is ignored and counted in
// [Promises].Twice. A promise that is never settled counts as in progress forever; see
// [Shedder.Leaks]. The zero Promise does nothing.
type Promise struct {
	s    *Shedder
	slot uint32
	gen  uint32
}

// Pass says that the work was done.
//
// hot: 0 allocs, one lock, one clock reading
func (p Promise) Pass() { p.settle(endPassed) }

// Fail says that the work was tried and failed. Its service time counts like that of successful
// work.
func (p Promise) Fail() { p.settle(endFailed) }

// Drop gives the place back without the shedder learning anything from it. Use it if the work
// was not tried, or continues elsewhere. For a caller that went away, use [Promise.Done].
func (p Promise) Drop() { p.settle(endDropped) }

// Done settles the promise according to the work's error. nil is Pass. An error that matches
// [ErrShed] is Drop, because the work was not carried out. Any other error is Fail.
//
// The exception is context.Canceled, which means that the caller went away. In the last eighth
// of the time to the deadline, or later, it is taken for the caller's own timeout and counts as
// Fail. Before that no service time is learnt, but [Adaptive] shortens the queue while most
// callers leave after having waited.
func (p Promise) Done(err error) {
	if err == nil {
		p.Pass()
		return
	}
	p.settleBy(err)
}

// settleBy gives the place back even if a method of err panics, as that of a nil pointer may.
func (p Promise) settleBy(err error) {
	end := endFailed
	defer func() { p.settle(end) }()
	switch {
	case errors.Is(err, context.Canceled):
		end = endCanceled
	case errors.Is(err, ErrShed):
		end = endDropped
	}
}

// ending is how a promise is settled.
type ending uint8

const (
	endPassed ending = iota
	endFailed
	endDropped
	endCanceled
)

// settle ends a unit of work: it gives the slot back, lets the next one start,
// and tells the policy.
func (p Promise) settle(end ending) {
	s := p.s
	if s == nil {
		return
	}
	now := s.Now()
	if !s.mu.TryLock() {
		s.mu.Lock()
	}
	sl := &s.mu.slots
	w := &sl.slab[p.slot]
	if w.gen != p.gen {
		sl.account.Twice++
		s.mu.Unlock()
		return
	}
	now = sl.tick(now)
	if s.mu.done.N > 0 && s.keptLongLocked(now) { // with the load that they left
		s.tellGatheredLocked()
	}
	sl.account.Settled++
	service, wait, known := now-w.start, w.start-w.arrived, true
	var allowed time.Duration
	if w.deadline > w.arrived {
		allowed = w.deadline - w.arrived
	}
	if w.phase == started && sl.passing.n+sl.waits == 0 { // the common case
		sl.removeSlot(&sl.started, w)
		sl.giveSlot(p.slot, w)
	} else {
		service, wait, known = s.departLocked(p.slot, now)
	}
	switch {
	case end == endDropped || !known:
	case end == endCanceled:
		s.canceledLocked(now, service, wait, allowed)
	default:
		s.gatherLocked(now, service, wait, allowed, end == endFailed)
	}
	s.mu.Unlock()
}

const (
	// earlyPart is the part of its time by which a caller's timer may be ahead of the deadline here: it began before the request was sent.
	earlyPart = 8
	// waitPart is the part of the service from which a wait may be why a caller has left.
	waitPart = 3
)

// canceledLocked is told of a unit whose caller went away while it was in service.
func (s *Shedder) canceledLocked(now, service, wait, allowed time.Duration) {
	if age := wait + service; allowed > 0 && age >= allowed-allowed/earlyPart {
		s.gatherLocked(now, service, wait, min(allowed, age), true)
	} else if p, ok := s.mu.policy.(deserted); ok && wait > service/waitPart {
		s.tellGatheredLocked() // these were before it
		defer s.contain()
		s.mu.asking = true
		p.deserted(now, age)
		s.mu.asking = false
	}
}

// gatherMost is the most that is told at once, and gatherFor the time within which
// these have ended: a policy computes much when it is told. That time does not go by the
// service time: after an outage the law would hear for seconds of no call that is quick again.
const (
	gatherMost = 64
	gatherFor  = leastUnit / 64
)

// gatherLocked adds a unit that has ended to those that the policy is told of
// next. The adaptive law is told in lots.
func (s *Shedder) gatherLocked(now, service, wait, allowed time.Duration, failed bool) {
	d := &s.mu.done
	alone := service > hangFrom // in the sum of a lot the law would not see that it has hung
	if alone {
		s.tellGatheredLocked()
	}
	if d.N == 0 {
		s.mu.since = now
		d.Failed, d.Service, d.Squares, d.Allowed, d.Urgent = 0, 0, 0, 0, 0
		d.Shortest, d.Longest, d.Wait = service, service, wait
	}
	if allowed > 0 && (d.Allowed == 0 || allowed < d.Allowed) {
		d.Allowed, d.Urgent = allowed, service
	}
	d.N++
	if failed {
		d.Failed++
	}
	d.Now = now
	d.Service += service
	d.Squares += float64(service) * float64(service)
	d.Shortest, d.Longest, d.Wait = min(d.Shortest, service), max(d.Longest, service), min(d.Wait, wait)
	if s.mu.adaptive == nil || d.N >= gatherMost || alone {
		s.tellGatheredLocked()
	}
}

func (s *Shedder) keptLongLocked(now time.Duration) bool {
	return now-s.mu.since > gatherFor
}

// tellGatheredLocked tells the policy of what was kept back.
func (s *Shedder) tellGatheredLocked() {
	d := &s.mu.done
	if d.N == 0 {
		return
	}
	s.mu.slots.describe(&d.Load, s.mu.cfg.Concurrency)
	d.gathered = d.N > 1
	s.doneLocked(d)
	d.N = 0
}

// departLocked gives a slot back and starts the next. It returns the service
// time and the wait of the one that departs, if they are known.
//
// One that departs although by the account it waits (the work behind takes
// another order) is taken to have had the turn of the one that started last,
// which starts now. The sum of all service times stays that of the places in
// use, and with it the mean.
func (s *Shedder) departLocked(i uint32, now time.Duration) (service, wait time.Duration, known bool) {
	sl := &s.mu.slots
	p := &sl.slab[i]
	start := p.start
	known = true
	if p.phase == passing {
		sl.remove(&sl.passing, i)
		if last := sl.started.tail; last != 0 && !sl.slab[last].exact {
			start = sl.slab[last].start
			sl.slab[last].start = now
		} else {
			known = false
		}
	} else {
		sl.remove(&sl.started, i)
	}
	service, wait = now-start, max(0, start-p.arrived)
	sl.give(i)
	if sl.passing.n+sl.waits > 0 {
		s.startLocked(now)
	}
	return service, wait, known
}

// Allow admits one unit of work, or refuses it with a [*RefusedError] that matches [ErrShed].
// It never waits, and assumes that admitted work is served first come, first served by
// Config.Concurrency workers. Use [Shedder.Acquire] to wait until one of them is free.
//
// The shedder sees when work is admitted and when it ends, but not when it starts. It assumes
// that a unit starts when it arrives or when the unit that frees its place ends, whichever is
// later, as in a queue served by Concurrency workers. That separates service time from wait,
// provided that Concurrency is right. If it is too high, waits count as service; if it is too
// low, the work looks faster than it is.
//
// Use Acquire, too, if each caller does the work itself and that only computes. Such callers wait
// for a processor before they get here, so Allow sees no backlog.
//
// hot: 0 allocs, one lock, one clock reading
func (s *Shedder) Allow() (Promise, error) {
	now := s.Now()
	if !s.mu.TryLock() {
		s.mu.Lock()
	}
	if i := s.allowSpareLocked(now); i != 0 {
		p := Promise{s: s, slot: i, gen: s.mu.slots.slab[i].gen}
		s.mu.Unlock()
		return p, nil
	}
	return s.allowLocked(&s.mu.plain, now)
}

// allowSpareLocked lets work in that finds a free place, where that is all there
// is to know: it is the short way of most calls of Allow. It returns the slot, or
// 0 if there is more to it.
func (s *Shedder) allowSpareLocked(now time.Duration) uint32 {
	m := &s.mu
	sl := &m.slots
	i := sl.free
	if !m.simple || i == 0 || sl.started.n >= m.cfg.Concurrency || s.attached.Load() || gate(s.gate.Load()).closed() {
		return 0
	}
	now = sl.tick(now)
	if m.done.N > 0 && s.keptLongLocked(now) || !m.adaptive.spareNow(now, sl.started.n, m.cfg.Concurrency) {
		return 0
	}
	m.asked++
	m.admitted++
	sl.account.Admitted++
	w := &sl.slab[i]
	sl.free = w.next
	w.class, w.exact, w.arrived, w.deadline = 0, false, now, 0
	sl.beginSlot(i, w, now)
	return i
}

// AllowRequest is [Shedder.Allow] for work with a class, deadline, sender or key. It uses these
// fields of r and fills in the rest: Class, Classes (at most 8), Share, Deadline (on the clock
// of [Shedder.Now]), Sender and Key. If the deadline has passed, the error matches
// [ErrDeadline].
//
// hot: 0 allocs, one lock, one clock reading
func (s *Shedder) AllowRequest(r Request) (Promise, error) {
	now := s.Now()
	s.mu.Lock()
	return s.allowLocked(&r, now)
}

// allowLocked unlocks.
func (s *Shedder) allowLocked(r *Request, now time.Duration) (Promise, error) {
	i, err := s.admitLocked(r, now, false)
	if err != nil {
		s.mu.Unlock()
		return Promise{}, err
	}
	sl := &s.mu.slots
	p := Promise{s: s, slot: i, gen: sl.slab[i].gen}
	if sl.started.n < s.mu.cfg.Concurrency {
		sl.begin(i, sl.now)
	} else {
		sl.slab[i].phase = passing
		sl.push(&sl.passing, i)
	}
	s.mu.Unlock()
	return p, nil
}

// admitLocked decides about r and returns a slot for it that is in no list.
// hold says that it will wait for its place, so that it can take one from a
// lower class.
func (s *Shedder) admitLocked(r *Request, now time.Duration, hold bool) (uint32, error) {
	m := &s.mu
	sl := &m.slots
	now = sl.tick(now)
	if err := s.checkLocked(r); err != nil {
		return 0, err
	}
	if m.done.N > 0 && s.keptLongLocked(now) {
		s.tellGatheredLocked()
	}
	if r.Deadline != 0 && r.Deadline < now {
		sl.expired++
		return 0, m.errs.get(m.cfg.Name, &Verdict{Rule: RuleDeadline, Reason: reason.Expired}, now, 0)
	}
	q := s.lendLocked(r, now)
	if hold {
		var behind int
		q.Evictable, behind = sl.below(r.Class, &m.rails)
		q.Ahead -= behind
	}
	var v Verdict
	if sl.full() {
		m.asked++
		m.shed++
		v = Verdict{Rule: RuleBound, Reason: reason.Shed, Limit: maxSlots, Value: maxSlots}
		return 0, m.errs.get(m.cfg.Name, &v, now, s.stuckLocked(now))
	}
	if gate(s.gate.Load()).closed() {
		q.asked = false
		s.passed.Add(1)
	} else {
		s.decideLocked(q, &v)
		if v.Action == Refuse {
			return 0, m.errs.get(m.cfg.Name, &v, now, s.stuckLocked(now))
		}
	}
	r.Now, r.asked, r.policy = now, q.asked, q.policy
	if v.Action == PushOut {
		if victim := sl.newestBelow(r.Class, &m.rails); victim != 0 {
			s.endLocked(victim, pushedOut)
			sl.account.PushedOut++
		}
	}
	i := sl.take()
	w := &sl.slab[i]
	w.class, w.exact, w.arrived, w.deadline = uint8(r.Class), hold, now, r.Deadline
	if r.Sender != "" || r.Key != "" {
		w.sender, w.key = r.Sender, r.Key
	}
	sl.account.Admitted++
	return i, nil
}

// lendLocked copies what counts of a caller's request to where the policy may
// see it.
func (s *Shedder) lendLocked(r *Request, now time.Duration) *Request {
	q := &s.mu.req
	q.Now, q.Deadline, q.Class, q.Classes, q.Share = now, r.Deadline, r.Class, max(1, r.Classes), r.Share
	if r.Sender != q.Sender || r.Key != q.Key {
		q.Sender, q.Key = r.Sender, r.Key
	}
	s.mu.slots.describe(&q.Load, s.mu.cfg.Concurrency)
	return q
}

// checkLocked says what is wrong with a call.
func (s *Shedder) checkLocked(r *Request) error {
	if s.mu.cfg.Concurrency == 0 || s.attached.Load() || r.Class|r.Classes != 0 || r.Share != 0 {
		return s.checkSlow(r)
	}
	return nil
}

func (s *Shedder) checkSlow(r *Request) error {
	switch {
	case s.attached.Load():
		return ErrAttached
	case s.mu.cfg.Concurrency == 0:
		return ErrConcurrency
	case r.Classes < 0 || r.Classes > maxClasses:
		return fmt.Errorf("%w: Request.Classes is %d: 0 to %d", ErrInvalid, r.Classes, maxClasses)
	case r.Class < 0 || r.Class >= max(1, r.Classes):
		return fmt.Errorf("%w: Request.Class is %d: from 0 to below Classes, which is %d", ErrInvalid, r.Class, r.Classes)
	case !(r.Share >= 0 && r.Share <= 1):
		return fmt.Errorf("%w: Request.Share is %v: a part from 0 to 1", ErrInvalid, r.Share)
	}
	return nil
}
