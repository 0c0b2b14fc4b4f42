package bus

import "github.com/sedabus/seda/internal/invariant"

// checkLocked verifies, in the assertion build, what must hold whenever the
// stage's lock is released. Work that is on its way between two books, such as
// a hop that is just parking, is in neither, so the account is an inequality
// here; Stats.Check makes it exact when nothing is moving.
//
// The checks here do without invariant.Check: under the race detector its
// arguments cost more than the conditions.
func (s *Stage) checkLocked() {
	m := &s.mu
	s.checkCountsLocked()
	s.checkCrowdedLocked()
	if s.tight.Load() && !s.holdsNothingLocked() {
		invariant.Violated("stage %q: a part has places to give back, and its siblings do not ask for them", s.name)
	}
	if m.keyed != nil {
		m.keyed.check(s.name)
	}
	if m.locks != nil {
		m.locks.check(s.name)
	}
	if m.desk != nil {
		m.desk.check()
		s.checkFeltLocked()
	}
	if s.whole == nil && s.free.Load() > int64(s.capacityNow()) && s.parts() == nil {
		invariant.Violated("stage %q: %d places free of %d: one was given back twice", s.name, s.free.Load(), s.capacityNow())
	}
}

// checkCrowdedLocked verifies that others can tell that hops are parked. The first ones are enough: there may be thousands.
func (s *Stage) checkCrowdedLocked() {
	if s.crowded() {
		return
	}
	left := 16
	for a := range s.mu.arrivals.All {
		if a.isHop() {
			invariant.Violated("stage %q: a hop is parked, and the stage does not count as crowded", s.name)
		}
		if left--; left == 0 {
			return
		}
	}
}

// checkCountsLocked verifies the gauges and the account.
func (s *Stage) checkCountsLocked() {
	m := &s.mu
	c := &m.count
	depth := s.depthLocked() - m.claimed + s.unstartedLocked()
	if m.active < 0 || m.executed < 0 || m.claimed < 0 || m.laned < 0 || m.delayed < 0 || m.postponed < 0 || m.journaled < 0 {
		invariant.Violated("stage %q: a gauge below zero: active %d, executed %d, claimed %d, laned %d, delayed %d, postponed %d, journaled %d",
			s.name, m.active, m.executed, m.claimed, m.laned, m.delayed, m.postponed, m.journaled)
	}
	left := c.left()
	if here := int64(c.entered-left) + c.moved; here < 0 || here < int64(depth) {
		invariant.Violated("stage %q: entered %d, left %d, depth %d: something is counted twice", s.name, c.entered, left, depth)
	}
	if !m.moved && c.end[1].total() > c.copies {
		invariant.Violated("stage %q: more copies ended than were made", s.name)
	}
}

// checkFeltLocked verifies that the clogs know of all that waits at the edges, and of no more.
func (s *Stage) checkFeltLocked() {
	if s.parts() == nil && int(s.waysOfAll().window.Load()) < s.mu.desk.shared {
		invariant.Violated("stage %q: its edges share less than the window of one part", s.name)
	}
	for _, e := range s.mu.edges {
		if e.felt != e.backlogLocked() && !s.mu.closed {
			invariant.Violated("stage %q: %d wait for room in %q, but publishes are held back for %d", s.name, e.backlogLocked(), e.to.name, e.felt)
		}
	}
}

// checkOwnerLocked verifies that a part starts no key that belongs to another one.
func (s *Stage) checkOwnerLocked(c *chunk) {
	if s.whole == nil {
		return
	}
	place := s.whole.place.Load()
	for i := c.Rd; i < c.N; i++ {
		if key := c.Items[i].Key; place.keyed(key) && place.ofKey(key) != s {
			invariant.Violated("stage %q: key %q of shard %d is started on shard %d", s.name, key, place.ofKey(key).home.index, s.home.index)
		}
	}
}

// unstartedLocked is how many envelopes executors have claimed and not started.
func (s *Stage) unstartedLocked() (n int) {
	for _, ex := range s.mu.execs {
		if ex.working && !ex.single && s.mu.topic == nil { // a topic begins all at once
			w := ex.claim.Load()
			n += claimLim(w) - claimCur(w)
		}
	}
	return n
}

// check verifies that the followers of few keys are all listed, the oldest first.
func (k *keyLocks) check(stage string) {
	if k.all != nil && (len(k.byKey) > 0 || !k.all.working) {
		invariant.Violated("stage %q: all keys are locked beside %d single ones, or without a claim", stage, len(k.byKey))
	}
	if len(k.byKey) > checkedKeys {
		return
	}
	for class, sides := range k.sides {
		n := 0
		for i, side := range sides {
			n += side.Len()
			if side.Len() <= 0 || sides.Less(i, 0) {
				invariant.Violated("stage %q: list %d of followers is empty, or older than the first", stage, i)
			}
		}
		if n != k.behind[class] {
			invariant.Violated("stage %q: %d followers are listed of %d", stage, n, k.behind[class])
		}
	}
}

// check verifies the counts of a small ordered queue.
func (k *keyed) check(stage string) {
	n, aside := 0, 0
	for i := range k.slots {
		slot := &k.slots[i]
		n += slot.q.Len()
		switch keys := len(slot.held); {
		case keys == 0:
			continue
		case keys > checkedKeys:
			return
		}
		for _, side := range slot.held {
			n += side.Len()
			if (side.at > 0) != (side.Len() > 0) {
				invariant.Violated("stage %q: a side list of %d has place %d", stage, side.Len(), side.at)
			}
			if side.delayed {
				aside += side.Len()
			}
		}
	}
	if n != k.n || aside != k.aside {
		invariant.Violated("stage %q: %d queued and %d aside are counted as %d and %d", stage, n, aside, k.n, k.aside)
	}
}

// checkedKeys bounds what a check costs.
const checkedKeys = 16
