package bus

// keepTurnLocked lets l, which has just had a turn in a full stage, have the next one if twice as much waits in it
// as in the others on average. With as many places and starts for each, a long one would stay long for good.
// Its turns in a row go by its length, so that a round takes three times as long at most.
func (l *lane) keepTurnLocked() {
	m := &l.stage.mu
	if l.listed && (m.desk != nil || (m.waiters.Len() > 0 && l.lateLocked())) {
		waits := l.stage.taken()
		if m.desk != nil {
			waits -= m.executed
		}
		own := l.full.Len() + l.unreadLocked()
		if times := float64(own) * float64(m.ready.n) / float64(max(1, own, waits)); times > 2 && float64(l.turns+1) <= 2*times {
			l.turns++
			m.ready.lead(l)
			return
		}
	}
	l.turns = 0
}

// lateTimes is how many times as long as in one queue the work of a lane may wait in a stage without Credit. What
// it gains the others lose, and modest producers are to keep their short wait beside one that floods.
const lateTimes = 3

func (l *lane) lateLocked() bool {
	s := l.stage
	if l.full.Len() == 0 {
		return false
	}
	waited := s.bus.clock.Coarse() - l.full.Front().entered
	return float64(waited)*float64(max(1, s.mu.active)) > lateTimes*float64(s.mu.pace.mean)*float64(s.taken())
}
