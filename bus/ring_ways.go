package bus

import (
	"cmp"
	"slices"
	"sync/atomic"
)

// mostBefore is through how many stages a way is looked for. Beyond that mayCircle says yes, and hasWayTo no.
const mostBefore = 64

// mayCircle says whether hops and copies could lead from s back to it. Only then is it worth to look for a ring
// that stands, which takes memory and the locks of all that s waits for; a line of stages in an overload would do
// so for each envelope. A way is known here before anything waits on it, and for good. No lock is needed.
func (s *Stage) mayCircle() bool {
	found, gaveUp := s.findWayTo(s)
	return found || gaveUp
}

// hasWayTo says that such a way from s to another stage is known for sure.
func (s *Stage) hasWayTo(to *Stage) bool {
	found, _ := s.findWayTo(to)
	return found
}

func (s *Stage) findWayTo(to *Stage) (found, gaveUp bool) {
	var room [mostBefore]*Stage
	s = cmp.Or(s.whole, s)
	before := append(room[:0], cmp.Or(to.whole, to))
	for i := 0; i < len(before); i++ {
		for from := range before[i].feeders {
			switch {
			case from == s:
				return true, false
			case slices.Contains(before, from):
			case len(before) == mostBefore:
				return false, true
			default:
				before = append(before, from)
			}
		}
	}
	return false, false
}

// tellOfWayLocked is for a new way from s to next. If that closes a ring, the stages before s with an EgressCap of
// their own look again: they may start more for a ring than for a line, see openLocked. And those in it with Credit
// leave hops their reserve, also on shards that no work has come to yet.
func (s *Stage) tellOfWayLocked(next *Stage) {
	if !next.hasWayTo(s) {
		return
	}
	for _, at := range cmp.Or(s.whole, s).ringOf() {
		if at.info.Load().Full != Credit {
			continue
		}
		for _, p := range at.workers() {
			s.mu.notes = append(s.mu.notes, note{to: p, ring: true})
		}
	}
	seen := map[*Stage]bool{}
	for look := []*Stage{cmp.Or(s.whole, s)}; len(look) > 0; look = look[1:] {
		for from := range look[0].feeders {
			if !seen[from] {
				seen[from], look = true, append(look, from)
				s.noteCappedLocked(from)
			}
		}
	}
}

func (s *Stage) noteCappedLocked(up *Stage) {
	if up.info.Load().EgressCap == 0 {
		return
	}
	if up.parts() == nil {
		s.noteLocked(up, 0, false)
	}
	for _, p := range up.parts() {
		s.noteLocked(p, 0, false)
	}
}

// feeders yields the stages whose hops have had to wait for s, and those that it has ever subscribed to. Neither s nor they are parts.
func (s *Stage) feeders(yield func(*Stage) bool) {
	if edges := s.upstream.list.Load(); edges != nil {
		for _, e := range *edges {
			if !yield(e.from) {
				return
			}
		}
	}
	for _, topic := range s.topics.all() {
		if !yield(topic) {
			return
		}
	}
}

// topicsEver are the topics that a stage has subscribed to: copies may still be parked when it has left.
type topicsEver struct {
	list atomic.Pointer[[]*Stage] // replaced, never changed
}

func (t *topicsEver) all() []*Stage {
	if list := t.list.Load(); list != nil {
		return *list
	}
	return nil
}

// add is for who holds Bus.joining.
func (t *topicsEver) add(topic *Stage) {
	if old := t.all(); !slices.Contains(old, topic) {
		list := append(slices.Clip(old), topic)
		t.list.Store(&list)
	}
}
