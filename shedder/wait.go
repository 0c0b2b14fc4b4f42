package shedder

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/sedabus/seda/internal/clock"
	"github.com/sedabus/seda/reason"
)

// Acquire is like [Shedder.AllowRequest], but waits until one of Config.Concurrency places is
// free. So the limit is enforced, and wait and service time are measured exactly. The highest
// class goes first, unless another is owed its [Request.Share]; within a class it is first come
// first served.
//
// It returns an error, and no promise to settle, when
//
//   - the work is refused at the door, or pushed out by a higher class while it waits: the
//     error matches [ErrShed];
//   - ctx ends or r.Deadline passes: the error matches the context's cause, and [ErrDeadline]
//     if it was a deadline;
//   - its turn comes too late to meet the deadline: the error matches [ErrDeadline] and
//     [ErrShed].
//
// If the caller gives up, the policy's Undo is called, unless the policy was replaced meanwhile.
// Work that is pushed out or whose turn comes too late stays admitted, as in a bus, so it has
// counted against a rate limit.
//
// ctx's deadline applies if it is before r.Deadline. Promises from Allow also take places, but
// never wait for one.
//
// At most once a millisecond, Acquire yields the processor before it returns a place. Callers
// that wait for a processor then come to the door, where they can be counted and refused. The
// yield counts as service time, and ctx may end during it: the promise has to be settled anyway.
func (s *Shedder) Acquire(ctx context.Context, r Request) (Promise, error) {
	if ctx == nil {
		return Promise{}, fmt.Errorf("%w: Acquire without a context", ErrInvalid)
	}
	if ctx.Err() != nil {
		s.mu.Lock()
		s.mu.slots.expired++
		s.mu.Unlock()
		return Promise{}, s.gaveUp(ctx)
	}
	own := r.Deadline // what no timer of ctx looks after
	if t, ok := ctx.Deadline(); ok {
		if d := time.Duration(s.clock.FromWall(t)); r.Deadline == 0 || d <= r.Deadline {
			r.Deadline, own = d, 0
		}
	}
	now := s.Now()
	s.mu.Lock()
	i, err := s.admitLocked(&r, now, true)
	if err != nil {
		s.mu.Unlock()
		return Promise{}, err
	}
	sl := &s.mu.slots
	w := &sl.slab[i]
	p := Promise{s: s, slot: i, gen: w.gen}
	if sl.started.n < s.mu.cfg.Concurrency && sl.waits == 0 {
		sl.begin(i, sl.now)
		s.unlockAndLetArrive(false)
		return p, nil
	}
	if w.wake == nil {
		w.wake = make(chan struct{}, 1)
	}
	wake := w.wake
	sl.shares[r.Class] = r.Share
	sl.wait(i)
	s.mu.Unlock()
	return s.await(ctx, &r, p, wake, own)
}

// await waits for the turn of a slot.
func (s *Shedder) await(ctx context.Context, r *Request, p Promise, wake <-chan struct{}, deadline time.Duration) (Promise, error) {
	var passed <-chan time.Time
	if deadline != 0 {
		t := clock.NewTimer(deadline - r.Now)
		defer t.Stop()
		passed = t.C
	}
	gone, byContext := true, false
	select {
	case <-wake:
		gone = false
	case <-ctx.Done():
		byContext = true
	case <-passed:
	}
	now := s.Now()
	s.mu.Lock()
	end := s.arriveLocked(p.slot, now, wake, gone)
	if end == started {
		s.unlockAndLetArrive(true)
		return p, nil
	}
	if end == free && s.admittedByPolicyLocked(r) {
		s.undo(s.lendLocked(r, r.Now))
	}
	name := s.mu.cfg.Name
	s.mu.Unlock()
	// Only now that the slot is given back: a method of the cause may panic.
	if end == free && byContext {
		return Promise{}, s.gaveUp(ctx)
	}
	err := newRefusal(name, end.verdict())
	if err.Reason == reason.Expired { // ctx may have ended, too, before its caller got a processor
		err.Cause = context.Cause(ctx)
	}
	return Promise{}, err
}

// arriveLocked ends the wait of a slot; gone says that its caller gave up. It returns started if the
// caller has a place, free if it has left by itself, and else why it was told no.
func (s *Shedder) arriveLocked(i uint32, now time.Duration, wake <-chan struct{}, gone bool) phase {
	sl := &s.mu.slots
	if gone {
		empty(wake)
	}
	switch at := sl.slab[i].phase; {
	case at.over():
		sl.give(i)
		return at
	case !gone:
		return started
	case at == waiting:
		sl.unwait(i)
		sl.give(i)
	default: // its turn came at the same time: the next one's
		s.departLocked(i, sl.tick(now))
	}
	sl.account.Canceled++
	return free
}

// empty takes what is left out of the channel of a slot that somebody else will wait at.
func empty(wake <-chan struct{}) {
	select {
	case <-wake:
	default:
	}
}

// gaveUp is the error of a context that ended.
func (s *Shedder) gaveUp(ctx context.Context) error {
	cause := context.Cause(ctx)
	e := &RefusedError{Name: s.Config().Name, Reason: reason.Canceled, Cause: cause}
	if errors.Is(ctx.Err(), context.DeadlineExceeded) || errors.Is(cause, context.DeadlineExceeded) {
		e.Reason = reason.Expired
	}
	return e
}

// over says that a wait ended without a place.
func (p phase) over() bool { return p >= pushedOut }

// verdict says why.
func (p phase) verdict() *Verdict {
	switch p {
	case pushedOut:
		return &Verdict{Rule: RulePushedOut, Reason: reason.PushedOut}
	case doomed:
		return &Verdict{Rule: RuleDeadline, Reason: reason.ShedDeadline}
	default:
		return &Verdict{Rule: RuleDeadline, Reason: reason.Expired}
	}
}
