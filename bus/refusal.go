package bus

import (
	"cmp"
	"context"
	"reflect"
	"sync/atomic"

	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/reason"
)

// snapshot is the shared refusal error of one reason.
type snapshot struct {
	err atomic.Pointer[RejectedError]
	at  atomic.Int64
}

// variant is a refusal that says more than the shared one of its reason: the latest of these,
// and what was made of it.
type variant struct {
	last atomic.Pointer[[2]*RejectedError]
}

// of returns err, an error of refuse, with what change adds. It allocates once for each err.
func (v *variant) of(err error, change func(RejectedError) RejectedError) error {
	plain, ok := err.(*RejectedError) //nolint:errorlint // the bus's own, never wrapped
	if !ok {
		return err
	}
	if last := v.last.Load(); last != nil && last[0] == plain {
		return last[1]
	}
	e := change(*plain)
	if e.Cause == nil { // else it is not shared
		v.last.Store(&[2]*RejectedError{plain, &e})
	}
	return &e
}

const (
	shedSnapshots = 4
	snapshotAge   = 10e6 // nanoseconds
	snapshotCheck = 64   // refusals between two looks at the clock
)

// refuse counts a refusal and returns its error. Without a cause, or with one that comes again, it does not
// allocate, but for a new snapshot every 10 ms.
func (s *Stage) refuse(why reason.Reason, cause error) error {
	n := s.refused[why].Add(1)
	if faults.On(faults.RefusalUncounted) {
		s.refused[why].Store(0)
	}
	switch {
	case cause != nil && !comesAgain(why, cause):
		return s.refusal(why, cause)
	case n%snapshotCheck == 0: // nobody else may be looking at the clock
		return s.snapshotOf(why, cause, s.bus.clock.Tick())
	}
	return s.snapshotOf(why, cause, s.bus.clock.Coarse())
}

// comesAgain says whether refusals with that cause share an error: it can be compared, and the reason has
// no refusals without a cause, whose error this one would keep replacing.
func comesAgain(why reason.Reason, cause error) bool {
	if why != reason.Canceled && why != reason.Invalid && why != reason.Type {
		return false
	}
	switch cause.(type) { //nolint:errorlint // the very value is shared
	case *causeError, *takenError, *typeError:
		return true
	}
	return cause == context.Canceled || cause == context.DeadlineExceeded //nolint:errorlint // the same
}

// wrongType is the cause for which payload is refused: that of the refusal before, if it says the same.
func (s *Stage) wrongType(payload any) *typeError {
	have := reflect.TypeOf(payload)
	if e := s.snapshots[reason.Type].err.Load(); e != nil {
		if last, ok := e.Cause.(*typeError); ok && last.have == have { //nolint:errorlint // the bus's own, never wrapped
			return last
		}
	}
	return &typeError{have: have, want: s.takes}
}

// refusal returns the error without counting.
func (s *Stage) refusal(why reason.Reason, cause error) error {
	if cause != nil {
		e := s.describe(why)
		e.Cause = cause
		return e
	}
	return s.snapshotOf(why, nil, s.bus.clock.Tick())
}

// snapshotOf returns the shared error of a reason, with nil or a cause that comes again.
func (s *Stage) snapshotOf(why reason.Reason, cause error, now int64) error {
	snap := &s.snapshots[why]
	if e := snap.err.Load(); e != nil && now-snap.at.Load() < snapshotAge && e.Cause == cause { //nolint:errorlint // the very value
		return e
	}
	e := s.describe(why)
	e.Cause = cause
	snap.at.Store(now)
	snap.err.Store(e)
	return e
}

// describe builds a refusal without taking the stage's lock, which the caller
// may hold.
func (s *Stage) describe(why reason.Reason) *RejectedError {
	whole := cmp.Or(s.whole, s)
	info, free, beyond := whole.info.Load(), s.free.Load(), s.beyond.Load()
	delayed := s.mu.delayedNow.Load()
	if parts := whole.parts(); parts != nil {
		free, beyond, delayed = -whole.owed.Load(), 0, 0
		for _, p := range parts {
			free += max(0, p.free.Load())
			beyond += p.beyond.Load()
			delayed += p.mu.delayedNow.Load()
		}
	}
	e := &RejectedError{Stage: s.name, Reason: why, Policy: info.Full, Capacity: info.Capacity, topic: info.Delivery == PubSub}
	e.Depth, e.delayed = max(0, info.Capacity-int(free)), int(delayed)
	e.remedy, e.jam = s.remedy(), s.jam()
	if why == reason.NoCredit {
		e.At, e.Value = s.name, float64(e.Depth)
		e.Limit = float64(int64(info.Capacity) - beyond)
	}
	return e
}
