package bus

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/sedabus/seda/shedder"
)

// Between its admission and its entry a publish waits for the journal, and the handlers go on meanwhile. What they
// do in that time has to be on its way all the time (Little's law), and is no queue to a shedder or a window.

// acceptTime is how long the journal takes for an accept.
type acceptTime struct {
	calls atomic.Int32 // that are under way
	usual atomic.Int64 // see get
	mu    struct {
		sync.Mutex               // a leaf
		mean       time.Duration // of late
		base       time.Duration // of calls that began alone, or the lowest mean since
	}
}

// get is that time without any wait behind other calls; 0 is not known. An overloaded journal takes the longer the more
// is let in, which would have no end. Twice the base is what a group commit takes at most.
func (t *acceptTime) get() time.Duration { return time.Duration(t.usual.Load()) }

func (t *acceptTime) add(took time.Duration, alone bool) {
	m := &t.mu
	m.Lock()
	defer m.Unlock()
	switch {
	case alone && m.base < paceSpan: // not by others: of many the quickest end first
		m.mean, m.base = took, took
	case alone:
		m.base += min((took-m.base)/4, m.base) // a call that has hung doubles it at most
	}
	m.mean = min(m.mean+(took-m.mean)/paceSpan, 2*m.base)
	m.base = min(m.base, m.mean)
	t.usual.Store(int64(m.mean))
}

// recordAccepts is appendJournal for those who wait to enter.
func (s *Stage) recordAccepts(entries []Entry) error {
	b := s.bus
	began, alone := b.clock.Now(), b.accepting.calls.Add(1) == 1
	err := b.appendJournal(s.name, entries)
	if b.accepting.calls.Add(-1); err == nil {
		b.accepting.add(time.Duration(b.clock.Now()-began), alone)
	}
	return err
}

// countOthers adds to r those that are at the door of s with it. Several before a journal that takes its time are like
// work in a stage before. One alone is not, so that a time which is out of date cannot keep all out by their deadlines.
func (a *asking) countOthers(s *Stage, r *shedder.Request, others int) {
	if takes := s.bus.accepting.get(); takes >= slowHandler && others > 1 && !a.inside {
		r.Later, r.Transit, r.Inbound, r.Evictable = true, r.Transit+takes, r.Inbound+others, 0
		a.waiting = notAlike
		return
	}
	r.Waiting += others
	r.Ahead += others
}

// recordingRoomLocked is what an adaptive window has on top for those who wait for the journal: up to twice
// as many as do, so that it grows with them and is not there for hops.
func (s *Stage) recordingRoomLocked(service time.Duration) int {
	if s.mu.journaled == 0 || service <= 0 {
		return 0
	}
	meanwhile := float64(s.workersLocked()) * float64(s.bus.accepting.get()) / float64(service)
	return min(2*s.mu.journaled, s.shareOfLocked(int(min(meanwhile, maxCapacity))))
}
