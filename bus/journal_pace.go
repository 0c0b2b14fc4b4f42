package bus

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sedabus/seda/internal/clock"
	"github.com/sedabus/seda/shedder"
)

// Between its admission and its entry a publish waits for the journal, and the handlers go on meanwhile. What they
// do in that time has to be on its way all the time (Little's law), and is no queue to a shedder or a window.

// acceptTime is how long the journal takes for an accept.
type acceptTime struct {
	calls atomic.Int32 // that are under way
	usual atomic.Int64 // see get
	queue acceptQueue
	probe acceptProbe
	mu    struct {
		sync.Mutex               // a leaf
		mean       time.Duration // of late
		turn       time.Duration // that mean with all waits
		base       time.Duration // of calls that began alone, or the lowest mean since
		queued     bool          // as the latest probe has found
	}
}

// get is that time without any wait behind other calls; 0 is not known. An overloaded journal takes the longer the more
// is let in, which would have no end. Twice the base is what a group commit takes at most.
func (t *acceptTime) get() time.Duration { return time.Duration(t.usual.Load()) }

// waitIn is how much of a call that took so long was spent behind others.
func (t *acceptTime) waitIn(took time.Duration) time.Duration { return max(0, took-t.get()) }

// isAlone says that an accept which begins among so many will wait for nothing. In an overloaded journal
// the only accept still waits behind the records of hops and ends.
func (t *acceptTime) isAlone(among int32) bool {
	return among == 1 && (t.probe.inside.Load() == 1 || !t.queue.overloaded())
}

func (t *acceptTime) add(began, now int64, among int32, alone bool) {
	m, took := &t.mu, time.Duration(now-began)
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
	t.queue.add(began, now, among, alone, took > 2*m.base)
	m.turn += (took - m.turn) / paceSpan
	t.probe.add(isLong(took, m.base), 1/float64(among), m.turn)
}

// isLong says that a call took clearly more than the two flushes of a group commit.
func isLong(took, alone time.Duration) bool { return took > 2*alone+alone/4 }

// addProbe is told the time of a call for which the journal was emptied.
func (t *acceptTime) addProbe(took time.Duration) {
	m := &t.mu
	m.Lock()
	defer m.Unlock()
	switch {
	case isLong(m.turn, took): // a queue, or it was quick by chance
		m.base, m.queued = min(m.base, (m.base+took)/2), true
	case m.queued: // it may have been slow by chance: another one soon
		m.base, m.queued, t.probe.patience = min(took, 2*m.base), false, 0
	default:
		m.base, t.probe.patience = min(took, m.turn), 0
	}
	m.mean = max(m.mean, m.base)
}

// recordAccepts asks the journal for those who wait to enter.
func (s *Stage) recordAccepts(entries []Entry) error {
	b, t := s.bus, &s.bus.accepting
	among := t.calls.Add(1)
	own, held := t.probe.enter()
	defer t.probe.leave()
	if own != nil {
		defer t.probe.open(own)
	}
	began, alone := b.clock.Now(), t.isAlone(among)
	err := b.newJournalCall(s.name, entries).ask()
	switch t.calls.Add(-1); {
	case err != nil:
	case own != nil:
		t.addProbe(time.Duration(b.clock.Now() - began))
	case !held:
		t.add(began, b.clock.Now(), among, alone)
	}
	return err
}

// allowForJournal takes as many of those ahead of r for inbound as the handlers end while it is recorded, in half of
// the places at most: a shedder has to see a queue before that is full. It takes several others at the door, so that
// a time which is out of date cannot keep all out by their deadlines.
func (a *asking) allowForJournal(s *Stage, r *shedder.Request, others int) {
	t := &s.bus.accepting
	takes := t.get()
	if takes < slowHandler || others <= 1 || a.inside {
		return
	}
	workers, service := max(1, r.Concurrency), time.Duration(s.door.pace.Load())
	var counted time.Duration
	cold := s.shed.Bound() == 0 // it knows too little to predict a wait
	if !cold {
		counted = service / time.Duration(workers) * time.Duration(r.Ahead)
	}
	whole, room := takes+t.queue.delay(t.calls.Load(), a.n, takes, counted, cold), t.queue.room(takes)
	if r.Place > 0 { // the worker's own queue is empty, however long that of the journal is
		r.Place += max(0, others-room) / workers
	}
	if r.Behind > 1 { // the line of a key is worked off by one
		workers = 1
	}
	n := endedWithin(takes, workers, service)
	if n > room { // the time as well: a later stage reckons by that
		n, takes = room, takes/time.Duration(n)*time.Duration(room)
	}
	if r.Deadline != 0 && !a.nested {
		r.Deadline = max(1, r.Deadline-(whole-takes))
	}
	n = min(n, r.Ahead, r.Capacity/2)
	r.Transit, r.Inbound, r.Waiting, r.Ahead = r.Transit+takes, r.Inbound+n, r.Waiting-n, r.Ahead-n
	a.waiting = notAlike
}

// doorRoom is the room for sharing the journal that is left beside r.Gathered, and the time that each in it adds.
type doorRoom struct {
	n    int
	each time.Duration
}

// doorRoomLocked is none while the journal has a queue that stands: who is let in makes the calls longer that size the room.
func (s *Stage) doorRoomLocked(r *shedder.Request) doorRoom {
	if !s.sharing.pays() || s.bus.accepting.queue.overloaded() {
		return doorRoom{}
	}
	return doorRoom{product(s.sharingRoomLocked(1), r.Concurrency) - r.Gathered, 2 * s.mu.per / time.Duration(max(1, r.Concurrency))}
}

// gatherAtDoor gives that to the others, who wait for the record of their accepts. A lump is all there
// before the first is in the queue, and would be cut to a few claims of one.
func (a *asking) gatherAtDoor(r *shedder.Request, room doorRoom, others int) {
	n := min(room.n, others, r.Waiting-1-r.Gathered)
	if n <= 0 || a.inside {
		return
	}
	takes := room.each * time.Duration(n)
	if r.Gathered, a.gathering = r.Gathered+n, a.gathering+takes; r.Deadline != 0 {
		r.Deadline = max(1, r.Deadline-takes)
	}
}

// nested says that e is the Call of a handler whose own work a shedder has let in, with no later deadline. The queue of the journal
// is not held against it. It has less time left than new work, which would take its place, only to fail at its own Call.
func (b *Bus) nested(ctx context.Context, e *Envelope, par *parent) bool {
	if e.deadline == 0 || ctx == nil || par == nil || par.call == nil {
		return false
	}
	ex, _ := ownValue(ctx, executorKey{}).(*executor)
	if ex == nil || ex.stage.bus != b || ex.stage.shed == nil {
		return false
	}
	outer, limited := ctx.Deadline()
	return limited && clock.Steady(outer) <= e.deadline
}

// endedWithin is how many envelopes so many workers end within d; none while their service time is not known.
func endedWithin(d time.Duration, workers int, service time.Duration) int {
	if service <= 0 {
		return 0
	}
	return int(min(float64(workers)*float64(d)/float64(service), maxCapacity))
}

// recordingRoomLocked is what an adaptive window has on top for those who wait for the journal: up to twice
// as many as do, so that it grows with them and is not there for hops. An Acquire that waits counts, or the room
// would be gone between two batches, just when the next one asks for it.
func (s *Stage) recordingRoomLocked(service time.Duration) int {
	coming := s.mu.journaled + int(s.acquires.Load())
	if coming == 0 {
		return 0
	}
	t := &s.bus.accepting
	meanwhile := endedWithin(t.get(), s.workersLocked(), service)
	room := s.shareOfLocked(min(meanwhile, t.queue.room(t.get()))) // too little for batches ends the queue, and so that limit
	if p := &t.probe; coming > room && !p.wanted.Load() {
		p.wanted.Store(true)
	}
	return min(2*coming, room)
}
