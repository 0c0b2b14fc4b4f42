package bus

import (
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sedabus/seda/internal/queue"
)

// spreadLot is how many publishes without a key to stages of fast handlers do.
const spreadLot = 1024

// spread spreads work without a key over the shards. Who publishes on the same
// processor publishes a run of envelopes to the same shard, as long as the
// collector lets it.
type spread struct {
	next turns
	pool sync.Pool
}

// spreadState is what is left of the run of a processor, or a Producer, to one shard.
type spreadState struct {
	to, left int
	took     int64    // what it has left in that part's feed
	_        [40]byte // the next one is another processor's
}

// spreadHold is for how long after the beginning of a run others keep away from its part.
const spreadHold = int64(time.Millisecond)

// spreadOut is the part of something that may go to any.
func (p *placement) spreadOut(over *spread) *Stage {
	if p.homes == 1 {
		return p.parts[p.first]
	}
	if p.dealsSingly() {
		return p.inTurn(p.parts[0].whole.turns.publish.take()) // each handler is to have some
	}
	r, _ := over.pool.Get().(*spreadState)
	to := r.next(p)
	over.pool.Put(r)
	return to
}

// next is the part of one more envelope.
func (r *spreadState) next(p *placement) *Stage {
	to := p.at(r.to)
	if r.left--; r.left < 0 || to.endsRuns() {
		r.moveOn(p)
		to = p.at(r.to)
	}
	return to
}

// endsRuns says that a run is not to go on at s, a part.
func (s *Stage) endsRuns() bool { return s.slow.Load() || (s.hopRoom() <= 0 && s.hasEnough()) }

// evade takes a run that has begun where it cannot go on to the next idle part, if there is one, although
// another's run may be there: who waits for room at a part that is held up does so until the watchdog comes.
func (r *spreadState) evade(p *placement) *Stage {
	was := p.at(r.to)
	for i := 1; i < p.homes; i++ {
		if to := p.at(r.to + i); to.idle.Load() && !to.endsRuns() {
			was.feed.CompareAndSwap(r.took, 0)
			r.to += i
			return to
		}
	}
	return was
}

// hasEnough says that a run is to leave a part without room, since others may have nothing to do meanwhile. One that has
// lent most of its places has too little itself, and gets them back only if work comes there.
func (s *Stage) hasEnough() bool {
	return -2*s.lent.Load() <= int64(s.info.Load().Capacity) && !s.siblingsFull()
}

// flooded says that a part has far more than its share, and than what it borrows for whole claims.
func (s *Stage) flooded() bool { return s.taken() > max(s.info.Load().Capacity*3/2, 2*queue.Len) }

// dealsSingly says that handlers take too long for runs.
func (p *placement) dealsSingly() bool {
	first := p.parts[p.first]
	return first.slow.Load() || first.dealtSingly.Load()
}

// dealsHops says that the hops of s, a part, to a stage with Spread go to all its parts in turn: they may all come from the
// shard of a hot key. Not if s has Spread as well, both are on all shards, and the handlers of both are brief:
// to take a chunk apart costs several times what such handlers do.
func (s *Stage) dealsHops(there *placement) bool {
	switch {
	case s.funnels.Load():
		return false
	case s.keeps.Load() < keepsHops:
		return true
	}
	here, near := s.whole.place.Load(), there.at(s.home.index)
	return here.homes < here.n || there.homes < there.n || near.keeps.Load() < keepsHops || near.slow.Load()
}

// noteBriefLocked notes, in a stage with Spread, whether its handlers are brief. Not by the pace: that includes what the
// small claims of dealt hops cost, and would keep them dealt.
func (s *Stage) noteBriefLocked() {
	keeps := keepsHops
	switch {
	case s.mu.per >= briefHandler || s.dealtSingly.Load():
		keeps = keepsNothing
	case s.mu.quick():
		keeps = keepsChunks
	}
	storeChanged(&s.keeps, keeps) // publishers read its line
}

// The briefer the handlers of a part, the more stays on its shard.
const (
	keepsNothing = iota
	keepsHops    // between two stages with Spread, see dealsHops
	keepsChunks  // and batches, copies and hops that have waited for room, see dealing
)

// count takes n more off the processor's run.
func (s *spread) count(n int) {
	r, _ := s.pool.Get().(*spreadState)
	r.left -= n
	s.pool.Put(r)
}

// inTurn is the part whose turn it is, or another one if that has less. Turns alone let the lengths
// of the queues wander apart as long as all handlers are busy; a second choice keeps them together
// (Mitzenmacher, "The Power of Two Choices in Randomized Load Balancing", 2001).
func (p *placement) inTurn(turn int) *Stage {
	homes := uint32(p.homes) // narrow divisions are quicker
	round, i := uint32(turn)/homes, uint32(p.outOfStep(turn))%homes
	j := i + 1 + round%(homes-1)
	if j >= homes {
		j -= homes
	}
	to := p.at(int(i))
	if other := p.at(int(j)); other.ahead() < to.ahead() {
		return other
	}
	return to
}

// outOfStep lets each round of turns begin at another home if the stage has classes. Else a class
// that is every fourth envelope would have one of four shards to itself, and pass nothing.
func (p *placement) outOfStep(turn int) int {
	if !p.ranked {
		return turn
	}
	return turn + offBeat(uint32(turn)/uint32(p.homes), p.homes)
}

// offBeat is one of n for each round, evenly and in no short period: by multiples of the golden ratio.
func offBeat(round uint32, n int) int { return int(uint64(round*0x9e3779b9) * uint64(n) >> 32) }

// ahead is how many a publish finds before it at the part. Without those that wait for room, the
// full part with the fewest places would look best however many these are.
func (s *Stage) ahead() int { return s.taken() + int(s.lining.Load()) }

// moveOn begins the next run: at the next part that is not flooded and that no other processor is publishing to,
// since two take longer at one lock than one alone. That may be the same part again.
func (r *spreadState) moveOn(p *placement) {
	was := p.at(r.to)
	now := was.bus.clock.Now()
	was.feed.CompareAndSwap(r.took, 0)
	r.left, r.took = spreadLot-1, now+spreadHold
	for range p.homes {
		r.to = (r.to + 1) % p.n
		to := p.at(r.to)
		if until := to.feed.Load(); until <= now && !to.flooded() && to.feed.CompareAndSwap(until, r.took) {
			return
		}
	}
	r.to = (r.to + 1) % p.n
}

// turns hands the shards out one after the other. Each use has its own: two that alternated
// on one would get every other shard each.
type turns struct{ n atomic.Uint32 }

// take returns the next one, for placement.at.
func (t *turns) take() int { return int(t.n.Add(1) & math.MaxInt32) }

// skip leaves n out, or with -1 gives one back.
func (t *turns) skip(n int) { t.n.Add(uint32(n)) }
