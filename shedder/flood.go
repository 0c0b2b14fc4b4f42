package shedder

import (
	"math"
	"sync/atomic"
	"time"

	"github.com/sedabus/seda/reason"
)

const (
	// floodFor is for how long a refusal speaks for those that follow.
	floodFor = shedAtSteps
	// floodOften is how many refusals in floodFor are a flood: making the first
	// speak for the others costs as much as two of them.
	floodOften = 4
)

// flood refuses without the lock and the policy what comes right behind another
// refusal and finds no shorter queue. It is for the default policy alone, which
// is told later how many these were. The mutex of the shedder guards the stores.
type flood struct {
	until   atomic.Int64  // time up to which it refuses
	limit   atomic.Uint64 // bits of a float64: from how many waiting on; +Inf is never
	own     atomic.Uint64 // the same in the queue of one worker
	each    atomic.Uint64 // the same: ns that one that waits takes
	service atomic.Int64
	hint    atomic.Int64 // see [Adaptive.longestHint]
	// Bits as well: see [Adaptive.enough].
	enough, enoughEach atomic.Uint64

	_       [64]byte // what all write is on a cache line of its own
	refused atomic.Uint64
	_       [56]byte
}

// floodOver are the bits of +Inf.
const floodOver = 0x7ff << 52

// on says whether it may refuse now.
func (f *flood) on(now time.Duration) bool {
	return uint64(f.until.Load()-int64(now)) < uint64(floodFor)
}

// inTime says that the law would not find work late that begins to wait at start behind
// so many others; a deadline of 0 is none.
func (f *flood) inTime(start, deadline time.Duration, ahead int) bool {
	return deadline == 0 || float64(deadline) >=
		float64(start)+math.Float64frombits(f.enough.Load())+float64(ahead+1)*math.Float64frombits(f.enoughEach.Load())
}

// refuses says whether it did.
func (f *flood) refuses(r *Request, v *Verdict) bool {
	if r.special() || (r.Deadline != 0 && r.Transit != 0) || !f.inTime(r.Now, r.Deadline, r.Waiting) {
		return false
	}
	waiting, limit := float64(r.Waiting), math.Float64frombits(f.limit.Load())
	if waiting-float64(max(r.Starting, 0))-float64(max(r.Gathered, 0)) < limit || (r.Place > 0 && float64(r.Place-1) < math.Float64frombits(f.own.Load())) {
		return false
	}
	f.refused.Add(1)
	r.asked = false
	v.Action, v.Rule, v.Reason = Refuse, RuleBound, reason.Shed
	v.Limit, v.Value = limit, waiting
	v.Wait = toDuration(float64(r.Ahead+1) * math.Float64frombits(f.each.Load()))
	v.Service = time.Duration(f.service.Load())
	v.RetryAfter = quantise(min(v.Wait, time.Duration(f.hint.Load())))
	return true
}

// Floods reports whether refusals are so frequent at now that the latest one can stand for
// those that follow. That takes four or more in 0.1 ms, by the default policy without guard
// rails.
//
// hot: 0 allocs, no locks, no clock
func (s *Shedder) Floods(now time.Duration) bool { return s.flood.on(now) && s.Sheds() }

// RefuseAgain is a shortcut for [Shedder.Decide] during a flood (see [Shedder.Floods]). It is
// for a caller that was refused, and knows without looking that the given number of units is
// still waiting. The request must have no class or sender, and be one that would wait behind
// those units; deadline is as in [Request].
//
// It reports whether the request is refused. If it returns false, as for a deadline that may be
// missed, nothing was counted and the caller must ask Decide.
//
// hot: 0 allocs, no locks, no clock
func (s *Shedder) RefuseAgain(now, deadline time.Duration, waiting int) bool {
	if !s.Floods(now) || float64(waiting) < math.Float64frombits(s.flood.limit.Load()) || !s.flood.inTime(now, deadline, waiting) {
		return false
	}
	s.flood.refused.Add(1)
	return true
}

// floodLocked makes v speak for what comes next, if refusals for the queue alone come that often.
func (s *Shedder) floodLocked(r *Request, v *Verdict) {
	m := &s.mu
	if v.Rule != RuleBound || m.adaptive == nil || !m.adaptive.byQueue(r) {
		return
	}
	often := m.floodSeen >= floodOften || r.Now-m.refusedAt <= floodFor/floodOften && r.Now >= m.refusedAt
	m.refusedAt, m.floodSeen = r.Now, 0
	if !often || m.rails.on || !gate(s.gate.Load()).sheds() {
		return
	}
	f := &s.flood
	m.flooded = true
	changeBits(&f.each, m.adaptive.each)
	enough, each := m.adaptive.enough()
	changeBits(&f.enough, enough)
	changeBits(&f.enoughEach, each)
	change(&f.service, int64(v.Service))
	change(&f.hint, int64(m.adaptive.longestHint()))
	if m.adaptive.apart {
		changeBits(&f.own, m.adaptive.ownBound(v.Limit))
	}
	changeBits(&f.limit, v.Limit)
	f.until.Store(int64(r.Now + floodFor))
}

// ebbLocked ends a flood: a worker was idle, or the settings changed.
func (s *Shedder) ebbLocked() {
	if s.mu.flooded {
		s.mu.flooded = false
		s.flood.limit.Store(floodOver)
	}
}

// changeBits is change for a float64.
func changeBits(a *atomic.Uint64, v float64) {
	if bits := math.Float64bits(v); a.Load() != bits {
		a.Store(bits)
	}
}

// countFloodLocked counts what was refused without the lock, and tells the policy.
func (s *Shedder) countFloodLocked() {
	m := &s.mu
	n := s.flood.refused.Load() - m.floodTold
	if n == 0 {
		return
	}
	m.floodTold += n
	m.floodSeen += n
	m.asked += n
	m.shed += n
	if m.adaptive != nil {
		m.adaptive.refusedMore(float64(n))
	}
}

// refusedMore tells the law of n requests that were refused as the one before.
func (a *Adaptive) refusedMore(n float64) {
	a.habit.asked += n
	a.demand.asked += n
	a.demand.slot += n
	a.refused = true
	a.spend(n)
}
