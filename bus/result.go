package bus

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sedabus/seda/reason"
)

// End is how an accepted envelope ended.
type End uint8

// Ends.
const (
	Completed    End = iota // acknowledged at the end of its itinerary
	DeadLettered            // given up; see Bus.Letters
	Dropped                 // ended without completion or dead letter, for a reason
	Abandoned               // unfinished when the bus stopped
)

// String returns the end's name.
func (e End) String() string {
	return enumName(e, "completed", "dead-lettered", "dropped", "abandoned")
}

// Result says how an accepted envelope ended; each has exactly one. If a publish to a topic
// failed because of its Copies, Reason and Err are those of the first copy with the same End.
type Result struct {
	ID     uint64
	TextID string
	End    End
	Reason reason.Reason // why, unless Completed
	Stage  string        // where it ended
	Err    error         // the handler's last error, if that was the cause
	Reply  any           // what a handler set with Envelope.Reply; for Call only
	// Attempts counts the deliveries at the last stage. It is 0 if none had begun, and 1 for a
	// hop that ended while it waited for room.
	Attempts int
	// Copies has the results of a topic's copies, unless all of them completed. For a completed
	// copy only End and Stage are set.
	Copies []Result
}

// Error returns nil for a completed envelope, else an error that says how it
// ended and wraps Err.
func (r *Result) Error() error {
	if r.End == Completed {
		return nil
	}
	return &EndError{Result: *r}
}

// EndError is the error form of a Result that is not Completed. If a handler returns it, it is
// an ordinary failure, even if it wraps a request such as RetryAfter or Discard from the other
// envelope's handler.
type EndError struct{ Result Result }

// Error says how, where and why the envelope ended.
func (e *EndError) Error() string {
	r := &e.Result
	s := fmt.Sprintf("bus: envelope %d %v at stage %q (%s)", r.ID, r.End, r.Stage, r.Reason)
	if i := slices.IndexFunc(r.Copies, func(c Result) bool { return c.End == r.End && c.Reason == r.Reason }); i >= 0 {
		r = &r.Copies[i]
		s += fmt.Sprintf(", by its copy at %q", r.Stage)
	}
	switch {
	case r.Attempts == 1:
		s += " after 1 attempt"
	case r.Attempts > 1:
		s += fmt.Sprintf(" after %d attempts", r.Attempts)
	}
	if r.Err != nil {
		s += fmt.Sprintf(": %v", asCause(r.Err)) // fmt survives an error that is a nil pointer
	}
	return s
}

// Unwrap returns the handler's last error.
func (e *EndError) Unwrap() error { return e.Result.Err }

// HopError says why an envelope could not go on to its next stage.
type HopError struct {
	From, To string
	Reason   reason.Reason
	Waited   fmt.Stringer // the hop timeout, if that was the cause

	types *typeError // if they were why
	topic bool       // To is one
}

// Error names both stages and the reason.
func (e *HopError) Error() string {
	if e.Waited != nil {
		return fmt.Sprintf("bus: hop from %q to %q: no room for %v (%s)", e.From, e.To, e.Waited, e.Reason)
	}
	var why string
	switch {
	case e.types != nil:
		why = ": payload is " + typeName(e.types.have) + ", not " + typeName(e.types.want)
	case e.Reason == reason.NoStage:
		why = ": no stage of that name is registered"
	case e.Reason == reason.NoHandler && e.topic:
		why = ": it has no subscriber, see Subscribe and NoHandler"
	case e.Reason == reason.NoHandler:
		why = ": it has no handler, see Handle and NoHandler"
	case e.Reason == reason.Invalid:
		why = ": a subscriber's copy cannot hop; publish a Clone instead"
	}
	return fmt.Sprintf("bus: hop from %q to %q refused (%s)%s", e.From, e.To, e.Reason, why)
}

// Is matches the reason's sentinel.
func (e *HopError) Is(target error) bool {
	s := sentinelOf(e.Reason)
	return s != nil && target == s
}

// parent is who waits for an envelope's end beside OnDone.
type parent struct {
	call  *call    // a Call
	group *group   // a pub/sub stage; the envelope is a copy
	later *later   // only between publish and entry
	lane  *lane    // the same
	acct  *account // the same: the producer that publishes
}

// call is a waiting Call.
type call struct {
	parent parent
	reply  any // written by the handler that has the envelope
	done   chan Result
	hungUp atomic.Int64          // bus clock at which the caller has; 0 is not
	added  atomic.Pointer[route] // all stages that handlers have added to its way; written like reply, read by the caller
}

func newCall() *call {
	c := new(call)
	c.parent.call = c
	return c
}

// newResults makes the pool of calls that no envelope has had. Their channels are used again, since a Result
// comes once. A call is only if it was refused: a handler that keeps its envelope for too long would write
// its reply to another caller.
func newResults() *sync.Pool {
	return &sync.Pool{New: func() any { return callOn(make(chan Result, 1)) }}
}

func callOn(done chan Result) *call {
	c := newCall()
	c.done = done
	return c
}

func (c *call) finish(r Result) {
	if r.End != Abandoned { // its handler may still be writing the reply
		r.Reply = c.reply
	}
	c.done <- r
}

// patience is how long after since the caller has hung up, or 0. p may be nil.
func (p *parent) patience(since int64) time.Duration {
	if p == nil || p.call == nil {
		return 0
	}
	return time.Duration(max(0, p.call.hungUp.Load()-since))
}

// Call publishes e, waits for it to end, and returns its Result, with the reply that a handler
// may have set. The error concerns only the publish or the wait: it is nil for every Result,
// even one that is not Completed; see Result.Error.
//
// If the envelope has no deadline, it gets ctx's. If ctx ends first, Call returns ctx's error
// and the envelope continues; while most callers leave like that, the default shedder shortens
// the queue. As in [Stage.Publish], ctx does not end the publish's wait for the [Journal] or
// the [Tracer].
//
// So the payload may outlive the Call, and must not refer to what ends with the caller. In an
// HTTP handler, read the request's body before the Call and write the answer after it. A late
// write to the ResponseWriter can end up in another client's answer. And with HTTP/2, unread
// bodies of queued requests use up their connection's window, so that the handlers wait
// forever for the bodies that they read.
//
// A handler that waits in Call keeps what it holds, such as its place and its key, which the
// envelope may need. To break such deadlocks, a Call on a handler's goroutine or with its
// context is checked once per HopTimeout of s. It fails with an error that matches
// context.DeadlineExceeded in these cases:
//
//   - The envelope or a copy is to visit the handler's own stage, or a stage whose handlers
//     wait in Calls that lead back to it. In addition, work has waited in that stage for that
//     timeout, and the stage either handles each key one at a time or has all its running
//     handlers in Calls, even if it is suspended or waits for MaxHandlers.
//   - A copy has waited that long for a credit of such a stage, and all of them are with
//     handlers whose own Calls wait like that, or wait for other handlers whose Calls do. A Call
//     that one of those others leaves to another goroutine is not followed: give it a deadline.
//   - Work is waiting for MaxHandlers, and all running handlers have been in a Call for that
//     timeout.
//   - With [Config].Pin, the handler has stalled a shard for which work is waiting. Mark its
//     stage Blocking.
//
// The stages to visit are those of the envelope's Slip and those that handlers have added
// since, with the subscribers of topics, even those that have left during the Call. A stage
// counts even if the envelope has passed it, so a slow Call can fail that would have ended. If
// the handler does not wait for the Call, make it with another context.
func (s *Stage) Call(ctx context.Context, e *Envelope) (Result, error) {
	if ctx == nil || e == nil {
		return Result{}, s.refuse(reason.Invalid, nilArgument(ctx, e))
	}
	e.checkValid()
	v := *e
	if t, ok := ctx.Deadline(); ok && v.deadline == 0 {
		v.SetDeadline(t)
	}
	c, _ := s.bus.results.Get().(*call)
	left := s.bus.left.Load()
	var err error
	if !s.needsOnlyAPlace(&v) {
		err = s.publishSlow(ctx, &v, &c.parent)
	} else if ctx.Err() != nil {
		err = s.refuse(reason.Canceled, overBecause(ctx))
	} else {
		err = s.enter(ctx, &v, &c.parent)
	}
	if err != nil {
		s.bus.results.Put(c)
		return Result{}, err
	}
	return s.awaitResult(ctx, c, s.callerOf(ctx, e, c, left))
}

// awaitResult is the wait of a Call.
func (s *Stage) awaitResult(ctx context.Context, c *call, from caller) (Result, error) {
	defer from.list(false)
	defer from.held.lendLoop().resume()
	var w *waiter // for its timer
	if from.ex != nil {
		w, _ = s.bus.waiters.Get().(*waiter)
		defer func() {
			w.timer.Stop()
			s.bus.waiters.Put(w)
		}()
	}
	for {
		var look <-chan time.Time
		var limit time.Duration
		if from.ex != nil {
			limit = s.hopTimeout()
			look = w.after(limit)
		}
		select {
		case r := <-c.done:
			if r.End != Abandoned {
				s.bus.results.Put(callOn(c.done))
			}
			return r, nil
		case <-ctx.Done():
			if errors.Is(ctx.Err(), context.Canceled) { // a deadline has been told, or the envelope has another on purpose
				c.hungUp.Store(s.bus.clock.Now())
			}
			return Result{}, fmt.Errorf("bus: stage %q: waiting for the result: %w", s.name, overBecause(ctx))
		case <-look:
			if err := from.obstructs(limit); err != nil {
				return Result{}, fmt.Errorf("bus: stage %q: waiting for the result: %w", s.name, err)
			}
		}
	}
}

// CallAs is Call for a reply of type T. If the envelope completes with such a reply, it returns
// the reply and the Result. Otherwise it returns an error:
//
//   - an [EndError], with the Result, if the envelope did not complete;
//   - one that matches [ErrType], with the Result, if the reply is missing, nil or not a T;
//   - the error of Call, with a zero Result.
//
// An EndError matches the Result's Err, but not the sentinel of its Reason as such. Accepted
// work that is evicted, pushed out by a shedder or abandoned does not match ErrFull, ErrShed or
// ErrClosed: look at the Result's End and Reason.
func (s *Stage) CallAs[T any](ctx context.Context, e *Envelope) (T, Result, error) {
	var zero T
	if s == nil {
		return zero, Result{}, fault("CallAs", "stage", "nil", "must not be nil")
	}
	r, err := s.Call(ctx, e)
	if err != nil {
		return zero, r, err
	}
	if err := r.Error(); err != nil {
		return zero, r, err
	}
	v, ok := r.Reply.(T)
	switch {
	case r.Reply == nil && !ok && (s.mu.topic != nil || s.bus.lookup(r.Stage).mu.topic != nil): // topic is immutable
		return zero, r, fmt.Errorf("%w: stage %q gave no reply, or nil: a subscriber cannot reply; "+
			"a handler before or after the pub/sub stage must call Envelope.Reply, here with the type %v", ErrType, s.name, TypeOf[T]())
	case r.Reply == nil && !ok:
		return zero, r, fmt.Errorf("%w: stage %q gave no reply, or nil: a handler must call Envelope.Reply, here with the type %v", ErrType, s.name, TypeOf[T]())
	case !ok:
		return zero, r, fmt.Errorf("%w: stage %q replied with %T, not %v", ErrType, s.name, r.Reply, TypeOf[T]())
	}
	return v, r, nil
}

var errNotDrained = errors.New("bus: not drained")
