package bus

import "sync"

// The locks of two stages are never held together. So a stage notes under its lock what
// others have to know, and whoever releases the lock tells them.

// note tells a stage that envelopes of its own that were parked have entered
// the next stage.
type note struct {
	up, to *Stage
	n      int
	places int      // to sends up so many: as its sibling, or those that up has saved for it
	acct   *account // for this one, whose turn it is; nil is for anybody
	copies bool     // they are copies of a pub/sub stage, not its own hops
	rivals bool     // publishers take room in to, too
	lend   bool     // up is a sibling of to, which has places to lend
	fit    bool     // no up: the windows of to and its siblings are to be fitted, see fitWindows
	recall bool     // no up: the siblings of to are to give back what they hold and do not use
	ring   bool     // no up: a ring has been closed that to is part of
}

// noteLocked notes that n of up's parked envelopes, or copies, have entered,
// or, with 0, that there is room for more.
func (s *Stage) noteLocked(up *Stage, n int, copies bool) {
	for i := range s.mu.notes {
		if o := &s.mu.notes[i]; o.up == up && o.copies == copies && o.places == 0 && !o.lend {
			o.n += n
			return
		}
	}
	s.mu.notes = append(s.mu.notes, note{up: up, to: s, n: n, copies: copies, rivals: s.mu.count.accepted > 0})
}

// tell delivers notes. It is a loop because an upstream that gets room may in
// turn let its own parked hops in.
func tell(notes []note) {
	var more spill
	for next := 0; next < len(notes); {
		n := notes[next]
		if next++; 2*next >= len(notes) { // those that follow get the room of those that were told
			notes, next = notes[:copy(notes, notes[next:])], 0
		}
		switch {
		case n.fit:
			n.to.whole.refuseTooMany()
		case n.recall:
			n.to.callBack()
		case n.ring:
			n.to.fitToRing()
		default:
			m := &n.up.mu // here, and not in a call that is given notes: that would move them to the heap
			m.Lock()
			n.up.unparkedLocked(n)
			notes, m.notes = more.add(notes, m.notes), m.notes[:0] // the stage keeps its own list for the next ones
			if n.rivals {
				n.up.unlockAndHandOff()
			} else {
				n.up.unlockAndStart()
			}
			if n.n > 0 { // else the end of the bus, which looks again then, would cause the next note
				n.up.bus.settled()
			}
		}
	}
	more.release()
}

// unparkedLocked books envelopes as gone to the stage they were parked for.
func (s *Stage) unparkedLocked(n note) {
	switch {
	case n.acct != nil:
		s.receiveForLocked(n.acct)
	case n.places > 0:
		s.receiveLocked(n.places)
	case n.lend:
		s.mu.told = true
	case n.n == 0:
		s.roomAheadLocked()
	case n.copies:
		s.addLaggingLocked(n.to, -n.n)
	default:
		s.leaveParkedLocked(n.to, n.n)
		s.mu.count.hopped += uint64(n.n)
	}
}

// spill is where a list of notes goes that outgrows the stack: in a jam there is one for each part that waits.
type spill struct{ list *[]note }

var spillPool = sync.Pool{New: func() any { return new([]note) }} //nolint:gochecknoglobals // they are empty

// add is append(notes, more...), in recycled memory if notes is too small. The result is valid until release.
func (sp *spill) add(notes, more []note) []note {
	if len(notes)+len(more) <= cap(notes) {
		return append(notes, more...)
	}
	if sp.list == nil {
		sp.list, _ = spillPool.Get().(*[]note)
	}
	*sp.list = append(append((*sp.list)[:0], notes...), more...)
	return *sp.list
}

func (sp *spill) release() {
	if sp.list != nil {
		clear((*sp.list)[:cap(*sp.list)]) // the pool must keep no bus alive
		spillPool.Put(sp.list)
	}
}
