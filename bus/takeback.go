package bus

import "slices"

// stopLocked makes sure that no claimed envelope is started any more, after
// the stage was closed, suspended or has lost its handler: what is in handlers
// then is all that still runs.
func (s *Stage) stopLocked() (jobs []job) {
	jobs = s.takeBackLocked()
	s.noteDepthLocked(0) // what waits may be given up, or moved
	for _, ex := range s.mu.execs {
		if ex.working && ex.single && s.mu.topic == nil {
			s.takeSingleLocked(ex)
		}
	}
	return jobs
}

// takeSingleLocked puts a claim of one envelope back if that was not started.
// Its place was given away, so that the capacity may be exceeded by it, as by
// a requeue.
func (s *Stage) takeSingleLocked(ex *executor) {
	m := &s.mu
	w, ok := ex.pinLocked()
	if !ok {
		return
	}
	cur, lim := claimCur(w), claimLim(w)
	if cur == lim {
		ex.claim.Store(w) // it is in the handler
		return
	}
	e := &ex.c.Items[cur]
	switch {
	case e.flags&flagRequeued != 0 && !ex.keepsKeyInVain():
		m.due.PushFrontRange(&m.pool, ex.c, cur, lim)
		if ex.slot != nil {
			ex.holding, ex.passed = false, true // its key stays held
		}
	case ex.slot != nil:
		if ex.holding { // its followers must stay behind it
			m.keyed.release(ex.slot, ex.key)
		}
		if m.keyed.loose {
			s.callBackLocked(nil) // and those that were set aside with it
		}
		ex.slot.q.PushFrontRange(&m.pool, ex.c, cur, lim)
		m.keyed.n++
		if ex.holding || ex.passed {
			m.keyed.offer(ex.slot)
			ex.slot, ex.holding, ex.passed = nil, false, false
		}
	default:
		m.locks.recall(s) // its followers must stay behind it
		ex.unbookLocked(cur, lim)
		s.returnLocked(ex.c, cur, lim)
	}
	clear(ex.c.Items[cur:lim])
	s.keepPlaceLocked(ex)
	ex.size, ex.released = 0, 0
	ex.claim.Store(claimOf(cur, cur, cur))
}

// keepsKeyInVain says that ex has a key or a slot of an unordered stage. There a retry that
// waits holds neither, and would wait for itself if it did.
func (ex *executor) keepsKeyInVain() bool {
	return ex.slot != nil && ex.stage.mu.keyed.loose && !ex.passed
}

// returnLocked puts c.Items[a:b] back to where they come first: before what was
// set aside for the same next stage, else to the front of the queue.
func (s *Stage) returnLocked(c *chunk, a, b int) {
	m := &s.mu
	front := func(a, b int) {
		switch {
		case m.keyed != nil:
			for i := b - 1; i >= a; i-- {
				s.pushFrontLocked(c, i)
			}
		case m.classes != nil:
			m.classes.putBack(&m.pool, c, a, b)
		default:
			m.back.PushFrontRange(&m.pool, c, a, b)
		}
	}
	if s.heldLocked() == 0 {
		front(a, b)
		return
	}
	for i := b - 1; i >= a; i-- {
		switch e := s.heldEdge(&c.Items[i]); {
		case s.heldIsStaleLocked(): // after each look at a way: the next stage moves without this lock
			s.callBackLocked(nil) // these come before it, whichever way it goes
			front(a, i+1)
			return
		case e != nil:
			e.held[s.classOf(&c.Items[i])].PushFrontRange(&m.pool, c, i, i+1)
			e.feelLocked()
		default:
			front(i, i+1)
		}
	}
}

func (s *Stage) heldIsStaleLocked() bool {
	return slices.ContainsFunc(s.mu.edges, func(e *edge) bool { return e.held.Len() > 0 && e.staleLocked() })
}

// heldEdge returns e's edge if others are set aside there, or nil.
func (s *Stage) heldEdge(e *Envelope) *edge {
	if e.Slip.route == nil {
		return nil
	}
	if to := s.nextFor(e); to != nil {
		if edge := s.findEdge(to); edge != nil && edge.held.Len() > 0 {
			return edge
		}
	}
	return nil
}
