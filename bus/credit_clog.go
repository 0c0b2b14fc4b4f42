package bus

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/sedabus/seda/credit"
	"github.com/sedabus/seda/reason"
)

// edgeShare is the part of the window that may wait for one next stage before
// publishes that go there have to wait.
const edgeShare = 4

// passStep is by how much more, or less, than one pass is earned for each that leaves a clogged edge.
const passStep = 0.25

// After so many times the trip from the door without a backlog, passes are given that nobody has earned:
// what was let through would have come by then.
const (
	widenTrips   = 2
	widenSoonest = time.Millisecond
	widenLatest  = 50 * time.Millisecond
)

// tripMemory is over how many who wait a long trip is forgotten.
const tripMemory = 16

// clog is the line of the publishes that wait for an edge. The edges between the parts of two
// stages have one together: parts lend each other their credits, and a share of one for each
// pair of them would add up to more than the window. Under its lock only that of the timers is taken.
type clog struct {
	from, to *Stage       // no parts
	backlog  atomic.Int64 // the sum of edge.felt
	on       atomic.Bool  // publishes have to ask; changed with mu
	mu       struct {
		sync.Mutex
		turns   *credit.Ledger // whose turn it is; nil until somebody waits
		classes []pathLine
		waiting int
		bound   map[*Stage]int // of them, by the part of the next stage that they go to
		coming  int            // were let through, and have not entered yet
		passes  float64        // so many more may be let through
		share   int            // at the last look
		given   int            // by fire, the last time; 0 since there was a backlog
		early   int            // given, if that was before widenLatest: no more may wait at doors for it
		trip    time.Duration  // from the doors to the edge
		gone    int            // have left the edge since fire was asked for
		timed   bool           // fire will be called
		clear   bool           // there has been no backlog, and fire has given nothing
		since   int64          // since then, by the bus clock
	}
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
	part       *Stage    // of the next stage
	inside     bool
	next, prev *pathWaiter
}

// share is how much may wait at the edge. An ordered stage or a topic sets nothing aside, and stands once it
// has parked its egress cap, each part by itself: there it is less than that, unless quick handlers make room soon.
func (c *clog) share() int {
	share, cfg := int(c.from.ways.window.Load())/edgeShare, c.from.info.Load()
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
		c.backlog.Load() < c.from.ways.window.Load()
}

// spareOne lets the first through who waits to go to a part that has run out of work. It came
// while that was busy, and would stand for as long as another part does.
func (c *clog) spareOne(part *Stage) {
	c.mu.Lock()
	defer c.mu.Unlock()
	m := &c.mu
	if m.bound[part] == 0 || !c.spares(part) {
		return
	}
	for i := range m.classes {
		for w := m.classes[i].head; w != nil; w = w.next {
			if w.part == part {
				c.chargeLocked()
				c.admitLocked(w)
				return
			}
		}
	}
}

// left earns passes for n that have gone over the edge. Those who get them take a while to come there, so
// the backlog cannot tell how many to let through; it only says whether a few more or fewer. What was parked
// shows that enough come.
func (c *clog) left(n int, parked bool) {
	if !c.on.Load() {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.gone += n
	switch backlog, share := int(c.backlog.Load()), c.share(); {
	case backlog < share && !parked:
		c.mu.passes += float64(n) * (1 + passStep)
	case backlog < share:
		c.mu.passes += float64(n)
	case backlog < 2*share:
		c.mu.passes += float64(n) * (1 - passStep)
	}
	c.lookLocked()
}

// look lets those through for whom there are passes, and marks or unmarks the edge as clogged.
func (c *clog) look() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lookLocked()
}

func (c *clog) lookLocked() {
	m, backlog, share := &c.mu, int(c.backlog.Load()), c.share()
	m.passes += float64(max(0, share-max(m.share, backlog))) // it has grown
	m.share = share
	m.passes = min(m.passes-float64(c.letLocked(c.roomLocked())), float64(share+m.early)+1)
	switch {
	case backlog >= share:
		c.markLocked(true)
	case m.waiting == 0 && backlog <= share/2:
		c.markLocked(false)
	}
	if backlog > 0 {
		m.given, m.early, m.clear = 0, 0, false
	}
	c.timeLocked()
}

// roomLocked is how many may be let through. No more than the share wait at doors, where they compete with all others.
func (c *clog) roomLocked() int {
	m := &c.mu
	return min(int(m.passes), m.share+m.given-m.early-m.coming)
}

// timeLocked has fire called if some wait although nothing does at the edge.
func (c *clog) timeLocked() {
	if m, b := &c.mu, c.from.bus; m.waiting > 0 && c.backlog.Load() == 0 && !m.timed {
		now := b.clock.Now()
		if !m.clear {
			m.since = now
		}
		m.timed, m.clear, m.gone = true, true, 0
		b.timers.push(now+int64(min(max(widenTrips*m.trip, widenSoonest), widenLatest)), c)
	}
}

// expect notes the trip that one who waits has before it.
func (c *clog) expect(trip time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.trip = max(trip, c.mu.trip-c.mu.trip/tripMemory)
	c.timeLocked()
}

// fire gives passes, twice as many each time, while the edge stays clear. Those who had the others have
// ended on their way, or wait at a door that may be full for reasons of its own and for good. It gives
// them before widenLatest only if little has come and the next stage needs it: else they would come in a burst.
func (c *clog) fire(now int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	m := &c.mu
	late := now-m.since >= int64(widenLatest)
	if m.timed = false; m.clear && m.waiting > 0 && (late || (m.gone < m.share && m.coming < m.share && c.runsDry())) {
		m.clear = false
		m.given = min(max(c.share(), 2*m.given), m.waiting+m.coming)
		m.passes = max(0, m.passes) + float64(m.given)
		if m.early = m.given; late {
			m.early = 0
		}
	}
	c.lookLocked()
}

// runsDry says whether the next stage has little more than its handlers are at.
func (c *clog) runsDry() bool {
	taken := 0
	for _, part := range c.to.workers() {
		taken += part.taken()
	}
	return taken < 2*c.to.info.Load().Concurrency
}

func (c *clog) markLocked(on bool) {
	if c.on.Load() == on {
		return
	}
	c.on.Store(on)
	c.mu.passes, c.mu.given, c.mu.early, c.mu.clear = 0, 0, 0, false
	if on {
		c.from.bus.clogs.Add(1)
		return
	}
	c.from.bus.clogs.Add(-1)
}

// letLocked lets up to n through whose turn it is.
func (c *clog) letLocked(n int) (let int) {
	for m := &c.mu; let < n && m.waiting > 0; let++ {
		l, _ := m.turns.Next().Tag.(*pathLine)
		m.turns.Pass(l.acct, 1)
		c.admitLocked(l.head)
	}
	return let
}

func (c *clog) admitLocked(w *pathWaiter) {
	c.removeLocked(w)
	c.mu.coming++
	w.ready <- reason.None
}

// passLocked lets a publish through that need not wait.
func (c *clog) passLocked() bool {
	if c.on.Load() && c.roomLocked() < 1 {
		return false
	}
	c.mu.passes--
	c.mu.coming++
	return true
}

// charge takes a pass for one who is spared, or what it earns would let one more in who is not.
func (c *clog) charge() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.chargeLocked()
}

func (c *clog) chargeLocked() {
	c.mu.passes = max(c.mu.passes-1, -float64(c.from.ways.window.Load()))
}

// passed ends a passage: the publish has entered, or was refused and gives its pass back. c may be nil.
func (c *clog) passed(entered bool) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.coming--
	if !entered {
		c.mu.passes++
	}
	c.lookLocked()
}

// lineUpLocked lets a publish wait in the class of e.
func (c *clog) lineUpLocked(e *Envelope, part *Stage, inside bool) *pathWaiter {
	m := &c.mu
	from := c.from.workers()[0] // all have the same classes
	if m.turns == nil {
		c.openLocked(from.info.Load().Classes)
	}
	l := &m.classes[from.classOf(e)]
	w := &pathWaiter{ready: make(chan reason.Reason, 1), part: part, inside: inside, line: l, prev: l.tail}
	if l.tail == nil {
		l.head = w
		m.turns.Want(l.acct, 1)
	} else {
		l.tail.next = w
	}
	l.tail = w
	m.waiting++
	m.bound[part]++
	return w
}

// openLocked makes a line for each of the classes, which take turns as they do for credits.
func (c *clog) openLocked(classes []Class) {
	m := &c.mu
	m.turns = made(credit.NewLedger(credit.Config{Classes: ledgerClasses(classes)}))
	m.bound = map[*Stage]int{}
	m.classes = make([]pathLine, max(1, len(classes)))
	for i := range m.classes {
		l := &m.classes[i]
		l.acct = made(m.turns.Open(credit.AccountConfig{Class: i}))
		l.acct.Tag = l
	}
}

func (c *clog) removeLocked(w *pathWaiter) {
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
		c.mu.turns.Want(l.acct, 0)
	}
	w.next, w.prev, w.line = nil, nil, nil
	c.mu.waiting--
	c.mu.bound[w.part]--
}

// giveUp takes w out of the line; if it was answered meanwhile, that stands.
func (c *clog) giveUp(w *pathWaiter) reason.Reason {
	c.mu.Lock()
	defer c.mu.Unlock()
	if w.line == nil {
		return <-w.ready // it was sent with the lock held
	}
	c.removeLocked(w)
	c.lookLocked()
	return reason.NoCredit
}

// answer refuses those who wait; with outside only those who do not publish from inside a handler.
func (c *clog) answer(why reason.Reason, outside bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.waiting == 0 {
		return
	}
	for i := range c.mu.classes {
		for w := c.mu.classes[i].head; w != nil; {
			next := w.next
			if !outside || !w.inside {
				c.removeLocked(w)
				w.ready <- why
			}
			w = next
		}
	}
	c.lookLocked()
}

// letAll lets all through who wait, and unmarks the edge.
func (c *clog) letAll() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.letLocked(c.mu.waiting)
	c.markLocked(false)
}
