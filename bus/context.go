package bus

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"time"

	"github.com/sedabus/seda/internal/clock"
	"github.com/sedabus/seda/reason"
)

// handlerContext is the context of an executor's handler calls. It wraps a
// context of package context, so that contexts derived from it need no
// goroutine.
type handlerContext struct {
	context.Context //nolint:containedctx // this is a context
	ex              *executor
}

// insideKey is the key under which the context of a handler or a lease names its stage. Each
// bus has its own: that of a lease may be derived from a handler's of another one.
type insideKey struct{ bus *Bus }

// Value answers for the bus.
func (c *handlerContext) Value(key any) any {
	switch k := key.(type) {
	case insideKey:
		if k.bus == c.ex.stage.bus {
			return c.ex.stage
		}
	case executorKey:
		return c.ex
	}
	return c.Context.Value(key)
}

// valuesContext lets an envelope's Meta.Values answer for what the bus does
// not know.
type valuesContext struct {
	context.Context //nolint:containedctx // this is a context
	values          func(any) any
}

// Value asks the bus first, and about its own keys nobody else.
func (c *valuesContext) Value(key any) any {
	v := c.Context.Value(key)
	switch key.(type) {
	case insideKey, executorKey, waitedKey:
		return v
	}
	if v != nil {
		return v
	}
	return c.values(key)
}

// ownValue is ctx.Value for a key of the bus, which may be asked for with a lock or a place
// in a line held. A context that panics at it has no such value.
func ownValue(ctx context.Context, key any) any {
	defer func() { _ = recover() }()
	return ctx.Value(key)
}

// isInside says whether ctx is a handler's context of this bus.
func (b *Bus) isInside(ctx context.Context) bool {
	return b.stageOf(ctx) != nil
}

// stageOf returns the stage from whose handler's or lease's context ctx is derived, or nil.
func (b *Bus) stageOf(ctx context.Context) *Stage {
	s, _ := ownValue(ctx, insideKey{b}).(*Stage)
	return s
}

// waitedKey is the key of how long a publish, or a batch, has waited with a handler's context already.
type waitedKey struct{}

// afterRefusal returns the context for the rest of a batch, of which one got that verdict.
func (b *Bus) afterRefusal(ctx context.Context, verdict error) context.Context {
	e, ok := verdict.(*RejectedError) //nolint:errorlint // the bus's own, never wrapped
	full := ok && (e.keyBusy || e.Reason == reason.NoCredit || (e.Reason == reason.Full && e.Policy == Block))
	if !full || !b.waitsInside(ctx) || ownValue(ctx, waitedKey{}) != nil {
		return ctx
	}
	return context.WithValue(ctx, waitedKey{}, maxDuration)
}

// insideLimit is how long a publish from inside may wait with ctx.
func insideLimit(ctx context.Context, hopTimeout time.Duration) time.Duration {
	return max(1, hopTimeout-waitedWith(ctx)) // 0 is for ever
}

// waitedSince returns the context for the rest of a publish that has waited since then with ctx.
func (b *Bus) waitedSince(ctx context.Context, began int64) context.Context {
	return context.WithValue(ctx, waitedKey{}, waitedWith(ctx)+time.Duration(b.clock.Now()-began))
}

func waitedWith(ctx context.Context) time.Duration {
	d, _ := ownValue(ctx, waitedKey{}).(time.Duration)
	return d
}

// soon is how near a deadline has to be for the exact time to matter. While handlers
// are fast, the clock's coarse reading is as old as the claim, or as the watchdog's
// last look: a hundredth of it.
const soon = 100 * time.Millisecond

// callTimed calls the handler with the envelope's deadline and the stage's
// handler timeout. It times the call exactly if the stage wants that.
//
// hot: 0 allocs unless the handler asks its context, no time unless the deadline is near
func (ex *executor) callTimed(e *Envelope) error {
	s := ex.stage
	ex.deadline = e.deadline
	now := s.bus.clock.Coarse()
	if ex.timed || s.slow.Load() || (ex.timeout > 0 && ex.timeout < soon) || (e.deadline != 0 && e.deadline-s.bus.epoch-now < int64(soon)) {
		now = s.bus.clock.Touch()
		ex.begun.Store(now)
	}
	if err := ex.tooLate(e, now); err != nil {
		return err
	}
	ctx := ex.ctx
	if limit := ex.timeLimit(e, now); limit > 0 {
		limited := ex.timedContextFor(now + int64(limit))
		defer limited.end()
		ctx = limited
	}
	if e.Meta != nil && e.Meta.Values != nil {
		ctx = &valuesContext{ctx, e.Meta.Values}
	}
	if ex.timed {
		ex.timing.Store(true)
		defer ex.recordCall(e.entered, now) // also one that panics
	}
	return ex.handler(ctx, e)
}

// recordCall takes the exact times of a call that ends now.
func (ex *executor) recordCall(entered, start int64) {
	s := ex.stage
	end := s.bus.clock.Tick()
	s.mu.Lock()
	defer s.mu.Unlock()
	ex.timing.Store(false)
	s.mu.wait.Add(start-entered, 1)
	s.mu.svc.Add(end-start, 1)
	s.mu.total.Add(end-entered, 1)
	if s.bus.cfg.Journal == nil { // see recordLocked
		s.notePaceLocked(time.Duration(end-start), end)
		s.adaptLocked(time.Duration(end-start), claimCost, s.mu.batch, 1)
	}
}

// tooLate says why e, whose turn it is, is not handled any more, or returns nil.
func (ex *executor) tooLate(e *Envelope, now int64) error {
	s := ex.stage
	switch {
	case e.deadline == 0:
		return nil
	case s.bus.expired(e.deadline, now):
		return errExpiredAtStart
	case s.shed != nil && s.doomed(e, now):
		return errDoomed
	}
	return nil
}

// wasTooLate says that err is one of tooLate.
func wasTooLate(err error) bool {
	return err == errExpiredAtStart || err == errDoomed //nolint:errorlint // the bus's own, never wrapped
}

// notStartedLocked takes an envelope off the tally that is dropped instead of handled:
// it was counted before, and will be once more, as failed.
func (ex *executor) notStartedLocked() {
	ex.tally.delivered--
	ex.tally.failed--
	ex.unstarted++
}

// timeLimit is the shorter of the handler timeout and what is left of the
// envelope's deadline; 0 is none.
func (ex *executor) timeLimit(e *Envelope, now int64) time.Duration {
	limit := ex.timeout
	if e.deadline != 0 {
		left := time.Duration(e.deadline - ex.stage.bus.epoch - now)
		if limit == 0 || left < limit {
			limit = left
		}
	}
	return limit
}

var (
	errHandlerTimeout = &causeError{"bus: handler timeout or deadline passed", context.DeadlineExceeded}
	errExpiredAtStart = &causeError{"bus: deadline passed before the start", ErrExpired}
	errDoomed         = &causeError{"bus: the deadline cannot be met any more", ErrExpired}
	errCanceledByID   = &takenError{causeError{"bus: delivery cancelled by id", context.Canceled}, "canceled"}
	errHoldsPermit    = &causeError{"all handlers that may run wait in a Call; raise Config.MaxHandlers", context.DeadlineExceeded}
	errHoldsPlace     = &causeError{"the handler that calls keeps a place or a key that the envelope needs in its own stage; publish instead, or Push", context.DeadlineExceeded}
	errHoldsShard     = &causeError{"the handler that calls holds up its shard; see StageConfig.Blocking", context.DeadlineExceeded}
	errSwamped        = &causeError{"an OnDone blocks or is too slow, see Stats.CallbacksPending", ErrFull}
	errSwampedPull    = &causeError{"bus: nothing is handed out: " + errSwamped.Error(), ErrEmpty}
	errBusClosed      = &takenError{causeError{"bus: closed", ErrClosed}, "closed"}
	errNilContext     = &causeError{"the context must not be nil", ErrInvalid}
	errNilEnvelope    = &causeError{"the envelope must not be nil", ErrInvalid}
	errZeroTime       = &causeError{"the time must not be zero", ErrInvalid}
)

// nilArgument says which argument of a publish is nil; nil if none is.
func nilArgument(ctx context.Context, e *Envelope) error {
	switch {
	case ctx == nil:
		return errNilContext
	case e == nil:
		return errNilEnvelope
	default:
		return nil
	}
}

// causeError is a cause of a cancelled context, or of a refusal.
type causeError struct {
	text string
	is   error
}

func (e *causeError) Error() string { return e.text }
func (e *causeError) Unwrap() error { return e.is }

// takenError is why a delivery was taken from its handler or consumer.
type takenError struct {
	causeError

	kind string
}

// ErrorType is for tracers, like that of outcome.
func (e *takenError) ErrorType() string { return e.kind }

// overBecause returns why ctx has ended: its error, with the cause that it was
// given if that is another one.
func overBecause(ctx context.Context) error {
	err, cause := ctx.Err(), context.Cause(ctx)
	if errors.Is(cause, err) {
		return cause
	}
	return fmt.Errorf("%w: %w", err, cause)
}

// endsBy says whether ctx ends no later than an envelope's deadline, as that of a Call does. It is
// ctx that ends a wait for room then: with a second timer, chance would choose the error.
func endsBy(ctx context.Context, deadline int64) bool {
	t, ok := ctx.Deadline()
	return ok && ctx.Done() != nil && t.Unix() < year2262 && clock.Steady(t) <= deadline
}

// typeFits says whether payload is of type want, or implements it.
func typeFits(payload any, want reflect.Type) bool {
	have := reflect.TypeOf(payload)
	if have == nil {
		return false
	}
	return have == want || (want.Kind() == reflect.Interface && have.Implements(want))
}

// Typed adapts a handler whose payloads have type T, or implement T if it is an interface. An
// envelope with any other payload is dead-lettered with ErrType, even if middleware wraps that
// error.
func Typed[T any](h func(ctx context.Context, payload T, e *Envelope) error) Handler {
	if h == nil {
		return nil
	}
	return func(ctx context.Context, e *Envelope) error {
		v, ok := e.Payload.(T)
		if !ok {
			return wrongType[T](e)
		}
		return h(ctx, v, e)
	}
}

func wrongType[T any](e *Envelope) error {
	err := typeError{have: reflect.TypeOf(e.Payload), want: reflect.TypeFor[T]()}
	return &outcome{kind: outWrongType, why: err.Error()}
}

type typeError struct{ have, want reflect.Type }

func (e *typeError) Error() string {
	return "bus: payload is " + typeName(e.have) + ", not " + typeName(e.want)
}

func (*typeError) Unwrap() error { return ErrType }

func typeName(t reflect.Type) string {
	if t == nil {
		return "nil"
	}
	return t.String()
}

// Bool adapts a handler that returns true to acknowledge and false to refuse.
func Bool(h func(ctx context.Context, e *Envelope) bool) Handler {
	if h == nil {
		return nil
	}
	return func(ctx context.Context, e *Envelope) error {
		if h(ctx, e) {
			return nil
		}
		return errNack
	}
}

var errNack = &outcome{}

// judgeKnown handles the errors that the bus itself returns for a delivery.
func judgeKnown(err error) (judgement, bool) {
	switch err {
	case errExpiredAtStart: //nolint:errorlint // the bus's own, never wrapped
		return judgement{do: judgeDrop, why: reason.Expired}, true
	case errDoomed:
		return judgement{do: judgeDrop, why: reason.Doomed}, true
	}
	return judgement{}, false
}
