package bus

import "github.com/sedabus/seda/reason"

// A subscriber that is stuck drops every copy, on the goroutine that makes those of the others. So where
// nobody waits for the Result of a publish, such a copy is a bit in its group, and ends with all of its chunk.

// countLagLocked is endLocked for n copies that did not fit. One call of told is due for all.
func (s *Stage) countLagLocked(n int) {
	s.bus.untold.Add(1)
	s.mu.count.end[1].drop(reason.Lag, n)
}

// dropForLag tells of these. They were for s, the subscriber with that index. The group may have ended when it returns.
func (g *group) dropForLag(s *Stage, sub int, lost []Envelope) {
	var quiet members
	plain := g.plain
	for i := range lost {
		e := &lost[i]
		e.notDelivered()
		if plain.has(int(e.member)) {
			s.bus.drops.add(s, e, reason.Lag, nil)
			quiet = quiet.with(memberOf(e))
		} else {
			s.bus.untold.Add(1)
			s.tellDropped(e, reason.Lag, nil)
		}
	}
	if quiet != (members{}) {
		g.done[sub].lagged.add(quiet)
		g.lagged.add(quiet)
		g.end(s, quiet)
	}
	s.bus.told()
}

// withLag adds such copies of envelope i to those that have failed otherwise.
func (g *group) withLag(failed []Result, i int) []Result {
	for k, sub := range g.subs {
		if g.done[k].lagged.load().has(i) {
			failed = append(failed, Result{End: Dropped, Reason: reason.Lag, Stage: sub.to.name})
		}
	}
	return failed
}
