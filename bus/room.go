package bus

import (
	"context"
	"time"

	"github.com/sedabus/seda/internal/list"
	"github.com/sedabus/seda/reason"
)

// AwaitRoom waits until a publish would find room, whatever the full policy, and then returns
// nil. A producer can use it to wait before it reads from its source. It reserves nothing, so
// another publisher may take the room first; with Credit, use Producer.Acquire to reserve it.
// In a stage with fast handlers it may return up to two milliseconds late, and not at all while
// others keep the stage full, even with TryPublish.
//
// It returns ctx's error if ctx ends first, ErrPaused while the bus is paused, and ErrClosed
// once the bus accepts no more work. With a handler's context it keeps working during a pause
// and until the end of a shutdown.
//
// A handler may be waiting for room that only it can make. So inside a handler, with any
// context, AwaitRoom returns ErrFull or ErrNoCredit after the HopTimeout, as a publish does.
func (s *Stage) AwaitRoom(ctx context.Context) error {
	if ctx == nil {
		return fault(s.where(), "ctx", "nil", "must not be nil")
	}
	if s.parts() != nil {
		return s.awaitRoomInParts(ctx)
	}
	var hopTimeout time.Duration
	inside, late := s.bus.isInside(ctx), false
	if s.bus.waitsInside(ctx) {
		s.mu.Lock()
		hopTimeout = s.mu.cfg.HopTimeout
		s.mu.Unlock()
	}
	stop, overdue := s.waitLimits(ctx, &Envelope{}, hopTimeout)
	defer stop()
	var r *receiver
	for ctx.Err() == nil {
		s.mu.Lock()
		s.reclaimLocked()
		if why, over := s.roomAnswerLocked(ctx, inside, late); over {
			s.leaveRoomLineLocked(r)
			s.unlockAndStart()
			return s.roomError(ctx, why, hopTimeout)
		}
		if r == nil {
			r = s.joinRoomLineLocked()
		}
		s.unlockAndStart()
		late = s.sleepForRoom(ctx, r, overdue)
	}
	if r != nil {
		s.mu.Lock()
		s.leaveRoomLineLocked(r)
		s.unlockAndStart()
	}
	return overBecause(ctx)
}

// sleepForRoom returns when r has to look again, and whether that is because it is overdue.
func (s *Stage) sleepForRoom(ctx context.Context, r *receiver, overdue <-chan time.Time) bool {
	defer s.makeWay(s.bus.heldBy(ctx)).resume()
	select {
	case <-overdue:
		return true
	case <-r.ready:
	case <-ctx.Done():
	}
	return false
}

// insistRounds bounds how often room is made for one who does not wait: siblings may borrow it back.
const insistRounds = 4

// insistLocked is the last try for n places by one who does not wait, after take has failed. Where handlers are
// fast others wait although there is room, for a lot of places or for those of their own part: they are served
// now if that leaves enough.
func (s *Stage) insistLocked(n int, take func() bool) bool {
	m := &s.mu
	for range insistRounds {
		if m.closed || !s.makeRoomLocked(forPublishes, n+int(m.shut)+m.waiters.Len()) {
			return false
		}
		if m.waiters.Len() > 0 {
			s.feedWaitersLocked()
		}
		if take() {
			return true
		}
	}
	return false
}

// makeRoomLocked lets what is parked enter if n places are free besides, here or in other parts, and
// reports whether there were.
func (s *Stage) makeRoomLocked(p purpose, n int) bool {
	if !s.fetch(p, n+s.parkedForPlacesLocked()) {
		return false
	}
	if s.shed != nil {
		s.boundHopsLocked() // borrowed places do not raise the bound
	}
	s.feedArrivalsLocked()
	return true
}

// roomBehindLocked says whether a place is free here beside one for each who waits.
func (s *Stage) roomBehindLocked() bool {
	m := &s.mu
	return s.free.Load()-m.shut > int64(m.waiters.Len()+m.arrivals.Len())
}

// waitsLocked says whether a publish with ctx would wait for room.
func (s *Stage) waitsLocked(ctx context.Context) bool {
	m := &s.mu
	if ctx == nil || (m.cfg.Full != Block && m.cfg.Full != Credit) {
		return false
	}
	if s.whole != nil {
		return int(s.whole.waiting.Load()) < m.cfg.MaxWaiters
	}
	return m.waiters.Len() < m.cfg.MaxWaiters
}

// joinRoomLineLocked puts one more at the end of those who wait for room. Room wakes the first, who
// stays that until it returns, and then the next if there still is some: all at once would look in vain for each place.
func (s *Stage) joinRoomLineLocked() *receiver {
	if s.mu.room == nil {
		s.mu.room = new(list.List[receiver])
	}
	r := &receiver{ready: make(chan struct{}, 1)}
	s.mu.room.Push(r, &r.link)
	return r
}

// leaveRoomLineLocked takes r out of that line; nil has not waited.
func (s *Stage) leaveRoomLineLocked(r *receiver) {
	if r == nil {
		return
	}
	if s.mu.room.Remove(&r.link); s.mu.room.Len() == 0 {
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
func (s *Stage) roomError(ctx context.Context, why reason.Reason, hopTimeout time.Duration) error {
	if why == reason.None {
		return nil
	}
	e := s.describe(why)
	if why == reason.Full || why == reason.NoCredit {
		e.hopTimeout = hopTimeout
	}
	_, handler := s.bus.whoWaits(ctx)
	return s.bus.waitedBy(ctx, handler, e)
}

// roomOrEndLocked says whether who waits for room has to look again.
func (s *Stage) roomOrEndLocked() bool {
	m := &s.mu
	return m.closed || (s.free.Load() > m.shut && m.waiters.Len() == 0 && m.arrivals.Len() == 0 && s.grantsLocked())
}

// wakeForRoomLocked lets all who wait for room look again.
func (s *Stage) wakeForRoomLocked() {
	if s.mu.room == nil {
		return
	}
	for r := s.mu.room.Front(); r != nil; r = r.link.Next() {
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
