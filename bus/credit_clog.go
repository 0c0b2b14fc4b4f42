package bus

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/sedabus/seda/reason"
)

// edgeShare is the part of the window that may wait for one next stage before
// publishes that go there have to wait.
const edgeShare = 4

// clog is where publishes wait for an edge: the line says who is next, the pacer how many. The edges between
// the parts of two stages have one together: parts lend each other their credits, and a share of one for each
// pair of them would add up to more than the window. Under its lock only that of the timers is taken.
type clog struct {
	from, to *Stage       // no parts
	backlog  atomic.Int64 // the sum of edge.felt
	on       atomic.Bool  // publishes have to ask; changed with mu
	mu       struct {
		sync.Mutex
		line  clogLine
		pace  pacer
		timed bool // fire will be called
		early int  // how many may still be there of those that were in the stage before the edge was clogged
		lump  int  // its part of ways.lumps
		ahead int  // parked hops that have left since the line has last moved
	}
	refusals [4]doorRefusals // by Stage.index
}

// window is that of the stage before the edge, in all its parts.
func (c *clog) window() int { return int(c.from.ways.window.Load()) }

// share is how much may wait at the edge. An ordered stage or a topic sets nothing aside, and stands once it
// has parked its egress cap, each part by itself: there it is less than that, unless quick handlers make room soon.
func (c *clog) share() int {
	share, cfg := c.window()/edgeShare, c.from.info.Load()
	switch place := c.from.place.Load(); {
	case !c.from.ordered && cfg.Delivery != PubSub:
	case place != nil:
		share = min(share, cfg.egressCap()/2) / place.homes
	case c.to.slow.Load():
		share = min(share, cfg.egressCap()/2)
	}
	return max(1, share)
}

// spares says whether a publish for that part of the next stage need not wait: the part has nothing to do, as
// beside one with a key that is stuck. So it adds nothing to the backlog, by which the line would starve.
// A handler may change its key: hence none passes once a whole window waits.
func (c *clog) spares(part *Stage) bool {
	return part.whole != nil && !c.to.place.Load().spread && part.idle.Load() && part.taken() <= 0 && !part.crowded() &&
		int(c.backlog.Load()) < c.window()
}

// spareOne lets the first through who waits to go to a part that has run out of work. It came
// while that was busy, and would stand for as long as another part does.
func (c *clog) spareOne(part *Stage) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.line.bound[part] > 0 && c.spares(part) {
		c.spareLocked(c.mu.line.firstTo(func(to *Stage) bool { return to == part }))
	}
}

// charge takes a pass for one who is spared at the door.
func (c *clog) charge() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.pace.charge(c.window())
}

// left earns passes for n that have gone over the edge, and were parked at that part; nil is not parked.
func (c *clog) left(n int, parkedAt *Stage) {
	if !c.on.Load() {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if parkedAt != nil && c.mu.early == 0 && c.mu.line.len > 0 {
		c.mu.ahead += n
		c.mu.line.moving[parkedAt] = true
	}
	c.mu.early = max(0, c.mu.early-n)
	c.mu.pace.earn(n, int(c.backlog.Load()), parkedAt != nil)
	c.lookLocked()
	if c.mu.ahead >= mostAhead {
		c.moveLineLocked()
	}
}

// mostAhead is how many parked hops may leave an edge while its line stands.
const mostAhead = 4

// moveLineLocked lets one through without a pass. Work that has not waited in the line may keep the backlog up for good: it
// was spared and has got another key since, or a handler has pushed the hop. None goes to a part that may be stuck.
func (c *clog) moveLineLocked() {
	getsOn := func(to *Stage) bool { return c.mu.line.moving[to] || !to.crowded() }
	for part, n := range c.mu.line.bound { // thousands may wait for one that does not
		if n > 0 && getsOn(part) {
			c.mu.ahead = 0
			turn := c.mu.line.takeTurn()
			if !getsOn(turn.part) {
				turn = c.mu.line.firstTo(getsOn)
			}
			c.spareLocked(turn)
			return
		}
	}
}

// spareLocked lets w through without a pass; w may be nil.
func (c *clog) spareLocked(w *pathWaiter) {
	if w != nil {
		c.mu.pace.spare(c.window())
		c.mu.line.answer(w, reason.None)
	}
}

// look lets those through for whom there are passes, and marks or unmarks the edge as clogged.
func (c *clog) look() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lookLocked()
}

func (c *clog) lookLocked() {
	m, backlog, share := &c.mu, int(c.backlog.Load()), c.share()
	m.pace.resize(share, backlog)
	c.letLocked(m.pace.room())
	m.pace.lapse()
	switch {
	case backlog >= share:
		c.markLocked(true)
	case m.line.len == 0 && backlog <= share/2:
		c.markLocked(false)
	}
	c.setLumpLocked(max(0, min(backlog, m.early)-share))
	if backlog > 0 {
		m.pace.endLull()
	}
	c.timeLocked()
}

// setLumpLocked notes how many beyond the edge's share have got in before anybody had to ask.
func (c *clog) setLumpLocked(n int) {
	if n != c.mu.lump {
		c.from.ways.lumps.Add(int32(n - c.mu.lump))
		c.mu.lump = n
	}
}

// timeLocked has fire called if some wait although nothing does at the edge.
func (c *clog) timeLocked() {
	if m, b := &c.mu, c.from.bus; m.line.len > 0 && c.backlog.Load() == 0 && !m.timed {
		m.timed = true
		b.timers.push(m.pace.watchLull(b.clock.Now()), c)
	}
}

// expect notes the trip that one who waits has before it.
func (c *clog) expect(trip time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.pace.expect(trip)
	c.timeLocked()
}

// fire gives passes if the lull has lasted.
func (c *clog) fire(now int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.timed = false
	c.mu.pace.widen(now, c.mu.line.len, c.runsDry())
	c.lookLocked()
}

// runsDry says whether the next stage has little more than its handlers are at.
func (c *clog) runsDry() bool { return c.to.takenInAll() < 2*c.to.info.Load().Concurrency }

// takenInAll is how many places of a stage, which is no part, are not free.
func (s *Stage) takenInAll() (n int) {
	for _, part := range s.workers() {
		n += part.taken()
	}
	return n
}

func (c *clog) markLocked(on bool) {
	if c.on.Load() == on {
		return
	}
	c.on.Store(on)
	c.mu.pace.restart()
	if on {
		c.mu.early = c.from.takenInAll() - int(c.from.postponed.Load())
		c.from.bus.clogs.Add(1)
		return
	}
	c.setLumpLocked(0)
	c.from.bus.clogs.Add(-1)
}

// letLocked lets up to n through whose turn it is.
func (c *clog) letLocked(n int) {
	m := &c.mu
	for range min(n, m.line.len) {
		m.ahead = 0
		m.pace.setOut()
		m.line.answer(m.line.takeTurn(), reason.None)
	}
}

// passLocked lets a publish through that need not wait. Its door may just have left Credit, see letInto.
func (c *clog) passLocked(door *Stage) bool {
	if c.on.Load() && c.mu.pace.room() < 1 && door.info.Load().Full == Credit {
		return false
	}
	c.mu.pace.setOut()
	return true
}

// passed ends a passage: the publish has entered, or was refused. c may be nil.
func (c *clog) passed(entered bool) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.pace.arrive(entered)
	c.lookLocked()
}

// lineUpLocked lets a publish wait in the class of e.
func (c *clog) lineUpLocked(e *Envelope, door, part *Stage, inside bool) *pathWaiter {
	line, from := &c.mu.line, c.from.workers()[0] // all have the same classes
	if line.turns == nil {
		line.open(from.info.Load().Classes)
	}
	return line.join(from.classOf(e), door, part, inside)
}

// giveUp takes w out of the line; if it was answered meanwhile, that stands.
func (c *clog) giveUp(w *pathWaiter) reason.Reason {
	c.mu.Lock()
	defer c.mu.Unlock()
	if w.line == nil {
		return <-w.ready // it was sent with the lock held
	}
	c.mu.line.remove(w)
	c.lookLocked()
	return reason.NoCredit
}

// answer refuses those who wait; with outside only those who do not publish from inside a handler.
func (c *clog) answer(why reason.Reason, outside bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	line := &c.mu.line
	if line.len == 0 {
		return
	}
	for w := range line.all {
		if !outside || !w.inside {
			line.answer(w, why)
		}
	}
	c.lookLocked()
}

// letInto lets all through who publish to that stage.
func (c *clog) letInto(door *Stage) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for w := range c.mu.line.all {
		if w.door == door {
			c.spareLocked(w)
		}
	}
}

// letAll lets all through who wait, and unmarks the edge.
func (c *clog) letAll() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.letLocked(c.mu.line.len)
	c.markLocked(false)
}
