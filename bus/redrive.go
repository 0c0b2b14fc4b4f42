package bus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/sedabus/seda/reason"
)

// RedriveIdentity says whether a redriven envelope keeps its id and idempotency key.
type RedriveIdentity uint8

// Redrive identities.
const (
	KeepID    RedriveIdentity = iota // same id, same idempotency key
	NewID                            // new id, same idempotency key
	AllNew                           // new id, no idempotency key
	lastIdent = AllNew
)

// String returns the identity's name.
func (r RedriveIdentity) String() string { return enumName(r, "keep-id", "new-id", "all-new") }

// RedriveOptions says which letters are redriven, and how.
type RedriveOptions struct {
	// Filter selects the letters; its Limit is the most that are redriven, and must not be
	// negative.
	Filter LetterFilter
	// Identity says whether they keep their ids and idempotency keys.
	Identity RedriveIdentity
	// Delay is how long each letter waits in its stage before it is started. Waiting letters
	// take places there, but leave an eighth of the Capacity, or of a fixed credit window, to
	// other work.
	Delay time.Duration
	// Rate limits the redrives per second by staggering their delays; 0 is no limit. It applies
	// to one call, so rates add up if another call is made before the last letter is due. No
	// delay exceeds 73 years. Letters that become due while the stage is suspended, its
	// handlers hang or the process is paused are started afterwards as fast as the handlers
	// take them.
	Rate float64
	// MaxRedrives skips letters that were already redriven that many times; 0 is no limit, and
	// a value above 255 counts as 255. Skipped letters do not count against the Limit.
	MaxRedrives int
}

// RedriveReport says what became of the letters selected.
type RedriveReport struct {
	Redriven int
	Skipped  int   // redriven MaxRedrives times before
	Refused  int   // not sent; they are still in the store, unless a bound has evicted or another call removed them
	Err      error // the first refusal
}

// Redrive publishes dead letters again, each at the stage where it failed and with the rest
// of its slip. It never waits for room: a letter that its stage refuses, for example
// because it is full, stays in the store. The report counts these, and Stats.Refused does
// not; they do not make Redrive return an error. Options out of bounds are ErrInvalid and
// redrive nothing. If ctx ends, its error comes with the report of what was done until
// then.
//
// A redriven letter is a new envelope in the account, without a deadline or an OnDone; the
// first publisher gets no second Result. It does not regain its place in the order of its
// key: it comes after what is queued, and with a Delay or Rate newer envelopes may pass it.
// Neither a Pause nor a DedupWindow keeps it out. It leaves the store at once, even if it
// is not due yet, so a Shutdown that cannot wait for it abandons it.
//
// The letter of a subscriber's copy goes to that subscriber alone, and is no longer a copy:
// it goes where its handler pushes it, not along the slip of the original publish, which
// has ended.
func (ls *Letters) Redrive(ctx context.Context, o RedriveOptions) (RedriveReport, error) {
	if err := o.validate(); err != nil {
		return RedriveReport{}, err
	}
	if ctx == nil {
		return RedriveReport{}, fault("redrive", "ctx", "nil", "must not be nil")
	}
	letters, skipped := ls.toRedrive(&o)
	rep := RedriveReport{Skipped: skipped}
	for i := range letters {
		if err := ctx.Err(); err != nil {
			return rep, err
		}
		if err := ls.redriveOne(&letters[i], &o, o.delayOf(rep.Redriven)); err != nil { //nolint:contextcheck // it never waits
			rep.Refused++
			if rep.Err == nil {
				rep.Err = err
			}
			continue
		}
		rep.Redriven++
	}
	return rep, nil
}

// toRedrive returns copies of the letters that o selects, and how many it has passed over for them.
func (ls *Letters) toRedrive(o *RedriveOptions) (letters []Letter, skipped int) {
	f := o.Filter
	if o.MaxRedrives > 0 {
		f.Limit = 0
	}
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for st := range ls.selectLocked(f) {
		if o.MaxRedrives > 0 && st.Redrives >= min(o.MaxRedrives, math.MaxUint8) {
			skipped++
			continue
		}
		if letters = append(letters, st.copy()); len(letters) == o.Filter.Limit {
			break
		}
	}
	return letters, skipped
}

func (o *RedriveOptions) validate() error {
	var errs []error
	errs = append(errs, checkDuration("redrive", "Delay", o.Delay),
		checkEnum("redrive", "Identity", o.Identity, lastIdent),
		checkInt("redrive", "MaxRedrives", o.MaxRedrives, math.MaxInt32),
		checkInt("redrive", "Filter.Limit", o.Filter.Limit, math.MaxInt32))
	if math.IsNaN(o.Rate) || o.Rate < 0 || math.IsInf(o.Rate, 0) {
		errs = append(errs, fault("redrive", "Rate", o.Rate, "must be 0 (no bound) or more, and finite"))
	}
	return errors.Join(errs...)
}

// delayOf spreads the n-th redrive by the rate.
func (o *RedriveOptions) delayOf(n int) time.Duration {
	d := o.Delay
	if o.Rate > 0 {
		spread := float64(n) / o.Rate * float64(time.Second)
		d = time.Duration(min(float64(d)+spread, float64(maxDuration)))
	}
	return d
}

// redriveOne takes l out of the store and into its stage, or leaves it.
func (ls *Letters) redriveOne(l *Letter, o *RedriveOptions, delay time.Duration) error {
	s := ls.bus.lookup(l.Stage).partOf(&l.Envelope)
	if ls.bus.state() >= stateDraining {
		return &RejectedError{Stage: l.Stage, Reason: reason.Closed}
	}
	if s == nil {
		return &RejectedError{Stage: l.Stage, Reason: reason.NoStage}
	}
	e := l.Envelope
	e.deadline = 0
	if why := s.cannotHandle(&e); why != reason.None {
		return s.refusal(why, nil)
	}
	if delay > 0 && s.fullOfPostponed() {
		return s.noRoomForRedrive()
	}
	st := ls.begin(l) // before anything is pushed out for it
	if st == nil {
		return fmt.Errorf("bus: letter %d is no longer in the store", l.ID)
	}
	taken := false
	defer func() { ls.end(st, taken) }() // also if the policy calls runtime.Goexit
	pushOut, why := s.shedRedrive(&e, delay)
	if why != reason.None {
		return s.refusal(why, nil)
	}
	applyIdentity(&e, o.Identity)
	e.redrives = uint8(min(l.Redrives+1, math.MaxUint8))
	err := s.enterRedrive(&e, delay)
	if taken = err == nil; taken && pushOut >= 0 {
		s.pushOut(pushOut)
	}
	return err
}

// shedRedrive is shedInside for e, which has the slip and key of s already, and does not wait for room as a hop would.
// Unless pushOut is -1 it is the class for which another envelope is to be pushed out once e has entered, see whenToPushOut.
func (s *Stage) shedRedrive(e *Envelope, delay time.Duration) (pushOut int, why reason.Reason) {
	if gates(s.gates.Load())&gateShedInside == 0 || s.shed == nil {
		return -1, reason.None
	}
	a, _ := s.bus.askings.Get().(*asking)
	a.begin(s)
	admitted := false
	defer func() { a.settle(s.bus, admitted) }() // also if the policy calls runtime.Goexit
	a.on, a.inside, a.hop = e.Slip.wayOn(s.bus), true, true
	v, at := a.visit(s, new(e.Clone()), false) // without the key for the next stage
	if at != nil {
		return -1, shedReason(&v)
	}
	if delay > 0 { // as a retry: it takes no place in the queue yet
		a.pushOut = -1
	}
	first, afterwards := s.whenToPushOut(nil, a) //nolint:staticcheck // as TryPublish: it does not wait
	if admitted = !first || s.pushOut(a.pushOut); !admitted {
		return -1, shedReason(&v)
	}
	if afterwards {
		return a.pushOut, reason.None
	}
	return -1, reason.None
}

// fullOfPostponed says that what waits for later has all but an eighth of the places. With the
// rest as well it would keep all other work out, while the handlers have nothing to do.
func (s *Stage) fullOfPostponed() bool {
	whole := cmp.Or(s.whole, s)
	c := whole.info.Load()
	places := c.Capacity
	if c.Full == Credit && c.Credit.Window > 0 {
		places = min(places, c.Credit.Window)
	}
	return int(whole.postponed.Load()) >= places-places/8
}

// noRoomForRedrive is the refusal as full. Where the window of credits is the bound and
// not the capacity, it says so.
func (s *Stage) noRoomForRedrive() error {
	c := cmp.Or(s.whole, s).info.Load()
	if c.Full != Credit {
		return s.refusal(reason.Full, nil)
	}
	e := s.describe(reason.NoCredit)
	postponed := c.Credit.Window == 0 && s.fullOfPostponed() // an adaptive window makes way for these
	if postponed || int(e.Limit) >= e.Capacity || e.remedy == noHold || e.remedy == anyHandler {
		return s.refusal(reason.Full, nil)
	}
	e.Reason, e.redrive = reason.Full, true
	return e
}

func applyIdentity(e *Envelope, id RedriveIdentity) {
	if id != KeepID {
		e.id = 0
	}
	if id == AllNew && e.Meta != nil {
		m := *e.Meta
		m.Idempotency = ""
		e.Meta = &m
	}
}

// enterRedrive admits a redriven envelope.
func (s *Stage) enterRedrive(e *Envelope, delay time.Duration) error {
	s.mu.Lock()
	took := s.takeAnyLocked()
	if s.mu.draining { // also if it is closed. Only now: a shutdown may have found nothing left while the lock was released
		if took {
			s.releaseAsideLocked(1)
		}
		s.unlockAndStart()
		return s.refusal(reason.Closed, nil)
	}
	if !took {
		s.unlockAndStart()
		return s.noRoomForRedrive()
	}
	defer s.bus.settled() // a shutdown waits for the journal's answer
	e.forgetDeliveries(flagRedriven)
	var due int64
	if delay > 0 {
		due = s.bus.clock.Now() + int64(delay) // before the journal, which is told of it, takes its time
	}
	if err := s.recordAcceptLocked(e, due); err != nil {
		closed := s.mu.closed
		s.unlockAndStart()
		if closed {
			return s.refusal(reason.Closed, nil)
		}
		return s.refusal(reason.Store, err)
	}
	s.mu.count.redriven++
	s.mu.forced = e.id
	if delay > 0 {
		s.admitRedriveLocked(e, due)
	} else {
		s.admitWithLocked(e, flagRedriven)
	}
	s.mu.forced = 0
	s.unlockAndStart()
	s.fitToRoomOnTop()
	return nil
}

func (s *Stage) admitRedriveLocked(e *Envelope, due int64) {
	now := s.bus.clock.Tick()
	redrives := e.redrives
	s.mu.count.accepted++
	s.mu.count.entered++
	s.mu.addDelayed(1)
	s.addPostponedLocked(1)
	s.mu.desk.chargeLaterLocked(time.Duration(due - now))
	s.noteDepthLocked(0) // it may be cancelled
	d := &delayedEnvelope{stage: s, env: *e}
	s.initLocked(&d.env, nil, now)
	d.env.redrives = redrives
	d.env.flags |= flagRedriven
	s.bus.timers.delay(due, d)
}

// begin marks l as being redriven, so that nobody else does; nil says that it is gone.
// A later letter of its id is another one, which may have come further.
func (ls *Letters) begin(l *Letter) *storedLetter {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	st := ls.mu.byID[l.ID]
	if st == nil || st.Seq != l.Seq || st.away {
		return nil
	}
	ls.setAwayLocked(st, true)
	return st
}

// end takes st out if its stage took it, else it stays where it was. It does
// not count as purged.
func (ls *Letters) end(st *storedLetter, taken bool) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	switch {
	case st.gone: // it has failed again
	case taken:
		ls.removeLocked(st)
	case st.size > ls.mu.bounds.MaxBytes: // lowered meanwhile; as in add
		ls.evictLocked(st)
	default:
		ls.setAwayLocked(st, false)
		ls.retrimLocked(ls.bus.clock.Now())
	}
}
