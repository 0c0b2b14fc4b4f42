package bus

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"

	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/internal/queue"
	"github.com/sedabus/seda/reason"
)

// group follows the copies of up to one chunk of published envelopes. Each
// subscriber has a bit for each envelope whose copy has ended
// there; who sets the last bit of an envelope ends the publish.
type group struct {
	par       parent // what the copies point to
	stage     *Stage
	c         *chunk // the published envelopes; nil if all are plain
	solo      *chunk // serves as c for a single one
	subs      []*subscription
	done      []doneMask
	plain     members       // publishes that need no more than to be counted when they complete
	ended     sharedMembers // publishes that somebody has taken on to end
	lagged    sharedMembers // plain ones of which a copy did not fit, see fanout_lag.go
	onward    bool          // some go on from the topic, or are copies of such
	travels   bool          // and any of several subscribers may be the last
	tells     bool          // the end of one may have to wait for the journal or a hook
	anyFailed atomic.Bool
	refs      atomic.Int32 // copies whose end has not been booked
	mu        struct {
		sync.Mutex
		failed map[uint8][]Result // copies that did not complete, by envelope
	}
}

type doneMask struct {
	bits   sharedMembers
	lagged sharedMembers
	_      [32]byte // each is written by its own subscriber's executors
}

var groupPool = sync.Pool{New: func() any { //nolint:gochecknoglobals // groups carry no state between uses
	g := &group{solo: queue.New[Envelope](1)}
	g.par.group = g
	return g
}}

// topicStopsLocked says whether s has to make no more copies, however much room its subscribers have.
// Then it will be told when it may.
func (s *Stage) topicStopsLocked() bool {
	t := s.mu.topic
	stops := t.overdrawn || len(s.mu.unrecorded) >= mostUnrecorded || cmp.Or(s.whole, s).mu.topic.waiting.Load() >= mostEndings
	if faults.On(faults.LaggardStopsAll) && t.lagging > 0 {
		stops = true
	}
	t.held = t.held || stops
	return stops
}

// topicRoomLocked is how many of n envelopes can be copied without parking one
// at a subscriber of fast handlers. 0 says that the topic will be told when
// there is room.
func (s *Stage) topicRoomLocked(n int) int {
	for _, sub := range *s.mu.topic.subs.Load() {
		to := sub.to
		if sub.lag != LagWait || !to.worthAwaiting() {
			continue
		}
		lot := to.lotFor(n)
		free := to.roomForCopies()
		if free < lot {
			e := s.edgeLocked(to)
			if e.outrunLocked() {
				continue
			}
			if e.wantRoom(lot) && to.worthAwaiting() && !s.borrowAhead(to, lot) {
				s.mu.topic.held = true
				to.watch()
				return 0
			}
			free = to.roomForCopies()
		}
		n = min(n, max(free, lot))
	}
	return n
}

// fanOut copies the claimed envelopes to all subscribers. It never waits.
func (ex *executor) fanOut() {
	s := ex.stage
	subs := *s.mu.topic.subs.Load()
	if len(subs) == 0 { // the last ones have left since the claim was made for them
		subs = *s.mu.topic.last.Load()
	}
	ex.dropExpired()
	c, n := ex.c, ex.c.Size()
	if n == 0 {
		ex.claim.Store(0)
		return
	}
	g, _ := groupPool.Get().(*group)
	g.stage, g.subs = s, subs
	if g.c = c; c == ex.solo { // that stays with the executor
		g.c = g.solo
		g.c.Append(c, c.Rd, c.N)
	}
	g.plain = s.plainOnes(g.c)
	g.onward = g.plain.count() < n && slices.ContainsFunc(c.Items[c.Rd:c.N], goesOnward)
	g.travels = g.onward && len(subs) > 1
	g.tells = s.bus.cfg.Journal != nil || (s.bus.tellsOfEnds() && g.plain.count() < n && slices.ContainsFunc(c.Items[c.Rd:c.N], goesBeyond))
	g.ended, g.lagged = sharedMembers{}, sharedMembers{}
	g.refs.Store(int32(n * len(subs)))
	if cap(g.done) < len(subs) {
		g.done = make([]doneMask, len(subs))
	}
	g.done = g.done[:len(subs)]
	clear(g.done)
	s.mu.Lock()
	s.mu.topic.out += n
	s.mu.maxInFlight = max(s.mu.maxInFlight, s.mu.topic.out)
	s.mu.count.delivered += uint64(n)
	ex.detachLocked()
	s.mu.Unlock()
	g.deal(&ex.ids)
}

// goesOnward says whether a publish hops when its copies have ended, or is the copy of one in such a group.
func goesOnward(e Envelope) bool {
	return e.Slip.route != nil || (e.flags&flagCopy != 0 && e.par.group.onward)
}

// goesBeyond says whether a publish may hop when its copies have ended, or be the copy of one that does.
func goesBeyond(e Envelope) bool { return e.Slip.route != nil || e.flags&flagCopy != 0 }

// deal gives each subscriber its copies. The group may have ended when it returns.
func (g *group) deal(ids *idBlock) {
	b, last := g.stage.bus, len(g.subs)-1
	model := g.c
	if model.Rd == 0 && model != g.solo && g.plain.count() == model.N {
		g.c = nil // nobody will ask for the published ones: they become copies themselves
	} else {
		model = b.chunks.Get()
		model.Append(g.c, g.c.Rd, g.c.N)
	}
	shares := g.makeCopies(model, b.clock.Touch())
	for i := range last + 1 {
		c := model
		if i < last {
			c = b.chunks.Get()
			c.Append(model, 0, model.N)
		}
		if shares {
			g.separate(c)
		}
		g.copyTo(i, c, ids)
	}
}

// plainOnes returns the envelopes of c that are only counted when they complete. Their
// lines are at hand now, and elsewhere when the copies have ended.
func (s *Stage) plainOnes(c *chunk) (plain members) {
	if s.bus.cfg.Journal != nil {
		return plain
	}
	items := c.Items[c.Rd:c.N]
	plain = span(0, len(items))
	for k := range items {
		if e := &items[k]; e.OnDone != nil || e.par != nil || e.Slip.route != nil {
			plain = plain.without(span(k, k+1))
		}
	}
	return plain
}

// detachLocked gives the claim's chunk away to the group.
func (ex *executor) detachLocked() {
	ex.claim.Store(0)
	if ex.c != ex.solo {
		ex.c = ex.stage.mu.pool.For(0) // an empty one takes its place
	}
}

// dropExpired takes envelopes whose deadline has passed out of the claim.
func (ex *executor) dropExpired() {
	s, c := ex.stage, ex.c
	now := s.bus.clock.Coarse()
	kept := c.Rd
	var expired []leftover
	for i := c.Rd; i < c.N; i++ {
		e := &c.Items[i]
		if e.deadline != 0 && s.bus.expired(e.deadline, now) {
			s.mu.Lock()
			s.endLocked(e, Dropped, reason.Expired)
			ex.unstarted++
			if !s.dropLaterLocked(e, reason.Expired) {
				expired = append(expired, leftover{at: s, env: *e})
			}
			s.mu.Unlock()
			continue
		}
		if kept != i {
			c.Items[kept] = *e
		}
		kept++
	}
	clear(c.Items[kept:c.N])
	c.N = kept
	if len(expired) > 0 {
		s.droppedAll(expired, reason.Expired)
	}
}

// copyTo enters the copies in c at subscriber i.
func (g *group) copyTo(i int, c *chunk, ids *idBlock) {
	b, to := g.stage.bus, g.subs[i].to
	id := ids.run(b, c.N)
	items := c.Items[:c.N]
	for k := range items {
		items[k].id = id + uint64(k)
	}
	c.Alike = true
	if p := g.subs[i].dealing(); p != nil {
		c = to.dealCopies(p, g, i, c)
	} else {
		c = to.arriveCopies(g, i, c)
	}
	b.chunks.Put(c)
}

// makeCopies turns the envelopes of c into copies that enter at now. It reports whether they
// hold something that each subscriber must have of its own.
func (g *group) makeCopies(c *chunk, now int64) (shares bool) {
	items := c.Items[:c.N]
	for k := range items {
		e := &items[k]
		e.par, e.OnDone, e.Slip, e.entered = &g.par, nil, Slip{}, now
		e.attempt, e.failures, e.member, e.disp, e.redrives = 1, 0, uint8(k), dispAck, 0
		e.flags = flagCopy | flagGuarded | e.flags&flagTimed
		if _, own := e.Payload.(Cloner); own || cap(e.Headers) > 0 {
			shares = true
		}
	}
	return shares
}

// separate gives the copies headers of their own, and payloads if they are Cloners.
func (g *group) separate(c *chunk) {
	cloners := false
	for k := range c.N {
		e := &c.Items[k]
		if !faults.On(faults.HeadersShared) {
			e.Headers = slices.Clone(e.Headers)
		}
		if _, own := e.Payload.(Cloner); own {
			cloners = true
		}
	}
	if !cloners {
		return
	}
	g.clonePayloads(c)
	now := g.stage.bus.clock.Touch() // that may have taken long, also for the subscribers before
	for k := range c.N {
		c.Items[k].entered = now
	}
}

// clonePayloads gives the copies payloads of their own. A Goexit there costs the one:
// the executor has other copies to make.
func (g *group) clonePayloads(c *chunk) {
	for k := 0; k < c.N; {
		aside(func() {
			for k < c.N {
				e := &c.Items[k]
				k++
				if p, ok := e.Payload.(Cloner); ok {
					g.stage.bus.contain("clone", g.stage.name, e.id, func() { e.Payload = p.ClonePayload() })
				}
			}
		})
	}
}

// arriveCopies enters c's copies, or does with them what the subscription's
// lag policy says. It returns a chunk to reuse.
func (s *Stage) arriveCopies(g *group, sub int, c *chunk) *chunk {
	if !s.takesAll(c.Items[c.Rd:c.N]) {
		return s.arriveCopiesSlow(g, sub, c)
	}
	s.mu.Lock()
	m := &s.mu
	n := c.N
	if !m.closed && m.keyed == nil && m.classes == nil && m.arrivals.Len() == 0 && !s.anyStrayLocked(g.stage, c) {
		got := s.takeForCopies(n)
		if got == n {
			s.cameLocked(g.stage, EdgeCopy, n)
			c = m.q.PushChunk(&m.pool, c)
			s.unlockAndStart()
			return c
		}
		s.free.Add(int64(got))
	}
	return s.enterCopies(g, sub, c, 1)
}

// enterCopies enters the copies one by one, as far as there is room, and does
// with the others what the lag policy says. round counts the tries, from 1. It unlocks s.mu.
func (s *Stage) enterCopies(g *group, sub int, c *chunk, round int) *chunk {
	m := &s.mu
	// Once the copies are in and the lock is gone they may end, and with the last one the
	// group.
	from, subscription := g.stage, g.subs[sub]
	lag := subscription.lag
	before := s.searchForCopiesLocked(lag, c.N)
	if m.closed {
		s.mu.Unlock()
		s.abandonCopies(from, c)
		return c
	}
	if s.anyStrayLocked(g.stage, c) {
		s.mu.Unlock()
		return s.copyApart(g, sub, c)
	}
	parked, i := 0, 0
	for ; i < c.N; i++ {
		e := &c.Items[i]
		if s.placeForCopyLocked(lag) {
			s.enqueueLocked(e)
			continue
		}
		if lag != LagWait {
			break
		}
		slot, _ := m.arrivals.Slot(&m.arrPool)
		*slot = arrival{env: *e, from: from, until: forever}
		parked++
	}
	lost := c.Items[i:c.N]
	if len(lost) > 0 {
		if round < insistRounds && s.takenAheadSince(before) {
			s.keepRestLocked(from, c, i)
			return s.enterCopies(g, sub, c, round+1)
		}
		s.countLagLocked(len(lost))
	}
	if n := c.N - parked; n > 0 {
		s.cameLocked(from, EdgeCopy, n)
	}
	s.unlockAndStart()
	if parked > 0 {
		from.addLagging(s, parked)
	}
	if len(lost) > 0 {
		if lag == LagDetach {
			from.detach(subscription)
		}
		g.dropForLag(s, sub, lost)
	}
	return c
}

// keepRestLocked counts the first n copies of c as entered, and leaves the others in it. It releases s.mu meanwhile.
func (s *Stage) keepRestLocked(from *Stage, c *chunk, n int) {
	if n == 0 {
		return
	}
	s.cameLocked(from, EdgeCopy, n)
	c.N = len(slices.Delete(c.Items[:c.N], 0, n))
	s.unlockAndStart()
	s.mu.Lock()
}

// placeForCopyLocked takes a place for one copy. One that does not wait insists, see insistLocked.
func (s *Stage) placeForCopyLocked(lag Lag) bool {
	for round := 0; s.mu.arrivals.Len() > 0 || s.takeForCopies(1) == 0; round++ {
		if lag == LagWait || round == insistRounds {
			return false
		}
		s.helpLocked() // a claim may have got on, or been made, while the siblings were asked
		if !s.makeRoomLocked(forWorkInside, 1+int(s.beyond.Load())) {
			return false
		}
	}
	return true
}

// roomForCopies is how many free places copies may have.
func (s *Stage) roomForCopies() int { return int(s.free.Load() - s.beyond.Load()) }

// searchForCopiesLocked lets everybody give back what he holds and does not use, before
// one of n copies is taken for one that finds no room. It may release s.mu meanwhile. If it asks
// the siblings, it returns their changes until then.
func (s *Stage) searchForCopiesLocked(lag Lag, n int) (before int64) {
	if s.roomForCopies() >= n+s.mu.arrivals.Len() {
		return 0
	}
	s.helpLocked()
	if s.whole != nil && lag != LagWait { // else siblings tell of room
		before = s.siblingsChanges()
		s.mu.Unlock()
		s.callBack()
		s.mu.Lock()
	}
	return before
}

// arriveCopiesSlow is for a subscriber that may refuse copies.
func (s *Stage) arriveCopiesSlow(g *group, sub int, c *chunk) *chunk {
	one := s.bus.chunks.Get()
	for i := range c.N {
		e := &c.Items[i]
		if why := s.refusesHop(e); why != reason.None {
			s.mu.Lock()
			s.cameLocked(g.stage, EdgeCopy, 1)
			s.mu.Unlock()
			e.notDelivered()
			err := sentinelOf(why)
			if why == reason.Type {
				err = s.wrongType(e.Payload)
			}
			s.toLetter(e, letterCause{why: why, stage: s.name, err: err})
			continue
		}
		one.Items[0], one.N = *e, 1
		s.mu.Lock()
		one = s.enterCopies(g, sub, one, 1)
		one.Reset()
	}
	s.bus.chunks.Put(one)
	return c
}

// abandonCopies ends copies that come when the subscriber is closed.
func (s *Stage) abandonCopies(topic *Stage, c *chunk) {
	for i := range c.N {
		e := &c.Items[i]
		s.mu.Lock()
		s.cameLocked(topic, EdgeCopy, 1)
		s.endLocked(e, Abandoned, reason.Shutdown)
		s.mu.Unlock()
		e.notDelivered()
		s.noteGivenUp(e)
		s.bus.finish(e, Result{End: Abandoned, Reason: reason.Shutdown, Stage: s.name})
		s.bus.told()
	}
}

// addLagging books n copies as parked at to, or as gone from there below 0.
func (s *Stage) addLagging(to *Stage, n int) {
	s.mu.Lock()
	s.addLaggingLocked(to, n)
	s.unlockAndStart()
}

func (s *Stage) addLaggingLocked(to *Stage, n int) {
	t := s.mu.topic
	to = cmp.Or(to.whole, to)
	a, known := t.behind[to]
	if !known {
		a.holds = t.waitsFor(to)
	}
	a.n += n
	if t.behind[to] = a; a.holds {
		s.setLaggingLocked(t.lagging + n)
	}
}

// waitsFor says whether to, which is no part, is subscribed with LagWait.
func (t *topic) waitsFor(to *Stage) bool {
	return slices.ContainsFunc(*t.subs.Load(), func(sub *subscription) bool {
		return sub.lag == LagWait && cmp.Or(sub.to.whole, sub.to) == to
	})
}

// recountLaggingLocked follows a change of the subscribers: one that has left may never make room.
func (s *Stage) recountLaggingLocked() {
	t, lagging := s.mu.topic, 0
	for to, a := range t.behind {
		if a.n == 0 {
			delete(t.behind, to)
			continue
		}
		if a.holds = t.waitsFor(to); a.holds {
			lagging += a.n
		}
		t.behind[to] = a
	}
	back := lagging > max(0, t.lagging)
	s.setLaggingLocked(lagging)
	t.overdrawn = t.overdrawn || (back && s.free.Load() < 0) // or each return would park a queue more
}

// setLaggingLocked lets that many parked copies hold places of the topic.
func (s *Stage) setLaggingLocked(n int) {
	t := s.mu.topic
	more := max(0, n) - max(0, t.lagging)
	t.lagging = n
	if more > 0 {
		s.free.Add(-int64(more))
		return
	}
	s.releaseAsideLocked(-more)
}

func (s *Stage) overdrawnLocked() bool { return s.mu.topic != nil && s.mu.topic.overdrawn }

// coverLocked lets an overdrawn topic go on once it is within its capacity, by whatever way places have come.
func (s *Stage) coverLocked() {
	t, short := s.mu.topic, -int(s.free.Load())
	if t.lagging <= 0 || short <= 0 || s.borrow(forWorkInside, short) == short {
		t.overdrawn, t.held = false, false
	}
}

// detach ends the subscription of a subscriber that lagged behind.
func (s *Stage) detach(sub *subscription) {
	var gone bool
	if w := s.whole; w != nil {
		gone = w.removeSubscription(func(o *subscription) bool { return o == sub.of })
	} else {
		gone = s.removeSubscription(func(o *subscription) bool { return o == sub })
	}
	if !gone {
		return
	}
	s.mu.Lock()
	s.mu.count.detached++
	s.mu.Unlock()
	info := StateInfo{Stage: sub.to.name, State: stateDetached, By: s.name, Why: "its queue was full"}
	s.bus.fireApart(matterOf(&info), info) // the caller has copies to make for the others
}
