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

// widenEvery is after how long without a backlog twice as many may be on their way to an edge.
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
		coming  int  // were let through, and have not entered yet
		sent    int  // have entered, and are taken to be on their way to the edge
		backlog int  // at the last look
		extra   int  // may come beside the share, since there has been no backlog for long
		timed   bool // fire will be called
		clear   bool // there has been no backlog since that was asked for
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

// share is how much may wait at the edge, or be on its way there. An ordered stage or a topic sets
// nothing aside, so that a part stands once it has parked its few: there it is the share of one part.
func (c *clog) share() int {
	share := int(c.from.ways.window.Load()) / edgeShare
	if place := c.from.place.Load(); place != nil && (c.from.ordered || c.from.info.Load().Delivery == PubSub) {
		share /= place.homes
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

// roomLocked is for how many more the share has room.
//
// Envelopes are not followed on their way. What the backlog gains has arrived; some may have
// ended before the edge or found room at once, so without a backlog nothing is waited for.
func (c *clog) roomLocked() int {
	m, backlog := &c.mu, int(c.backlog.Load())
	m.sent = max(0, m.sent-max(0, backlog-m.backlog))
	if m.backlog = backlog; backlog == 0 {
		m.sent = 0
	} else {
		m.extra, m.clear = 0, false
	}
	return c.share() + m.extra - backlog - m.coming - m.sent
}

// look lets those through for whom there is a share, and marks or unmarks the edge as clogged.
func (c *clog) look() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lookLocked()
}

func (c *clog) lookLocked() {
	c.letLocked(c.roomLocked())
	switch m, share := &c.mu, c.share(); {
	case m.backlog >= share:
		c.markLocked(true)
	case m.waiting == 0 && m.backlog <= share/2:
		c.markLocked(false)
	}
	c.timeLocked()
}

// timeLocked has fire called if some wait although nothing does at the edge.
func (c *clog) timeLocked() {
	if m, b := &c.mu, c.from.bus; m.waiting > 0 && m.backlog == 0 && !m.timed {
		m.timed, m.clear = true, true
		b.timers.push(b.clock.Now()+int64(widenEvery), c)
	}
}

// fire lets more through if the edge has stayed clear. Those who are coming wait at a door then, which
// may be full for reasons of its own and for good: the line would move at its pace, and never end.
func (c *clog) fire(int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	m := &c.mu
	if m.timed = false; m.clear && m.waiting > 0 {
		m.extra = max(0, 2*m.coming-c.share())
	}
	c.lookLocked()
}

func (c *clog) markLocked(on bool) {
	if c.on.Load() == on {
		return
	}
	c.on.Store(on)
	c.mu.extra = 0
	if on {
		c.from.bus.clogs.Add(1)
		return
	}
	c.from.bus.clogs.Add(-1)
}

// letLocked lets up to n through whose turn it is.
func (c *clog) letLocked(n int) {
	for m := &c.mu; n > 0 && m.waiting > 0; n-- {
		l, _ := m.turns.Next().Tag.(*pathLine)
		w := l.head
		m.turns.Pass(l.acct, 1)
		c.removeLocked(w)
		m.coming++
		w.ready <- reason.None
	}
}

// passLocked lets a publish through that need not wait.
func (c *clog) passLocked() bool {
	if c.mu.waiting > 0 || (c.on.Load() && c.roomLocked() <= 0) {
		return false
	}
	c.mu.coming++
	return true
}

// passed ends a passage: the publish has entered, or was refused. c may be nil.
func (c *clog) passed(entered bool) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.coming--
	if entered {
		c.mu.sent++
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
