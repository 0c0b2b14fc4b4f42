package bus

import (
	"cmp"
	"slices"
	"sync/atomic"
)

// mostBefore is through how many stages mayCircle looks. Beyond that it says yes.
const mostBefore = 64

// mayCircle says whether hops and copies could lead from s back to it. Only then is it worth to look for a ring
// that stands, which takes memory and the locks of all that s waits for; a line of stages in an overload would do
// so for each envelope. A way is known here before anything waits on it, and for good. No lock is needed.
func (s *Stage) mayCircle() bool {
	var room [mostBefore]*Stage
	s = cmp.Or(s.whole, s)
	before := append(room[:0], s)
	for i := 0; i < len(before); i++ {
		for from := range before[i].feeders {
			switch {
			case from == s:
				return true
			case slices.Contains(before, from):
			case len(before) == mostBefore:
				return true
			default:
				before = append(before, from)
			}
		}
	}
	return false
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
