package bus

import (
	"context"
	"runtime"
	"runtime/pprof"
	"slices"
	"time"

	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/internal/spin"
)

// A new goroutine has to grow its stack, and needs a timer of its own to sleep. So one
// whose executor has ended rests for a moment, and the next executor wakes it. One
// that was not needed between two looks ends.

// crew is the goroutines that rest. Each bus has several, so that stages which run on
// many processors do not meet at one lock; a goroutine comes back to that of the stage that woke it.
type crew struct {
	mu struct {
		spin.Mutex
		resting []chan *executor // the last one to come is the first to go
		unused  int              // of them, at the front: not needed since the last look
		closed  bool
	}
	_ [72]byte // the next one's lock is another goroutine's line
}

const (
	crews    = 8
	crewMost = 256 // that rest in one of them
	crewLook = 50 * time.Millisecond
)

// crew is the stage's own for 0, and the others for what follows.
func (s *Stage) crew(i int) *crew {
	i += s.index
	if s.home != nil {
		i += s.home.index
	}
	return &s.bus.crews[i%crews]
}

// run is an executor's goroutine. It ends when it is not needed for a while, when
// the bus ends, or by a handler's Goexit, which starts another.
//
// When its executor has ended, it may go on with another one at once: that
// of a next stage, which the last envelopes have started, or who gets the permit. So
// in sharded mode it is the shard's run loop.
func (ex *executor) run() {
	deepen()
	w := ex.stage.bus.enrol()
	defer ex.stage.bus.discharge(w)
	home := ex.stage.crew(0)
	var wake chan *executor
	retired := false // by then ex may be at work on another goroutine
	defer func() {
		if !retired && !faults.On(faults.GoexitLosesWorker) && !faults.On(faults.HookInline) { // a handler called Goexit
			ex.launch()
		}
	}()
	for {
		then := ex.turn(w).ifFor(nil)
		if faults.On(faults.ExecutorStays) && then == nil {
			select {}
		}
		if then == nil {
			retired = true
			if wake == nil {
				wake = make(chan *executor, 1)
			}
			if then = home.awaitWorkOrShutdown(ex.stage.bus, wake); then == nil {
				return
			}
			home, retired = then.stage.crew(0), false
		}
		ex = then
	}
}

// turn works until nothing can be started. It returns the executor to go on with, or
// nil.
func (ex *executor) turn(w *worker) (then *executor) {
	w.ex = ex
	if ex.starter != nil {
		ex.tellStarter(w)
	}
	ex.stage.label()
	if ex.working { // it was started with a claim, or after a Goexit
		ex.workOff(w)
	}
	ex.goAlong(w)
	w.letArrive(ex)
	then, ok := ex.next()
	for ok {
		ex.workOff(w)
		ex.goAlong(w)
		w.letArrive(ex)
		then, ok = ex.next()
	}
	w.step(-1)
	w.ex, w.starter = nil, nil
	return then
}

// deepen gives a new goroutine a stack of 8 KiB. It starts with 2, which handing on
// an envelope outgrows twice; and copying a stack of a dozen frames takes longer
// than all the rest of a lone envelope's way.
//
//go:noinline
func deepen() {
	var room [3 << 10]byte
	runtime.KeepAlive(&room)
}

// launch runs ex on a goroutine that has nothing else to do, or on the thread of its shard.
func (ex *executor) launch() {
	if t := ex.thread(); t != nil {
		t.give(ex)
		return
	}
	for i := range crews { // or one crew would make goroutines while another ends its own
		if wake := ex.stage.crew(i).take(); wake != nil {
			wake <- ex
			return
		}
	}
	go ex.loop() // ends when its crew does not need it any more
}

// launchOne launches a if there are two of them, and returns the other one.
func launchOne(a, b *executor) *executor {
	if a == nil {
		return b
	}
	if b != nil {
		a.launch()
		return b
	}
	return a
}

// letGo gives the executor that was to go on after ex a goroutine of its own: ex has
// more to do.
func (ex *executor) letGo() {
	if next := ex.onward; next != nil {
		ex.onward = nil
		next.launch()
	}
}

// take returns where a resting goroutine waits for an executor to run, or nil.
func (c *crew) take() chan<- *executor {
	c.mu.Lock()
	defer c.mu.Unlock()
	last := len(c.mu.resting) - 1
	if last < 0 {
		return nil
	}
	wake := c.mu.resting[last]
	c.mu.resting = c.mu.resting[:last]
	c.mu.unused = min(c.mu.unused, last)
	return wake
}

// awaitWorkOrShutdown rests until there is an executor to run. It returns nil if the
// goroutine is to end. Who finds it in a test that hangs or deadlocks has not ended
// the bus.
func (c *crew) awaitWorkOrShutdown(b *Bus, wake chan *executor) *executor {
	c.mu.Lock()
	if c.mu.closed || len(c.mu.resting) >= crewMost {
		c.mu.Unlock()
		return nil
	}
	c.mu.resting = append(c.mu.resting, wake)
	c.mu.Unlock()
	b.watchCrews()
	if b.cfg.ProfileLabels {
		pprof.SetGoroutineLabels(context.Background()) // it belongs to no stage
	}
	return <-wake
}

// dismiss ends the goroutines that were not needed since the last look, or with all
// every one, now and from now on. It reports whether some rest still.
func (c *crew) dismiss(all bool) (more bool) {
	c.mu.Lock()
	if all {
		c.mu.closed, c.mu.unused = true, len(c.mu.resting)
	}
	gone := slices.Clone(c.mu.resting[:c.mu.unused])
	c.mu.resting = slices.Delete(c.mu.resting, 0, c.mu.unused)
	c.mu.unused = len(c.mu.resting)
	more = c.mu.unused > 0
	c.mu.Unlock()
	for _, wake := range gone {
		wake <- nil
	}
	return more
}

// watchCrews makes sure that somebody looks whether goroutines rest for too long.
func (b *Bus) watchCrews() {
	if !b.crewed.Load() && !b.crewed.Swap(true) {
		b.timers.pushAs(&b.looks.crews, b.clock.Now()+int64(crewLook), (*crewWatch)(b))
	}
}

// crewWatch is that look. It is a timer that is armed only while some rest.
type crewWatch Bus

func (w *crewWatch) fire(int64) {
	b := (*Bus)(w)
	b.crewed.Store(false) // who comes to rest from now on arms the next one
	again := false
	for i := range b.crews {
		if b.crews[i].dismiss(false) {
			again = true
		}
	}
	if again {
		b.watchCrews()
	}
}

// dismissCrews ends all goroutines that rest, and those to come.
func (b *Bus) dismissCrews() {
	for i := range b.crews {
		b.crews[i].dismiss(true)
	}
	if b.cfg.Pin != nil {
		for _, loop := range *b.loops.Load() {
			loop.thread.dismiss()
		}
	}
}
