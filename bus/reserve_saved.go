package bus

import (
	"slices"
	"sync/atomic"

	"github.com/sedabus/seda/internal/queue"
)

// Stages that share a loop or a permit run by turns. Publishers take the room that a claim of fast handlers makes
// before the stage in front has its turn, in which that can only park its egress cap: one hop for a hundred
// publishes. Publishers that wait are ahead of it even where it has a processor of its own. So it asks for places
// to be saved, which are then in use like those that it has reserved.

// savedRoom is what a stage keeps for the next claims of those before it.
type savedRoom struct {
	asked atomic.Int32 // by the last of them that has come
	has   atomic.Int32 // taken by anyone, added to with the stage's lock
	looks atomic.Int32 // of the watchdog since it was asked

	by atomic.Pointer[Stage] // that has asked
}

// savedFor is after how many looks they are given up. A turn can be as long as one.
const savedFor = 4

// take returns up to n of the places.
func (v *savedRoom) take(n int) int {
	for {
		has := v.has.Load()
		if k := min(has, int32(n)); k == 0 || v.has.CompareAndSwap(has, has-k) {
			return int(k)
		}
	}
}

// askToSaveLocked asks for places in to for all that waits in s, less the n that it has just got.
func (s *Stage) askToSaveLocked(to *Stage, n int) {
	if to.contested.Load() && !to.slow.Load() && (s.takesTurnsWith(to) || to.servesWaiters()) {
		to.saved.looks.Store(0)
		to.saved.asked.Store(int32(min(queue.Len, max(0, s.backlogLocked()-n))))
		to.saved.by.Store(s)
		if !slices.Contains(s.savesAt, to) {
			s.savesAt = append(s.savesAt, to)
		}
		to.watch()
	}
}

// askForLessLocked comes after a claim of ex, and gives up what is saved for more than still waits in s: those that
// start singly or find free places do not come for theirs.
func (s *Stage) askForLessLocked(ex *executor) {
	s.savesAt = slices.DeleteFunc(s.savesAt, func(to *Stage) (over bool) {
		v := &to.saved
		if v.by.Load() != s {
			return true
		}
		waiting := int32(min(queue.Len, ex.comingForLocked(to)))
		if asked := v.asked.Load(); asked > waiting {
			v.asked.CompareAndSwap(asked, waiting)
		}
		if n := v.take(int(max(0, v.has.Load()-waiting))); n > 0 {
			s.mu.notes = append(s.mu.notes, note{up: to, to: s, places: n})
		}
		return v.asked.Load() == 0
	})
}

// comingForLocked is how many that wait behind the claim of ex are taken to go to to. If that runs meanwhile, and most of the
// claim goes elsewhere, it is only those set aside for it: its handlers would be idle for want of the places.
func (ex *executor) comingForLocked(to *Stage) int {
	s := ex.stage
	if !to.servesWaiters() || s.takesTurnsWith(to) || 2*ex.boundFor(to) >= ex.c.Size() {
		return s.backlogLocked()
	}
	if e := s.findEdge(to); e != nil {
		return e.held.Len()
	}
	return 0
}

// boundFor is how many of the claim that ex has just made go to any part of the stage of to.
func (ex *executor) boundFor(to *Stage) (n int) {
	if ex.way != nil && ex.way.to.name == to.name {
		return 1
	}
	for _, r := range ex.resv {
		if r.to.name == to.name {
			n += r.held
		}
	}
	return n
}

// servesWaiters says that publishers wait for the room of s, and so get it in the very step that tells other stages of it.
func (s *Stage) servesWaiters() bool {
	full := s.info.Load().Full
	return full == Block || full == Credit
}

// takesTurnsWith says that s may have to wait while to runs.
func (s *Stage) takesTurnsWith(to *Stage) bool {
	return (s.home != nil && s.home == to.home && s.needsLoop() && to.needsLoop()) || s.bus.permits.wanted()
}

// saveLocked takes free places for that, or frees those that are not needed any more. It leaves half
// of those that are not tied up: nobody may come for them.
func (s *Stage) saveLocked() {
	v := &s.saved
	asked, has := int(v.asked.Load()), int(v.has.Load())
	if asked == 0 && has == 0 {
		return
	}
	if s.backlogLocked()+s.mu.claimed+s.mu.waiters.Len() == 0 && !s.askerComes() { // the flood is over
		asked = 0
		v.asked.Store(0)
	}
	moving := s.capacityNow() - int(s.slack.Load()) - s.mu.postponed - s.tiedLocked()
	if due := min(asked, max(0, moving)/2); due > has {
		v.has.Add(int32(s.takeForHops(1, due-has)))
	} else {
		s.free.Add(int64(s.lessOwed(v.take(has - due))))
		s.feedArrivalsLocked()
	}
}

// askerComes says that the stage which has asked is at work. Then s may be empty only until the publisher
// that it has just served runs, which would take all places.
func (s *Stage) askerComes() bool {
	by := s.saved.by.Load()
	return by != nil && by != s && !by.idle.Load() && s.servesWaiters()
}

// watchSavedLocked frees them if nobody has come. It reports whether to look again.
func (s *Stage) watchSavedLocked() (again bool) {
	v := &s.saved
	if v.asked.Load() > 0 && v.looks.Add(1) < savedFor {
		return true
	}
	v.asked.Store(0)
	if n := v.take(queue.Len); n > 0 {
		s.releaseAsideLocked(n)
	}
	return false
}
