package bus

import (
	"context"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sedabus/seda/internal/clock"
	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/internal/queue"
	"github.com/sedabus/seda/internal/spin"
	"github.com/sedabus/seda/reason"
)

// callbacks runs completion callbacks in the order of the ends, on a goroutine
// that exists while there are any.
type callbacks struct {
	bus    *Bus
	chunks *queue.Shared[callback]
	loop   func()       // run, as a value, so that starting it does not allocate
	left   atomic.Int64 // added and not begun; rises with mu held

	mu struct {
		sync.Mutex
		todo    queue.FIFO[callback]
		pool    queue.Pool[callback]
		added   uint64 // ever
		running bool
		idle    chan struct{} // closed when nothing is left; nil while nobody waits
		room    chan struct{} // closed when there is room again; nil while nobody waits
	}
	cur *queue.Chunk[callback] // owned by the goroutine that runs, which replaces it with mu held
}

type callback struct {
	f func(Result)
	r Result
}

const (
	// callbacksBound is how many callbacks may wait before executors give the
	// goroutine that runs them a chance to catch up.
	callbacksBound = 1 << 13
	// callbacksGrace is how long an executor waits for that at a time. It has an
	// end because a callback may itself wait for the executor. It grows with what
	// waits, up to longGrace, so that one that never returns does not use up the memory.
	callbacksGrace = 10 * time.Millisecond
	longGrace      = time.Second
	// mostCallbacks is how many may wait before publishes are refused that could add to them without
	// anybody who can be slowed down. It is far above what gathers while their goroutine waits for a processor.
	mostCallbacks = 1 << 18
)

func (c *callbacks) init(b *Bus) {
	c.bus, c.loop = b, c.run
	c.chunks = queue.NewShared[callback]()
	c.mu.pool = queue.NewPool[callback](c.chunks)
}

// add queues one callback.
func (c *callbacks) add(f func(Result), r Result) {
	c.mu.Lock()
	c.left.Add(1)
	c.mu.added++
	slot, _ := c.mu.todo.Slot(&c.mu.pool)
	*slot = callback{f, r}
	c.startUnlock()
}

// addAll queues a chunk of callbacks and empties it.
func (c *callbacks) addAll(cs *queue.Chunk[callback]) *queue.Chunk[callback] {
	c.mu.Lock()
	c.left.Add(int64(cs.Size()))
	c.mu.added += uint64(cs.Size())
	cs = c.mu.todo.PushChunk(&c.mu.pool, cs)
	c.startUnlock()
	return cs
}

func (c *callbacks) startUnlock() {
	start := !c.mu.running
	c.mu.running = true
	c.mu.Unlock()
	if start {
		go c.loop() // ends when there is nothing left to call
	}
}

func (c *callbacks) run() {
	ended := false
	defer func() {
		if !ended && !faults.On(faults.CallbackDies) { // a callback called Goexit: another goroutine goes on
			go c.run() // ends as this one would have
		}
	}()
	for c.fill() {
		c.callAll()
	}
	ended = true
	c.bus.settled()
}

// callAll calls what is left of the chunk, up to the first one that panics.
func (c *callbacks) callAll() {
	var cb *callback
	defer func() {
		if cb != nil {
			c.bus.reportPanic(PanicInfo{Stage: cb.r.Stage, Where: "callback", ID: cb.r.ID, Err: c.bus.caught(recover())})
			if faults.On(faults.CallbackDies) {
				runtime.Goexit()
			}
		}
	}()
	for c.cur.Rd < c.cur.N {
		cb = &c.cur.Items[c.cur.Rd]
		c.cur.Rd++
		c.left.Add(-1)
		cb.f(cb.r)
	}
	cb = nil
}

// fill takes what has come meanwhile; it reports false when nothing is left.
func (c *callbacks) fill() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.cur != nil && c.cur.Rd < c.cur.N {
		return true
	}
	if c.cur != nil {
		c.cur.Rd = 0 // they were left in place, for current
		c.mu.pool.Put(c.cur)
		c.cur = nil
	}
	if c.mu.room != nil && c.left.Load() < callbacksBound/2 {
		close(c.mu.room)
		c.mu.room = nil
	}
	if c.mu.todo.Len() > 0 {
		c.cur = c.mu.todo.TakeHead()
		return true
	}
	c.mu.running = false
	if c.mu.idle != nil {
		close(c.mu.idle)
		c.mu.idle = nil
	}
	return false
}

// crowded says whether more wait than should.
func (c *callbacks) crowded() bool { return c.left.Load() >= callbacksBound }

// swamped says whether far too many wait.
func (c *callbacks) swamped() bool { return c.left.Load() >= mostCallbacks }

// swampedFor says whether e has a callback, and far too many wait.
func (c *callbacks) swampedFor(e *Envelope) bool { return e.OnDone != nil && c.swamped() }

// refuseSwamped is refuse for an envelope for which swampedFor holds.
func (s *Stage) refuseSwamped() error {
	return s.refuse(reason.Full, errSwamped)
}

// throttle lets the callbacks catch up for a moment if too many wait, or until done
// is closed, which may be nil. No lock is held.
func (c *callbacks) throttle(done <-chan struct{}) {
	if !c.crowded() {
		return
	}
	c.mu.Lock()
	if c.mu.room == nil {
		c.mu.room = make(chan struct{})
	}
	room := c.mu.room
	c.mu.Unlock()
	t := clock.NewTimer(min(callbacksGrace*time.Duration(max(1, c.left.Load()/callbacksBound)), longGrace))
	defer t.Stop()
	select {
	case <-room:
	case <-done:
	case <-t.C:
	}
}

// crowdedBy says whether more wait than should, and what is claimed may add to them. Other work
// is not held back: it may be what the callbacks wait for.
func (c *callbacks) crowdedBy(claim *chunk) bool { return c.crowded() && hasCallback(claim) }

func hasCallback(c *chunk) bool {
	for i := c.Rd; i < c.N; i++ {
		if c.Items[i].OnDone != nil {
			return true
		}
	}
	return false
}

// awaitCallbacks is throttle after such a claim.
func (ex *executor) awaitCallbacks() {
	s := ex.stage
	if ex.crowds = false; !s.bus.callbacks.crowded() {
		return
	}
	ex.letGo()
	s.mu.Lock()
	s.mu.count.take(&ex.tally) // it may be a while
	s.mu.locks.unlockAll(ex)
	ex.noteDealtLocked() // a callback may be who unsubscribes
	s.unlockAndStart()
	defer ex.lendLoop().resume()
	s.bus.callbacks.throttle(nil)
	ex.clock = 0 // a look for a hop was before that
}

// giveWay lets others catch up with ex before it takes more: callbacks, or a lone
// publisher. It returns the time then, and how long it has paused for publishers: that is
// no service time, or fast handlers would look slow. What callbacks take is: it limits the stage.
func (ex *executor) giveWay() (now, paused int64) {
	hops := ex.tally.hopped > 0
	if ex.crowds {
		ex.awaitCallbacks()
	}
	end := ex.lookUp()
	if paused, ex.paused = ex.paused, 0; !ex.chases {
		return end, paused
	}
	ex.letGo()
	if hops {
		runtime.Gosched() // who gets what it has handed on may wait for this processor
	} else {
		spin.Pause()
	}
	now = ex.lookUp()
	return now, paused + max(0, now-end)
}

// pending is the number of callbacks that have not begun.
func (c *callbacks) pending() int { return int(c.left.Load()) }

// begun is the number of callbacks that have begun.
func (c *callbacks) begun() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.added - uint64(c.pending())
}

// current returns what the callback that has begun last was called with, or nil. How far cur is
// follows from the counts, so that calling one costs nothing for this.
func (c *callbacks) current() *Result {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.cur == nil {
		return nil
	}
	begun := c.cur.N - (c.pending() - c.mu.todo.Len())
	if begun <= 0 {
		return nil
	}
	return new(c.cur.Items[begun-1].r)
}

// idle says whether no callback is left, nor running.
func (c *callbacks) idle() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.mu.running
}

// wait returns when no callback is left, when ctx has ended or when cut is
// closed, and whether none is left.
func (c *callbacks) wait(ctx context.Context, cut <-chan struct{}) bool {
	c.mu.Lock()
	if !c.mu.running {
		c.mu.Unlock()
		return true
	}
	if c.mu.idle == nil {
		c.mu.idle = make(chan struct{})
	}
	idle := c.mu.idle
	c.mu.Unlock()
	select {
	case <-idle:
		return true
	case <-ctx.Done():
	case <-cut:
	}
	return c.idle()
}

// waitBriefly is wait for settleTime: the callbacks of what a shutdown abandons come only
// when its time is over, and Close has none.
func (c *callbacks) waitBriefly(over context.Context) bool {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(over), settleTime)
	defer cancel()
	return c.wait(ctx, nil)
}

// gathered collects the callbacks of a settled chunk.
type gathered struct{ c *queue.Chunk[callback] }

// add returns the place of one more, which is empty.
func (g *gathered) add(b *Bus) *callback {
	if g.c == nil {
		g.c = b.callbacks.chunks.Get()
	}
	if g.c.N == queue.Len {
		g.c = b.callbacks.addAll(g.c)
	}
	g.c.N++
	return &g.c.Items[g.c.N-1]
}

func (g *gathered) flush(b *Bus) {
	if g.c == nil {
		return
	}
	if g.c.N > 0 {
		g.c = b.callbacks.addAll(g.c)
	}
	b.callbacks.chunks.Put(g.c)
	g.c = nil
}
