package bus

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/sedabus/seda/shedder"
)

// In a flood nearly all publishes are shed, and between most of them nothing happens in the
// stage. To find that out takes the clock and the stage's lock, which the handlers need. So
// a refusal stands for those that follow until anything changes there, or the watchdog comes by.

// standing is the refusal that stands at a door.
type standing struct {
	state   atomic.Uint32
	waiting atomic.Int64 // how many did then
	err     atomic.Pointer[RejectedError]
	only    atomic.Pointer[Stage] // it is for what comes there without a key: others may find a handler; nil is for all
}

// A refusal stands only if nothing has changed since before its question was put. So the
// first one only has changes noted, and the second one stands.
const (
	standsNot uint32 = iota
	standsNext
	stands
)

// notAlike is for asking.waiting: another envelope might get another answer.
const notAlike = -1

// end is called whenever the load may have changed.
func (st *standing) end() {
	if st.state.Load() != standsNot {
		st.state.Store(standsNot)
	}
}

// isFor says whether a refusal stands for e at s.
func (st *standing) isFor(s *Stage, e *Envelope) bool {
	if st.state.Load() != stands || !e.likeAny() {
		return false
	}
	only := st.only.Load()
	return only == nil || (only == s && e.Key == "")
}

// likeAny says that a shedder asks nothing of e but its class and deadline, and whether a handler is free for it.
func (e *Envelope) likeAny() bool { return e.Meta == nil || e.Meta.Sender == "" }

// waitingForAnyLocked is how many wait before an envelope that finds no handler, whatever its slip, or notAlike.
func (s *Stage) waitingForAnyLocked(l *shedder.Load) int {
	if l.Held || s.mu.classes != nil || s.door.forks.Load() || s.asideOfAllLocked() > 0 {
		return notAlike
	}
	return l.Waiting
}

// letStand lets err stand, with which the shedder of s has refused e at its own door.
func (s *Stage) letStand(a *asking, e *Envelope, err *RejectedError) {
	st, r := &s.door.standing, &a.asked[0].req
	var only *Stage
	if r.Busy < r.Concurrency {
		only = s
	}
	switch {
	case !e.likeAny() || (only != nil && e.Key != "") || err.Rule != shedder.RuleBound || !s.shed.Floods(a.now):
	case !a.noted:
		st.state.CompareAndSwap(standsNot, standsNext)
	case a.waiting != notAlike:
		st.waiting.Store(int64(a.waiting))
		st.err.Store(err)
		st.only.Store(only)
		if st.state.CompareAndSwap(standsNext, stands) {
			s.watch() // nobody else may look at the clock
		}
	}
}

// onlyShedderAsks says that e passes all checks that come before the shedder's, but for that of its deadline.
func (s *Stage) onlyShedderAsks(ctx context.Context, e *Envelope) bool {
	return gates(s.gates.Load())&gatesOfBus == 0 && s.accepts(e.Payload) && !ended(ctx) && !e.Slip.lacksName() &&
		(e.Meta == nil || e.Meta.Idempotency == "")
}

// coarseLag is how old the coarse clock gets while a refusal stands: until the watchdog comes by.
const coarseLag = 2 * time.Millisecond

// shedAgain counts and returns the refusal that stands for e, or nil.
//
// hot: 0 allocs, no locks, no time but once in 10 ms for deadlines
func (s *Stage) shedAgain(ctx context.Context, e *Envelope, par *parent) error {
	if s.shed == nil || (par != nil && par.later != nil) {
		return nil
	}
	st := &s.door.standing
	if !st.isFor(s, e) || !s.onlyShedderAsks(ctx, e) {
		return nil
	}
	now := s.bus.clock.Coarse()
	var deadline time.Duration
	if e.deadline != 0 { // 0 would be none
		deadline = max(1, time.Duration(now)+s.bus.timeLeft(e, now)-coarseLag)
	}
	if !s.shed.RefuseAgain(time.Duration(now), deadline, int(st.waiting.Load())) {
		return nil
	}
	err := st.err.Load()
	s.refused[err.Reason].Add(1)
	return err
}
