package bus

import (
	"context"
	"slices"
	"sync"
	"time"

	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/internal/shrink"
	"github.com/sedabus/seda/internal/timer"
	"github.com/sedabus/seda/reason"
)

// Lease is a delivery that a pull consumer holds until it settles it with Ack, Nack, RetryAfter
// or DeadLetter. Only the first settlement counts; another one returns ErrSettled. A settlement
// returns ErrLeaseExpired after the lease has expired, context.Canceled after [Stage.Cancel],
// and ErrClosed after the bus has ended. All methods are safe for concurrent use.
//
// With a [Journal], each settlement waits for its own call of Append, while the other leases of
// a batch keep running out. If those calls are slow, settle the leases of a batch concurrently,
// or give the stage a Lease that covers all of them.
//
// With Credit, and producers that differ in weight or class, a settlement may yield the processor
// to the producer that gets its credit; see docs/policies.md.
//
// Pass it by pointer: settling or extending a copy of a Lease, or nil, returns ErrInvalid.
type Lease struct {
	_     [0]sync.Mutex // so that go vet tells of copies
	self  *Lease
	stage *Stage
	env   Envelope // the consumer's
	given Envelope // as it was handed out: what goes on if the consumer doesn't settle it
	reply *call    // takes the consumer's Reply; nil without a Call
	start int64
	slot  *keySlot
	key   string

	// Guarded by stage.mu.
	until   int64 // 0 is no limit
	keeps   bool  // its place is given back when it is settled
	inTime  bool  // it has ended, and did so before its deadline
	state   leaseState
	leads   bool                    // it is the first of a batch; only an ack may read this and the next
	batch   int32                   // of the last of a batch: how many there are
	expires timer.Item[task]        // in the timers, under their lock, while there is a limit
	ctx     context.Context         //nolint:containedctx // of this delivery, as a request has one
	cancel  context.CancelCauseFunc // ends ctx; nil until somebody asks for it
	span    *leaseSpan              // nil without a tracer, and once somebody ends it
}

type leaseState uint8

const (
	leaseHeld leaseState = iota
	leaseSettled
	leaseLapsed
	leaseCanceled // by id
	leaseLost     // the bus was closed
)

// newLease returns a lease on e, of which the consumer gets a copy of its own: it
// may still write to it when the lease has lapsed.
func newLease(ctx context.Context, ex *executor, e *Envelope, now int64) *Lease {
	l := &Lease{ctx: ctx, stage: ex.stage, env: *e, given: *e, start: now, slot: ex.slot, key: ex.key, keeps: ex.keeps}
	l.self, l.env.Headers = l, slices.Clip(e.Headers)
	l.given.disp, l.env.disp = dispAck, dispAck
	if e.par != nil && e.par.call != nil {
		l.reply = newCall()
		l.reply.reply = e.par.call.reply
		l.env.par = &l.reply.parent
	}
	return l
}

// resultLocked is the envelope as the consumer hands it in, with what is not its to change as it was.
func (l *Lease) resultLocked() Envelope {
	e, own := l.given, &l.env
	e.Payload, e.Headers, e.Slip, e.Meta, e.deadline = own.Payload, own.Headers, own.Slip, own.Meta, own.deadline
	if l.reply != nil {
		e.par.call.reply = l.reply.reply
	}
	if e.Slip != l.given.Slip {
		e.noteNewSlip()
	}
	return e
}

// Envelope returns the envelope. Changes to it take effect when the lease is settled, and are
// ignored if the lease has expired or was taken away. Its id, Key and OnDone cannot be changed;
// use Rekey to set another key.
func (l *Lease) Envelope() *Envelope { return &l.env }

func (s *Stage) armLeaseLocked(l *Lease, d time.Duration, now int64) {
	l.disarmLocked()
	if d > 0 {
		l.until = now + int64(min(d, maxDuration))
		s.bus.timers.pushAs(&l.expires, l.until, leaseEnd{l})
	}
}

func (l *Lease) disarmLocked() {
	if l.until != 0 {
		l.until = 0
		l.stage.bus.timers.remove(&l.expires)
	}
}

func (s *Stage) releaseKeyLocked(l *Lease) {
	if l.slot != nil {
		s.mu.keyed.release(l.slot, l.key)
		l.slot = nil
	}
}

// leaseEnd gives a delivery back whose lease has lapsed; that costs an attempt.
type leaseEnd struct{ l *Lease }

func (t leaseEnd) fire(now int64) {
	l, s := t.l, t.l.stage
	s.mu.Lock()
	if l.state != leaseHeld || l.until == 0 || now < l.until { // it may have been extended just now
		s.mu.Unlock()
		return
	}
	defer s.endsByTime()()
	l.takeAwayLocked(leaseLapsed)
	s.mu.count.lapsed++
	e := l.given
	e.flags |= flagRedelive
	s.settleLeaseLocked(l, e, errLeaseLapsed, outcome{}) // unlocks
}

var errLeaseLapsed = &causeError{"bus: lease lapsed", ErrLeaseExpired}

// settle ends the lease with what err says.
func (l *Lease) settle(err error) error {
	if l == nil || l.self != l {
		return notALease(l)
	}
	if faults.On(faults.DeliverTwice) && l.given.id%64 == 0 && l.given.attempt == 1 {
		err = RetryAfter(0)
	}
	s := l.stage
	o := s.outcomeOf(&l.env, err)
	s.mu.Lock()
	if l.state != leaseHeld || (err != nil && s.bus.state() >= stateClosed) { // it is about to be abandoned
		return l.lateLocked() // unlocks
	}
	l.state = leaseSettled
	if !s.settleLeaseLocked(l, l.resultLocked(), err, o) { // unlocks
		s.mu.Lock()
		return l.lateLocked() // unlocks
	}
	l.awaitBaton()
	return nil
}

// notALease says what is wrong with one that was not handed out.
func notALease(l *Lease) error {
	const bound = "must be the pointer that Receive has returned"
	if l == nil || l.stage == nil {
		return fault("lease", "Lease", "nil or zero", bound)
	}
	return fault(l.stage.where(), "Lease", "a copy", bound)
}

// lateLocked counts a settlement that came after the end and says what that was.
// It unlocks stage.mu.
func (l *Lease) lateLocked() error {
	s := l.stage
	defer s.mu.Unlock()
	if l.state != leaseSettled {
		s.mu.count.late++
	}
	return l.endedLocked()
}

// endedLocked says why the lease is held no more.
func (l *Lease) endedLocked() error {
	switch l.state {
	case leaseSettled:
		return ErrSettled
	case leaseLapsed:
		return ErrLeaseExpired
	case leaseCanceled:
		return errCanceledByID
	default:
		return l.stage.refusal(reason.Closed, nil)
	}
}

// settleLeaseLocked takes the lease off the books and acts on err, which asks
// for o and has made e of the envelope. It unlocks s.mu. It returns false, having done
// nothing, if a cancel or the end of the bus came first while the tracer was told.
func (s *Stage) settleLeaseLocked(l *Lease, e Envelope, err error, o outcome) bool {
	m := &s.mu
	if !l.endSpanLocked(&e, err) {
		s.mu.Unlock()
		return false
	}
	now := s.bus.clock.Touch()
	l.endLocked(now)
	shrink.Delete(&m.pull.out, l.given.id, &m.pull.peak)
	s.heldLessLocked()
	m.svc.Add(now-l.start, 1)
	s.notePaceLocked(time.Duration(now-l.start), now)
	m.total.Add(now-l.given.entered, 1)
	if err == nil && (l.leads || l.batch > 0) && (s.shed != nil || m.desk != nil) {
		s.noteBatchLocked(l, now)
	}
	if m.desk != nil {
		s.sizeByLeaseLocked(l, now, err)
	}
	switch {
	case l.cancel == nil:
	case s.bus.tellsOfEnds(): // which may take long
		l.cancel(l.overBecause(err))
	default:
		defer l.cancel(l.overBecause(err)) // without the lock
	}
	if s.shed != nil {
		defer s.tellLeaseDone(s.leaseDoneLocked(l, &e, now, err)) // without the lock
	}
	if err == nil {
		s.ackLocked(l, &e) // unlocks
		return true
	}
	s.refuseLeaseLocked(l, &e, err, o, now) // unlocks
	return true
}

// refuseLeaseLocked does with e what the consumer's error, or the end of its lease,
// asks for. It unlocks s.mu.
func (s *Stage) refuseLeaseLocked(l *Lease, e *Envelope, err error, o outcome, now int64) {
	m := &s.mu
	e.deadline = l.given.deadline // what the consumer has set was for the next hop
	v := s.judgeLocked(e, err, o, l.state >= leaseCanceled)
	if v.do == judgeLater && s.bus.cfg.Journal != nil && s.canceledWhileRecordedLocked(e, v.delay) { // the delay counts from now
		v = judgement{do: judgeDrop, why: reason.Canceled}
	}
	if faults.On(faults.CreditFailKeeps) && m.desk != nil {
		s.free.Add(-1)
	}
	switch v.do {
	case judgeAgain, judgeLater:
		e.attempt = saturate(e.attempt)
		e.flags |= flagRequeued
		if !l.keeps {
			s.overdrawLocked()
		}
		if v.do == judgeAgain || faults.On(faults.DelayIgnored) {
			m.due.Push(&m.pool, e) // its key stays held
			s.unlockAndStart()
			return
		}
		s.pauseKeyLocked(e.Key, v.delay)
		m.addDelayed(1)
		s.bus.timers.delay(now+int64(v.delay), &delayedEnvelope{stage: s, env: *e, retry: true})
		s.unlockAndStart()
		s.bus.settled() // a shutdown may not wait for it
	case judgeDrop:
		s.endLocked(e, v.end(), v.why)
		s.releaseKeyLocked(l)
		s.releaseKeptLocked(l)
		s.unlockAndStart()
		s.endedAfter(e, v, err)
	case judgeLetter:
		s.releaseKeyLocked(l)
		s.releaseKeptLocked(l)
		s.unlockAndStart()
		s.toLetter(e, letterCause{why: v.why, stage: s.name, err: err})
	}
}

// canceledWhileRecordedLocked tells the journal that e is to wait d, and says whether it was
// cancelled meanwhile: it is no lease any more, and not in the timers yet.
func (s *Stage) canceledWhileRecordedLocked(e *Envelope, d time.Duration) bool {
	recording := s.mu.pull.recording
	recording[e.id] = false
	defer delete(recording, e.id)
	s.journalDelayLocked(e, d)
	return recording[e.id]
}

// releaseKeptLocked gives back the place that a delivery has kept.
func (s *Stage) releaseKeptLocked(l *Lease) {
	if l.keeps {
		s.releaseAsideLocked(1)
	}
}

// ackLocked settles the acknowledged envelope of a lease. Then it gives back what that has
// kept: its key, so that none overtakes it on the way, and its place. It unlocks s.mu.
func (s *Stage) ackLocked(l *Lease, e *Envelope) {
	var t tally
	if e.Slip.route != nil || !s.endOne(e, &t) {
		s.unlockAndStart()
		c := s.bus.chunks.Get()
		c.Items[0], c.N = *e, 1
		s.settleChunk(nil, c, 0, 1, &reservations{}, &t)
		s.bus.chunks.Put(c)
		s.mu.Lock()
	}
	s.mu.count.take(&t)
	s.releaseKeyLocked(l)
	s.releaseKeptLocked(l)
	s.unlockAndStart()
	s.bus.settled()
}

// Ack acknowledges the delivery.
func (l *Lease) Ack() error { return l.settle(nil) }

// Nack fails the delivery, and the retry policy decides what happens next. err may be nil. An
// error from RetryAfter, DeadLetter or Discard has the same effect as from a handler.
func (l *Lease) Nack(err error) error {
	if err == nil {
		err = errNack
	}
	return l.settle(err)
}

// RetryAfter gives the delivery back for another attempt after d. This does not count as a
// failure.
func (l *Lease) RetryAfter(d time.Duration) error { return l.settle(RetryAfter(d)) }

// DeadLetter makes the envelope a dead letter.
func (l *Lease) DeadLetter(why string) error { return l.settle(DeadLetter(why)) }

// Extend sets the lease to expire d from now; 0 or less means never. If the lease is already
// over, it returns the same error as a settlement would.
func (l *Lease) Extend(d time.Duration) error {
	if l == nil || l.self != l {
		return notALease(l)
	}
	s := l.stage
	s.mu.Lock()
	defer s.mu.Unlock()
	if l.state != leaseHeld {
		return l.endedLocked()
	}
	s.armLeaseLocked(l, d, s.bus.clock.Now())
	return nil
}
