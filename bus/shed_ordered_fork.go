package bus

import (
	"time"

	"github.com/sedabus/seda/internal/drain"
	"github.com/sedabus/seda/shedder"
)

// An ordered stage sets nothing aside: the first hop that finds no room holds up other keys, wherever they go. So the
// branches of an ordered fork must not run out of room. Hops to them pass the shedder's bound, and publishes are
// refused before a branch that is down has no places left. A topic keeps its order, too.

// forksInOrderLocked returns the door of the next stage if s is such a fork, else nil.
func (s *Stage) forksInOrderLocked(a *asking) *door {
	if (!s.ordered && s.mu.topic == nil) || a.delayed || s.mu.desk != nil { // Credit has its clogged edges for that
		return nil
	}
	w, next := s.waysOfAll(), a.on.next
	if next == nil {
		if !w.fork.Load() {
			w.fork.Store(true)
		}
		return nil
	}
	if w.note(next); !w.fork.Load() || next.door == nil {
		return nil
	}
	if !next.door.unbounded.Load() {
		next.door.unbounded.Store(true)
	}
	return next.door
}

// noteEndsOfTopicLocked takes a topic for a fork once publishes have ended in it. These are not noted at the door, where
// that would take its lock.
func (s *Stage) noteEndsOfTopicLocked() {
	if w := s.waysOfAll(); s.mu.count.end[0].completed > 0 && !w.fork.Load() {
		w.fork.Store(true)
	}
}

// downAfter is how long a stage has backed up without a success, at least, when it is taken to be down.
const downAfter = 10 * time.Millisecond

// isDownLocked says that s, a branch of such a fork, is about to be full because its calls, or those for the key of r,
// hang or fail. The last quarter of the places is for the work that is on its way.
func (s *Stage) isDownLocked(r *shedder.Request) bool {
	most := r.Capacity - r.Capacity/4
	if s.mu.keyed.pauses(r.Key) && s.takenOfAllLocked() >= most {
		return true
	}
	// Not what follows paused keys: for one key that is down, all others would be refused.
	backlog := r.Waiting + max(0, s.delayedOfAllLocked()-s.postponedOfAll())
	if backlog <= r.Capacity/2 {
		return false
	}
	since := s.door.backedUp.Load()
	if since == 0 {
		s.door.backedUp.Store(int64(r.Now))
		return false
	}
	limit := stuckAfter
	if mean := s.mu.pace.mean; mean > 0 {
		limit = max(downAfter, drain.StaleMeans*min(mean, time.Hour))
	}
	return backlog >= most && r.Now-time.Duration(since) > limit
}

// noteEnds is told of the calls that have ended.
func (d *door) noteEnds(done *shedder.Done) {
	if done.N > done.Failed && d.backedUp.Load() != 0 {
		d.backedUp.Store(0)
	}
}
