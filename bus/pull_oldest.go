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

// byAge says that consumers serve the parts of s like one queue, as the shedder's prediction of the wait assumes.
func (s *Stage) byAge() bool { return s.mu.pull != nil && s.shed != nil && s.shed.Sheds() }

// passEmptyTurns moves the turn on to a part that has work, if any has. A part whose head is unknown
// is served only in its turn, and would get none of those that the empty ones leave.
func (s *Stage) passEmptyTurns(place *placement, turn int) int {
	for i := range place.homes {
		if place.at(turn+i).mu.pull.head.Load() != headNone {
			s.turns.receive.skip(i)
			return turn + i
		}
	}
	return turn
}

// longerWaiting returns the part whose next envelope has waited longest, if that is longer than that of the part in turn, or nil.
func (p *placement) longerWaiting(turn int) (oldest *Stage) {
	since := p.at(turn).mu.pull.head.Load()
	for i := 1; i < p.homes && since != headUnknown; i++ {
		o := p.at(turn + i)
		if head := o.mu.pull.head.Load(); head != headUnknown && head < since {
			oldest, since = o, head
		}
	}
	return oldest
}
