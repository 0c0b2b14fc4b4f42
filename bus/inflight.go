package bus

import (
	"cmp"
	"slices"
	"time"
)

// InFlight describes an envelope that is inside a handler or held by a pull
// consumer.
type InFlight struct {
	ID      uint64
	Key     string
	Age     time.Duration // since its start; for fast handlers, since the start of its chunk
	Attempt int
	Overdue bool // stuck: still running after Cancel or its handler timeout, deadline or lease
}

// InFlight lists the envelopes that are inside handlers or held by pull consumers, oldest
// first. Envelopes that are handled in microseconds may be gone before they are listed.
//
// In sharded mode the shards are read one by one: each envelope was in flight at some time
// during the call, but not necessarily all at once. A long handler call may stay listed after
// it has returned, while the [Journal] records the earlier envelopes of its claim.
func (s *Stage) InFlight() []InFlight {
	if s.parts() != nil {
		return s.inFlightOfParts()
	}
	now := s.bus.clock.Now()
	var out []InFlight
	s.mu.Lock()
	for _, ex := range s.mu.execs {
		if !ex.working || s.mu.topic != nil {
			continue
		}
		w, ok := ex.pinLocked()
		if !ok {
			continue
		}
		if e := ex.handledLocked(w); e != nil {
			out = append(out, ex.describe(e, now))
		}
		ex.claim.Store(w)
	}
	if s.mu.pull != nil {
		for _, l := range s.mu.pull.out {
			out = append(out, l.describe(now))
		}
	}
	s.mu.Unlock()
	slices.SortFunc(out, olderFirst)
	return out
}

func olderFirst(a, b InFlight) int { return cmp.Or(cmp.Compare(b.Age, a.Age), cmp.Compare(a.ID, b.ID)) }

// handledLocked returns the envelope that is in ex's handler, or nil: its end
// may be booked before the claim goes on. The claim is pinned at w.
func (ex *executor) handledLocked(w uint32) *Envelope {
	cur := claimCur(w)
	if cur == claimSettled(w) || ex.c.Items[cur-1].disp == dispGone {
		return nil
	}
	return &ex.c.Items[cur-1]
}

func (ex *executor) describe(e *Envelope, now int64) InFlight {
	start := max(ex.start, ex.begun.Load())
	return InFlight{
		ID: e.id, Key: e.Key, Attempt: int(e.attempt),
		Age: time.Duration(max(0, now-start)), Overdue: ex.overdue(now),
	}
}

// overdue says whether the running call should have returned by now.
func (ex *executor) overdue(now int64) bool {
	c := ex.limited.Load()
	return ex.canceled.Load() != 0 || (c != nil && c.state.Load()&timedCall != 0 && now >= c.until.Load())
}

func (l *Lease) describe(now int64) InFlight {
	return InFlight{
		ID: l.given.id, Key: l.given.Key, Attempt: int(l.given.attempt),
		Age: time.Duration(max(0, now-l.start)), Overdue: l.overdue(now),
	}
}

// overdue says whether the delivery should have been settled by now.
func (l *Lease) overdue(now int64) bool {
	return (l.until != 0 && now >= l.until) || (l.given.deadline != 0 && l.stage.bus.expired(l.given.deadline, now))
}

// Cancel cancels the in-flight envelope with that id, and reports whether it was in flight. If
// a pull consumer holds the envelope, it is taken away and dropped at once with the reason
// canceled. If a handler has it, the handler's context is cancelled, and the envelope is
// dropped with that reason when the handler returns an error. A handler that ignores the
// cancellation keeps its slot until it returns, and counts as stuck.
//
// Cancel finds nothing in a topic, and subscribers do not know the id of the original publish.
// Cancel a copy at its subscriber, using the id that InFlight lists there.
func (s *Stage) Cancel(id uint64) bool {
	if s.parts() != nil {
		return slices.ContainsFunc(s.parts(), func(p *Stage) bool { return p.Cancel(id) })
	}
	s.mu.Lock()
	if s.mu.pull != nil {
		return s.cancelLease(id)
	}
	defer s.mu.Unlock()
	for _, ex := range s.mu.execs {
		if !ex.working || s.mu.topic != nil {
			continue
		}
		w, ok := ex.pinLocked()
		if !ok {
			continue
		}
		e := ex.handledLocked(w)
		found := e != nil && e.id == id
		if found {
			ex.canceled.Store(id)
			ex.cancel(errCanceledByID)
		}
		ex.claim.Store(w)
		if found {
			return true
		}
	}
	return false
}

// cancelLease ends a delivery that a pull consumer holds. It unlocks s.mu.
func (s *Stage) cancelLease(id uint64) bool {
	l := s.mu.pull.out[id]
	if l == nil {
		_, found := s.mu.pull.recording[id]
		if found {
			s.mu.pull.recording[id] = true
		}
		s.mu.Unlock()
		return found
	}
	l.takeAwayLocked(leaseCanceled)
	s.settleLeaseLocked(l, l.given, errCanceledByID, outcome{}) // unlocks
	return true
}
