package bus

import (
	"context"
	"time"

	"github.com/sedabus/seda/reason"
)

// AwaitRoom waits until a publish would find room, whatever the full policy,
// and returns nil; so a producer can wait before it reads its source. With
// Credit, Producer.Acquire says more: what it has got stays. It takes
// no place: others may be quicker, and in a stage of fast handlers it may return
// up to two milliseconds late. It returns ctx's error if that ends first,
// ErrPaused while admission is paused, and ErrClosed once the bus takes nothing in any more.
//
// With a handler's context it goes on through a pause and to the end of a shutdown. But the
// room may be that handler's to make: after the HopTimeout it returns ErrFull, or ErrNoCredit,
// as a publish does.
func (s *Stage) AwaitRoom(ctx context.Context) error {
	if ctx == nil {
		return fault(s.where(), "ctx", "nil", "must not be nil")
	}
	if s.parts() != nil {
		return s.awaitRoomInParts(ctx)
	}
	var hopTimeout time.Duration
	inside, late := s.bus.isInside(ctx), false
	if inside {
		s.mu.Lock()
		hopTimeout = s.mu.cfg.HopTimeout
		s.mu.Unlock()
	}
	stop, overdue := s.waitLimits(&Envelope{}, hopTimeout)
	defer stop()
	var r *receiver
	for ctx.Err() == nil {
		s.mu.Lock()
		s.reclaimLocked()
		if why, over := s.roomAnswerLocked(ctx, inside, late); over {
			s.leaveRoomLineLocked(r)
			s.unlockAndStart()
			return s.roomError(why, hopTimeout)
		}
		if r == nil {
			r = s.joinRoomLineLocked()
		}
		s.unlockAndStart()
		select {
		case <-r.ready:
		case <-overdue:
			late = true
		case <-ctx.Done():
		}
	}
	if r != nil {
		s.mu.Lock()
		s.leaveRoomLineLocked(r)
		s.unlockAndStart()
	}
	return overBecause(ctx)
}

// joinRoomLineLocked puts one more at the end of those who wait for room. Room wakes the first, who
// stays that until it returns, and then the next if there still is some: all at once would look in vain for each place.
func (s *Stage) joinRoomLineLocked() *receiver {
	if s.mu.room == nil {
		s.mu.room = new(receiverList)
	}
	r := &receiver{ready: make(chan struct{}, 1)}
	s.mu.room.push(r)
	return r
}

// leaveRoomLineLocked takes r out of that line; nil has not waited.
func (s *Stage) leaveRoomLineLocked(r *receiver) {
	if r == nil {
		return
	}
	if s.mu.room.remove(r); s.mu.room.n == 0 {
		s.mu.room = nil
	}
}

// roomAnswerLocked says whether a wait for room is over, and why if it is not for room.
func (s *Stage) roomAnswerLocked(ctx context.Context, inside, late bool) (why reason.Reason, over bool) {
	switch {
	case s.shutToLocked(ctx):
		return reason.Closed, true
	case !inside && gates(s.gates.Load())&gatePaused != 0:
		return reason.Paused, true
	case s.roomOrEndLocked():
		return reason.None, true
	}
	return s.fullLocked(), late
}

// roomError is what AwaitRoom returns. It is not counted: nothing was published.
func (s *Stage) roomError(why reason.Reason, hopTimeout time.Duration) error {
	if why == reason.None {
		return nil
	}
	e := s.describe(why)
	if why == reason.Full || why == reason.NoCredit {
		e.hopTimeout = hopTimeout
	}
	return e
}

// roomOrEndLocked says whether who waits for room has to look again.
func (s *Stage) roomOrEndLocked() bool {
	m := &s.mu
	return m.closed || (s.free.Load() > m.shut && m.waiters.n == 0 && m.arrivals.Len() == 0 && s.grantsLocked())
}

// wakeForRoomLocked lets all who wait for room look again.
func (s *Stage) wakeForRoomLocked() {
	if s.mu.room == nil {
		return
	}
	for r := s.mu.room.head; r != nil; r = r.next {
		r.wake()
	}
}

// wake lets r look again, unless it is about to.
func (r *receiver) wake() {
	select {
	case r.ready <- struct{}{}:
	default:
	}
}
