package bus

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/sedabus/seda/internal/invalid"
	"github.com/sedabus/seda/internal/panics"
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/shedder"
)

// Sentinels for errors.Is. Every refusal of a publish matches ErrRejected and
// the sentinel of its reason; use errors.AsType[*RejectedError] for the
// details.
var (
	// ErrRejected matches every refused publish.
	ErrRejected = errors.New("bus: rejected")
	// ErrInvalid: a nil or malformed argument.
	ErrInvalid = errors.New("bus: invalid argument")
	// ErrClosed: the bus is shutting down or closed.
	ErrClosed = errors.New("bus: closed")
	// ErrNoStage: no stage of that name.
	ErrNoStage = errors.New("bus: no such stage")
	// ErrType: the stage does not take this payload type.
	ErrType = errors.New("bus: wrong payload type")
	// ErrNotStarted: the bus was not started.
	ErrNotStarted = errors.New("bus: not started")
	// ErrPaused: admission is paused.
	ErrPaused = errors.New("bus: admission paused")
	// ErrExpired: the deadline has passed, or cannot be met.
	ErrExpired = errors.New("bus: deadline passed")
	// ErrDuplicate: the idempotency key was seen before.
	ErrDuplicate = errors.New("bus: duplicate")
	// ErrShed: refused by the shedder although there was room.
	ErrShed = errors.New("bus: shed")
	// ErrNoCredit: the producer holds no credit.
	ErrNoCredit = errors.New("bus: no credit")
	// ErrFull: the stage is full.
	ErrFull = errors.New("bus: full")
	// ErrDropped: the stage is full and drops the newest.
	ErrDropped = errors.New("bus: dropped newest")
	// ErrNoHandler: the stage has no handler, and its policy is NoHandlerReject.
	ErrNoHandler = errors.New("bus: no handler")
	// ErrStore: the journal could not take the envelope.
	ErrStore = errors.New("bus: store failed")
	// ErrSettled: the delivery has already been settled.
	ErrSettled = errors.New("bus: already settled")
	// ErrLeaseExpired: the lease has expired, and the delivery was taken back.
	ErrLeaseExpired = errors.New("bus: lease expired")
	// ErrEmpty: there is nothing to receive now.
	ErrEmpty = errors.New("bus: nothing to receive")
	// ErrConflict: a registration or a change conflicts with what already exists, or with the
	// state of the bus.
	ErrConflict = errors.New("bus: conflict")
)

// sentinels maps reasons to sentinels.
var sentinels = [reason.Count]error{ //nolint:gochecknoglobals // a constant table
	reason.Invalid: ErrInvalid, reason.Closed: ErrClosed, reason.Shutdown: ErrClosed,
	reason.NoStage: ErrNoStage, reason.Type: ErrType,
	reason.NotStarted: ErrNotStarted, reason.Paused: ErrPaused, reason.Expired: ErrExpired,
	reason.Duplicate: ErrDuplicate, reason.Shed: ErrShed, reason.ShedDeadline: ErrShed,
	reason.Rate: ErrShed, reason.NoCredit: ErrNoCredit, reason.Full: ErrFull,
	reason.Newest: ErrDropped, reason.NoHandler: ErrNoHandler, reason.Store: ErrStore,
}

// sentinelOf returns the sentinel of a reason, or nil.
func sentinelOf(r reason.Reason) error {
	if int(r) < len(sentinels) {
		return sentinels[r]
	}
	return nil
}

// RejectedError says why a publish was refused. Values are immutable and shared between
// refusals, so their figures may be slightly stale: at most 10 ms old while refusals keep
// coming. If refusals are rare and nothing moves in the bus, up to 64 of them may share older
// figures. A shedder's figures, including RetryAfter, may be those of another key or sender
// that the same rule refused.
type RejectedError struct {
	Stage  string        // the stage, or the name asked for
	Reason reason.Reason // why
	Policy FullPolicy    // the stage's full policy
	// Capacity and Depth are those of the stage, or 0 if it does not exist. This Depth includes
	// places reserved for hops and, in a topic, lagging copies.
	Capacity, Depth int
	// At is the stage that refused, for the reasons shed and no_credit. It is Stage itself or a
	// later stage of the slip.
	At string
	// Rule is the shedder's rule that decided, for the reason shed.
	Rule shedder.Rule
	// Limit and Value are, for shed, the deciding limit and the value compared with it, in the units
	// of [shedder.Verdict]. For no_credit they are the window and the credits that are out.
	Limit, Value float64
	// RetryAfter is a hint for when to try again; 0 is unknown.
	RetryAfter time.Duration
	// Cause is another error that errors.Is matches, such as the context's. It may be nil.
	Cause error

	keyBusy    bool // it is not room that was missing, but the outcome of another publish of the idempotency key
	dueTooLate bool // it was published for a time after its deadline
	ownRoom    bool // the handler that has waited is one of those that have to make the room
	redrive    bool // a redrive has found the window of credits used up; Limit and Value are as for no_credit
	topic      bool // Stage is pub/sub

	remedy  remedy // of the stage that refused
	jam     jam    // in which the work of Stage stands, or that of At
	delayed int    // of Depth: retries and later publishes

	maxWaiters int           // it could not wait, because so many do; else 0
	wanted     int           // an Acquire waited for so many credits, which there cannot be any more; else 0
	hopTimeout time.Duration // it came from inside and has waited so long; else 0
}

// Error names stage, reason, bound and remedy.
func (e *RejectedError) Error() string {
	var b strings.Builder
	fmt.Fprintf(&b, "bus: stage %q refused (%s)", e.Stage, e.Reason)
	switch {
	case e.keyBusy:
		b.WriteString(": another publish of its idempotency key is under way, and may still be refused; try again")
	case e.dueTooLate:
		b.WriteString(": its deadline is before the time that it is published for; set a later one")
	case e.redrive:
		fmt.Fprintf(&b, ": %.0f of the window of %.0f credits are out; a redrive does not wait for them: "+
			"redrive the rest later, see Stage.ReadCredit", e.Value, e.Limit)
	case e.topic && e.Reason == reason.NoHandler:
		b.WriteString(": it has no subscriber, see Subscribe and NoHandler")
	case e.wanted > 0:
		fmt.Fprintf(&b, ": it can no longer grant the %d credits that were waited for: its window is too small now, "+
			"or it has another full policy; see Stage.ReadCredit", e.wanted)
	case e.Cause == errSwamped: //nolint:errorlint // the bus's own, never wrapped
		fmt.Fprintf(&b, ": %d callbacks wait", mostCallbacks)
	default:
		e.describeReason(&b)
	}
	if e.maxWaiters > 0 {
		fmt.Fprintf(&b, "; it could not wait: the MaxWaiters of %d are reached", e.maxWaiters)
	}
	if e.hopTimeout > 0 {
		fmt.Fprintf(&b, "; from inside a handler it waits for the HopTimeout of %v at most", e.hopTimeout)
	}
	if e.Cause != nil {
		fmt.Fprintf(&b, ": %v", asCause(e.Cause))
	}
	return b.String()
}

// describeReason says what the reason means and what to do.
func (e *RejectedError) describeReason(b *strings.Builder) {
	switch e.Reason {
	case reason.Full, reason.Newest:
		e.describeFull(b)
	case reason.NoCredit:
		if e.Rule != shedder.RuleNone {
			e.describeShed(b)
		} else {
			e.describeCredit(b)
		}
	case reason.Shed, reason.ShedDeadline, reason.Rate:
		e.describeShed(b)
	case reason.NoStage:
		b.WriteString(": no stage of that name is registered")
	case reason.Closed:
		b.WriteString(": the bus shuts down or is closed")
	case reason.Expired:
		b.WriteString(": its deadline has passed")
	case reason.Duplicate:
		b.WriteString(": its idempotency key was seen within the DedupWindow")
	case reason.NoHandler:
		b.WriteString(": it has no handler, see Handle and NoHandler")
	case reason.NotStarted:
		b.WriteString(": call Start first")
	case reason.Paused:
		b.WriteString(": admission is paused, see Bus.Holds")
	default:
		if e.Rule != shedder.RuleNone {
			e.describeShed(b)
		}
	}
}

// describeFull says what has the places and what to do.
func (e *RejectedError) describeFull(b *strings.Builder) {
	if e.remedy == quickerSubscribers && !e.ownRoom && e.delayed <= e.Depth/2 && (e.jam.next == "" || e.jam.subscriber) {
		fmt.Fprintf(b, ": %d of %d places are taken by its queue and by copies that wait for a slow subscriber, full policy %s; "+
			"see StageStats.Lagging and the subscribers, raise Capacity, or publish less", e.Depth, e.Capacity, e.Policy)
		return
	}
	fmt.Fprintf(b, ": depth %d of capacity %d, full policy %s", e.Depth, e.Capacity, e.Policy)
	switch {
	case e.describeStoppage(b):
	case e.remedy == morePlaces || e.remedy == moreOfBoth:
		fmt.Fprintf(b, "; %s, or publish less", e.remedy)
	case e.remedy == moreHandlers:
		b.WriteString("; raise Capacity or Concurrency, or publish less")
	case e.remedy == moreForKeys:
		fmt.Fprintf(b, "; raise Capacity, %s, or publish less; if one key fills the stage, a shedder keeps room for the others", e.remedy)
	default:
		fmt.Fprintf(b, "; raise Capacity, %s, or publish less", e.remedy)
	}
}

// orByHop is for a handler that lacks room behind a fast source. That fills any capacity, but hops come before it.
const orByHop = ", or, if other publishers keep it full, publish to another stage with a slip that leads back"

// describeStoppage says why more handlers would not help, and reports whether there is such a cause.
func (e *RejectedError) describeStoppage(b *strings.Builder) bool {
	delays := e.delayed > 0 && e.places() > 0 // without any place, none comes of their end
	switch {
	case delays && e.delayed >= e.places(): // none of it could start, whatever else is missing
		e.describeDelayed(b)
	case e.remedy == noHold:
		b.WriteString("; it is suspended, see Stage.Holds and Resume")
	case e.remedy == anyHandler:
		b.WriteString("; it has no handler, see Handle")
	case e.remedy == anySubscriber:
		b.WriteString("; it has no subscriber, see Subscribe")
	case e.ownRoom && e.Policy == Credit:
		b.WriteString("; the handler waits for room that its own stage has to make: set Credit.Window and Capacity to all that may have to wait" + orByHop)
	case e.ownRoom:
		b.WriteString("; the handler waits for room that its own stage has to make: raise Capacity to all that may have to wait" + orByHop)
	case e.jam.next != "" && e.places() > 0:
		e.describeJam(b)
	case delays && e.delayed > e.Depth/2:
		e.describeDelayed(b)
	default:
		return false
	}
	return true
}

// describeJam says for which stage the work waits, and what to do there.
func (e *RejectedError) describeJam(b *strings.Builder) {
	fmt.Fprintf(b, "; its work waits for room in stage %q", e.jam.next)
	if e.jam.head != e.jam.next {
		fmt.Fprintf(b, ", and that in the end for stage %q", e.jam.head)
	}
	fmt.Fprintf(b, ": there %s, or publish less", e.jam.remedy)
}

// places is how many the stage may have taken: its capacity, or the window of credits that has refused.
func (e *RejectedError) places() int {
	if e.Reason == reason.NoCredit {
		return min(int(e.Limit), e.Capacity)
	}
	return e.Capacity
}

// describeDelayed says what to do about places that are taken until their time has come.
func (e *RejectedError) describeDelayed(b *strings.Builder) {
	advice := "raise Capacity"
	if e.places() < e.Capacity {
		advice = "set a larger Credit.Window"
	}
	fmt.Fprintf(b, "; %d wait for their time, as retries or later publishes: see Stage.Delayed, or %s", e.delayed, advice)
}

// describeCredit says whose credits are missing and what to do.
func (e *RejectedError) describeCredit(b *strings.Builder) {
	if e.At != "" && e.At != e.Stage {
		e.describeBranch(b)
		return
	}
	fmt.Fprintf(b, ": %.0f of the window of %.0f credits are out", e.Value, e.Limit)
	if !e.describeStoppage(b) {
		e.adviseOnCredit(b, "Publish or Producer.Acquire", e.remedy.String())
	}
}

// describeBranch is describeCredit where too much waits for a later stage. Credits in hand do not help then.
func (e *RejectedError) describeBranch(b *strings.Builder) {
	fmt.Fprintf(b, ": too much waits for stage %q on its way", e.At)
	switch {
	case e.remedy == noHold || e.remedy == anyHandler || e.remedy == anySubscriber || (!e.ownRoom && e.jam.head == ""):
		e.adviseOnCredit(b, "Publish", e.remedy.String())
	case e.ownRoom:
		b.WriteString("; the handler waits for room that its own stage has to make: " +
			"there raise Capacity, and with Credit set Credit.Window, to all that may have to wait")
	default:
		fmt.Fprintf(b, ", and that in the end for stage %q", e.jam.head)
		e.adviseOnCredit(b, "Publish", "there "+e.jam.remedy.String())
	}
}

// adviseOnCredit names the calls that wait for a credit, and what else to do.
func (e *RejectedError) adviseOnCredit(b *strings.Builder, calls, advice string) {
	b.WriteString("; ")
	if e.hopTimeout == 0 && e.maxWaiters == 0 && e.Cause == nil { // else it has waited, or has tried to
		fmt.Fprintf(b, "wait with %s, or ", calls)
	}
	fmt.Fprintf(b, "%s, see Stage.ReadCredit", advice)
}

// describeShed says which rule of which stage decided, against what, and what
// to do.
func (e *RejectedError) describeShed(b *strings.Builder) {
	if e.Rule != shedder.RuleNone {
		fmt.Fprintf(b, " by rule %q", string(e.Rule))
	}
	if e.At != e.Stage && e.At != "" {
		fmt.Fprintf(b, " of stage %q on its way", e.At)
	}
	if f := (shedder.Verdict{Rule: e.Rule, Reason: e.Reason, Limit: e.Limit, Value: e.Value}).Figures(); f != "" {
		b.WriteString(": " + f)
	}
	if e.RetryAfter > 0 {
		fmt.Fprintf(b, ", retry after %v", e.RetryAfter)
	}
	switch {
	case e.Rule == shedder.RuleKey:
		b.WriteString("; publish less with that key, whose work is done one at a time")
	case e.Rule == shedder.RuleCongested:
		b.WriteString("; handlers are late when more run at once: publish less, or enlarge what they wait for")
	case e.Rule == shedder.RuleCPU:
		b.WriteString("; publish less or give the program more processors")
	case e.Reason == reason.ShedDeadline:
		fmt.Fprintf(b, "; allow more time, publish less or %s", e.remedy)
	case e.Reason == reason.Shed:
		fmt.Fprintf(b, "; publish less or %s", e.remedy)
	default:
		b.WriteString("; publish less")
	}
	b.WriteString(", see Stage.ShedderState")
}

// Is matches ErrRejected, the reason's sentinel and, for shed_deadline,
// ErrExpired.
func (e *RejectedError) Is(target error) bool {
	if target == ErrRejected || target == sentinelOf(e.Reason) && target != nil {
		return true
	}
	return e.Reason == reason.ShedDeadline && target == ErrExpired
}

// Unwrap returns Cause.
func (e *RejectedError) Unwrap() error { return e.Cause }

// PanicError is the error of a handler that panicked or called
// runtime.Goexit. If Value contains a map or some hundreds of fields and elements, and has no Error
// or String method, the text names only its type: printing it could end the program.
type PanicError struct {
	Value any    // what was passed to panic; nil for Goexit
	Stack []byte // of the panicking goroutine
}

// Error describes the panic without the stack.
func (e *PanicError) Error() string {
	if e.Value == nil {
		return "bus: handler called runtime.Goexit"
	}
	return "bus: handler panicked: " + panics.Text(e.Value)
}

// Unwrap returns the value if it is an error.
func (e *PanicError) Unwrap() error {
	err, _ := e.Value.(error)
	return err
}

// outcome is what a handler's error asks for beyond a plain nack.
type outcome struct {
	kind  outcomeKind
	delay time.Duration
	why   string
	shed  bool // the stage's shedder refuses a retry
}

type outcomeKind uint8

const (
	outNack outcomeKind = iota
	outRetry
	outLetter
	outDiscard
	outWrongType
	outClosed // a shutdown has refused what the handler needed
)

func (o *outcome) Error() string {
	switch o.kind {
	case outRetry:
		return fmt.Sprintf("bus: retry after %v", o.delay)
	case outLetter:
		return "bus: dead letter: " + o.why
	case outDiscard:
		return "bus: discarded: " + o.why
	case outWrongType:
		return o.why
	default:
		return "bus: nack"
	}
}

// ErrorType names the kind for tracers: OpenTelemetry looks for this method, and would else
// give all kinds the name of this type.
func (o *outcome) ErrorType() string {
	switch o.kind {
	case outRetry:
		return "retry_after"
	case outLetter:
		return "dead_letter"
	case outDiscard:
		return "discard"
	case outWrongType:
		return "wrong_type"
	default:
		return "nack"
	}
}

// Is matches ErrType for a payload that a typed handler does not take.
func (o *outcome) Is(target error) bool { return o.kind == outWrongType && target == ErrType }

// RetryAfter returns an error with which a handler asks to get the envelope again after d. This
// is not a failure: it does not count against MaxAttempts, only against the policy's
// MaxElapsed. A negative d counts as 0, and a d of more than 73 years makes a dead letter with
// the reason retry_time. If the retry would be due after the envelope's deadline, the envelope
// is dropped as expired at once.
//
// The bus adds no jitter to d. Add a random time to a hint that another service gave, or all
// envelopes that it refused together come back together.
func RetryAfter(d time.Duration) error { return &outcome{kind: outRetry, delay: max(0, d)} }

// RetryNow is RetryAfter(0): the envelope comes back at once, ahead of the queue. Other retries
// that are due may come first.
func RetryNow() error { return errRetryNow }

var errRetryNow = RetryAfter(0)

// DeadLetter returns an error with which a handler dead-letters the envelope at once, even if
// attempts are left.
func DeadLetter(why string) error { return &outcome{kind: outLetter, why: why} }

// Discard returns an error with which a handler drops the envelope. It ends Dropped with the
// reason discarded, and leaves no dead letter.
func Discard(why string) error { return &outcome{kind: outDiscard, why: why} }

// outcomeOf returns what a handler's error for e asks for. Methods of that
// error run, and maybe the shedder, so no lock may be held; one that panics
// leaves a plain nack.
func (s *Stage) outcomeOf(e *Envelope, err error) (o outcome) {
	switch known := err.(type) { //nolint:errorlint // a shortcut for those of the bus
	case nil:
		return o
	case *outcome:
		o = *known
	case *PanicError:
		o = s.outcomeAside(err)
	default:
		if o = s.outcomeWithin(err); o.kind == outNack && s.causedByShutdown(err) {
			o.kind = outClosed
		}
	}
	if gates(s.gates.Load())&gateShedInside != 0 && s.wouldRetry(e, o.kind) {
		o.shed = s.shedInside(e, e.Slip, false) != reason.None
	}
	return o
}

// outcomeWithin looks for an outcome that err wraps.
func (s *Stage) outcomeWithin(err error) (o outcome) {
	s.bus.contain("error", s.name, 0, func() {
		if found := outcomeIn(err); found != nil {
			o = *found
		}
	})
	return o
}

// outcomeAside is outcomeWithin for who is recovering already: nobody would make a nack of a Goexit.
func (s *Stage) outcomeAside(err error) (o outcome) {
	aside(func() { o = s.outcomeWithin(err) })
	return o
}

// outcomeIn is errors.AsType that does not look into the end of another envelope: what is
// asked for there was meant for that one. nil is none.
//
//nolint:errorlint // it does the unwrapping
func outcomeIn(err error) *outcome {
	for ; err != nil; err = errors.Unwrap(err) {
		switch e := err.(type) {
		case *outcome:
			return e
		case *EndError:
			return nil
		case interface{ As(target any) bool }:
			if o := (*outcome)(nil); e.As(&o) && !e.As(new(*EndError)) {
				return o
			}
		}
		if several, ok := err.(interface{ Unwrap() []error }); ok {
			for _, one := range several.Unwrap() {
				if o := outcomeIn(one); o != nil {
					return o
				}
			}
		}
	}
	return nil
}

// textOf is err.Error(), whatever that does.
func (s *Stage) textOf(err error) string {
	if own, ok := err.(*outcome); ok { //nolint:errorlint // a shortcut for those of the bus
		return own.Error()
	}
	text := "bus: an error without text: its Error method panicked"
	aside(func() { s.bus.contain("error", s.name, 0, func() { text = err.Error() }) })
	return text
}

// fault describes one bad setting.
func fault(where, field string, value any, bound string) error {
	return invalid.Mark(fmt.Errorf("%w: %s: %s is %v: %s", ErrInvalid, where, field, value, bound), field, value, bound)
}

// faultAsCause is fault for the cause of a refusal, which names the stage itself.
func faultAsCause(field string, value any, bound string) error {
	return &causeError{fmt.Sprintf("%s is %v: %s", field, value, bound), ErrInvalid}
}

// asCause returns err as it reads at the end of another error of the bus: its own without their prefix.
func asCause(err error) error {
	switch err.(type) { //nolint:errorlint // what the program has wrapped is in the program's words
	case *causeError, *takenError, *typeError, *outcome, *HopError, *PanicError:
		return &causeError{strings.TrimPrefix(fmt.Sprint(err), "bus: "), err}
	}
	return err
}
