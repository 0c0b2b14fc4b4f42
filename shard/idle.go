package shard

import (
	"runtime"
	"time"

	"github.com/sedabus/seda/internal/clock"
)

// rest is what a loop does that found nothing: it looks again for a while, as
// configured, then parks. A parked loop has given everything back and over.
func (s *Shard[T]) rest() {
	defer func() {
		s.now = s.rt.clk.Now() // no run has begun yet
		s.rt.keepWatch()
	}()
	s.stirred, s.turning = false, false
	s.busy.Store(0)
	s.intake(true)
	s.dropLanes(0)
	s.run.lane = nil // or it would stay until the next run
	if s.wanted() || s.look() {
		return
	}
	s.count.Parks++
	s.publish()
	s.state.Store(parked)
	s.arm() // after the mark, so that an alarm that goes off at once wakes it
	if s.wanted() && s.state.CompareAndSwap(parked, running) {
		return
	}
	if s.rt.closed.Load() {
		select {
		case s.rt.quiet <- struct{}{}:
		default:
		}
	}
	<-s.wake
}

// look looks for work as often as configured and tells whether it found any. Yields may
// take seconds where processors are busy: so it minds what falls due, for which no alarm
// is set yet, and gives up for a Close, which waits for all loops to park.
func (s *Shard[T]) look() bool {
	idle := s.rt.cfg.Idle
	for i := 0; i < idle.Spin+idle.Yield && !s.rt.closed.Load(); i++ {
		if i >= idle.Spin {
			runtime.Gosched()
		}
		if s.wanted() {
			return true
		}
		if when, ok := s.delayed.Peek(); ok && when <= s.rt.clk.Now() {
			return true
		}
	}
	return false
}

// wanted tells whether there is something for the loop. Work that it must not
// take now is nothing: brake leaves the mark for whoever shall wake it then.
func (s *Shard[T]) wanted() bool {
	if s.in.pending.Load() || s.rt.fence.Load() != nil || s.waits()-s.plain.Len() > 0 {
		return true
	}
	if when, ok := s.delayed.Peek(); ok && when <= s.now { // Close would not wait for an alarm
		return true
	}
	return len(s.active)+s.plain.Len() > 0 && !s.brake()
}

// waits returns how many items the loop has taken over.
func (s *Shard[T]) waits() int {
	return s.moved.Len() + s.transit.Len() + s.local.Len() + s.plain.Len()
}

// arm sets the alarm for the first of the delayed items.
func (s *Shard[T]) arm() {
	when, ok := s.delayed.Peek()
	if !ok {
		when = 0
	}
	if when == s.armed && when == 0 {
		return
	}
	s.armed = when
	switch {
	case when == 0:
		s.alarm.Stop()
	case s.alarm == nil:
		s.alarm = clock.AfterFunc(time.Duration(when-s.rt.clk.Now()), s.kick)
	default:
		s.alarm.Reset(time.Duration(when - s.rt.clk.Now()))
	}
}
