package bus

import (
	"cmp"
	"time"

	"github.com/sedabus/seda/internal/timer"
)

// pausedRoom is what an adaptive window has on top for the lines of keys that are paused by a retry or a stuck handler.
// Those lines are no work for the handlers, and one key that is down would else collect all credits and stop the others.
// A retry that nothing follows gets no room: that is how a failure of many keys slows producers down.
type pausedRoom struct {
	size    int
	most    int   // it does not grow beyond that, see allowPausedRoomLocked
	falling int64 // bus clock, since when less is paused than size; 0 if not
	lookAt  int64 // bus clock, when the next look for stuck keys is due; 0 if none is
	look    timer.Item[task]
}

// pausedFall is in how many service times the room falls by one when a line is no longer paused. One handler works
// the line off, while its key gets new work. If the room fell faster than the line, all keys would wait for it.
const pausedFall = 4

// pausedStep is the part of the usual window by which the room changes at least: each change renews the windows of all parts.
const pausedStep = 4

// pauseKeyLocked pauses the key of a retry that is about to wait for so long.
func (s *Stage) pauseKeyLocked(key string, pause time.Duration) {
	m := &s.mu
	if m.keyed == nil {
		return
	}
	s.allowPausedRoomLocked(pause)
	if pause >= stuckAfter { // the key may be hot as well, and its line has to reach the length at which a shedder cuts it
		m.desk.unboundPausedRoom()
	}
	m.keyed.delay(key, true)
}

// allowPausedRoomLocked lets the room grow by what a handler works off in that time, which a key is about to lose.
// A key that gets more would slow its producer down if it were healthy, too. Without this limit a producer that never
// rests would fill the capacity whenever all its keys are paused for a moment.
func (s *Stage) allowPausedRoomLocked(lost time.Duration) {
	m := &s.mu
	if m.desk == nil {
		return
	}
	r := &m.desk.paused
	if m.keyed.aside == 0 && m.delayed == m.postponed { // nothing else is paused
		r.most = 0
	}
	r.most = min(max(r.most, r.size)+int(min(lost/max(1, m.pace.mean), maxCapacity)), maxCapacity-1) + 1
}

// unboundPausedRoom lets the room grow for lines whose pause is long, or of unknown length. d may be nil.
func (d *desk) unboundPausedRoom() {
	if d != nil {
		d.paused.most = maxCapacity
	}
}

// stuckLooks is how many looks are made in the time after which a key is stuck.
const stuckLooks = 8

// watchForStuckLocked has somebody look for stuck keys while all that waits follows a call, or paused lines have used up
// their room. Publishes cannot be relied on for that: once such a line has all credits, none may come. Until a call has
// ended, nobody knows how long is too long.
func (s *Stage) watchForStuckLocked() {
	m, k, r := &s.mu, s.mu.keyed, &s.mu.desk.paused
	if k == nil || m.executed+k.guests+s.outLocked() == 0 || m.pace.borne == 0 || m.cfg.Credit.Window != 0 {
		return
	}
	if (!k.onlyFollowers() || k.stuck) && k.aside <= r.most {
		return
	}
	if at := s.bus.clock.Coarse() + s.stuckLimitLocked()/stuckLooks; r.lookAt == 0 || at < r.lookAt { // calls may have become quicker
		r.lookAt = at
		s.bus.timers.remove(&r.look)
		s.bus.timers.pushAs(&r.look, at, (*stuckTimer)(m.desk))
	}
}

// stuckKeysLocked is how many calls have been found stuck and have a line.
func (s *Stage) stuckKeysLocked() (n int) {
	if s.mu.keyed == nil {
		return 0
	}
	for _, side := range s.mu.keyed.sides {
		if side.stuck && side.delayed {
			n++
		}
	}
	return n
}

// stuckTimer makes these looks.
type stuckTimer desk

func (t *stuckTimer) fire(now int64) {
	d := (*desk)(t)
	s := d.stage
	s.mu.Lock()
	if d.paused.lookAt = 0; s.mu.desk == d {
		if n := s.stuckKeysLocked(); n > 0 {
			s.allowPausedRoomLocked(time.Duration(int64(n) * s.stuckLimitLocked() / stuckLooks))
		}
		s.findStuckLocked(now)
	}
	s.unlockAndStartAfter(permitSet{}, false) // that fits the room, and asks for the next look
}

// fitToPausedLocked lets an adaptive window follow the lines of paused keys.
func (s *Stage) fitToPausedLocked() {
	d := s.mu.desk
	if d == nil {
		return
	}
	s.watchForStuckLocked()
	if d.paused.size == 0 && s.mu.keyed.paused() == 0 {
		return
	}
	size := s.roomForPausedLocked()
	if !s.worthPausedRoomLocked(size) {
		return
	}
	d.setPausedRoomLocked(size)
	s.setWindowLocked()
	if s.whole != nil {
		s.fitLaterLocked()
	}
}

// worthPausedRoomLocked says whether the room should change to size. A large Acquire may lack just a few credits.
func (s *Stage) worthPausedRoomLocked(size int) bool {
	d := s.mu.desk
	change := size - d.paused.size
	switch {
	case change == 0:
		return false
	case size == 0 || max(change, -change) > d.shared/pausedStep:
		return true
	case change < 0:
		return false
	case s.whole != nil:
		return s.needsExclusiveLocked(s.whole.largestAcquire())
	}
	return s.needsExclusiveLocked(int(s.acquires.Load()))
}

// roomForPausedLocked is how large that room should be now.
func (s *Stage) roomForPausedLocked() int {
	m, k := &s.mu, s.mu.keyed
	if k == nil || m.cfg.Credit.Window != 0 {
		return 0
	}
	r, paused := &m.desk.paused, k.aside+min(k.aside, len(k.sides), m.delayed) // and the retries that they follow
	if paused >= r.size {
		r.falling = 0
		return max(r.size, min(paused, r.most))
	}
	now := s.bus.clock.Coarse()
	r.falling = cmp.Or(r.falling, now)
	fallen := time.Duration(now-r.falling) / pausedFall / max(1, m.pace.mean)
	return max(paused, min(r.size-int(min(fallen, maxCapacity)), k.n))
}

func (d *desk) setPausedRoomLocked(size int) {
	cmp.Or(d.stage.whole, d.stage).forPaused.Add(int32(size - d.paused.size))
	d.paused.size, d.paused.falling = size, 0
}

// resetPausedRoomLocked gives the room up when the lines leave: a part may never get work again. d may be nil.
func (d *desk) resetPausedRoomLocked() {
	if d != nil {
		d.setPausedRoomLocked(0)
		d.unboundPausedRoom()
	}
}
