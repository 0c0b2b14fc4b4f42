package bus

import (
	"context"
	"fmt"
	"runtime"
	"runtime/pprof"

	"github.com/sedabus/seda/internal/spin"
)

// With Config.Pin a shard's loop is one goroutine, locked to its thread, instead of
// whichever has the shard's permit. Who would run an executor with that permit hands it over.

// thread is that goroutine. It is started by the first executor and ends with the bus.
type thread struct {
	bus   *Bus
	shard int
	wake  chan struct{} // has a token when there may be something new below
	mu    struct {
		spin.Mutex
		next   *executor // there is one permit, so no more than one waits
		alive  bool
		closed bool
	}
}

// newThread returns that of a shard, or nil if the bus pins none.
func (b *Bus) newThread(shard int) *thread {
	if b.cfg.Pin == nil {
		return nil
	}
	return &thread{bus: b, shard: shard, wake: make(chan struct{}, 1)}
}

// thread is where ex has to run; nil is anywhere.
func (ex *executor) thread() *thread {
	if !ex.permit.loops() {
		return nil
	}
	return ex.permit.shard.loop.thread
}

// ifFor returns ex if it may run on t, which is nil for any other goroutine. Else it launches it.
func (ex *executor) ifFor(t *thread) *executor {
	if ex == nil || ex.thread() == t {
		return ex
	}
	ex.launch()
	return nil
}

// give has t run ex.
func (t *thread) give(ex *executor) {
	t.mu.Lock()
	if !t.mu.alive {
		t.mu.alive = true
		t.mu.Unlock()
		ex.late = ex.working // its claim has to wait for Pin
		go t.run(ex, true)   // ends with the bus
		return
	}
	t.mu.next = ex
	t.mu.Unlock()
	t.signal()
}

// dismiss lets t end whenever it has nothing to run.
func (t *thread) dismiss() {
	t.mu.Lock()
	t.mu.closed = true
	t.mu.Unlock()
	t.signal()
}

func (t *thread) signal() {
	select {
	case t.wake <- struct{}{}:
	default:
	}
}

// run is the goroutine. It never unlocks its thread, which so ends with it: no other
// goroutine inherits what Pin has done.
//
//nolint:contextcheck,nolintlint // handlers have contexts of their own, not that of whoever started it
func (t *thread) run(ex *executor, pin bool) {
	defer func() {
		if ex != nil { // a Goexit; if that was Pin's, it would only be the same again
			go t.run(ex, !pin) // ends as this one would have
		}
	}()
	runtime.LockOSThread()
	if pin {
		t.pin(ex)
		pin = false
	}
	if ex.late {
		ex.beginLate()
	}
	w := t.bus.enrol()
	defer t.bus.discharge(w)
	for ex != nil {
		if ex = ex.turn(w).ifFor(t); ex == nil {
			ex = t.awaitWorkOrShutdown()
		}
	}
}

// pin calls Config.Pin, for which ex waits. A shard that cannot be pinned works all the same.
func (t *thread) pin(ex *executor) {
	b := t.bus
	defer ex.stoodSince(b.clock.Now())
	defer b.timers.remove(b.timers.push(b.clock.Now()+int64(b.cfg.Stall), (*slowPin)(t)))
	b.contain("pin", "", 0, func() {
		if err := b.cfg.Pin(t.shard); err != nil {
			t.tellUnpinned(err.Error())
		}
	})
}

// stoodSince keeps the time since then out of the claims that a Goexit has interrupted: that of ex, or of its guest.
func (ex *executor) stoodSince(then int64) {
	d := max(0, ex.stage.bus.clock.Touch()-then)
	for _, x := range [...]*executor{ex, ex.along} {
		if x == nil {
			continue
		}
		x.stage.mu.Lock()
		if x.working {
			x.countAsWaitLocked(d)
		}
		x.stage.mu.Unlock()
	}
}

// slowPin tells of a Pin that holds the shard up; the stall detector looks at handlers only.
type slowPin thread

func (p *slowPin) fire(int64) {
	(*thread)(p).tellUnpinned(fmt.Sprintf("Pin has not returned after %v, and its work waits for that", p.bus.cfg.Stall))
}

func (t *thread) tellUnpinned(why string) {
	t.bus.fireApart(fmt.Sprint("thread ", t.shard), StateInfo{State: "unpinned", Why: fmt.Sprintf("shard %d: %s", t.shard, why)})
}

// awaitWorkOrShutdown is that of a crew.
func (t *thread) awaitWorkOrShutdown() *executor {
	if t.bus.cfg.ProfileLabels {
		pprof.SetGoroutineLabels(context.Background()) // it belongs to no stage
	}
	for {
		t.mu.Lock()
		ex := t.mu.next
		t.mu.next, t.mu.alive = nil, ex != nil || !t.mu.closed
		alive := t.mu.alive
		t.mu.Unlock()
		if ex != nil || !alive {
			return ex
		}
		<-t.wake
	}
}
