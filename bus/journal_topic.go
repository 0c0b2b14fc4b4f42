package bus

// A publish to a topic is recorded as ended by who ends its last copy. Publishes that came one by one are a group each,
// and with a call of the journal for each group the time of that call would bound the rate of the topic.

// keep is groupRun.end with a journal, for one of several runs: their publishes are recorded in one call.
func (r *groupRun) keep(more bool) {
	g := r.g
	if g.needsTurn() || r.s.mustNotAwaitJournal() {
		r.finishKept() // they must not be overtaken
		g.endInTurn(r.s, r.bits, more || r.s.mustNotAwaitJournal())
	} else if mine := g.mark(r.s, r.bits); mine != (members{}) {
		g.refs.Add(1)
		r.ended = append(r.ended, ending{g: g, mask: mine})
	}
	g.release(r.bits.count())
}

// finishKept records and ends those publishes, and then likewise the ones of which they are copies.
func (r *groupRun) finishKept() {
	if r.ended == nil {
		return
	}
	recordEndings(r.ended)
	var above groupRun
	for _, next := range r.ended {
		next.g.finish(next.mask, true, &above)
		next.g.release(1)
	}
	r.ended = nil
	above.flush(nil)
}

// mustNotAwaitJournal says that s is a topic which ends its publishes in turn. If it waited for
// the record of each at the topic before it, none would ever gather there.
func (s *Stage) mustNotAwaitJournal() bool {
	return s.bus.cfg.Journal != nil && s.mu.topic != nil && s.endsInTurn()
}

// recordEndingsLocked tells the journal of all that wait for their turn. It releases s.mu meanwhile.
func (s *Stage) recordEndingsLocked() {
	all := s.mu.topic.endings // others only append
	s.mu.Unlock()
	recordEndings(all)
	s.mu.Lock()
	for i := range all {
		s.mu.topic.endings[i].recorded = true
	}
}

// recordEndings tells the journal of those whose copies have all completed. A panic there is told for the topic of the first.
func recordEndings(all []ending) {
	s := all[0].g.stage
	j := s.bus.newJournalCall(s.name, nil)
	for _, next := range all {
		for g, mask := next.g, next.mask; mask != (members{}); {
			var i int
			if i, mask = mask.cut(); g.failures(i) == nil {
				j.addAck(g.stage, &g.c.Items[g.c.Rd+i])
			}
		}
	}
	j.record()
}

// settlePublishes settles those in c, whose copies have all completed.
func (s *Stage) settlePublishes(c *chunk, recorded bool, t *tally) {
	if !recorded {
		s.settleChunk(nil, c, 0, c.N, &reservations{}, t)
		return
	}
	s.telling(1) // a hook may be called for one when others have left
	defer s.telling(-1)
	s.settleRecorded(nil, c, 0, c.N, &reservations{}, t)
}
