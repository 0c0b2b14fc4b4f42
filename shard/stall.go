package shard

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/sedabus/seda/internal/clock"
)

// watch is the timer of the stall detector. It runs while some loop does, so that an
// idle runtime has none.
type watch struct {
	off atomic.Bool // it shall run and does not: whoever takes the mark away arms it
	mu  struct {
		sync.Mutex
		timer *time.Timer
		over  bool
	}
}

// arm calls f after d unless the watch is over.
func (w *watch) arm(d time.Duration, f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.mu.over {
		w.mu.timer = clock.AfterFunc(d, f)
	}
}

func (w *watch) stop() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.mu.over = true; w.mu.timer != nil {
		w.mu.timer.Stop()
	}
}

// keepWatch starts the watch if it is off. A loop that has slept calls it.
func (rt *Runtime[T]) keepWatch() {
	if rt.watch.off.Load() && rt.watch.off.CompareAndSwap(true, false) {
		rt.watch.arm(rt.cfg.Stall/2, rt.lookForStalls)
	}
}

// lookForStalls is the watch's round. When all loops sleep it is the last one: the mark
// stands before the second look, so that a loop that wakes up sees it, or is seen.
func (rt *Runtime[T]) lookForStalls() {
	defer func() { // OnStall may end this goroutine
		rt.watch.off.Store(true)
		if !rt.asleep(rt.cur.Load()) {
			rt.keepWatch()
		}
	}()
	now := rt.clk.Now()
	for _, s := range rt.cur.Load().shards {
		since := s.busy.Load()
		if since != s.stall.since {
			s.stall.since, s.stall.told = since, 0
		}
		age := now - since
		if since == 0 || age < int64(rt.cfg.Stall) || age < 2*s.stall.told {
			continue
		}
		s.stall.told = age
		rt.tellStall(Stall{Shard: s.index, For: time.Duration(age), Note: s.note.Load()})
	}
}

func (rt *Runtime[T]) tellStall(st Stall) {
	defer func() { _ = recover() }() // a hook's fault is not the shards'
	if rt.cfg.OnStall != nil {
		rt.cfg.OnStall(st)
	}
}
