package bus

import (
	"context"

	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/reason"
)

// Publish puts a copy of e into the stage. A nil error means that it was accepted and will get
// exactly one Result. If the stage is full, its full policy applies; with Block, Publish waits,
// first come first served, until there is room or ctx ends. ctx does not end a wait for the
// [Journal] or the [Tracer].
//
// Every error matches ErrRejected and the sentinel of its reason, and also ctx's error if that
// was the cause. The first failing check decides, in this order: arguments, bus closed, payload
// type, context ended, bus not started or paused, deadline, duplicate, shedder, room.
func (s *Stage) Publish(ctx context.Context, e *Envelope) error {
	if ctx == nil || e == nil {
		return s.refuse(reason.Invalid, nilArgument(ctx, e))
	}
	e.checkValid()
	to := s
	if gates(s.gates.Load())&gateSharded != 0 {
		to = s.partFor(e)
	}
	if !to.needsOnlyAPlace(e) {
		return to.publishSlow(ctx, e, nil)
	}
	if ctx.Err() != nil {
		return to.refuse(reason.Canceled, overBecause(ctx))
	}
	if faults.On(faults.InsideRefused) && s.bus.isInside(ctx) {
		return to.refuse(reason.Full, nil)
	}
	return to.enter(ctx, e, nil)
}

// TryPublish is like Publish but never waits, except for a [Journal] or a [Tracer]. If a stage
// with Block is full, the envelope is refused at once. A caller that polls may get nothing while
// others keep the stage full and wait for each place, in Publish or in [Stage.AwaitRoom].
func (s *Stage) TryPublish(e *Envelope) error {
	if e == nil {
		if faults.On(faults.NilAccepted) {
			return nil
		}
		return s.refuse(reason.Invalid, errNilEnvelope)
	}
	e.checkValid()
	to := s.partOf(e)
	if !to.needsOnlyAPlace(e) {
		return to.publishSlow(nil, e, nil) //nolint:staticcheck // no context: never waits
	}
	return to.enter(nil, e, nil) //nolint:staticcheck // no context: never waits
}

// needsOnlyAPlace says that no check but that for room concerns e.
func (s *Stage) needsOnlyAPlace(e *Envelope) bool {
	return s.gates.Load() == 0 && e.deadline == 0 && !s.bus.mustCheckWay(e)
}

// enter admits a checked envelope. A nil ctx never waits.
//
// hot: 0 allocs, no time unless the stage is slow or idle
func (s *Stage) enter(ctx context.Context, e *Envelope, par *parent) error {
	now, slow := s.bus.clock.Coarse(), s.slow.Load()
	if slow {
		if why := s.refusesAtOnce(ctx); why != reason.None {
			return s.refuse(why, nil)
		}
		now = s.bus.clock.Tick()
	}
	if !s.mu.TryLock() {
		s.mu.LockAmong(&s.entering)
	}
	coarse := !slow && !s.unattended.Load() // see restampLocked
	if coarse && s.shed == nil && (par == nil || s.anonymousLocked(par)) && s.joinLocked(e, s.bus.clock.Coarse()) {
		s.mu.Unlock()
		return nil
	}
	if why := s.refusesLocked(ctx); why != reason.None {
		s.mu.Unlock()
		return s.refuse(why, nil)
	}
	if !s.takePlaceLocked(e, par) {
		return s.enterFull(ctx, e, par, now) // unlocks
	}
	if s.mu.active == 0 && par == nil {
		s.enterIdleLocked(e, now)
		return nil
	}
	s.admitLocked(e, par, now)
	s.unlockAndStart()
	return nil
}

// stamp returns the time at which an envelope enters: the exact one for a
// stage of slow handlers or without any, else that of the executor's last look at the clock.
func (s *Stage) stamp() int64 {
	if s.slow.Load() || s.unattended.Load() {
		return s.bus.clock.Tick()
	}
	return s.bus.clock.Coarse()
}

// stampHere is stamp for who does not hold the lock, nor will look again.
func (s *Stage) stampHere() int64 {
	if s.idle.Load() {
		return s.bus.clock.Touch() // nobody may have looked at the clock for a while
	}
	return s.stamp()
}

// restampLocked is the time of entry of what has got a stamp before the lock was taken. That may be as old as
// an idle time is long, also if an executor is at work by now: another publish has been quicker.
func (s *Stage) restampLocked(stamp int64) int64 {
	if s.unwatchedLocked() || s.unattended.Load() {
		return s.bus.clock.Tick() // nobody has looked at the clock for a while
	}
	return max(stamp, s.bus.clock.Coarse())
}

// unwatchedLocked says whether no executor of the stage, or of the subscribers
// that it waits for, has looked at the clock of late.
func (s *Stage) unwatchedLocked() bool {
	return s.mu.active == 0 && s.mu.executed == 0 && (s.mu.topic == nil || !s.mu.topic.held)
}

// takePlaceLocked takes a token for a publish if nothing speaks against it.
func (s *Stage) takePlaceLocked(e *Envelope, par *parent) bool {
	m := &s.mu
	if m.draining {
		return false
	}
	if m.desk != nil && (par != nil || m.classes != nil || m.closed || m.holds.any()) {
		return s.spendLocked(e, par)
	} // else as spendLocked would say, but quicker
	if !s.takeFreeLocked() {
		return false
	}
	m.passed++ // for the desk, if there is one
	return true
}

// takeOneLocked is takePlaceLocked for a publish that may come during a drain, and is left to the full policy next.
func (s *Stage) takeOneLocked(ctx context.Context, e *Envelope, par *parent) bool {
	take := func() bool {
		if s.mu.desk != nil {
			return s.spendLocked(e, par)
		}
		return s.takeFreeLocked()
	}
	return take() || s.takeToRescheduleLocked(ctx, e, par) || (!s.waitsLocked(ctx) && s.insistLocked(1, take))
}

// takeFreeLocked takes a free place unless others wait for it.
func (s *Stage) takeFreeLocked() bool {
	if s.mu.waiters.Len() > 0 || (s.mu.arrivals.Len() > 0 && !s.passParkedLocked()) {
		return false
	}
	for s.free.Add(-1) < s.mu.shut { // a sibling may borrow it back
		s.free.Add(1)
		if s.sated() || s.borrow(forPublishes, lendLot) == 0 {
			return false
		}
	}
	return true
}

// takeAnyLocked is takeFreeLocked for what the bus enters itself and does not wait with:
// places that others hold and do not use are free, too. It may release s.mu meanwhile.
func (s *Stage) takeAnyLocked() bool {
	if s.takeFreeLocked() {
		return true
	}
	for round := 1; ; round++ {
		before := s.siblingsChanges()
		if s.reclaimLocked(); s.mu.closed {
			return false
		}
		if s.takeFreeLocked() || s.insistLocked(1, s.takeFreeLocked) {
			return true
		}
		if round == insistRounds || !s.takenAheadSince(before) {
			return false
		}
	}
}

// reclaimLocked frees the places that others hold and do not use, on all shards. It may
// release s.mu meanwhile.
func (s *Stage) reclaimLocked() {
	s.helpLocked()
	if s.whole != nil && !s.roomBehindLocked() {
		s.askSiblingsLocked()
	}
}

// admitLocked enters a new envelope, which holds a token, into the account and
// the queue.
func (s *Stage) admitLocked(e *Envelope, par *parent, now int64) {
	if par != nil && par.later != nil {
		s.admitLaterLocked(e, par.later, now)
		return
	}
	now = s.restampLocked(now)
	if s.mu.moved && s.admitStrayLocked(e, par, now) {
		return
	}
	var tag uint8
	if par != nil && par.acct != nil {
		if l := par.lane; l != nil && !l.off && !s.laneless.Load() {
			if !s.sortsLanes() {
				l.appendLocked(e, now)
				return
			}
			l.sealLocked() // it comes before e
			l.spillLocked()
		}
		par, tag = nil, par.acct.tag
	}
	s.mu.count.accepted++
	s.mu.count.entered++
	var slot *Envelope
	switch {
	case s.mu.keyed != nil:
		slot = s.mu.keyed.place(&s.mu.pool, s.mu.keyed.slotOf(e.Key))
	case s.mu.classes != nil:
		slot = s.mu.classes.place(&s.mu.pool, e)
	default:
		slot, _ = s.mu.q.Slot(&s.mu.pool)
	}
	*slot = *e
	s.initLocked(slot, par, now)
	slot.member = tag
}

// admitWithLocked is admitLocked for an envelope of the bus itself: a dead
// letter or a redrive.
func (s *Stage) admitWithLocked(e *Envelope, f flags) {
	c := *e
	s.mu.count.accepted++
	s.mu.count.entered++
	s.initLocked(&c, nil, s.bus.clock.Tick())
	c.flags |= f
	c.redrives = e.redrives
	s.enqueueLocked(&c)
}

// initLocked sets the fields that the bus owns in a new envelope.
func (s *Stage) initLocked(e *Envelope, par *parent, now int64) {
	id := s.mu.forced
	if id == 0 {
		id = s.mu.ids.id(s.bus)
	}
	e.begin(id, par, now)
	if par != nil || s.bus.cfg.Journal != nil { // their end must be told also if a handler overwrites them
		e.flags |= flagGuarded
	}
}

// publishSlow makes the checks that most publishes do not need.
func (s *Stage) publishSlow(ctx context.Context, e *Envelope, par *parent) error {
	if e.Slip.lacksName() {
		return s.refuse(reason.Invalid, e.Slip.errNameless())
	}
	if gates(s.gates.Load())&gateSharded != 0 {
		return s.partFor(e).publishSlow(ctx, e, par)
	}
	g := s.gatesFor(e)
	if err := s.shedAgain(ctx, e, par); err != nil {
		return err
	}
	if g&^gateShed == 0 && (par == nil || (par.later == nil && par.lane == nil)) && !ended(ctx) {
		if done, err := s.publishCleared(ctx, e, par, g); done {
			return err
		}
	}
	return s.publishUnchecked(ctx, e, par, g)
}

// publishUnchecked makes the checks for e by itself.
func (s *Stage) publishUnchecked(ctx context.Context, e *Envelope, par *parent, g gates) error {
	inside := g&gatesOfBus != 0 && ctx != nil && s.bus.isInside(ctx)
	if why, cause := s.check(ctx, e, g, inside); why != reason.None {
		return s.refuse(why, cause)
	}
	v := *e
	if v.deadline != 0 && s.bus.expired(v.deadline, s.bus.clock.Now()) {
		return s.refuse(reason.Expired, nil)
	}
	if g&gateDedup != 0 {
		return s.publishOnce(ctx, &v, par, g)
	}
	return s.publishChecked(ctx, &v, par, g)
}

// publishOnce refuses v if an envelope with the same idempotency key came before.
func (s *Stage) publishOnce(ctx context.Context, v *Envelope, par *parent, g gates) error {
	of := s
	if s.whole != nil {
		of = s.whole // one window for all parts; the refusal is the whole's
	}
	ctx, err := of.takeKey(ctx, v, s)
	if err != nil {
		return err
	}
	key, accepted := v.Meta.Idempotency, false
	defer func() { of.mu.keys.end(key, accepted) }() // also after a Goexit of the tracer
	if err := s.checkBus(ctx, v); err != nil {       // it may have waited for another one
		return err
	}
	err = s.publishChecked(ctx, v, par, g)
	accepted = err == nil
	return err
}

// publishChecked asks those who may refuse a publish that is all right by itself.
func (s *Stage) publishChecked(ctx context.Context, v *Envelope, par *parent, g gates) (err error) {
	var asked *asking
	if g&gateShed != 0 {
		if asked, err = s.ask(v, par, g&gateJournal != 0 && s.bus.nested(ctx, v, par)); err != nil {
			return err
		}
	}
	if g&gateTracer != 0 {
		*v = s.tracePublish(ctx, *v, asked)
	}
	err = s.enterSlow(ctx, v, par, g, asked)
	asked.noteRefusal(err)
	asked.settle(s.bus, err == nil)
	return err
}

// enterSlow enters an envelope for which nothing but room may be missing.
func (s *Stage) enterSlow(ctx context.Context, v *Envelope, par *parent, g gates, asked *asking) error {
	if par != nil && par.later != nil && s.bus.callbacks.swampedFor(v) { // it may expire, or be cancelled
		return s.refuseSwamped()
	}
	if g&gateNoHandler != 0 {
		if done, err := s.publishUnhandled(ctx, v, par); done {
			return err
		}
	}
	ctx, way, err := s.awaitPath(ctx, v, asked)
	if err != nil {
		return err
	}
	first, afterwards := s.whenToPushOut(ctx, asked)
	switch {
	case first && !s.pushOut(asked.pushOut):
		err = s.refuseShed(&asked.instead, s) // others were quicker
	case g&gateJournal != 0:
		err = s.enterJournaled(ctx, *v, par, asked)
	default:
		err = s.enterAsked(ctx, v, par, asked)
	}
	way.passed(err == nil)
	if afterwards && err == nil {
		s.pushOut(asked.pushOut)
	}
	return err
}

// enterAsked is enter for a publish that may be at the doors of later stages.
func (s *Stage) enterAsked(ctx context.Context, e *Envelope, par *parent, asked *asking) error {
	now := s.stamp()
	s.mu.LockAmong(&s.entering)
	if !s.takePlaceLocked(e, par) {
		asked.stepAside()
		return s.enterFull(ctx, e, par, now) // unlocks
	}
	s.admitLocked(e, par, now)
	s.unlockAndStart()
	return nil
}

// check makes the stateless checks in the order of the contract.
func (s *Stage) check(ctx context.Context, e *Envelope, g gates, inside bool) (why reason.Reason, cause error) {
	if g&gateClosed != 0 && (!inside || s.bus.state() >= stateClosed) {
		return reason.Closed, nil
	}
	if g&gateAccepts != 0 && !s.accepts(e.Payload) {
		return reason.Type, s.wrongType(e.Payload)
	}
	if ctx != nil {
		if ctx.Err() != nil {
			return reason.Canceled, overBecause(ctx)
		}
	}
	if g&gateNotStarted != 0 {
		return reason.NotStarted, nil
	}
	if g&gatePaused != 0 && (!inside || faults.On(faults.InsidePaused)) {
		return reason.Paused, nil
	}
	return reason.None, nil
}

func (s *Stage) accepts(payload any) bool {
	return s.takes == nil || typeFits(payload, s.takes)
}

func (s *Stage) acceptsAll(items []Envelope) bool {
	for i := range items {
		if !s.accepts(items[i].Payload) {
			return false
		}
	}
	return true
}

// gatesFor are those that concern e: not the type filter if it passes that, nor the window of keys if it has none.
func (s *Stage) gatesFor(e *Envelope) gates {
	g := gates(s.gates.Load())
	if g&gateDedup != 0 && (e.Meta == nil || e.Meta.Idempotency == "") {
		g &^= gateDedup
	}
	if g&gateAccepts != 0 && s.accepts(e.Payload) {
		return g &^ gateAccepts
	}
	return g
}
