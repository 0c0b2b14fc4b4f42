package shard

import (
	"context"
	"math/rand/v2"
	"runtime"
	"sync"
	"sync/atomic"
	"time"
	"weak"

	"github.com/sedabus/seda/internal/clock"
)

// sealBit in a lane's tail says that nothing more is published in it. Both are
// set by one atomic operation each, so an item is either published before the
// seal, and taken along, or its push fails and finds the next world.
const sealBit = 1 << 63

// lane is a ring with one producer and one loop.
type lane[T any] struct {
	shard *Shard[T]
	slots []entry[T]
	mask  uint64
	room  chan struct{} // wakes the producer
	*ends

	_       [cacheLine]byte
	ready   atomic.Bool // the loop knows of it, or is being told
	waiting atomic.Bool // the producer waits for room
	long    atomic.Bool // and has for insideAfter
	closed  atomic.Bool // the producer was closed
	_       [cacheLine]byte
}

// ends are where a lane is written and read. They are an object of their own, so that the items
// can be counted without the lane.
type ends struct {
	place int // in the list of all lanes, or -1; guarded by the lock of the inbox

	_    [cacheLine]byte
	wr   uint64        // the producer's: tail without the seal
	seen uint64        // the producer's: head when it last looked
	tail atomic.Uint64 // published by the producer's compare-and-swap

	_    [cacheLine]byte
	head atomic.Uint64 // published by the loop once a run
	rd   uint64        // the loop's: head
	idle int           // the loop's: turns in which it was empty
	_    [cacheLine]byte
}

// size returns how many items wait.
func (e *ends) size() int {
	head := e.head.Load() // first: tail never falls behind it
	return int(e.tail.Load()&^sealBit - head)
}

// listed is a lane in the list of all. Who follows the weak pointer while the collector marks keeps
// the lane for that cycle, so readings must not: one may fall into each.
type listed[T any] struct {
	ends *ends
	lane weak.Pointer[lane[T]]
}

// trace finds a collected lane in the list of all. The pointer is weak because the shard may lead to the lane.
type trace[T any] struct {
	shard weak.Pointer[Shard[T]]
	ends  *ends
}

// forget runs on a goroutine of the collector.
func (t trace[T]) forget() {
	if s := t.shard.Value(); s != nil {
		s.forget(t.ends)
	}
}

// tell puts the lane before its loop, after something was published.
func (l *lane[T]) tell() {
	if !l.ready.CompareAndSwap(false, true) {
		return
	}
	in := &l.shard.in
	in.mu.Lock()
	in.mu.ready = append(in.mu.ready, l)
	first := in.raise()
	in.mu.Unlock()
	if first {
		l.shard.kick()
	}
}

// Producer pushes items through its own lanes, one for each shard that it pushes to. It takes
// no lock, and is many times faster than [Runtime.Push] when several goroutines push. Its items
// with the same key are handled in the order of the pushes. Create one with [Runtime.Producer].
// It belongs to one goroutine at a time, and must not be copied.
type Producer[T any] struct {
	_        [0]sync.Mutex // so that go vet tells of copies
	rt       *Runtime[T]
	world    *world[T]
	lanes    []*lane[T] // by shard
	at, left int        // where the next item without a key goes, and for how many more
	timer    *time.Timer
	closed   bool
}

// Producer returns a new producer. The memory of its lanes is freed once its items are handled
// and it is closed or no longer referenced.
func (rt *Runtime[T]) Producer() *Producer[T] {
	p := &Producer[T]{rt: rt}
	p.renew()
	return p
}

// renew enters the world of this moment.
func (p *Producer[T]) renew() {
	w := p.rt.cur.Load()
	if w == p.world {
		return
	}
	p.world = w
	p.lanes = make([]*lane[T], len(w.shards))
	p.at = rand.IntN(len(w.shards)) // so that not all begin at the same
	p.left = p.rt.cfg.Spread
}

// lane returns the lane to the shard of a hash; nil if the world is sealed.
func (p *Producer[T]) lane(hash uint64) *lane[T] {
	i := p.at
	if hash != 0 {
		i = p.world.layout.Of(hash)
	} else if p.left--; p.left < 0 {
		p.left = p.rt.cfg.Spread - 1
		if i++; i >= len(p.lanes) {
			i = 0
		}
		p.at = i
	}
	if l := p.lanes[i]; l != nil {
		return l
	}
	return p.open(i)
}

func (p *Producer[T]) open(i int) *lane[T] {
	s, size := p.world.shards[i], p.rt.cfg.Lane
	l := &lane[T]{shard: s, slots: make([]entry[T], size), mask: uint64(size - 1), room: make(chan struct{}, 1), ends: new(ends)}
	s.in.mu.Lock()
	defer s.in.mu.Unlock()
	if s.in.mu.sealed {
		return nil
	}
	l.place = len(s.in.mu.lanes)
	s.in.mu.lanes = append(s.in.mu.lanes, listed[T]{l.ends, weak.Make(l)})
	runtime.AddCleanup(l, trace[T].forget, trace[T]{weak.Make(s), l.ends})
	p.lanes[i] = l
	return l
}

// TryPush gives v to the shard of the key with that hash; items with hash 0 are spread over the
// shards. It never waits, and fails with [ErrFull] or [ErrClosed].
//
// hot: 0 allocs, no locks, no time.
func (p *Producer[T]) TryPush(hash uint64, v T) error {
	if p.closed || p.rt.closed.Load() {
		return ErrClosed
	}
	l := p.lane(hash)
	if l == nil {
		return p.tryAgain(hash, v)
	}
	if l.wr-l.seen > l.mask {
		if l.seen = l.head.Load(); l.wr-l.seen > l.mask {
			if p.stale() {
				return p.tryAgain(hash, v)
			}
			return ErrFull
		}
	}
	slot := &l.slots[l.wr&l.mask]
	slot.hash, slot.v = hash, v
	if !l.tail.CompareAndSwap(l.wr, l.wr+1) {
		return p.tryAgain(hash, v)
	}
	l.wr++
	if !l.ready.Load() {
		l.tell()
	}
	return nil
}

// stale tells whether the producer's world was replaced.
func (p *Producer[T]) stale() bool { return p.world != p.rt.cur.Load() }

// tryAgain is TryPush after a seal: once more if the next world is there.
func (p *Producer[T]) tryAgain(hash uint64, v T) error {
	if p.rt.closed.Load() {
		return ErrClosed
	}
	if !p.stale() {
		return ErrFull
	}
	p.renew()
	return p.TryPush(hash, v)
}

// Push is like [Producer.TryPush], but waits for room. If ctx ends during the wait, the error
// matches [ErrFull] and the context's cause; if ctx had already ended, only the cause. In a
// handler it waits at most a millisecond, then returns [ErrInside].
//
// While handlers are fast, it may wait for up to a millisecond until half of the lane is free.
//
// hot: 0 allocs, no locks, no time where there is room.
func (p *Producer[T]) Push(ctx context.Context, hash uint64, v T) error {
	if ctx == nil || ctx.Err() != nil {
		return refusedBy(ctx)
	}
	for {
		err := p.TryPush(hash, v)
		if err != ErrFull { //nolint:errorlint // TryPush returns it as it is
			return err
		}
		if err := p.wait(ctx, hash); err != nil {
			return err
		}
	}
}

// PushBatch pushes items that all have the same key, or no key, and waits for room until ctx
// ends. The first n items were accepted, and err says why the rest were not, as for
// [Producer.Push]. In a handler the limit of a millisecond applies to each wait, not to their
// sum.
//
// Items are published in steps, one for each free stretch of the lane. Without a key, each step
// and each wait counts as one item for [Config.Spread], so a long batch may go to several
// shards.
func (p *Producer[T]) PushBatch(ctx context.Context, hash uint64, items []T) (n int, err error) {
	if ctx == nil || ctx.Err() != nil {
		return 0, refusedBy(ctx)
	}
	for n < len(items) {
		if p.closed || p.rt.closed.Load() {
			return n, ErrClosed
		}
		if p.stale() {
			p.renew()
		}
		k := 0
		if l := p.lane(hash); l != nil {
			k = l.publish(hash, items[n:])
		}
		n += k
		if k == 0 {
			if err := p.wait(ctx, hash); err != nil {
				return n, err
			}
		}
	}
	return n, nil
}

// publish copies as many items as there is room for, and returns how many.
func (l *lane[T]) publish(hash uint64, items []T) int {
	free := l.mask + 1 - (l.wr - l.seen)
	if free < uint64(len(items)) {
		l.seen = l.head.Load()
		free = l.mask + 1 - (l.wr - l.seen)
	}
	k := min(free, uint64(len(items)))
	if k == 0 {
		return 0
	}
	wr := l.wr
	for i := range k {
		slot := &l.slots[(wr+i)&l.mask]
		slot.hash, slot.v = hash, items[i]
	}
	if !l.tail.CompareAndSwap(l.wr, l.wr+k) {
		return 0
	}
	l.wr += k
	if !l.ready.Load() {
		l.tell()
	}
	return int(k)
}

// patientYields is how often a producer gives the processor away before it parks.
const patientYields = 4

// wait returns nil when it is worth trying again.
func (p *Producer[T]) wait(ctx context.Context, hash uint64) error {
	i := p.at
	if hash != 0 {
		i = p.world.layout.Of(hash)
	}
	l := p.lanes[i]
	var room chan struct{}
	if l != nil && l.tail.Load()&sealBit == 0 {
		defer l.endWait()
		if !l.beginWait() {
			return nil
		}
		room = l.room
	}
	if p.timer == nil {
		p.timer = clock.NewTimer(insideAfter)
	} else {
		p.timer.Reset(insideAfter)
	}
	defer p.timer.Stop()
	for {
		select {
		case <-room:
			return nil
		case <-p.world.replaced:
			p.renew()
			return nil
		case <-p.rt.closing:
			return ErrClosed
		case <-ctx.Done():
			return p.world.shards[i].fullError(ctx, "Lane", p.rt.cfg.Lane)
		case <-p.timer.C:
			if p.rt.onLoop() {
				return errPushInside
			}
			if room != nil && l.takesAnyRoom() {
				return nil
			}
		}
	}
}

// hasRoom is for the producer to ask.
func (l *lane[T]) hasRoom() bool { return l.wr-l.head.Load() <= l.mask }

// beginWait yields a few times, and then asks the loop for a wake-up. It returns false if there is room by then.
func (l *lane[T]) beginWait() bool {
	for range patientYields {
		runtime.Gosched()
		if l.hasRoom() {
			return false
		}
	}
	l.waiting.Store(true)
	return !l.hasRoom()
}

// takesAnyRoom has the loop wake the producer for a single place from now on, since a handler may block before
// half of the lane is free. It tells whether there is one already.
func (l *lane[T]) takesAnyRoom() bool {
	l.long.Store(true)
	return l.hasRoom()
}

func (l *lane[T]) endWait() {
	if l.waiting.Load() { // the loop reads this line after each run
		l.waiting.Store(false)
	}
	if l.long.Load() {
		l.long.Store(false)
	}
}

// Close closes the producer. Items that it has pushed are still handled.
func (p *Producer[T]) Close() {
	if p.closed {
		return
	}
	p.closed = true
	for _, l := range p.lanes {
		if l != nil && l.tail.Load()&sealBit == 0 { // else there may be no loop to take it off the list again
			l.closed.Store(true)
			l.tell()
		}
	}
	clear(p.lanes) // for a copy, which would go on pushing where no Resize and no Close looks
	p.lanes = nil
}
