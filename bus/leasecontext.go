package bus

import (
	"context"
	"slices"
	"time"
)

// Context returns the context in which to process the delivery. It has the values of Receive's
// context and of the envelope, and those that [Config.Tracer] has added. It ends with the
// lease, not with Receive's context: when the delivery is settled or cancelled, when the lease
// or the envelope's deadline expires, or when the bus is closed. [context.Cause] tells which.
//
// A publish with this context counts as coming from inside the bus, as with the context of a
// [Handler]. But a Call with it is not checked for deadlock as a handler's is. If the Call may
// need the consumer's own place or key, give the context a deadline or the stage a Lease.
func (l *Lease) Context() context.Context {
	l.stage.mu.Lock()
	defer l.stage.mu.Unlock()
	if l.cancel != nil {
		return l.ctx
	}
	ctx := context.WithValue(context.WithoutCancel(l.ctx), insideKey{l.stage.bus}, l.stage)
	if m := l.given.Meta; m != nil && m.Values != nil {
		ctx = &valuesContext{ctx, m.Values}
	}
	l.ctx, l.cancel = context.WithCancelCause(ctx)
	if l.inTime { // or a deadline that has passed since would be the cause
		l.cancel(l.overBecause(l.takenBecauseLocked()))
	}
	if b := l.stage.bus; l.given.deadline != 0 {
		timed, stop := context.WithDeadlineCause(l.ctx, b.clock.Wall(l.given.deadline-b.epoch), errHandlerTimeout)
		cancel := l.cancel
		l.ctx, l.cancel = timed, func(err error) { cancel(err); stop() }
	}
	if l.stage.mu.pull.out[l.given.id] != l {
		l.cancel(l.overBecause(l.takenBecauseLocked()))
	}
	return l.ctx
}

// endLocked stops the lease's time.
func (l *Lease) endLocked(now int64) {
	l.disarmLocked()
	l.inTime = l.stage.bus.timeLeft(&l.given, now) > 0
}

// takeAwayLocked ends the consumer's hold, and its context at once: the tracer, the journal and hooks may take long.
func (l *Lease) takeAwayLocked(how leaseState) {
	l.state = how
	if l.cancel != nil {
		l.cancel(l.takenBecauseLocked())
	}
}

// takenBecauseLocked is why the consumer has lost a delivery that it has not settled.
func (l *Lease) takenBecauseLocked() error {
	switch l.state {
	case leaseLost:
		return errBusClosed
	case leaseCanceled:
		return errCanceledByID
	default:
		return errLeaseLapsed
	}
}

// overBecause is the cause with which the context of a lease ends that err has ended.
func (l *Lease) overBecause(err error) error {
	if l.state == leaseSettled {
		return ErrSettled
	}
	return err
}

// leaseSpan is what the tracer has of a delivery. Its envelope is no one else's: the
// consumer may write to the one it has at any time.
type leaseSpan struct {
	env  Envelope
	done func(error)
}

// end tells the tracer on a goroutine of its own: should that end there, the delivery and
// its consumer go on.
func (sp *leaseSpan) end(s *Stage, err error) { aside(func() { s.endSpan(sp.done, err) }) }

// beginLeases tells the tracer of deliveries that were just made.
func (s *Stage) beginLeases(leases []*Lease) {
	if s.bus.cfg.Tracer == nil {
		return
	}
	for _, l := range leases {
		l.beginSpan()
	}
}

func (l *Lease) beginSpan() {
	s, ctx := l.stage, l.Context()
	sp := &leaseSpan{env: l.given}
	aside(func() { ctx, sp.done = s.beginSpan(ctx, &sp.env, time.Duration(max(0, l.start-l.given.entered))) }) //nolint:fatcontext // once
	s.mu.Lock()
	l.ctx, l.env.Headers, l.given.Headers = ctx, slices.Clip(sp.env.Headers), sp.env.Headers
	if s.mu.pull.out[l.given.id] == l {
		l.span = sp
		s.mu.Unlock()
		return
	}
	why := l.takenBecauseLocked()
	s.mu.Unlock()
	sp.end(s, why)
}

// endSpanLocked tells the tracer how the lease ended, without the lock, and gives e the
// headers that it sets. It returns false if somebody else has ended the lease for good
// meanwhile.
func (l *Lease) endSpanLocked(e *Envelope, err error) bool {
	sp := l.span
	if sp == nil {
		return true
	}
	l.span = nil
	l.stage.mu.Unlock()
	sp.env = *e
	sp.end(l.stage, err)
	e.Headers = sp.env.Headers
	l.stage.mu.Lock()
	return l.stage.mu.pull.out[l.given.id] == l
}

// cutOff ends the context of a delivery that the bus has given up. No lock is held.
func (l *Lease) cutOff() {
	l.stage.mu.Lock()
	cancel := l.cancel
	l.stage.mu.Unlock()
	if cancel != nil {
		cancel(errBusClosed)
	}
}

// lost tells the tracer of that.
func (l *Lease) lost() {
	l.stage.mu.Lock()
	defer l.stage.mu.Unlock()
	e := l.given
	l.endSpanLocked(&e, errBusClosed)
}
