package bus

import (
	"runtime/debug"
	"time"

	faults "github.com/sedabus/seda/internal/fault"
)

// workOff handles and settles ex's claim. No lock is held.
func (ex *executor) workOff(w *worker) {
	if ex.stage.mu.topic != nil { // immutable once registered
		ex.fanOut()
		return
	}
	ex.sampling = ex.stage.shed != nil
	w.handles = true
	w.step(-1)
	if ex.stopwatch.on {
		ex.workTimed()
	} else {
		ex.workAll()
	}
	w.step(+1)
	w.handles = false
	ex.settle()
	w.wasSlow = w.wasSlow || ex.stage.slow.Load()
	w.letWokenRun(ex)
}

// workAll calls the handler for all of the claim, whatever panics.
func (ex *executor) workAll() {
	for ex.ended = false; !ex.ended; {
		ex.work()
	}
}

// lock locks the stage at the end of a claim, and reports whether it had to wait.
func (ex *executor) lock() (waited bool) {
	m := &ex.stage.mu
	if m.TryLock() {
		return false
	}
	if m.returning.Add(1); ex.patient {
		m.LockPatiently()
	} else {
		m.Lock()
	}
	m.returning.Add(-1)
	return true
}

// work calls the handler for what is left of the claim. It returns early when
// a handler panics.
func (ex *executor) work() {
	defer ex.recoverCall()
	for e := ex.begin(); e != nil; e = ex.begin() {
		switch {
		case ex.sampling, faults.On(faults.DeliverTwice):
		case ex.minds || e.flags&flagTimed != 0:
			e = ex.callLimited(e)
		case ex.fetches, ex.single:
		case e.flags&flagGuarded != 0:
			e = ex.callBackedUp(e)
		default:
			e = ex.callPlain(e)
		}
		if e != nil {
			ex.deliver(e)
		}
	}
	ex.ended = true
}

// callPlain calls the handler for e, which is started, and goes on with the claim for as
// long as a call is all that there is to do. It returns the started envelope that needs
// more, or nil.
func (ex *executor) callPlain(e *Envelope) *Envelope {
	handler, ctx, items := ex.handler, ex.ctx, ex.c.Items
	for w := ex.claim.Load(); e.flags&(flagTimed|flagGuarded) == 0 && ex.canceled.Load() == 0; w += claimStep {
		ex.tally.delivered++
		if err := handler(ctx, e); err != nil || ex.canceled.Load() != 0 {
			return ex.again(e, err)
		}
		if !ex.advance(w) {
			return nil
		}
		e = &items[claimCur(w)]
	}
	return e
}

// callBackedUp is callPlain for a claim with envelopes that must not be lost to a handler which
// overwrites them. As one loop for both it cost the others 2 %.
func (ex *executor) callBackedUp(e *Envelope) *Envelope {
	handler, ctx, items := ex.handler, ex.ctx, ex.c.Items
	var b backup
	defer b.mend(nil) //nolint:errcheck // for a panic, which is the error
	for w := ex.claim.Load(); e.flags&flagTimed == 0 && !e.isApart() && ex.canceled.Load() == 0; w += claimStep {
		ex.tally.delivered++
		b.keep(e)
		if err := b.mend(handler(ctx, e)); err != nil || ex.canceled.Load() != 0 {
			return ex.again(e, err)
		}
		if !ex.advance(w) {
			return nil
		}
		e = &items[claimCur(w)]
	}
	return e
}

// callLimited is callPlain for calls whose time limits are far away. They share one context
// until somebody asks it, and nothing is written to it while their limit is the same.
func (ex *executor) callLimited(e *Envelope) *Envelope {
	s := ex.stage
	now := s.bus.clock.Coarse()
	limit := ex.timeLimit(e, now)
	if !ex.mayShareContext(now) || !ex.isFar(e, limit) {
		return e
	}
	ctx, items, clock := ex.timedContextFor(now+int64(limit)), ex.c.Items, s.bus.clock
	defer ctx.end()
	var b backup
	defer b.mend(nil) //nolint:errcheck // for a panic, which is the error
	for w := ex.claim.Load(); ; w += claimStep {
		ex.tally.delivered++
		ex.deadline = e.deadline
		b.keep(e)
		if err := b.mend(ex.handler(ctx, e)); err != nil || ex.canceled.Load() != 0 {
			ctx.end()
			return ex.again(e, err)
		}
		if ctx.asked() || !ex.advance(w) {
			return nil
		}
		e, now = &items[claimCur(w)], clock.Coarse()
		if limit = ex.timeLimit(e, now); !ex.isFar(e, limit) || !ctx.serve(now+int64(limit)) {
			return e
		}
	}
}

// mayShareContext says whether the claim is one for callLimited. The shedder is asked once, about the nearest
// deadline that is far: if that is not doomed, no later one is.
func (ex *executor) mayShareContext(now int64) bool {
	shed := ex.stage.shed
	return !ex.single && !ex.timed && !ex.fetches && (shed == nil || !shed.Doomed(time.Duration(now), time.Duration(now)+soon))
}

// isFar says that the coarse clock is good enough for the time limit of e, and nothing else is to be done for its call.
func (ex *executor) isFar(e *Envelope, limit time.Duration) bool {
	return limit >= soon && !e.isApart() && ex.canceled.Load() == 0 && !ex.stage.slow.Load()
}

// isApart says that e is not for the tight loops: a Call follows its slip, or it has Values.
func (e *Envelope) isApart() bool {
	return e.flags&flagGuarded != 0 && (e.par != nil && e.flags&flagCopy == 0 || e.Meta != nil && e.Meta.Values != nil)
}

// again is refused that returns e if it is to be handled once more, else nil.
func (ex *executor) again(e *Envelope, err error) *Envelope {
	if ex.refused(e, err) {
		return e
	}
	return nil
}

// deliver calls the handler for e, which is started, until it is not to be tried again
// at once.
func (ex *executor) deliver(e *Envelope) {
	if id := ex.canceled.Load(); id != 0 && id != e.id {
		ex.forgetCancel() // it hit the call before just after its end
	}
	for {
		ex.tally.delivered++
		err := ex.callGuarded(e)
		if faults.On(faults.DeliverTwice) && e.id%64 == 0 {
			err = ex.handler(ex.ctx, e)
		}
		if (err == nil && ex.canceled.Load() == 0) || !ex.refused(e, err) {
			return
		}
	}
}

// callGuarded makes one call, and mends e if the handler has overwritten it, however that ends.
func (ex *executor) callGuarded(e *Envelope) (err error) {
	was := *e
	defer func() {
		if e.replaces(&was) {
			*e, err = was, errOverwritten
		} else if e.Slip != was.Slip {
			e.noteNewSlip()
		}
	}()
	if ex.minds || e.flags&flagTimed != 0 {
		err = ex.callTimed(e)
	} else {
		err = ex.handler(ex.ctx, e)
	}
	if ex.sampling {
		ex.sampling, ex.extension = false, extensionOf(was.Slip, e.Slip)
	}
	return err
}

// recoverCall turns a panic or a Goexit into a nack of the envelope that was
// being handled.
func (ex *executor) recoverCall() {
	if ex.ended {
		return
	}
	if answer := ex.answer; answer != nil { // the handler is not to blame
		ex.answer = nil
		if e := ex.current(); e != nil && (*answer != nil || ex.canceled.Load() != 0) {
			ex.redo = ex.refused(e, *answer)
		}
		return
	}
	err := &PanicError{Value: recover(), Stack: debug.Stack()}
	e := ex.current()
	ex.stage.panicked(e, err)
	if e != nil {
		ex.redo = ex.refused(e, err)
	}
	ex.ended = faults.On(faults.PanicLosesRest) && err.Value != nil
}

// current is the envelope that was started last, or nil if it is no longer
// this executor's.
func (ex *executor) current() *Envelope {
	w := ex.claim.Load()
	cur := claimCur(w)
	if cur == 0 || w&claimLost != 0 {
		return nil
	}
	return &ex.c.Items[cur-1]
}
