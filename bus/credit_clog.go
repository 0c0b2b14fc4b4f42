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

// widenEvery is after how long without a backlog passes are given that nobody has earned.
const widenEvery = 50 * time.Millisecond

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
		coming  int     // were let through, and have not entered yet
		passes  float64 // so many more may be let through
		share   int     // at the last look
		given   int     // by fire, the last time; 0 since there was a backlog
		timed   bool    // fire will be called
		clear   bool    // there has been no backlog since that was asked for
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

// left earns passes for n that have gone over the edge. Those who get them take a while to come there, so
// the backlog cannot tell how many to let through; it only says whether a few more or fewer. What was parked
// shows that enough come.
func (c *clog) left(n int, parked bool) {
	if !c.on.Load() {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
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
	m.passes = min(m.passes-float64(c.letLocked(c.roomLocked())), float64(share)+1)
	switch {
	case backlog >= share:
		c.markLocked(true)
	case m.waiting == 0 && backlog <= share/2:
		c.markLocked(false)
	}
	if backlog > 0 {
		m.given, m.clear = 0, false
	}
	c.timeLocked()
}

// roomLocked is how many may be let through. No more than the share wait at doors, where they compete with all others.
func (c *clog) roomLocked() int {
	m := &c.mu
	return min(int(m.passes), m.share+m.given-m.coming)
}

// timeLocked has fire called if some wait although nothing does at the edge.
func (c *clog) timeLocked() {
	if m, b := &c.mu, c.from.bus; m.waiting > 0 && c.backlog.Load() == 0 && !m.timed {
		m.timed, m.clear = true, true
		b.timers.push(b.clock.Now()+int64(widenEvery), c)
	}
}

// fire gives passes, twice as many each time, while the edge stays clear. Those who had the others have
// ended on their way, or wait at a door that may be full for reasons of its own and for good.
func (c *clog) fire(int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	m := &c.mu
	if m.timed = false; m.clear && m.waiting > 0 {
		m.given = min(max(c.share(), 2*m.given), m.waiting+m.coming)
		m.passes = max(0, m.passes) + float64(m.given)
	}
	c.lookLocked()
}

func (c *clog) markLocked(on bool) {
	if c.on.Load() == on {
		return
	}
	c.on.Store(on)
	c.mu.passes, c.mu.given = 0, 0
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
		w := l.head
		m.turns.Pass(l.acct, 1)
		c.removeLocked(w)
		m.coming++
		w.ready <- reason.None
	}
	return let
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
func (c *clog) lineUpLocked(e *Envelope, inside bool) *pathWaiter {
	m := &c.mu
	from := c.from.workers()[0] // all have the same classes
	if m.turns == nil {
		c.openLocked(from.info.Load().Classes)
	}
	l := &m.classes[from.classOf(e)]
	w := &pathWaiter{ready: make(chan reason.Reason, 1), inside: inside, line: l, prev: l.tail}
	if l.tail == nil {
		l.head = w
		m.turns.Want(l.acct, 1)
	} else {
		l.tail.next = w
	}
	l.tail = w
	m.waiting++
	c.timeLocked()
	return w
}

// openLocked makes a line for each of the classes, which take turns as they do for credits.
func (c *clog) openLocked(classes []Class) {
	m := &c.mu
	m.turns = made(credit.NewLedger(credit.Config{Classes: ledgerClasses(classes)}))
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
