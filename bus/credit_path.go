package bus

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"github.com/sedabus/seda/credit"
	"github.com/sedabus/seda/reason"
)

// A stage with Credit that sends work to several next stages must not fill with
// what waits for the slowest of them. An edge is clogged once its share of the
// window waits for room in the next stage. A publish whose slip leads over a
// clogged edge, however far from its first stage, waits at the door for that
// edge; all others pass. So pressure reaches the first producer, and only those
// who cause it.

// clog is what an edge keeps for those who wait for it; guarded by the lock of
// the stage that it leads from.
type clog struct {
	turns   *credit.Ledger // whose turn it is; nil until somebody waits
	classes []pathLine
	waiting int
	coming  int // were let through, and have not entered yet
}

// pathLine is the FIFO of those of one class.
type pathLine struct {
	acct       *credit.Account
	head, tail *pathWaiter
}

// pathWaiter is a publish that waits for a clogged edge.
type pathWaiter struct {
	ready      chan reason.Reason
	line       *pathLine // nil unless it is in one
	inside     bool
	next, prev *pathWaiter
}

// open makes a line for each of the classes, which take turns as they do for credits.
func (c *clog) open(classes []Class) {
	c.turns = made(credit.NewLedger(credit.Config{Classes: ledgerClasses(classes)}))
	c.classes = make([]pathLine, max(1, len(classes)))
	for i := range c.classes {
		l := &c.classes[i]
		l.acct = made(c.turns.Open(credit.AccountConfig{Class: i}))
		l.acct.Tag = l
	}
}

func (c *clog) push(w *pathWaiter, class int) {
	l := &c.classes[class]
	w.prev, w.next, w.line = l.tail, nil, l
	if l.tail == nil {
		l.head = w
		c.turns.Want(l.acct, 1)
	} else {
		l.tail.next = w
	}
	l.tail = w
	c.waiting++
}

func (c *clog) remove(w *pathWaiter) {
	l := w.line
	if w.prev == nil {
		l.head = w.next
	} else {
		w.prev.next = w.next
	}
	if w.next == nil {
		l.tail = w.prev
	} else {
		w.next.prev = w.prev
	}
	if l.head == nil {
		c.turns.Want(l.acct, 0)
	}
	w.next, w.prev, w.line = nil, nil, nil
	c.waiting--
}

// pop takes out the one whose turn it is. Somebody must wait.
func (c *clog) pop() *pathWaiter {
	l, _ := c.turns.Next().Tag.(*pathLine)
	w := l.head
	c.turns.Pass(l.acct, 1)
	c.remove(w)
	return w
}

// edgeShare is the part of the window that may wait for one next stage before
// publishes that go there have to wait.
const edgeShare = 4

// backlogLocked is how much waits for room in the next stage.
func (e *edge) backlogLocked() int { return max(0, e.parked) + e.held.Len() }

// shareLocked is how much may.
func (e *edge) shareLocked() int { return max(1, e.from.mu.desk.windowNow()/edgeShare) }

// feelLocked marks or unmarks the edge as clogged, and lets those through for
// whom there is a share.
func (e *edge) feelLocked() {
	if e.from.mu.desk == nil {
		return
	}
	backlog, share := e.backlogLocked(), e.shareLocked()
	for c := &e.line; c.waiting > 0 && backlog+c.coming < share; {
		w := c.pop()
		c.coming++
		w.ready <- reason.None
	}
	switch clogged := e.clogged.Load(); {
	case !clogged && backlog >= share && e.from.branchesLocked():
		e.clogged.Store(true)
		e.from.bus.clogs.Add(1)
	case clogged && e.line.waiting == 0 && e.line.coming == 0 && backlog <= share/2:
		e.clogged.Store(false)
		e.from.bus.clogs.Add(-1)
	}
}

// branchesLocked says whether the stage has work that does not go where its other
// work goes: only then has anybody to be kept out of a clogged edge's way.
func (s *Stage) branchesLocked() bool {
	s.noteEndsLocked()
	return s.waysOfAll().fork.Load()
}

// ways is where the work of a stage goes. The parts of a stage have one together: each may see
// only one way, but they lend each other their credits.
type ways struct {
	next atomic.Pointer[Stage] // where it went first
	fork atomic.Bool           // some has gone elsewhere, or has ended here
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
	if w := d.stage.waysOfAll(); to != nil && !w.fork.Load() && !w.next.CompareAndSwap(nil, to) && w.next.Load() != to {
		w.fork.Store(true)
	}
}

// letAllLocked lets all through who wait for the edge, and unmarks it.
func (e *edge) letAllLocked() {
	for c := &e.line; c.waiting > 0; {
		w := c.pop()
		c.coming++
		w.ready <- reason.None
	}
	if e.clogged.Swap(false) {
		e.from.bus.clogs.Add(-1)
	}
}

// answerPathsLocked refuses those who wait for an edge from s; with outside only
// those who do not publish from inside a handler.
func (s *Stage) answerPathsLocked(why reason.Reason, outside bool) {
	for _, e := range s.mu.edges {
		for i := range e.line.classes {
			for w := e.line.classes[i].head; w != nil; {
				next := w.next
				if !outside || !w.inside {
					e.line.remove(w)
					w.ready <- why
				}
				w = next
			}
		}
		e.feelLocked()
	}
}

// cloggedAhead returns the first clogged edge on the way of an envelope that is
// published to s, or nil.
func (s *Stage) cloggedAhead(e *Envelope) *edge {
	from, slip := s, e.Slip
	for slip.Len() > 0 {
		to := from.partAhead(slip.resolve(s.bus), e)
		if to == nil {
			return nil
		}
		if list := to.upstream.list.Load(); list != nil {
			for _, way := range *list {
				if way.from == from && way.clogged.Load() {
					return way
				}
			}
		}
		from, slip = to, slip.rest()
	}
	return nil
}

// mustCheckWay says whether e might have to wait for a clogged edge, or be refused for its slip.
func (b *Bus) mustCheckWay(e *Envelope) bool {
	r := e.Slip.route
	return r != nil && (b.clogs.Load() != 0 || r.nameless)
}

// awaitPath waits until e may go where its slip leads. The caller ends the
// passage with passed, and goes on with rest, which knows how long it has waited. A nil ctx never waits.
func (s *Stage) awaitPath(ctx context.Context, e *Envelope, asked *asking) (rest context.Context, _ *edge, _ error) {
	if e.Slip.route == nil || s.bus.clogs.Load() == 0 {
		return ctx, nil, nil // nothing is in the way, which is the common case
	}
	s.mu.Lock()
	credits, timeout, most, closed := s.mu.desk != nil, s.mu.cfg.HopTimeout, s.mu.cfg.MaxWaiters, s.shutToLocked(ctx)
	s.mu.Unlock()
	if !credits {
		return ctx, nil, nil // it has another policy
	}
	if closed {
		return ctx, nil, s.refuse(reason.Closed, nil)
	}
	way := s.cloggedAhead(e)
	if way == nil {
		return ctx, nil, nil // not its way
	}
	from := way.from
	w := &pathWaiter{ready: make(chan reason.Reason, 1), inside: ctx != nil && s.bus.isInside(ctx)}
	from.mu.Lock()
	if way.line.waiting == 0 && (!way.clogged.Load() || way.backlogLocked()+way.line.coming < way.shareLocked()) {
		way.line.coming++
		from.unlockAndStart()
		return ctx, way, nil
	}
	if from.shutToLocked(ctx) { // since the first look: those in line have had their answer
		from.unlockAndStart()
		return ctx, nil, s.refuse(reason.Closed, nil)
	}
	if ctx == nil || !s.mayWaitAtEdge(most) {
		from.unlockAndStart()
		err := s.refuseAt(way, nil)
		if ctx != nil {
			err.maxWaiters = most
		}
		return ctx, nil, err
	}
	defer s.leaveEdge()
	way.lineUpLocked(w, e)
	from.unlockAndStart()
	asked.stepAside()
	began := s.bus.clock.Now()
	way, err := s.waitForPath(ctx, e, way, w, timeout)
	return s.bus.waitedSince(ctx, began), way, err
}

// lineUpLocked lets w wait for the edge in the class of env.
func (e *edge) lineUpLocked(w *pathWaiter, env *Envelope) {
	if e.line.turns == nil {
		e.line.open(e.from.mu.cfg.Classes)
	}
	e.line.push(w, e.from.classOf(env))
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

func (s *Stage) waitForPath(ctx context.Context, e *Envelope, way *edge, w *pathWaiter, hopTimeout time.Duration) (*edge, error) {
	var limit, overdue time.Duration
	if w.inside {
		limit = insideLimit(ctx, hopTimeout)
	}
	stop, timeout := s.waitLimits(e, limit)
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
		err := s.refuseAt(way, cause)
		err.hopTimeout = overdue
		return nil, err
	}
	if why == reason.Closed {
		cause = nil
	}
	return nil, s.refuse(why, cause)
}

// giveUp takes w out of the line; if it was answered meanwhile, that stands.
func (e *edge) giveUp(w *pathWaiter) reason.Reason {
	e.from.mu.Lock()
	queued := w.line != nil
	if queued {
		e.line.remove(w)
		e.feelLocked()
	}
	e.from.unlockAndStart()
	if !queued {
		return <-w.ready
	}
	return reason.NoCredit
}

// passed ends a passage: the publish has entered, or was refused.
func (e *edge) passed() {
	if e == nil {
		return
	}
	e.from.mu.Lock()
	e.line.coming--
	e.feelLocked()
	e.from.unlockAndStart()
}

// refuseAt is refuse for want of credits of a later stage.
func (s *Stage) refuseAt(way *edge, cause error) *RejectedError {
	s.refused[reason.NoCredit].Add(1)
	e := s.describe(reason.NoCredit)
	e.At, e.Cause, e.remedy = way.to.name, cause, way.to.remedy()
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
		d.edgesMade, d.ring = made, s.ringOf()
	}
	if c.Credit.HopReserve != 0 {
		return max(0, min(c.Credit.HopReserve, window-1))
	}
	sum := 0
	for _, at := range d.ring {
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
