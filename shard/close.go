package shard

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/sedabus/seda/internal/clock"
)

// lastPatience is how long a Close that has no more time waits for loops to come
// to the end of their items, to say which did not.
const lastPatience = 100 * time.Millisecond

// Report describes what [Runtime.Close] left unfinished.
type Report struct {
	// Left is how many accepted items were not handled, including items of [Shard.After] that
	// were due. It is inexact for stuck shards: it may include what they handled since their
	// last turn, and may miss what was sent by the run of calls in which they are stuck.
	Left int
	// Delayed is how many items of [Shard.After] were not due yet. Those of stuck shards are
	// not counted.
	Delayed int
	// Stuck lists the shards whose handler did not return. Each ends when its handler returns.
	Stuck []int
}

// Close refuses further pushes from outside, waits until all items are handled, including those
// that handlers send, and ends the loops. Delayed items that are not due are dropped. Work
// that renews itself can keep it waiting until ctx ends: a handler that always sends again, or
// repeating items of [Shard.After] that leave no moment at which all shards are idle. On many
// shards a light load is enough for that, so stop repeating them before Close.
//
// If ctx ends first, each loop ends after its current item. If any item is then left, any
// shard stuck, or Config.Turn not finished, the error matches [ErrCut] and the context's cause.
// With a handler that does not return, this takes up to 0.2 s longer.
//
// Close may be called repeatedly and concurrently; all calls get the same report. The exception
// is a call that gives up before the loops have ended, as while OnResize runs: it returns
// [ErrCut] and a provisional report. Called from a handler, Close starts closing and returns
// [ErrInside].
func (rt *Runtime[T]) Close(ctx context.Context) (Report, error) {
	if ctx == nil {
		return Report{}, errNoContext
	}
	rt.begin.Do(func() {
		rt.closed.Store(true)
		close(rt.closing)
		go rt.drain() // ends when all is handled, or no Close has time left and no OnResize runs
	})
	if rt.onLoop() {
		return Report{}, errCloseInside
	}
	select {
	case <-rt.done:
		return rt.closedReport()
	case <-ctx.Done():
	}
	rt.cutOnce.Do(func() {
		rt.why = context.Cause(ctx)
		close(rt.cut)
	})
	t := clock.NewTimer(2 * lastPatience)
	defer t.Stop()
	select {
	case <-rt.done:
		return rt.closedReport()
	case <-t.C:
	}
	why := "the loops have not ended yet"
	if rt.caller.Load() != 0 {
		why = "Config.OnResize has not returned"
	}
	return Report{Left: rt.pending(0)}, fmt.Errorf("%w: %s; call Close again for the final report: %w", ErrCut, why, context.Cause(ctx))
}

func (rt *Runtime[T]) closedReport() (Report, error) {
	r := rt.report
	r.Stuck = slices.Clone(r.Stuck)
	switch {
	case len(r.Stuck) > 0:
		return r, fmt.Errorf("%w: items left: %d, shards stuck in a handler: %v: %w", ErrCut, r.Left, r.Stuck, rt.why)
	case r.Left > 0:
		return r, fmt.Errorf("%w: items left: %d: %w", ErrCut, r.Left, rt.why)
	case len(rt.turning) > 0:
		return r, fmt.Errorf("%w: Config.Turn had not finished on shards %v: %w", ErrCut, rt.turning, rt.why)
	default:
		return r, nil
	}
}

// drain waits until everything is handled, then ends the loops.
func (rt *Runtime[T]) drain() {
	rt.admin <- struct{}{} // for ever: nobody changes the world any more
	w, began := rt.cur.Load(), rt.clk.Now()
	for _, s := range w.shards {
		s.seal()
		s.kick()
	}
	for {
		select {
		case <-rt.cut:
			f := rt.cutOff(w)
			rt.finish(w, f, rt.clk.Now())
			return
		case <-rt.quiet:
		}
		if !rt.still(w) {
			continue
		}
		// All seem to sleep; while they stand it can be proven.
		f := rt.stop(w, lastPatience, rt.cut, nil)
		if f == nil {
			continue
		}
		if rt.pending(0) == 0 && !slices.ContainsFunc(w.shards, func(s *Shard[T]) bool { return s.unfinished(began) }) {
			rt.finish(w, f, 0)
			return
		}
		rt.lower(f, false)
	}
}

// unfinished tells whether a loop that seemed to sleep, and stands now, has to go on. If it has woken since, it may
// have more for Turn. If it was held up on its way to sleep, its alarm may be late for what was due when Close began.
// What is due later does not count: repeating items would leave fewer moments to end.
func (s *Shard[T]) unfinished(began int64) bool {
	when, ok := s.delayed.Peek()
	return s.stirred || ok && when <= began
}

// still tells whether all loops sleep, with nothing under way between them.
func (rt *Runtime[T]) still(w *world[T]) bool { return rt.asleep(w) && rt.inside.Load() == 0 }

// asleep tells whether all loops sleep.
func (*Runtime[T]) asleep(w *world[T]) bool {
	for _, s := range w.shards {
		if s.state.Load() != parked {
			return false
		}
	}
	return true
}

// cutOff raises the last fence and waits a moment for the loops.
func (rt *Runtime[T]) cutOff(w *world[T]) *fence {
	f := rt.raise(w)
	t := clock.NewTimer(lastPatience)
	defer t.Stop()
	select {
	case <-f.all:
	case <-t.C:
	}
	return f
}

// finish writes the report and ends the loops, those that are still to arrive
// included. What is delayed until cutAt at most counts as left; 0 is no cut.
func (rt *Runtime[T]) finish(w *world[T], f *fence, cutAt int64) {
	var added int64
	for _, s := range w.shards {
		if s.here.Load() != f {
			rt.report.Stuck = append(rt.report.Stuck, s.index)
			added += s.added.Load()
			continue
		}
		for _, due := s.delayed.PopDue(cutAt); due; _, due = s.delayed.PopDue(cutAt) {
			added++
		}
		rt.report.Delayed += s.delayed.Len()
		if s.turning {
			rt.turning = append(rt.turning, s.index)
		}
	}
	rt.report.Left = rt.pending(added)
	rt.watch.stop()
	rt.lower(f, true)
	if len(rt.report.Stuck) == 0 {
		rt.loops.Wait()
	}
	close(rt.done)
}
