package bus

import "math/rand/v2"

// Thieves come from idle shards only. For its share of the busy ones a stage with Spread needs work in its
// parts there, also when all comes from the one shard of a hot key.

// dealing returns the placement of its stage if what comes to s, a part, is to be dealt out, else nil. Not where parts
// share their handlers, wherever the work is; nor where these take less than it costs to bring work to another processor.
func (s *Stage) dealing() *placement {
	if s.whole == nil {
		return nil
	}
	if p := s.whole.place.Load(); p.spread && p.steals && (s.keeps.Load() < keepsChunks || s.slow.Load()) && s.bus.allLoopsGetOn() {
		return p
	}
	return nil
}

// allLoopsGetOn says that work in one more part brings one more handler. Under MaxHandlers it may not; and a stalled
// shard would keep what it is dealt, since the others, which have work of their own then, do not steal.
func (b *Bus) allLoopsGetOn() bool { return !b.stalling.Load() && !b.permits.limited.Load() }

// dealing is that of the subscriber. A quick one that would drop keeps up by having its turns
// before the topic's, see subscribersTagLocked, and that works on the topic's own shard only.
func (sub *subscription) dealing() *placement {
	if sub.lag != LagWait && !sub.to.slow.Load() {
		return nil
	}
	return sub.to.dealing()
}

// dealLooks is how many homes are compared at most: each look fetches lines from another processor.
const dealLooks = 8

// emptier returns the sibling of s with the shortest line below limit, and else s. One with parked hops
// gets no more: nobody has asked the egress cap of the edge to it.
func (p *placement) emptier(s *Stage, limit int) *Stage {
	to, first := s, rand.IntN(p.homes)
	for i := 0; i < min(p.homes, dealLooks) && limit > 0; i++ {
		if o := p.at(first + i); o != s && !o.crowded() {
			if line := o.line(); line < limit {
				to, limit = o, line
			}
		}
	}
	return to
}

// line is how many a hop or a copy finds before it at the part. It needs no lock.
func (s *Stage) line() int { return s.taken() + int(s.arriving.Load()) }

// farBelow is the limit of emptier with which work stays on its shard while the parts are about even.
func farBelow(line int) int { return (line + 1) / 2 }

// diverts says whether hops of s that are meant for to may go to one of its siblings.
func (s *Stage) diverts(to *Stage) bool { return s.funnels.Load() && to.dealing() != nil }

// divert returns the part for n hops of s that have waited for room in to, and takes their places along.
// One edge has kept the order of their starts; once they are handled, any part will do.
func (s *Stage) divert(to *Stage, n int, resv *reservations) *Stage {
	if !s.diverts(to) {
		return to
	}
	other := to.whole.place.Load().emptier(to, farBelow(to.line()-resv.of(to)))
	if other != to {
		resv.add(other, resv.bring(other, n))
	}
	return other
}

// dealCopies is arriveCopies for a subscriber that deals by p, of which s is the part on the topic's shard.
func (s *Stage) dealCopies(p *placement, g *group, sub int, c *chunk) *chunk {
	if !p.dealsSingly() {
		return p.emptier(s, farBelow(s.line())).arriveCopies(g, sub, c)
	}
	some := s.bus.chunks.Get()
	for i, share := 0, max(1, c.N/p.homes); i < c.N; i += share {
		some.Append(c, i, min(i+share, c.N))
		some = p.emptier(s, s.line()).arriveCopies(g, sub, some)
		some.Reset()
	}
	s.bus.chunks.Put(some)
	return c
}
