package bus

import (
	"cmp"
	"slices"
	"sync/atomic"

	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/internal/spin"
)

// permits is the bus-wide limit of executors at once. There is one way to one:
// acquire, or wait in line until release passes one on. A stage that has
// none running finds one reserved as long as the limit allows. The bus's go to the stage that has
// fewest, and among equals in the order of asking: by turns alone a stage whose calls take long would gather all.
// Those that have none share time, see permits_turn.go.
type permits struct {
	kind    permitKind
	turns   uint8        // see favourFullestLocked; guarded by mu
	loop    *runLoop     // that it stands for; nil is none
	waits   atomic.Int32 // length of the queue, for a cheap look
	over    atomic.Bool  // more run than a lowered limit allows
	limited atomic.Bool  // there is a limit
	mu      struct {
		spin.Mutex
		limit   int // 0 is none
		running int
		idle    int // stages with a handler and none running
		calling int // of running: their handlers have waited in a Call for a HopTimeout
		queue   []*Stage
		thief   permitBook // of whichever part of another shard has it
	}
}

// permitBook is what permits know of a stage; guarded by permits.mu.
type permitBook struct {
	held    int
	loans   int32 // of its loop, see shard_lend.go
	queued  bool  // in line for one
	counted bool  // keeps a reserved share
	leaving bool  // and gives it up when its work is done, see permits_departed.go
	watched bool  // a timer will look at that
}

func (p *permits) book(s *Stage) *permitBook { return &s.permits[p.kind] }

// share is where it is counted what s holds: with the bus's permits the parts of
// a stage in sharded mode are one.
func (p *permits) share(s *Stage) *permitBook {
	if p.foreign(s) {
		return &p.mu.thief
	}
	if p.kind == ofBus && s.whole != nil {
		s = s.whole
	}
	return &s.permits[p.kind]
}

// foreign says whether it is the permit of another shard than that of s.
func (p *permits) foreign(s *Stage) bool { return p.loop != nil && p.loop != s.home }

// adopt counts a permit that s uses already.
func (p *permits) adopt(s *Stage) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.takeLocked(s)
	p.checkOverLocked()
}

// permitKind says what a permit is for.
type permitKind uint8

const (
	ofBus   permitKind = iota // to run at all: MaxHandlers
	ofShard                   // to run in the shard's loop
	ofWhole                   // to run for a stage: its Concurrency, over the shards
	permitKinds
)

// permitSet is what an executor holds; nil is none.
type permitSet struct {
	shard, whole, bus *permits
	loan              bool // in place of shard, see shard_lend.go
}

func (p *permitSet) put(one *permits) {
	switch {
	case one == nil:
	case one.kind == ofBus:
		p.bus = one
	case one.kind == ofShard:
		p.shard = one
	default:
		p.whole = one
	}
}

// try adds one for s if these are limited, and reports false if none is free.
func (p *permitSet) try(s *Stage, of *permits) bool {
	if !of.limited.Load() {
		return true
	}
	ok := of.try(s)
	if ok {
		p.put(of)
	}
	return ok
}

// loops says whether the executor runs in the shard's loop.
func (p *permitSet) loops() bool { return p.shard != nil }

// wanted says whether another stage than s is to have one of them, or with turn another part of
// this one.
func (p *permitSet) wanted(s *Stage, turn bool) bool {
	return (p.shard != nil && p.shard.wanted()) || (p.whole != nil && (p.whole.over.Load() || (turn && p.whole.wanted()))) ||
		(p.bus != nil && p.bus.wanted() && p.bus.owedBy(s))
}

// wholeTurns is how many permits of its stage a part with many gives up in the time
// that a handler takes, if other parts wait for them: to pass a permit on costs as much as
// the rest of a claim.
const wholeTurns = 8

// grant is a permit that was passed on to a stage that waited for it.
type grant struct {
	s *Stage
	p *permits
}

// releaseSet gives s's permits back and appends who gets them.
func (s *Stage) releaseSet(set permitSet, grants []grant) []grant {
	if set.loan {
		s.home.permits.endLoan(s)
	}
	for _, p := range [...]*permits{set.bus, set.whole, set.shard} {
		if p != nil {
			if to := p.release(s); to != nil {
				grants = append(grants, grant{to, p})
			}
		}
	}
	return grants
}

// settleGrants lets those who got permits use them. With inline it may return an
// executor that the caller has to run: then, or another one.
func settleGrants(grants []grant, then *executor, inline bool) *executor {
	for len(grants) > 0 {
		last := len(grants) - 1
		g := grants[last]
		grants = grants[:last]
		g.s.mu.Lock()
		switch ex, set, used := g.s.startGrantedLocked(g.p); {
		case !used: // here, or grants would escape to the heap
			grants = g.s.releaseSet(set, g.s.takeGrantsLocked(grants))
			g.s.mu.Unlock()
		case ex == nil:
		case inline && then == nil:
			then = ex
		default:
			ex.launch()
		}
	}
	return then
}

// acquire takes a permit for s, or lines it up for one.
func (p *permits) acquire(s *Stage) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.acquireLocked(s)
}

func (p *permits) acquireLocked(s *Stage) bool {
	if p.freeLocked(s) {
		p.takeLocked(s)
		return true
	}
	if k := p.book(s); !k.queued {
		k.queued = true
		at := len(p.mu.queue)
		for s.whole != nil && at > 0 && p.passes(s, p.mu.queue[at-1]) {
			at--
		}
		p.mu.queue = slices.Insert(p.mu.queue, at, s)
		p.waits.Store(int32(len(p.mu.queue)))
	}
	return false
}

// passes says whether the part s lines up before o. For the bus's permits it does not before a sibling, whose
// ticket may be newer only for stepBackLocked, time after time.
func (p *permits) passes(s, o *Stage) bool {
	return byTicket(s, o) < 0 && (p.kind != ofBus || s.whole != o.whole)
}

// try is acquire that does not line s up.
func (p *permits) try(s *Stage) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	ok := p.freeLocked(s)
	if ok {
		p.takeLocked(s)
	}
	return ok
}

// freeLocked says whether s may have one more: the first if any is left, a
// further one only if the stages without one keep theirs.
func (p *permits) freeLocked(s *Stage) bool {
	if p.mu.limit == 0 {
		return true
	}
	if p.share(s).held == 0 || faults.On(faults.NoShare) {
		return p.mu.running < p.mu.limit
	}
	return p.mu.running+p.mu.idle < p.mu.limit
}

func (p *permits) takeLocked(s *Stage) {
	k := p.share(s)
	if k.held == 0 && k.counted {
		p.mu.idle--
	}
	if p.kind == ofBus && p.mu.limit > 0 {
		s.permitTime().catchUp(s.bus.turns.now)
	}
	k.held++
	p.mu.running++
	if p.loop != nil {
		p.loop.holder = s
	}
	if p.kind == ofBus && s.whole != nil && len(p.mu.queue) > 1 {
		p.stepBackLocked(s.whole)
	}
}

// stepBackLocked moves the parts of a stage that has just got a permit behind the
// other stages: it takes turns with them as if it were one.
func (p *permits) stepBackLocked(whole *Stage) {
	for _, s := range p.mu.queue {
		if s.whole == whole {
			s.ticket.Store(whole.bus.tickets.Add(1))
		}
	}
	slices.SortStableFunc(p.mu.queue, byTicket)
}

// byTicket is the order of those who wait in sharded mode. They keep their place
// when they have to wait for something else first.
func byTicket(a, b *Stage) int { return cmp.Compare(a.ticket.Load(), b.ticket.Load()) }

// release gives a permit of s back and returns the stage that gets it, or nil.
func (p *permits) release(s *Stage) *Stage {
	p.mu.Lock()
	defer p.mu.Unlock()
	k := p.share(s)
	k.held--
	p.mu.running--
	if k.held == 0 && k.counted {
		p.mu.idle++
	}
	p.checkOverLocked()
	to := p.grantLocked()
	if to == nil && p.kind == ofBus && p.mu.limit > 0 {
		s.bus.turns.now = s.bus.turns.latest // nobody lacks a first permit, so nobody owes anything
	}
	if to == nil && p.loop != nil {
		p.loop.fair.now = p.loop.fair.latest // all have had what they wanted, so nobody owes anything
		if to = s.bus.backlogs.takeFor(p.loop); to != nil {
			p.takeLocked(to)
		}
	}
	return to
}

// grantLocked passes a free permit to the next in line that may have one.
func (p *permits) grantLocked() *Stage {
	i := p.nextLocked()
	if i < 0 || faults.On(faults.PermitLost) {
		return nil
	}
	if p.kind == ofWhole {
		i = p.favourFullestLocked(i)
	}
	s := p.dequeueLocked(i)
	p.takeLocked(s)
	return s
}

// dequeueLocked takes the i-th out of the line.
func (p *permits) dequeueLocked(i int) *Stage {
	s := p.mu.queue[i]
	p.mu.queue = slices.Delete(p.mu.queue, i, i+1)
	p.waits.Store(int32(len(p.mu.queue)))
	p.book(s).queued = false
	return s
}

// nextLocked is the place of the next in line that may have a permit, or -1.
func (p *permits) nextLocked() int {
	if p.loop != nil && p.mu.running == 0 && len(p.mu.queue) > 0 {
		return p.loop.fair.next(p.mu.queue)
	}
	next, fewest, soonest := -1, 0, int64(0)
	for i, s := range p.mu.queue {
		if !p.freeLocked(s) {
			continue
		}
		if p.kind != ofBus {
			return i
		}
		held, due := p.share(s).held, s.permitDue()
		if held == 0 && due == 0 {
			return i
		}
		if next < 0 || held < fewest || (held == 0 && due < soonest) {
			next, fewest, soonest = i, held, due
		}
	}
	return next
}

// owedBy says whether s, which has more to do, is to give one back: too many are out, the reserved
// ones included, or a stage that has fewer waits, or another part of s. Its only one it keeps for its turn.
func (p *permits) owedBy(s *Stage) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	own := p.share(s)
	if own.held == 1 && !p.over.Load() {
		return !p.turnGoesOnLocked(s)
	}
	return p.mu.running+p.mu.idle > p.mu.limit || slices.ContainsFunc(p.mu.queue, func(o *Stage) bool {
		k := p.share(o)
		return k.held < own.held || (k == own && o != s)
	})
}

// wanted says whether a stage waits for a permit, or too many are out.
func (p *permits) wanted() bool { return p.waits.Load() > 0 || p.over.Load() }

// awaited says whether s is in line for a permit.
func (p *permits) awaited(s *Stage) bool {
	if p.waits.Load() == 0 {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.book(s).queued
}

// rivals is how many parts of the stage of s, or whether that itself, is in line for the bus's permits, and how many it holds.
func (p *permits) rivals(s *Stage) (parts, held int) {
	if p.waits.Load() == 0 {
		return 0, 0
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	own := p.share(s)
	for _, o := range p.mu.queue {
		if p.share(o) == own {
			parts++
		}
	}
	return parts, own.held
}

// line returns the stages that wait for a permit.
func (p *permits) line() []*Stage {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.mu.queue)
}

// noteCalls counts Calls of the handler of ex, which may make several at once.
func (p *permits) noteCalls(ex *executor, n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.calling += min(1, ex.calls+n) - min(1, ex.calls)
	ex.calls += n
}

// allCall says whether work waits for a permit while all are held by handlers that wait in a Call.
func (p *permits) allCall() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.mu.queue) > 0 && p.mu.calling >= max(p.mu.running, p.mu.limit)
}

func (p *permits) checkOverLocked() {
	if over := p.mu.limit > 0 && p.mu.running > p.mu.limit; over != p.over.Load() {
		p.over.Store(over)
	}
}

// setLimit changes the limit and returns the stages that get permits by it.
func (p *permits) setLimit(n int) []*Stage {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.setLimitLocked(n)
}

func (p *permits) setLimitLocked(n int) (grants []*Stage) {
	p.mu.limit = n
	p.limited.Store(n > 0)
	p.checkOverLocked()
	for {
		s := p.grantLocked()
		if s == nil {
			return grants
		}
		grants = append(grants, s)
	}
}

// count enters s among the stages that keep a reserved share, or takes it out
// and returns the stage that gets a permit by that, or nil.
func (p *permits) count(s *Stage, on bool) (grant *Stage) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.countLocked(s, on)
}

func (p *permits) countLocked(s *Stage, on bool) (grant *Stage) {
	k := p.share(s)
	if k.leaving = false; k.counted == on {
		return nil
	}
	k.counted = on
	switch {
	case k.held > 0:
	case on:
		p.mu.idle++
		s.permitTime().tag = s.bus.turns.latest // or ever new stages would keep the others out
	default:
		p.mu.idle--
		return p.grantLocked()
	}
	return nil
}

// unused says that no permit is out, not even on its way to the next who gets it.
func (p *permits) unused() bool { return p.out() == 0 }

// out is how many are.
func (p *permits) out() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.running
}
