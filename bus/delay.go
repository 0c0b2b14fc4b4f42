package bus

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/sedabus/seda/internal/timer"
	"github.com/sedabus/seda/reason"
)

// delayedEnvelope waits for its time: a retry, or a later publish. It holds a
// place of its stage, and nothing else.
type delayedEnvelope struct {
	stage *Stage
	env   Envelope
	retry bool

	// While it is in the timers, whose lock guards them.
	item       timer.Item[task]
	next, prev *delayedEnvelope // in Stage.timed
}

// addDelayed counts envelopes that wait for their time.
func (m *stageMu) addDelayed(n int) {
	m.delayed += n
	m.delayedNow.Store(int32(m.delayed))
}

// addPostponedLocked counts a publish for later that begins or ends to wait.
func (s *Stage) addPostponedLocked(d int) {
	s.mu.postponed += d
	s.addRoomForLaterLocked(d)
}

// addRoomForLaterLocked counts one more, or one less, for which an adaptive window has room on top.
func (s *Stage) addRoomForLaterLocked(d int) {
	s.postponed.Add(int32(d))
	if s.whole == nil {
		return
	}
	left := int(s.whole.postponed.Add(int32(d)))
	if d < 0 && s.mu.desk != nil && s.mu.cfg.Credit.Window == 0 && left%s.whole.place.Load().homes == 0 {
		s.fitLaterLocked() // a part without work would keep its share of them in its window
	}
}

// fire lets the envelope go on.
func (d *delayedEnvelope) fire(now int64) {
	s := d.stage
	s.mu.Lock()
	s.mu.addDelayed(-1)
	if !d.retry {
		s.addPostponedLocked(-1)
	}
	e := &d.env
	if e.deadline != 0 && s.bus.expired(e.deadline, now) {
		s.noteDepthLocked(1)
		defer s.endsByTime()()
		s.endLocked(e, Dropped, reason.Expired)
		s.endRetryLocked(d)
		s.dropRoomOnTopLocked()
		s.releaseBesideLocked(1)
		s.letNextEnterLocked()
		s.dropped(e, reason.Expired)
		return
	}
	if d.retry {
		s.pushDueLocked(e)
	} else {
		e.entered = now
		s.fellDueLocked(e)
		s.enqueueLocked(e)
		if s.mu.topic != nil {
			s.dropRoomOnTopLocked()
		}
		if s.mu.pull != nil {
			defer s.bus.settled() // it may follow a retry that is too late for a shutdown, and no executor tells
		}
	}
	s.letNextEnterLocked()
}

// letNextEnterLocked unlocks s.mu after an envelope has come from the timers, and lets
// the next one come: first, since hooks may be called when the lock is released; but
// not before a stray is where it belongs.
func (s *Stage) letNextEnterLocked() {
	astray := s.mu.strays != nil
	if !astray {
		s.bus.timers.entered()
	}
	s.unlockAndStart()
	if astray {
		s.bus.timers.entered()
	}
}

// endRetryLocked lets the followers of a retry that will not come go on.
func (s *Stage) endRetryLocked(d *delayedEnvelope) {
	k := s.mu.keyed
	switch {
	case k == nil || !d.retry || k.loose:
	case s.mu.moved && s.strayLocked(&d.env):
		free := d.env
		free.disp = dispGone
		s.mu.strays = append(s.mu.strays, free)
		s.whole.gate.Add(1) // until its key is free, see awaitsRetryLocked
	default:
		k.release(k.slotOf(d.env.Key), k.orderKey(d.env.Key))
	}
}

// DelayedInfo describes an envelope that is not due yet.
type DelayedInfo struct {
	ID    uint64
	Key   string
	Due   time.Time
	Retry bool // true for a retry, false for a publish for later
}

// PublishAt publishes e for later: it becomes due at t, or at once if t has passed. The
// envelope is accepted now, and counts towards the stage's depth and capacity while it waits.
// Its deadline is checked now and again when it is due. Until then it can be cancelled with the
// returned id, see [Stage.CancelDelayed]. The zero time, or one more than 73 years away,
// returns ErrInvalid.
//
// Such envelopes join the queue in the order of their times. One whose time has already passed
// joins it a moment after it is accepted, so a later Publish may overtake it, whatever the Order.
// Times that have passed are not sorted: to keep their order, publish the earliest first.
//
// A handler that schedules work for its own stage, such as the end of a window, competes for
// room with all other publishers. Behind a fast source it may wait for the HopTimeout and then
// be refused. Publish such work to a stage that only keeps timers, with a handler that returns
// nil and a slip that leads back: a hop waits for room without holding up a handler.
//
// A shedder expects every such envelope to fall due. So give no shedder to a stage of timeouts
// that are mostly cancelled, if it could not handle them all.
func (s *Stage) PublishAt(ctx context.Context, t time.Time, e *Envelope) (id uint64, err error) {
	if ctx == nil || e == nil {
		return 0, s.refuse(reason.Invalid, nilArgument(ctx, e))
	}
	if t.IsZero() {
		return 0, s.refuse(reason.Invalid, errZeroTime)
	}
	when := s.bus.clock.FromWall(t)
	if when > s.bus.clock.Now()+int64(maxDuration) {
		return 0, s.refuseTooFar(t)
	}
	return s.publishLater(ctx, when, e)
}

// PublishAfter is PublishAt for d from now. A negative d counts as 0.
func (s *Stage) PublishAfter(ctx context.Context, d time.Duration, e *Envelope) (id uint64, err error) {
	if ctx == nil || e == nil {
		return 0, s.refuse(reason.Invalid, nilArgument(ctx, e))
	}
	if d > maxDuration {
		return 0, s.refuseTooFar(d)
	}
	return s.publishLater(ctx, s.bus.clock.Now()+int64(max(0, d)), e)
}

func (s *Stage) refuseTooFar(given fmt.Stringer) error {
	return s.refuse(reason.Invalid, &causeError{fmt.Sprintf("%v is too far away: the delay must be at most %v", given, maxDuration), ErrInvalid})
}

// publishLater admits e like any publish, into the timers instead of the queue.
func (s *Stage) publishLater(ctx context.Context, when int64, e *Envelope) (id uint64, err error) {
	e.checkValid()
	par, _ := laterPool.Get().(*parent)
	defer laterPool.Put(par)
	*par.later = later{when: when}
	if err := s.publishSlow(ctx, e, par); err != nil {
		return 0, err
	}
	s.fitToRoomOnTop()
	return par.later.id, nil
}

// refusalForLater returns what a publish of e for when is told, which a shedder has refused with err. The
// usual advice is about load, and none of it helps if e expires before it is due.
func (s *Stage) refusalForLater(err *RejectedError, e *Envelope, when int64) *RejectedError {
	if err.Reason != reason.ShedDeadline || e.deadline == 0 || !s.bus.expired(e.deadline, when) {
		return err
	}
	own := *err // that one is shared
	own.dueTooLate, own.RetryAfter = true, 0
	return &own
}

// later travels with a publish to the place where the envelope is entered.
type later struct {
	when int64
	id   uint64
}

var laterPool = sync.Pool{New: func() any { return &parent{later: new(later)} }} //nolint:gochecknoglobals // they carry no state between uses

// takeToRescheduleLocked gives a handler's publish for later to its own stage a place beyond an adaptive window. That
// grows by it anyhow, and once a window's worth is due, only handlers could free the credit that all of them would wait for.
func (s *Stage) takeToRescheduleLocked(ctx context.Context, e *Envelope, par *parent) bool {
	m := &s.mu
	if m.desk == nil || par == nil || par.later == nil || ctx == nil || m.holds.any() {
		return false
	}
	if _, ex := s.bus.whoWaits(ctx); ex == nil || cmp.Or(ex.stage.whole, ex.stage) != cmp.Or(s.whole, s) || !s.takeBeyondWindowLocked() {
		return false
	}
	a := s.payerLocked(e, par)
	a.untold++
	m.desk.tellLaterLocked(a)
	return true
}

// admitLaterLocked enters e, which holds a token, into the account and the
// timers.
func (s *Stage) admitLaterLocked(e *Envelope, l *later, now int64) {
	s.mu.count.accepted++
	s.mu.count.entered++
	s.mu.addDelayed(1)
	s.addPostponedLocked(1)
	s.mu.desk.chargeLaterLocked(time.Duration(max(0, l.when) - now))
	s.noteDepthLocked(0) // it may be cancelled
	d := &delayedEnvelope{stage: s, env: *e}
	s.initLocked(&d.env, nil, now)
	l.id = d.env.id
	s.bus.timers.delay(l.when, d)
}

// Delayed lists the stage's envelopes that are not due yet, earliest first.
func (s *Stage) Delayed() []DelayedInfo {
	var out []DelayedInfo
	s.bus.timers.eachOf(s, func(d *delayedEnvelope) {
		out = append(out, DelayedInfo{ID: d.env.id, Key: d.env.Key, Due: s.bus.clock.Date(d.item.When), Retry: d.retry})
	})
	slices.SortFunc(out, func(a, b DelayedInfo) int {
		return cmp.Or(a.Due.Compare(b.Due), cmp.Compare(a.ID, b.ID))
	})
	return out
}

// CancelDelayed drops a delayed envelope with the reason canceled, and reports whether it was
// still delayed.
//
// An envelope that has become due is queued like any other, even if it cannot start yet, for
// example behind a retry of its key. Delayed does not list it, and it cannot be cancelled until
// it is in flight; see [Stage.Cancel].
func (s *Stage) CancelDelayed(id uint64) bool {
	d := s.bus.timers.takeDelayed(s, id)
	if d != nil {
		d.stage.dropDelayed(d, reason.Canceled)
	}
	return d != nil
}

// dropDelayed drops an envelope that was taken out of the timers.
func (s *Stage) dropDelayed(d *delayedEnvelope, why reason.Reason) {
	s.mu.Lock()
	s.noteDepthLocked(0)
	s.mu.addDelayed(-1)
	if !d.retry {
		s.addPostponedLocked(-1)
	}
	s.endLocked(&d.env, Dropped, why)
	s.endRetryLocked(d)
	s.dropRoomOnTopLocked()
	s.releaseBesideLocked(1)
	s.unlockAndStart()
	s.dropped(&d.env, why)
}
