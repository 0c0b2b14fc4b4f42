package bus

// To park hops, and set aside what may not start, is done envelope by envelope. Towards fast handlers, which
// make room within microseconds, a stage rather waits as a whole until it is told of a lot of places. That
// must not cost what parking is for: work under way comes before publishes, and other ways go on.

// brisk says whether handlers that have proved fast are at work in s: it has room
// soon. When that ends it tells those who want some.
func (s *Stage) brisk() bool { return s.atWork.Load() && s.worthAwaiting() }

// worthAwaiting says that s makes room quickly while it is at work, and nobody else takes that first.
func (s *Stage) worthAwaiting() bool { return !s.slow.Load() && !s.crowded() && !s.contested.Load() }

// crowded says that hops are parked at s. They get all room that comes, so that who only waits for
// some would wait for ever beside a stage whose handlers push their hops.
func (s *Stage) crowded() bool { return s.lastHop.Load() > 0 }

// noteWorkLocked notes that a claim was made here, if handlers have proved fast. Not in a part: who waited for
// it would hold up what goes to other shards. Nor does takeBackHeld know of locked keys.
func (s *Stage) noteWorkLocked() {
	s.mu.worked = true
	if s.mu.batch >= worthMoving && s.home == nil && !s.atWork.Load() {
		s.atWork.Store(true)
	}
}

// expectWorkLocked is noteWorkLocked for a first executor that has just been started. It often waits for the processor of
// the stage before, which would park hops one by one meanwhile. It does not count if the last one
// has found nothing to claim: stages in a ring would wait for, and wake, each other for ever.
func (s *Stage) expectWorkLocked() {
	if s.mu.worked {
		s.noteWorkLocked()
		s.mu.worked = false
	}
}

// contest is what a stage knows of publishes that take the room for which other stages wait.
type contest struct {
	accepted uint64 // by the last claim
	left     int    // claims for which it lasts
	told     bool   // some that waited have been told since the last publish, and may not have come yet
}

// contestLasts is how many claims without a publish end it.
const contestLasts = 64

// noteContestLocked looks for that at each claim. Publishers take each place as it comes, so
// that a lot of them is never free.
func (s *Stage) noteContestLocked() {
	if s.upstream.list.Load() == nil {
		return // nobody has ever waited for its room
	}
	c, accepted := &s.mu.contest, s.mu.count.accepted
	switch {
	case accepted != c.accepted && (c.left > 0 || c.told || s.upstream.wanting.Load() > 0):
		if c.left = contestLasts; !s.contested.Load() {
			s.contested.Store(true)
			s.tellUpstreamLocked()
		}
	case c.left > 0:
		if c.left--; c.left == 0 {
			s.contested.Store(false)
		}
	}
	if c.accepted != accepted { // else the line need not change hands
		c.accepted, c.told = accepted, false
	}
}

// mostAsks is how often a topic asks for the room of one claim. Chance alone hardly lets it lose as often, and
// once it parks copies, hops get little.
const mostAsks = 16

// outrunLocked says that a topic, which has found no room, is to wait no more: each time that it was
// told of some, others were quicker.
func (e *edge) outrunLocked() bool {
	if claims := e.from.mu.claims; e.asksFor != claims {
		e.asks, e.asksFor = 0, claims
	}
	if !e.want.Load() {
		e.asks++
	}
	return e.asks > mostAsks
}

// mayStall says whether all of q may wait for room in to. Not once its first has waited for long: that is a
// backlog, behind which work for other stages would wait as long.
func (s *Stage) mayStall(q *fifo, to *Stage) bool {
	return to.brisk() && (q.Len() == 0 || s.bus.clock.Coarse()-q.Front().entered < int64(watchAfter))
}
