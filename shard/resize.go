package shard

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/sedabus/seda/internal/clock"
	"github.com/sedabus/seda/internal/panics"
	"github.com/sedabus/seda/internal/queue"
)

// How long the shards that have come to the fence stand for one that has not: in
// the first attempt, and double in each further one. In between they run, at
// least until that one has come to the end of its handler. There is no upper bound,
// which calls could exceed for good: an attempt fails only for a call that is longer.
const (
	firstPatience = time.Millisecond
	lookAgain     = time.Millisecond // doubling up to
	lookRarely    = 50 * time.Millisecond
)

// fence stops the world: each loop arrives at the end of its item, with all that
// it sent given over, and waits.
type fence struct {
	missing atomic.Int32
	all     chan struct{} // closed by the last to arrive
	resume  chan struct{} // closed with the answer in over
	over    bool          // the loops end
}

// arrive stops the loop at f and tells whether it ends.
func (s *Shard[T]) arrive(f *fence) bool {
	s.busy.Store(0)
	s.end(false)
	s.publish()
	s.intake(true) // so that the places of what was handled are known
	s.here.Store(f)
	if f.missing.Add(-1) == 0 {
		close(f.all)
	}
	<-f.resume
	s.now = s.rt.clk.Now()
	return f.over
}

// raise puts up a fence for the loops of a world.
func (rt *Runtime[T]) raise(w *world[T]) *fence {
	f := &fence{all: make(chan struct{}), resume: make(chan struct{})}
	f.missing.Store(int32(len(w.shards)))
	rt.fence.Store(f)
	for _, s := range w.shards {
		s.kick()
	}
	return f
}

// lower takes the fence away; the loops end or go on.
func (rt *Runtime[T]) lower(f *fence, over bool) {
	f.over = over
	if !over {
		rt.fence.Store(nil)
	}
	close(f.resume)
}

// stop raises a fence and waits for all loops; nil means that they did not all
// arrive within the patience, and go on.
func (rt *Runtime[T]) stop(w *world[T], patience time.Duration, done, closing <-chan struct{}) *fence {
	f := rt.raise(w)
	t := clock.NewTimer(patience)
	defer t.Stop()
	select {
	case <-f.all:
		return f
	case <-t.C:
	case <-done:
	case <-closing:
	}
	rt.lower(f, false)
	return nil
}

// Resize changes the number of shards to n, 1 to [MaxShards]. All shards stop after their
// current item, waiting items move to the shards of their keys, and the shards continue. No
// item is lost, duplicated or handled out of its key's order.
//
// That takes about as long as the slowest handler, or several times as long if shards go from
// one slow call to the next. While items are being moved, pushes wait, and those that never
// wait return [ErrFull]. Moved items no longer take places in mailboxes and lanes, and count in
// [Stats.Inside]. The next Resize begins only when they have been handled.
//
// If a handler has not returned when ctx ends, Resize returns a [StalledError] that names the
// shard, and changes nothing. The other shards pause only briefly for a call that began before
// Resize. For a call that began later, they pause for up to twice as long as the slowest such
// call has taken, or until ctx ends.
//
// If ctx ends while no handler is running, the error wraps only the context's cause. An error
// from OnResize is returned unchanged. Resize returns [ErrInside] if called from a handler, and
// [ErrClosed] if the runtime is closing or closed.
func (rt *Runtime[T]) Resize(ctx context.Context, n int) error {
	switch {
	case n < 1 || n > MaxShards:
		return fmt.Errorf("%w: Resize to %d shards: 1 to %d", ErrInvalid, n, MaxShards)
	case rt.closed.Load():
		return ErrClosed
	case rt.onLoop():
		return errResizeInside
	case refusedBy(ctx) != nil:
		return refusedBy(ctx)
	}
	select {
	case rt.admin <- struct{}{}:
	case <-rt.closing:
		return ErrClosed
	case <-ctx.Done():
		return fmt.Errorf("shard: another change is going on: %w", context.Cause(ctx))
	}
	defer func() { <-rt.admin }()
	from := rt.cur.Load()
	if len(from.shards) == n {
		return nil
	}
	return rt.standAndChange(ctx, from, NewLayout(n))
}

// standAndChange tries to stop the world until it stands, and then replaces it.
func (rt *Runtime[T]) standAndChange(ctx context.Context, from *world[T], to *Layout) error {
	began := rt.clk.Now()
	for patience := firstPatience; ; patience *= 2 {
		if rt.closed.Load() {
			return ErrClosed
		}
		if from.unsettled.Load() == 0 {
			if f := rt.stop(from, patience, ctx.Done(), rt.closing); f != nil {
				return rt.change(from, to, f)
			}
		}
		last, since := rt.longestBusy(from)
		if err := rt.straggler(ctx, from, last, since); err != nil {
			return err
		}
		// The next calls may take as long as this one. Older ones do not count, since one of them
		// may never return; nor does the first wait, which may have been for the previous change.
		if last != nil && since > began && patience > firstPatience {
			patience = max(patience, time.Duration(rt.clk.Now()-since))
		}
	}
}

// straggler waits until last, the shard that has been in its handler longest, has come
// to the end of it, and what the previous change moved is handled: else one change
// after the other could let in more and more.
func (rt *Runtime[T]) straggler(ctx context.Context, w *world[T], last *Shard[T], since int64) error {
	for pause := lookAgain; ; pause = min(2*pause, lookRarely) {
		if ctx.Err() != nil {
			cause := context.Cause(ctx)
			if w.unsettled.Load() > 0 {
				cause = fmt.Errorf("what the previous change moved is not yet handled: %w", cause)
			}
			if last, since = rt.longestBusy(w); last == nil { // it may be another one by now
				return fmt.Errorf("shard: the number of shards stays: %w", cause)
			}
			return &StalledError{Shard: last.index, For: time.Duration(rt.clk.Now() - since), Cause: cause}
		}
		t := clock.NewTimer(pause)
		select {
		case <-t.C:
		case <-ctx.Done():
		case <-rt.closing:
			t.Stop()
			return ErrClosed
		}
		t.Stop()
		if ctx.Err() == nil && (last == nil || last.busy.Load() != since) && w.unsettled.Load() == 0 {
			return nil
		}
	}
}

// longestBusy returns the shard that has been in its handler longest, or nil, and since when.
func (rt *Runtime[T]) longestBusy(w *world[T]) (last *Shard[T], since int64) {
	since = rt.clk.Now()
	for _, s := range w.shards {
		if b := s.busy.Load(); b != 0 && b <= since {
			last, since = s, b
		}
	}
	return last, since
}

// change replaces the world, which stands at f.
func (rt *Runtime[T]) change(from *world[T], to *Layout, f *fence) error {
	agreed := false
	defer func() { // OnResize may end this goroutine
		if !agreed {
			rt.lower(f, false)
		}
	}()
	if err := rt.askResize(from.layout, to); err != nil {
		return err
	}
	agreed = true
	next := rt.newWorld(to)
	for _, s := range from.shards {
		s.seal()
		s.moveTo(next)
	}
	inside := 0
	for _, s := range next.shards {
		if n := s.moved.Len(); n > 0 {
			inside += n
			s.unsettled = true
			next.unsettled.Add(1)
		}
	}
	rt.inside.Store(int64(inside))
	rt.totals.Lock()
	for i, s := range from.shards {
		if i < len(next.shards) {
			next.shards[i].count = s.count
			next.shards[i].publish()
		} else {
			rt.totals.gone.add(&s.count)
		}
	}
	rt.totals.resizes++
	rt.cur.Store(next)
	rt.totals.Unlock()
	rt.fence.Store(nil)
	rt.lower(f, true)
	rt.start(next)
	close(from.replaced)
	return nil
}

// askResize calls OnResize; what it panics with refuses the change.
func (rt *Runtime[T]) askResize(from, to *Layout) (err error) {
	if rt.cfg.OnResize == nil {
		return nil
	}
	rt.caller.Store(goroutine())
	defer rt.caller.Store(0)
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("shard: OnResize panicked: %s", panics.Text(r))
		}
	}()
	return rt.cfg.OnResize(from, to)
}

// seal lets nothing more in from outside. The loops may run.
func (s *Shard[T]) seal() {
	s.in.mu.Lock()
	defer s.in.mu.Unlock()
	s.in.mu.sealed = true
	for l := range s.in.eachLane {
		l.tail.Or(sealBit)
	}
}

// moveTo moves everything to the shards of the next world, in an order that
// keeps that of each key. Both worlds stand; the shard is sealed.
func (s *Shard[T]) moveTo(next *world[T]) {
	home := func(hash uint64) *Shard[T] {
		if hash == 0 {
			return next.shards[s.index%len(next.shards)]
		}
		return next.shards[next.layout.Of(hash)]
	}
	move := func(e *entry[T]) bool {
		to := home(e.hash)
		to.moved.Push(&to.pool, e)
		*e = entry[T]{} // a producer has the old world until its next push
		return true
	}
	s.in.mu.Lock() // a Push that gives up may still come by
	defer s.in.mu.Unlock()
	for _, q := range []*queue.FIFO[entry[T]]{&s.moved, &s.transit, &s.in.mu.transit, &s.local} {
		q.All(move)
	}
	for l := range s.in.eachLane {
		for end := l.tail.Load() &^ sealBit; l.rd != end; l.rd++ {
			move(&l.slots[l.rd&l.mask])
		}
	}
	s.plain.All(move)
	s.in.mu.plain.All(move)
	for when, ok := s.delayed.Peek(); ok; when, ok = s.delayed.Peek() { // in order: several may have one time
		e, _ := s.delayed.PopDue(when)
		home(e.by).delayed.Push(when, e)
	}
}
