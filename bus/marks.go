package bus

// The depth of a stage rises by many ways, some without the lock. So its high-water mark is noted
// where it falls: at claims, and where what is parked or delayed leaves without one.

// noteDepthLocked raises the mark to the depth, with so many that are in no book at the moment.
func (s *Stage) noteDepthLocked(more int) {
	m := &s.mu
	free := s.free.Load()
	if s.whole == nil || m.desk != nil { // else it may have overdrawn its share while the stage is far from full
		free = max(0, free)
	}
	depth := s.capacityNow() - int(free) // at most: places are also leased and reserved
	if depth > m.maxDepth && m.desk == nil {
		depth = min(depth, s.depthLocked()+more+s.sampleLanesLocked())
	}
	m.maxDepth = max(m.maxDepth, depth)
}

// sampleLanesLocked counts what the stage has not seen in the lanes. A look takes a line away from
// each producer: it returns 0 unless there have been enough claims since the last one.
func (s *Stage) sampleLanesLocked() (unread int) {
	m := &s.mu
	if m.unsampled++; m.ready.n == 0 || m.unsampled*lanesAClaim < int64(m.ready.n*m.batch) {
		return 0
	}
	m.unsampled = 0
	for l := m.ready.head; l != nil; l = l.next {
		unread += l.unreadLocked()
	}
	return unread
}

// lanesAClaim is how many lanes are looked at for a claim of one, on average; fewer for larger ones.
const lanesAClaim = 8

// markMoved raises the sum of the marks of the parts to the Depth of their reading. None of them has
// seen what was on its way between them; the first keeps that, so that the sum does not fall again.
func (s *Stage) markMoved(dst *StageStats) {
	unseen := dst.Depth - dst.MaxDepth
	if unseen <= 0 {
		return
	}
	first := s.parts()[0]
	first.mu.Lock()
	defer first.mu.Unlock()
	first.mu.maxDepth += unseen
	dst.MaxDepth = dst.Depth
}

// ResetMarks resets the high-water marks to the current values.
func (s *Stage) ResetMarks() {
	var depth, inFlight int
	for _, p := range s.parts() {
		d, f := p.resetMarks(0, 0)
		depth, inFlight = depth+d, inFlight+f
	}
	s.resetMarks(depth, inFlight) // those of a whole bound its readings, and it may have more than its settings allow now
}

// resetMarks starts them at what s has, or at these if they are higher, and returns them.
func (s *Stage) resetMarks(depth, inFlight int) (maxDepth, maxInFlight int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	m := &s.mu
	m.maxDepth = max(depth, s.depthLocked()) // noteDepthLocked may end at the capacity
	s.noteDepthLocked(0)
	m.maxInFlight = max(inFlight, m.executed, s.outLocked())
	if m.topic != nil {
		m.maxInFlight = m.topic.out
	}
	return m.maxDepth, m.maxInFlight
}
