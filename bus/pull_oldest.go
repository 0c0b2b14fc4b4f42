package bus

import "math"

// The values of pullState.head that are no time.
const (
	headUnknown = 0             // the next envelope may not be the first of the queue
	headNone    = math.MaxInt64 // nothing waits
)

// noteHeadLocked leaves since when the next envelope of s has waited. s is a part with Pull and a shedder.
func (s *Stage) noteHeadLocked() {
	m := &s.mu
	head := int64(headNone)
	if m.ready.n > 0 || s.startableLocked() > m.q.Len() {
		head = headUnknown
	} else if e := m.q.Front(); e != nil {
		head = e.entered
	}
	if m.pull.head.Load() != head {
		m.pull.head.Store(head)
	}
}

// outOfTurn returns the part whose next envelope has waited longer than that of the part in turn, and longest
// of all, or nil. The shedder's prediction of the wait holds only if the parts are served like one queue.
func (s *Stage) outOfTurn(place *placement, turn int) (oldest *Stage) {
	if s.mu.pull == nil || s.shed == nil || !s.shed.Sheds() {
		return nil
	}
	since := place.at(turn).mu.pull.head.Load()
	for i := 1; i < place.homes && since != headUnknown; i++ {
		p := place.at(turn + i)
		if head := p.mu.pull.head.Load(); head != headUnknown && head < since {
			oldest, since = p, head
		}
	}
	return oldest
}
