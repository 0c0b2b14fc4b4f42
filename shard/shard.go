package shard

import (
	"container/list"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sedabus/seda/internal/queue"
	"github.com/sedabus/seda/internal/spin"
	"github.com/sedabus/seda/internal/timer"
)

// What became of an item that was given to a shard.
const (
	accepted = iota
	full
	sealed // the world is about to be replaced, or closed
)

// States of a loop.
const (
	running = iota
	parked
)

// Shard is one shard of a [Runtime], as its handlers see it. It is valid only during the call,
// and only on the calling goroutine. A change of the number of shards replaces all Shard
// values.
type Shard[T any] struct {
	rt    *Runtime[T]
	world *world[T]
	index int

	// Written by any goroutine.
	_     [cacheLine]byte
	state atomic.Uint32 // running or parked; whoever turns it to running sends to wake
	wake  chan struct{}
	in    inbox[T]
	_     [cacheLine]byte

	// Owned by the loop; by whoever stopped the world while it stands.
	moved     queue.FIFO[entry[T]] // from before a change of the number; goes first
	unsettled bool                 // there was some, and not all is handled
	transit   queue.FIFO[entry[T]] // from other shards
	local     queue.FIFO[entry[T]] // from this one
	plain     queue.FIFO[entry[T]] // from outside, without a producer
	active    []*lane[T]           // of producers that have something, or just had
	pool      queue.Pool[entry[T]]
	out       []*queue.Chunk[entry[T]] // by shard, what goes there next
	dirty     []int                    // the shards with one
	run       run[T]
	length    int    // of the next run
	unsampled int    // runs before the next sample of keys
	free      bool   // the item in hand may still pass its place on
	exited    bool   // a call has ended the goroutine of the loop before
	stirred   bool   // a turn has begun since the loop last came to rest
	turning   bool   // Turn has asked for more, or was left out after other work
	key       uint64 // hash of the item in hand
	delta     int64  // what inside does not know yet
	spent     uint64 // 1 + lifts when items from outside last sent something
	freed     int    // places of the mailbox that it does not know of yet
	now       int64  // as of the end of the last run
	flushed   int64  // when out was empty last
	at, left  int    // where the next item without a key goes, and for how many more
	delayed   timer.Heap[postponed[T]]
	alarm     *time.Timer
	armed     int64 // when the alarm goes off, 0 for never
	count     Counters
	published struct {
		sync.Mutex
		Counters
		mailed uint64 // of Handled: from the mailbox, since this world began
		heat   heat
	}

	braked atomic.Bool           // takes nothing from outside
	busy   atomic.Int64          // since when the loop is in a run, or 0
	added  atomic.Int64          // see showDelta
	note   atomic.Int64          // see Note
	goid   atomic.Uint64         // the loop's goroutine
	here   atomic.Pointer[fence] // where the loop arrived last

	stall struct { // the watch's own
		since, told int64
	}
}

// inbox is where others leave what a shard shall handle.
type inbox[T any] struct {
	pending atomic.Bool // there is something; set with the lock held
	mu      struct {
		spin.Mutex
		sealed  bool // nothing comes in from outside any more
		pool    queue.Pool[entry[T]]
		transit queue.FIFO[entry[T]]
		plain   queue.FIFO[entry[T]]
		held    int        // accepted for plain and not known to be handled
		back    uint64     // places that the loop has given back; it reads this without the lock
		waiting list.List  // of *waiter, first come first served
		ready   []*lane[T] // not active yet
		// All lanes. One with items is in ready or active, or about to be; an empty one
		// goes with its producer, whether that was closed or not.
		lanes []listed[T]
	}
}

// eachLane yields the lanes that somebody still has; the lock is held.
func (in *inbox[T]) eachLane(yield func(*lane[T]) bool) {
	for _, w := range in.mu.lanes {
		if l := w.lane.Value(); l != nil && !yield(l) {
			return
		}
	}
}

// postponed is an item of [Shard.After]. It waits on the shard of the key whose handler has given it,
// as that handler's later ones do: from two shards they could pass each other.
type postponed[T any] struct {
	entry[T]

	by uint64
}

// waiter is a Push that waits for room.
type waiter[T any] struct {
	e       entry[T]
	place   *list.Element
	granted bool
	ready   chan struct{} // closed when granted
}

func newShard[T any](rt *Runtime[T], w *world[T], index int) *Shard[T] {
	s := &Shard[T]{
		rt: rt, world: w, index: index, wake: make(chan struct{}, 1),
		pool: queue.NewPool[entry[T]](rt.shared), out: make([]*queue.Chunk[entry[T]], w.layout.Shards()),
		length: 1, at: index, left: rt.cfg.Spread,
	}
	s.in.mu.pool = queue.NewPool[entry[T]](rt.shared)
	return s
}

// Index returns the shard's number, counted from 0.
func (s *Shard[T]) Index() int { return s.index }

// Layout returns the layout that the shard is part of.
func (s *Shard[T]) Layout() *Layout { return s.world.layout }

// Key returns the hash of the current item, or 0 if it has no key.
func (s *Shard[T]) Key() uint64 { return s.key }

// Note records what the handler is working on, as a number of the caller's choice. It is shown
// in [Stall] and [Snapshot].
func (s *Shard[T]) Note(n int64) { s.note.Store(n) }

// Send gives v to the shard of the key with that hash; items with hash 0 go to the shards in
// turn. It never waits. The first Send for each handled item takes over that item's place and
// is never refused, so a pipeline can always finish. Further ones return [ErrFull] once twice
// [Config.Transit] is reached.
//
// hot: 0 allocs, no time; a lock for each chunk of 128 that goes to another shard.
func (s *Shard[T]) Send(hash uint64, v T) error {
	if !s.room() {
		return ErrFull
	}
	s.Forward(hash, v)
	return nil
}

// Keep is like [Shard.Send] for an item without a key, but keeps it on this shard.
func (s *Shard[T]) Keep(v T) error {
	if !s.room() {
		return ErrFull
	}
	s.count.Kept++
	s.delta++
	slot, _ := s.local.Slot(&s.pool)
	slot.hash, slot.v = 0, v
	return nil
}

// room tells whether one more item may be sent.
func (s *Shard[T]) room() bool {
	if s.free {
		s.free = false
		return true
	}
	if s.delta >= queue.Len { // or each shard could use up all of the room
		s.tellDelta()
	}
	return s.rt.inside.Load()+s.delta < 2*int64(s.rt.cfg.Transit)
}

// Forward is like [Shard.Send] but is never refused. The caller must keep the number of items
// bounded.
//
// hot: 0 allocs, no time; a lock for each chunk of 128 that goes to another shard.
func (s *Shard[T]) Forward(hash uint64, v T) {
	s.delta++
	to := s.target(hash)
	if to == s.index {
		s.count.Kept++
		slot, _ := s.local.Slot(&s.pool)
		slot.hash, slot.v = hash, v
		return
	}
	s.count.Sent++
	c := s.out[to]
	if c == nil {
		c = s.pool.Get()
		s.out[to] = c
		s.dirty = append(s.dirty, to)
	}
	slot := &c.Items[c.N]
	slot.hash, slot.v = hash, v
	if c.N++; c.N == queue.Len {
		s.hand(to)
	}
}

// After gives v to the shard of its key once d has passed. It allocates, and the caller must
// keep the number of such items bounded. Items that are not due when the runtime is closed are
// dropped and counted in the report. If the number of shards changes, a delayed item moves with
// the key of the item whose handler called After.
func (s *Shard[T]) After(d time.Duration, hash uint64, v T) {
	now := s.rt.clk.Now()
	when := int64(math.MaxInt64)
	if wait := int64(max(d, 0)); wait < when-now {
		when = now + wait
	}
	s.delayed.Push(when, postponed[T]{entry[T]{hash, v}, s.key})
}

// target returns the index of a hash's shard.
func (s *Shard[T]) target(hash uint64) int {
	if hash != 0 {
		return s.world.layout.Of(hash)
	}
	if s.left--; s.left < 0 {
		s.left = s.rt.cfg.Spread - 1
		if s.at++; s.at >= len(s.world.shards) {
			s.at = 0
		}
	}
	return s.at
}

// hand gives the chunk for another shard over. The empty one that comes back goes
// to the pool: a chunk for each pair of shards would be too much.
func (s *Shard[T]) hand(to int) {
	c, in := s.out[to], &s.world.shards[to].in
	if c == nil || c.N == 0 {
		return
	}
	if s.delta > 0 { // first: who handles them takes them off the number inside
		s.tellDelta()
	}
	in.mu.Lock()
	empty := in.mu.transit.PushChunk(&in.mu.pool, c)
	first := in.raise()
	in.mu.Unlock()
	s.out[to] = empty
	if first {
		s.world.shards[to].kick()
	}
}

// flush gives everything for other shards over.
func (s *Shard[T]) flush() {
	for _, to := range s.dirty {
		s.hand(to)
		s.pool.Put(s.out[to])
		s.out[to] = nil
	}
	s.dirty = s.dirty[:0]
	s.flushed = s.now
}

// raise sets pending and tells whether the caller has to wake the loop; the lock
// is held.
func (in *inbox[T]) raise() bool {
	if in.pending.Load() {
		return false // whoever set it wakes it
	}
	in.pending.Store(true)
	return true
}

// kick wakes the loop if it is parked.
func (s *Shard[T]) kick() {
	if s.state.Load() == parked && s.state.CompareAndSwap(parked, running) {
		s.wake <- struct{}{} // there is room: one token for each change of state
	}
}

// post puts e into the mailbox; if that is full and w is given, w queues up.
func (s *Shard[T]) post(e *entry[T], w *waiter[T]) int {
	in := &s.in
	in.mu.Lock()
	switch {
	case in.mu.sealed:
		in.mu.Unlock()
		return sealed
	case in.mu.held < s.rt.cfg.Mailbox && in.mu.waiting.Len() == 0:
		in.mu.plain.Push(&in.mu.pool, e)
		in.mu.held++
	case w == nil:
		in.mu.Unlock()
		return full
	default:
		w.place = in.mu.waiting.PushBack(w)
	}
	first := in.raise()
	in.mu.Unlock()
	if first {
		s.kick()
	}
	if w != nil && w.place != nil {
		return full
	}
	return accepted
}

// giveUp takes w out of the line and tells whether it was still there.
func (s *Shard[T]) giveUp(w *waiter[T]) bool {
	s.in.mu.Lock()
	defer s.in.mu.Unlock()
	if !w.granted && w.place != nil {
		s.in.mu.waiting.Remove(w.place)
	}
	return !w.granted
}

// outside returns how many items from outside wait, of those that are counted. What earlier
// turns have handled may still hold places of the mailbox, but does not wait.
func (s *Shard[T]) outside() int {
	s.published.Lock()
	mailed := s.published.mailed
	s.published.Unlock()
	s.in.mu.Lock()
	defer s.in.mu.Unlock()
	n := s.in.mu.held - int(mailed-min(mailed, s.in.mu.back))
	for _, l := range s.in.mu.lanes {
		n += l.ends.size()
	}
	return n
}
