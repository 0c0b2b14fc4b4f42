package bus

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/sedabus/seda/internal/clock"
	"github.com/sedabus/seda/internal/shrink"
	"github.com/sedabus/seda/internal/timer"
)

// task is something that falls due. fire is called without a lock.
type task interface{ fire(now int64) }

// mostUnplaced is how many envelopes that a timer has ended may wait for the journal or a hook without a place.
const mostUnplaced = 1024

// endsByTime is called before a timer ends an envelope of s, and what it returns afterwards. Nothing
// else bounds the goroutines that wait there for a slow journal or hook: so once they are many, each
// takes a place as a retry does, and holds publishers back. The first take none: a hook may publish.
func (s *Stage) endsByTime() (told func()) {
	if !s.bus.tellsOfEnds() {
		return nothing
	}
	count := &cmp.Or(s.whole, s).timedOut
	if count.Add(1) <= mostUnplaced {
		return func() { count.Add(-1) }
	}
	s.free.Add(-1)
	return func() {
		count.Add(-1)
		s.mu.Lock()
		s.releaseBesideLocked(1)
		s.unlockAndStart()
	}
}

// timers runs what falls due on one runtime timer, which is armed only while
// there is something to wait for: an idle bus has no goroutine and no tick.
type timers struct {
	clock *clock.Clock
	mu    struct {
		sync.Mutex
		heap    timer.Heap[task]
		byID    delayedIndex
		delayed int // envelopes among the tasks
		timer   *time.Timer
		armed   int64 // when the timer fires; 0 is not
		running bool  // somebody fires what is due, and arms the timer afterwards
		stop    bool
	}
}

// push lets t fire at when, or at once if that has passed.
func (ts *timers) push(when int64, t task) *timer.Item[task] {
	it := new(timer.Item[task])
	ts.pushAs(it, when, t)
	return it
}

// pushAs is push for a task that brings its own item, which must not be waiting.
func (ts *timers) pushAs(it *timer.Item[task], when int64, t task) {
	when = max(when, 1) // so that a distance to it cannot overflow
	ts.mu.Lock()
	defer ts.mu.Unlock()
	ts.mu.heap.PushAs(it, when, t)
	if d, ok := t.(*delayedEnvelope); ok {
		ts.listLocked(d)
	}
	ts.armLocked()
}

// delay is push for an envelope.
func (ts *timers) delay(when int64, d *delayedEnvelope) { ts.pushAs(&d.item, when, d) }

// listLocked notes that d is in the heap.
func (ts *timers) listLocked(d *delayedEnvelope) {
	if d.next = d.stage.timed; d.next != nil {
		d.next.prev = d
	}
	d.stage.timed = d
	ts.mu.delayed++
	ts.mu.byID.add(&d.item)
}

// unlistLocked notes that d has left the heap.
func (ts *timers) unlistLocked(d *delayedEnvelope) {
	if d.prev == nil {
		d.stage.timed = d.next
	} else {
		d.prev.next = d.next
	}
	if d.next != nil {
		d.next.prev = d.prev
	}
	d.next, d.prev = nil, nil
	ts.mu.delayed--
	ts.mu.byID.forget(d)
}

// remove takes it out again, if it is still waiting; nil is allowed.
func (ts *timers) remove(it *timer.Item[task]) {
	if it == nil {
		return
	}
	ts.mu.Lock()
	defer ts.mu.Unlock()
	ts.mu.heap.Remove(it)
}

// armLocked makes the timer fire when the first task is due.
func (ts *timers) armLocked() {
	when, ok := ts.mu.heap.Peek()
	if !ok || ts.mu.stop || ts.mu.running || (ts.mu.armed != 0 && ts.mu.armed <= when) {
		return
	}
	ts.mu.armed = when
	d := time.Duration(when - ts.clock.Now())
	if ts.mu.timer == nil {
		ts.mu.timer = clock.AfterFunc(d, ts.run)
		return
	}
	ts.mu.timer.Reset(d)
}

// run fires what is due; it runs on the timer's goroutine and ends at once.
// Envelopes enter one after the other, in the order of their times. What comes after
// that, and everything else, may call a user's hook, and does not hold up others
// meanwhile.
func (ts *timers) run() {
	ts.mu.Lock() // no defer: a task may end the goroutine, which has no lock then
	ts.mu.armed = 0
	for !ts.mu.running {
		now := ts.clock.Tick()
		if ts.mu.stop {
			break // what is left is taken by who gives it up
		}
		t, ok := ts.mu.heap.PopDue(now)
		if !ok {
			ts.armLocked()
			break
		}
		if d, ok := t.(*delayedEnvelope); ok {
			ts.unlistLocked(d)
			ts.mu.running = true
		}
		ts.armLocked()
		ts.mu.Unlock()
		t.fire(now)
		ts.mu.Lock()
	}
	ts.mu.Unlock()
}

// entered lets the next envelope enter. Who has fired one calls it.
func (ts *timers) entered() {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	ts.mu.running = false
	ts.armLocked()
}

// close lets nothing fall due any more.
func (ts *timers) close() {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	ts.mu.stop = true
	if ts.mu.timer != nil {
		ts.mu.timer.Stop()
	}
}

// takeOf removes the envelopes that wait for s and returns them, in the order in which they came.
func (ts *timers) takeOf(s *Stage) (taken []*delayedEnvelope) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	for d := s.timed; d != nil; d = s.timed {
		ts.mu.heap.Remove(&d.item)
		ts.unlistLocked(d)
		taken = append(taken, d)
	}
	slices.Reverse(taken)
	return taken
}

// eachOf calls f for the envelopes that wait for s or a part of it, as they are at one moment.
func (ts *timers) eachOf(s *Stage, f func(*delayedEnvelope)) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	for _, p := range s.workers() {
		for d := p.timed; d != nil; d = d.next {
			f(d)
		}
	}
}

// allAfter says whether n envelopes wait, and none is due by limit. A shutdown asks whenever something
// has ended: so the count comes first, and one that is due earlier is near the top of the heap.
func (ts *timers) allAfter(limit int64, n int) bool {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	if ts.mu.delayed != n {
		return false
	}
	for it := range ts.mu.heap.All {
		if _, ok := it.Value.(*delayedEnvelope); ok && it.When <= limit {
			return false
		}
	}
	return true
}

// takeDelayed removes the envelope of that id that waits for s or a part of it, and
// returns it, or nil.
func (ts *timers) takeDelayed(s *Stage, id uint64) *delayedEnvelope {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	if ts.mu.byID.items == nil {
		ts.mu.byID.items = map[uint64]*timer.Item[task]{}
		for it := range ts.mu.heap.All {
			ts.mu.byID.add(it)
		}
	}
	it := ts.mu.byID.items[id]
	if it == nil {
		return nil
	}
	d, _ := it.Value.(*delayedEnvelope)
	if d.stage != s && d.stage.whole != s {
		return nil
	}
	ts.mu.heap.Remove(it)
	ts.unlistLocked(d)
	return d
}

// delayedIndex finds the delayed envelopes among the tasks by id. Its map is nil until
// somebody cancels one, so that retries do not pay for it in a bus where nobody does.
type delayedIndex struct {
	items map[uint64]*timer.Item[task]
	peak  shrink.Peak
}

func (x *delayedIndex) add(it *timer.Item[task]) {
	if d, ok := it.Value.(*delayedEnvelope); ok && x.items != nil {
		x.items[d.env.id] = it
	}
}

func (x *delayedIndex) forget(d *delayedEnvelope) {
	if x.items != nil {
		shrink.Delete(&x.items, d.env.id, &x.peak)
	}
}
