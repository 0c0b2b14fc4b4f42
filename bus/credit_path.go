package bus

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/reason"
)

// A stage with Credit that sends work to several next stages must not fill with
// what waits for the slowest of them. An edge is clogged once its share of the
// window waits for room in the next stage. A publish whose slip leads over a
// clogged edge, however far from its first stage, waits at the door for that
// edge; all others pass. So pressure reaches the first producer, and only those
// who cause it.

// backlogLocked is how much waits for room in the next stage.
func (e *edge) backlogLocked() int { return max(0, e.parked) + e.held.Len() }

// feelLocked tells the clog of a change of the backlog or of the window.
func (e *edge) feelLocked() {
	n, c := 0, e.clog
	switch {
	case e.from.mu.desk != nil:
		n = e.backlogLocked()
	case e.felt == 0:
		return
	}
	if n != e.felt {
		c.backlog.Add(int64(n - e.felt))
		e.felt = n
	}
	if c.on.Load() || (int(c.backlog.Load()) >= c.share() && e.from.branchesLocked()) {
		c.look()
	}
}

// tellClog says that n have come from a stage, if the edge from there is clogged.
func (s *Stage) tellClog(from *Stage, n int) {
	if way := cmp.Or(s.whole, s).upstream.from(cmp.Or(from.whole, from)); way != nil {
		way.clog.left(n, nil)
	}
}

// callWaitersLocked tells the clogged edges into a part that it has no executor any more.
func (s *Stage) callWaitersLocked() {
	list := s.whole.upstream.list.Load()
	if list == nil {
		return
	}
	for _, e := range *list {
		if e.clog.on.Load() {
			e.clog.spareOne(s)
		}
	}
}

// cloggedLocked is how much waits at clogged edges from s.
func (s *Stage) cloggedLocked() (n int) {
	if s.bus.clogs.Load() == 0 {
		return 0
	}
	for _, e := range s.mu.edges {
		if e.clog.on.Load() {
			n += e.felt
		}
	}
	return n
}

// branchesLocked says whether the stage has work that does not go where its other
// work goes: only then has anybody to be kept out of a clogged edge's way.
func (s *Stage) branchesLocked() bool {
	s.noteEndsLocked()
	return s.waysOfAll().fork.Load()
}

// ways is where the work of a stage goes. Without Credit it is where work was parked, and in an ordered stage where the
// slips lead that its shedder was asked about. The parts of a stage have one together: each may see only one way, but
// they lend each other their credits.
type ways struct {
	next   atomic.Pointer[Stage] // where it went first
	fork   atomic.Bool           // some has gone elsewhere, or has ended here
	lumps  atomic.Int32          // see clog.setLumpLocked, of all edges
	window atomic.Int64          // the sum of desk.shared
}

func (s *Stage) waysOfAll() *ways { return &cmp.Or(s.whole, s).ways }

// noteEndsLocked notes whether itineraries have ended here.
func (s *Stage) noteEndsLocked() {
	if w, end := s.waysOfAll(), &s.mu.count.end; !w.fork.Load() && end[0].completed+end[1].completed > 0 {
		w.fork.Store(true)
	}
}

// goesTo notes that some of the stage's work goes to a next stage.
func (d *desk) goesTo(to *Stage) {
	if d == nil || d.next == to {
		return
	}
	d.next = to
	d.stage.waysOfAll().note(to)
}

// note notes that some work goes to that stage, which is no part.
func (w *ways) note(to *Stage) {
	if to != nil && !w.fork.Load() && !w.next.CompareAndSwap(nil, to) && w.next.Load() != to {
		w.fork.Store(true)
	}
}

// allLeadTo says that nothing is known to have gone elsewhere.
func (w *ways) allLeadTo(to *Stage) bool { return to != nil && !w.fork.Load() && w.next.Load() == to }

// shareWindowLocked says of how large a window the edges have their shares.
func (d *desk) shareWindowLocked(window int) {
	if window != d.shared && d.stage.parts() == nil {
		d.stage.waysOfAll().window.Add(int64(window - d.shared))
		d.shared = window
	}
}

// answerPathsLocked refuses those who wait for an edge from s; with outside only
// those who do not publish from inside a handler.
func (s *Stage) answerPathsLocked(why reason.Reason, outside bool) {
	if faults.On(faults.WaitersForgotten) {
		return
	}
	for _, e := range s.mu.edges {
		e.clog.answer(why, outside)
	}
}

// openPaths lets those go on who publish to s, which is no part and has left Credit, and wait for an edge of a later stage.
func (s *Stage) openPaths() {
	for _, to := range s.bus.named() {
		if list := to.upstream.list.Load(); list != nil {
			for _, e := range *list {
				e.clog.letInto(s)
			}
		}
	}
}

// cloggedAhead returns the first clogged edge on the way of an envelope that is
// published to s, and the part that it leads to, or nil.
func (s *Stage) cloggedAhead(e *Envelope) (*clog, *Stage) {
	from, part := cmp.Or(s.whole, s), s
	for slip := e.Slip; slip.Len() > 0; slip = slip.rest() {
		to := slip.resolve(s.bus)
		if to == nil {
			return nil, nil
		}
		part = part.partAhead(to, e)
		if way := to.upstream.from(from); way != nil && way.clog.on.Load() {
			if !way.clog.spares(part) {
				return way.clog, part
			}
			way.clog.charge()
		}
		from = to
	}
	return nil, nil
}

// tripTo is about how long e, which is published to s, takes to the edge.
func (s *Stage) tripTo(way *clog, e *Envelope) time.Duration {
	trip := s.transit()
	for part, slip := s, e.Slip; slip.Len() > 0 && cmp.Or(part.whole, part) != way.from; slip = slip.rest() {
		if part = part.partAhead(slip.resolve(s.bus), e); part == nil {
			break
		}
		trip += part.transit()
	}
	return trip
}

// transit is about how long an envelope that came now would stay: in a topic, as long as in its slowest subscriber.
func (s *Stage) transit() time.Duration {
	stay, topic := s.stay()
	if topic == nil {
		return stay
	}
	var most time.Duration
	for _, sub := range *topic.subs.Load() {
		stay, _ = sub.to.workers()[0].stay()
		most = max(most, stay)
	}
	return most
}

// stay is the wait and the service in s, or a long time if it is suspended or has no handler that tells.
func (s *Stage) stay() (time.Duration, *topic) {
	s.mu.Lock()
	defer s.mu.Unlock()
	m := &s.mu
	if m.cfg.Pull || m.topic != nil || len(m.holds.list) > 0 {
		return widenLatest, m.topic
	}
	return min(m.per, widenLatest) * time.Duration(1+s.queuedLocked()/max(1, m.active)), nil
}

// mustCheckWay says whether e might have to wait for a clogged edge, or be refused for its slip.
func (b *Bus) mustCheckWay(e *Envelope) bool {
	r := e.Slip.route
	return r != nil && (b.clogs.Load() != 0 || r.nameless)
}

// awaitPath waits until e may go where its slip leads. The caller ends the
// passage with passed, and goes on with rest, which knows how long it has waited. A nil ctx never waits.
func (s *Stage) awaitPath(ctx context.Context, e *Envelope, asked *asking) (rest context.Context, _ *clog, _ error) {
	if e.Slip.route == nil || s.bus.clogs.Load() == 0 {
		return ctx, nil, nil // nothing is in the way, which is the common case
	}
	door := cmp.Or(s.whole, s)
	cfg := door.info.Load()
	if cfg.Full != Credit {
		return ctx, nil, nil
	}
	way, part := s.cloggedAhead(e)
	if way == nil {
		return ctx, nil, nil // not its way
	}
	inside := ctx != nil && s.bus.isInside(ctx)
	way.mu.Lock()
	// Those in line are answered after the gates are set.
	if why, _ := s.check(nil, e, gates(s.gates.Load())&(gateClosed|gatePaused), inside); why != reason.None { //nolint:staticcheck // the wait looks at the context
		way.mu.Unlock()
		return ctx, nil, s.refuse(why, nil)
	}
	if way.passLocked(door) {
		way.mu.Unlock()
		return ctx, way, nil
	}
	if ctx == nil || !s.mayWaitAtEdge(cfg.MaxWaiters) {
		way.mu.Unlock()
		return ctx, nil, s.refuseAt(way, ctx != nil)
	}
	defer s.leaveEdge()
	w := way.lineUpLocked(e, door, part, inside)
	way.mu.Unlock()
	asked.stepAside()
	way.expect(s.tripTo(way, e))
	way.spareOne(part) // it may have run out of work since the first look
	began := s.bus.clock.Now()
	way, err := s.waitForPath(ctx, e, way, w, cfg.HopTimeout)
	return s.bus.waitedSince(ctx, began), way, err
}

// mayWaitAtEdge counts one more who waits for an edge, unless there are most. Those who wait
// for credits are counted apart: a slow branch must not use up their places in line.
func (s *Stage) mayWaitAtEdge(most int) bool {
	for all := &cmp.Or(s.whole, s).atEdges; ; {
		n := all.Load()
		if int(n) >= most {
			return false
		}
		if all.CompareAndSwap(n, n+1) {
			break
		}
	}
	if s.whole != nil {
		s.atEdges.Add(1)
	}
	return true
}

// leaveEdge takes that back.
func (s *Stage) leaveEdge() {
	s.atEdges.Add(-1)
	if s.whole != nil {
		s.whole.atEdges.Add(-1)
	}
}

func (s *Stage) waitForPath(ctx context.Context, e *Envelope, way *clog, w *pathWaiter, hopTimeout time.Duration) (*clog, error) {
	var limit, overdue time.Duration
	held, handler := s.bus.whoWaits(ctx)
	if w.inside || handler != nil {
		limit = insideLimit(ctx, hopTimeout)
	}
	defer s.makeWay(held).resume()
	stop, timeout := s.waitLimits(ctx, e, limit)
	defer stop()
	var why reason.Reason
	var cause error
	select {
	case why = <-w.ready:
	case <-ctx.Done():
		why, cause = way.giveUp(w), overBecause(ctx)
	case <-timeout:
		why, overdue = way.giveUp(w), hopTimeout
		if why == reason.NoCredit && e.deadline != 0 && s.bus.expired(e.deadline, s.bus.clock.Now()) {
			why = reason.Expired
		}
	}
	if why == reason.None {
		return way, nil
	}
	if why == reason.NoCredit {
		s.refused[why].Add(1)
		err := s.describeAt(way)
		err.Cause, err.hopTimeout = cause, overdue
		return nil, s.bus.waitedBy(ctx, handler, err)
	}
	if why == reason.Closed {
		cause = nil
	}
	return nil, s.refuse(why, cause)
}

// doorRefusals are the shared errors of an edge for those who publish to one stage. Stages that share a cell take turns.
type doorRefusals struct {
	snapshot
	tooMany variant
}

// refuseAt is refuse for who does not wait for an edge; with tooMany it would have, but for MaxWaiters.
func (s *Stage) refuseAt(way *clog, tooMany bool) error {
	if s.refused[reason.NoCredit].Add(1)%snapshotCheck == 0 { // nobody else may be looking at the clock
		s.bus.clock.Tick()
	}
	door, now := cmp.Or(s.whole, s), s.bus.clock.Coarse()
	shared := &way.refusals[door.index%len(way.refusals)]
	err := shared.err.Load()
	if err == nil || err.Stage != s.name || now-shared.at.Load() >= snapshotAge {
		err = s.describeAt(way)
		shared.at.Store(now)
		shared.err.Store(err)
	}
	if !tooMany {
		return err
	}
	return shared.tooMany.of(err, func(e RejectedError) RejectedError {
		e.maxWaiters = door.info.Load().MaxWaiters
		return e
	})
}

// describeAt is describe for want of credits of a later stage.
func (s *Stage) describeAt(way *clog) *RejectedError {
	e := s.describe(reason.NoCredit)
	e.At, e.remedy = way.to.name, way.to.remedy()
	if e.At != e.Stage {
		e.jam = way.to.workers()[0].jam()
	}
	return e
}

// ringOf returns the stages of the rings that s is part of, itself included, or
// nil. It follows the edges that have been used so far.
func (s *Stage) ringOf() []*Stage {
	before := map[*Stage]bool{}
	var all []*Stage
	for look := []*Stage{s}; len(look) > 0; {
		at := look[len(look)-1]
		look = look[:len(look)-1]
		if list := at.upstream.list.Load(); list != nil {
			for _, e := range *list {
				if !before[e.from] {
					before[e.from] = true
					look, all = append(look, e.from), append(all, e.from)
				}
			}
		}
	}
	if !before[s] {
		return nil
	}
	after := map[*Stage]bool{s: true} // s leads to it
	ring := []*Stage{s}
	for more := true; more; {
		more = false
		for _, at := range all {
			if !after[at] && at.follows(after) {
				after[at], more = true, true
				ring = append(ring, at)
			}
		}
	}
	return ring
}

// follows says whether an edge leads from one of them to s.
func (s *Stage) follows(them map[*Stage]bool) bool {
	if list := s.upstream.list.Load(); list != nil {
		for _, e := range *list {
			if them[e.from] {
				return true
			}
		}
	}
	return false
}

// reserveForHopsLocked is how many credits of the window publishes leave to
// arriving hops. A ring of stages goes round at full speed only while each has
// room for what its handlers are about to send it; what circulates leaves no
// room by itself, so those who publish into a ring must. It is one claim and one
// place a handler for each of its stages and three quarters of the window at
// least, since all that was published comes by here again and again, but never
// so much that publishes could not keep the handlers of this one at work.
func (s *Stage) reserveForHopsLocked(window int) int {
	c, d := &s.mu.cfg, s.mu.desk
	if made := s.bus.edgesMade.Load(); made != d.edgesMade {
		d.edgesMade = made
		if s.whole == nil || s.whole.circles.Load() { // which is set before the edge that closes a ring is counted
			d.ring = cmp.Or(s.whole, s).ringOf()
		}
	}
	if c.Credit.HopReserve != 0 {
		return max(0, min(c.Credit.HopReserve, window-1))
	}
	sum := 0
	for _, at := range d.ring {
		if s.whole != nil { // hops stay on their shard, as a rule
			at = at.place.Load().at(s.home.index)
		}
		sum += at.info.Load().Concurrency
		if at.slow.Load() {
			sum++
		} else {
			sum += mostBatch
		}
	}
	if len(d.ring) > 0 {
		sum = max(sum, window/4*3)
	}
	return max(0, min(sum, window-s.shareOfLocked(s.workersLocked())))
}

// fitRings lets that follow a change in the number of handlers of any stage: nothing else renews a fixed window.
// The caller holds b.tuning.
func (b *Bus) fitRings() {
	for _, s := range b.stagesNow() {
		if c := s.info.Load(); c.Full == Credit && c.Credit.HopReserve == 0 {
			s.fitToRing()
		}
	}
}

// fitToRing renews what s leaves to hops, if it has Credit and is in a ring, or may not have heard of that yet.
func (s *Stage) fitToRing() {
	s.mu.Lock()
	if d := s.mu.desk; d != nil && (len(d.ring) > 0 || d.edgesMade != s.bus.edgesMade.Load()) {
		s.setWindowLocked()
		s.serveLocked()
	}
	s.unlockAndStart()
}
