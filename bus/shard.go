package bus

import (
	"slices"

	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/internal/layout"
	"github.com/sedabus/seda/internal/yield"
)

// In sharded mode a stage is the whole of its parts, one a shard. A part is a
// stage by itself, with its own queue, lock and executors. What the parts of one
// shard run, they run one after the other, on one goroutine at a time: the
// shard's only permit passes between them. For the exception see shard_lend.go.

// runLoop is one shard: what its permit stands for.
type runLoop struct {
	index   int
	thread  *thread // nil is any goroutine
	permits permits
	holder  *Stage // see permits.heldBy; guarded by permits.mu
	watch   loopWatch
	fair    fairClock
	yields  yield.Pacer // of those who have the loop
	_       [64]byte    // the next one is another processor's
}

// initShards makes the shards of a bus in sharded mode.
func (b *Bus) initShards() {
	if b.cfg.Shards == 0 {
		return
	}
	b.auto.Store(b.cfg.autoShards)
	b.growLoops(b.cfg.Shards)
	b.tenants.of = map[*layout.Layout][]int{}
	b.layout.Store(layout.NewLayout(b.cfg.Shards))
	b.shards.Store(int32(b.cfg.Shards))
	b.spread.pool.New = func() any { return &spreadState{to: b.spread.next.take()} }
}

// growLoops makes sure that there are loops for n shards. Those of shards that are
// given up stay: handlers may still be in them.
func (b *Bus) growLoops(n int) {
	var loops []*runLoop
	if old := b.loops.Load(); old != nil {
		loops = slices.Clone(*old)
	}
	for i := len(loops); i < n; i++ {
		sh := &runLoop{index: i, thread: b.newThread(i)}
		sh.permits.mu.limit, sh.permits.kind, sh.permits.loop = 1, ofShard, sh
		loops = append(loops, sh)
	}
	b.loops.Store(&loops)
}

// split makes the parts of a new stage.
func (b *Bus) split(s *Stage, c StageConfig) error {
	l := b.layout.Load()
	if l == nil {
		return nil
	}
	s.limits.kind, s.sizer, s.arbiter = ofWhole, newSizer(&c.Credit), &arbiter{}
	s.ways.window.Store(0) // it is that of the parts
	place := s.placeFor(&c, l)
	for i := range l.Shards() {
		part, err := b.newPart(s, place, &c, i)
		if err != nil {
			return err
		}
		place.parts = append(place.parts, part)
	}
	s.setPlace(place)
	for _, part := range place.parts {
		if part.mu.desk != nil { // now it knows with whom it shares the window; nobody else knows it yet
			part.setWindowLocked()
		}
	}
	s.limitParts(&c)
	s.setGateLocked(gateSharded, true)
	return nil
}

// newPart makes the i-th part of s.
func (b *Bus) newPart(s *Stage, place *placement, c *StageConfig, i int) (*Stage, error) {
	part, err := b.newStage(s.name, place.config(c, i), s.index)
	if err != nil {
		return nil, err
	}
	part.home, part.whole, part.blocking = (*b.loops.Load())[i], s, c.Blocking
	s.ways.window.Add(part.ways.window.Swap(0)) // it had a window before it was a part
	if d := part.mu.desk; d != nil {
		d.edgesMade-- // and has looked for a ring of its own, not for that of s
	}
	part.shareShedder(s)
	part.mu.stint = firstStint(i)
	part.mu.again /= float64(place.homes)
	if part.ordered {
		part.quota.Store(1) // as good as its share, until its work tells
	} else {
		part.mu.keyed, part.mu.locks = keyedFor(&part.mu.cfg), keyLocksFor(&part.mu.cfg)
	}
	if c.Delivery == PubSub {
		part.mu.topic = newTopic(part)
		part.countLocked(true)
	}
	return part, nil
}

// config is what the i-th part of a stage is set to.
func (p *placement) config(c *StageConfig, i int) StageConfig {
	own := *c
	own.isPart = true
	rank := p.rank(i)
	own.Capacity = 0
	if rank < p.homes {
		own.Capacity = shareOf(c.Capacity, rank, p.homes)
	}
	own.Credit = creditOfPart(c.Credit, rank, p.homes)
	if c.Delivery != PubSub && !c.Pull && !c.Blocking && c.Concurrency <= p.homes {
		own.Concurrency = 1
	}
	if c.Delivery != PubSub {
		own.egressShare = shareOf(c.egressCap(), 0, p.homes)
	}
	return own
}

// shardDefaults fills in what means something else with n shards: a stage
// whose Concurrency is not set has one handler a shard.
func shardDefaults(c *StageConfig, n int) {
	if n == 0 || c.Concurrency != 0 {
		return
	}
	c.anyShard, c.Concurrency = true, c.unsetConcurrency(n)
}

// ConcurrencyFollows says whether Concurrency follows the number of shards, as it does while it
// is unset.
func (c *StageConfig) ConcurrencyFollows() bool { return c.anyShard }

// FixConcurrency stops Concurrency from following the number of shards, as setting a
// different number does. Call it inside [Stage.Tune].
func (c *StageConfig) FixConcurrency() { c.anyShard = false }

// unsetConcurrency is what a Concurrency that is not set comes to with n shards.
func (c *StageConfig) unsetConcurrency(n int) int {
	if c.Delivery == PubSub || c.Order == InOrder {
		return defaultConcurrency
	}
	return n
}

// workers are the stages that do s's work: its parts, or itself.
func (s *Stage) workers() []*Stage {
	if s.parts() != nil {
		return s.parts()
	}
	return []*Stage{s}
}

// nextFor is the next stage of e, which is s's: in sharded mode a part of it.
func (s *Stage) nextFor(e *Envelope) *Stage {
	return s.partAhead(e.Slip.resolve(s.bus), e)
}

// partAhead is the part of to, a next stage, that e goes to: the one on the same
// shard, unless e has a new key, or one of the two stages has fewer homes.
func (s *Stage) partAhead(to *Stage, e *Envelope) *Stage {
	if s.home == nil || to == nil {
		return to
	}
	return s.partIn(to.place.Load(), e)
}

// partIn is partAhead by that placement of the next stage.
func (s *Stage) partIn(there *placement, e *Envelope) *Stage {
	if faults.On(faults.ShardStays) {
		return there.at(s.home.index)
	}
	if e.rekeyed() {
		if !there.keyed(e.Meta.newKey) {
			return there.at(int(e.id / spreadRun % uint64(there.n)))
		}
		return there.at(there.keys.Of(e.Meta.hash))
	}
	if there.spread && s.dealsHops(there) {
		return there.at(there.outOfStep(int(e.id)))
	}
	here := s.whole.place.Load().ifFirst()
	if !there.keyed(e.Key) || (here.alignedWith(there) && (e.Key != "" || here.gathers(there))) {
		return there.at(s.home.index)
	}
	return there.ofKey(e.Key)
}

// partOfAll is partAhead for envelopes of ex's claim that keep their keys, and the placement that says so. It is nil
// if each has to be asked.
func (ex *executor) partOfAll(next *Stage, items []Envelope) (*Stage, *placement) {
	if ex.place == nil || next == nil {
		return next, nil
	}
	there := next.place.Load()
	switch {
	case ex.place.staysIn(there):
	case there.spread && !ex.stage.dealsHops(there):
	case there.spread || there.empty || keyless(items) < len(items):
		return nil, nil
	}
	return there.at(ex.stage.home.index), there
}

// spreadRun is how many envelopes that have lost their key go to the same shard in
// a row.
const spreadRun = 16

// partFor is the part that e is published to.
func (s *Stage) partFor(e *Envelope) *Stage {
	p := s.place.Load()
	if p.keyed(e.Key) {
		return p.ofKey(e.Key)
	}
	return p.spreadOut(&s.bus.spread)
}

// partOf is partFor for a stage that may have no parts, or be nil.
func (s *Stage) partOf(e *Envelope) *Stage {
	if s == nil || s.place.Load() == nil {
		return s
	}
	return s.partFor(e)
}

// sibling is the part of to for what comes from s's shard, or to itself.
func (s *Stage) sibling(to *Stage) *Stage {
	if to == nil || s.home == nil || to.place.Load() == nil {
		return to
	}
	return to.place.Load().at(s.home.index)
}

// leads says whether s speaks for its stage: it is no part, or the first one.
func (s *Stage) leads() bool { return s.home == nil || s.home.index == 0 }

// shareOf is the i-th of n parts of what there is.
func shareOf(whole, i, n int) int {
	share := whole / n
	if i < whole%n {
		share++
	}
	return share
}
