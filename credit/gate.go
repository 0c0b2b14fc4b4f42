package credit

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sedabus/seda/internal/clock"
	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/internal/list"
	"github.com/sedabus/seda/reason"
)

// Gate is a [Ledger] at which producers can wait. It grants credits to the producers that are
// next and wakes them, expires leases, recalls credits that others need more, and sizes its
// window. It is safe for concurrent use and starts no goroutine. Create one with [NewGate].
//
// Credits that were granted ahead, beyond what a producer asked for, are recalled when another
// producer waits, except for the exclusive ones (Config.Exclusive). No credit is exclusive
// against an Acquire of more than half of the window.
//
// Credits from [Producer.Acquire] are not recalled before their lease is over, and even then
// only if a call finds too few free, whether it waits or not. [Gate.Pause] takes them back at
// once. An adaptive window makes room for them while workers are idle.
type Gate struct {
	now     func() time.Duration
	size    Sizing
	orphans atomic.Bool // a producer was collected

	mu struct {
		sync.Mutex

		ledger  *Ledger
		sizer   *Sizer
		asked   int  // window that was set
		adapts  bool // it is the sizer's
		sized   int  // the window, if no want stretches it
		surplus bool // some account may hold more than it may keep
		ahead   bool // or more than it has acquired
		paused  bool
		closed  bool
		since   time.Duration // of the pause
		waiters int
		timer   *time.Timer // nil while no lease is watched
		rings   time.Duration

		acquired bool          // some producer has asked for credits to hold
		room     int           // of an adaptive window: for those that stay in hand, see package unspent
		looked   time.Duration // when that was found
	}
}

// member is what the gate knows of a producer; Gate.mu guards it. It does not
// point to the Producer, which can be collected.
type member struct {
	gate   *Gate
	acct   *Account
	queue  list.List[waiter] // the calls that wait for this producer
	orphan atomic.Bool
}

// waiter is a call that waits for credits.
type waiter struct {
	n     int
	spend bool // it is a Use
	since time.Duration
	ready chan error // of one
	link  list.Link[waiter]
}

// NewGate returns a Gate without producers. The error lists every problem with c and matches
// [ErrInvalid].
func NewGate(c GateConfig) (*Gate, error) {
	if err := c.Validate(); err != nil {
		return nil, err
	}
	ledger, err := NewLedger(c.Config)
	if err != nil {
		return nil, err
	}
	sizer, err := NewSizer(c.Size.SizerConfig)
	if err != nil {
		return nil, err
	}
	g := &Gate{now: c.Now, size: c.Size.withDefaults()}
	if g.now == nil {
		k := clock.New()
		g.now = func() time.Duration { return time.Duration(k.Now()) }
	}
	g.mu.ledger, g.mu.sizer = ledger, sizer
	g.mu.asked, g.mu.adapts = c.Window, c.Window == 0
	g.resizeLocked()
	return g, nil
}

// Done reports that the work of n spent credits has ended; took is the sum of its service
// times. The n credits become free, and an adaptive window learns from the time.
//
// hot: 0 allocs, no time while the window is set and nobody waits
func (g *Gate) Done(n int, took time.Duration) {
	if n <= 0 {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	m := &g.mu
	m.ledger.Release(n)
	if m.adapts {
		g.learnLocked(n, took)
	}
	if m.waiters > 0 {
		g.pumpLocked()
	}
}

// learnLocked tells the sizer what has ended.
func (g *Gate) learnLocked(n int, took time.Duration) {
	m := &g.mu
	now, used := g.now(), m.ledger.Used()
	t := float64(took)
	m.sizer.Ended(Sample{
		Now: now, N: n, Service: took, Squares: t * t / float64(n), Waiting: max(used-g.size.Workers, 0), Workers: g.size.Workers,
	})
	if used < g.size.Workers && m.waiters > 0 {
		m.sizer.Starved(now)
	}
	g.resizeLocked()
}

// resizeLocked puts the window in force that was set or is found now.
func (g *Gate) resizeLocked() {
	m := &g.mu
	n := min(m.asked, g.size.Capacity)
	if m.adapts {
		n = g.withRoomLocked(m.sizer.Window(g.size.Workers, g.size.Capacity))
	}
	if m.sized = n; n != m.ledger.Window() {
		m.ledger.SetWindow(n)
		m.surplus = true // exclusive ones may be fewer
	}
}

// limitLocked is the most credits that can be asked for at once. A window of 0
// makes everybody wait until there is one.
func (g *Gate) limitLocked() int {
	if g.mu.adapts {
		return g.size.Capacity
	}
	if g.mu.sized == 0 {
		return maxWindow
	}
	return g.mu.sized
}

// pumpLocked serves those who wait while there are credits for the next of
// them, and sees to it that it is called again when that may change.
func (g *Gate) pumpLocked() {
	m := &g.mu
	if m.paused || m.closed {
		return
	}
	first := g.serveNextLocked()
	if first == nil {
		return
	}
	// The goroutine that is woken last runs first, and may take all credits that are left.
	defer func() { first.ready <- nil }() // also if the clock panics
	for w := g.serveNextLocked(); w != nil; w = g.serveNextLocked() {
		w.ready <- nil
	}
}

// serveNextLocked serves the call whose turn it is, if there are credits for it. The caller wakes it.
func (g *Gate) serveNextLocked() *waiter {
	a := g.mu.ledger.Next()
	if a == nil {
		return nil
	}
	need, now := a.Wanted(), g.now()
	next := g.lookLocked(now, true)
	if !g.findLocked(need, now) {
		g.watchLocked(next, now)
		return nil
	}
	return g.serveLocked(a, now)
}

// findLocked tries to get n credits free for the one whose turn it is.
func (g *Gate) findLocked(n int, now time.Duration) bool {
	l := g.mu.ledger
	if g.stretchLocked(n); l.Free() >= n || g.gatherLocked(n, now) {
		return true
	}
	g.stretchLocked(n) // what has lapsed has taken its room along
	return g.gatherExclusiveLocked(n)
}

// gatherExclusiveLocked calls the exclusive credits back if n are over half of the window, and says whether n are free.
func (g *Gate) gatherExclusiveLocked(n int) bool {
	l := g.mu.ledger
	if g.outweighsLocked(n) && l.Free() < n && !faults.On(faults.CreditHoarded) {
		g.mu.ahead = false
		for a := range l.leases.holders { // exclusive ones may be half of the window
			l.Return(a, a.Unspent()-a.Held())
		}
	}
	return l.Free() >= n
}

// outweighsLocked says whether a call for n credits gets exclusive ones, and there may be some.
func (g *Gate) outweighsLocked(n int) bool {
	return g.mu.ahead && 2*int64(n) > int64(g.mu.ledger.Window()-g.mu.room)
}

// stretchLocked lets an adaptive window have room for n at once, until the next resize.
func (g *Gate) stretchLocked(n int) {
	if m := &g.mu; m.adapts && g.withRoomLocked(n) > m.ledger.Window() {
		m.ledger.SetWindow(g.withRoomLocked(n))
	}
}

// serveLocked grants the next account what its first waiter waits for.
func (g *Gate) serveLocked(a *Account, now time.Duration) *waiter {
	m := &g.mu
	b := a.Tag.(*member) //nolint:forcetypeassert,errcheck // the gate has set it
	w := b.queue.Front()
	if b.queue.Len() == 1 {
		g.grantLocked(a, w.n, now)
	} else { // its next call would wait beside what it got ahead, and later ones spend that
		m.ledger.Grant(a, w.n, now)
	}
	if w.spend {
		held := a.Held() // by an Acquire that was served while this call waited; Spend takes those first
		m.ledger.Spend(a, 1)
		m.ledger.Hold(a, held-a.Held())
	} else {
		m.ledger.Hold(a, w.n)
	}
	g.leaveLocked(b, w)
	return w
}

// grantLocked grants a n credits, which are free, and some ahead.
func (g *Gate) grantLocked(a *Account, n int, now time.Duration) {
	m := &g.mu
	more := m.ledger.Ahead(a, m.ledger.Free()-n)
	m.ledger.Grant(a, n+more, now)
	if more > 0 {
		m.surplus, m.ahead = true, true
	}
}

// leaveLocked takes w out of those that wait; its producer wants what the next
// one needs.
func (g *Gate) leaveLocked(b *member, w *waiter) {
	b.queue.Remove(&w.link)
	g.mu.waiters--
	n := 0
	if b.queue.Len() > 0 {
		n = b.queue.Front().n
	}
	g.mu.ledger.Want(b.acct, n)
}

// gatherLocked tries to get n credits free: from producers that were collected,
// whose lease is over, or that were granted more than they may keep. If it does
// not, it watches for the end of the next lease.
func (g *Gate) gatherLocked(n int, now time.Duration) bool {
	m := &g.mu
	g.reapLocked()
	next := g.expireLocked(now)
	if m.ledger.Free() < n && m.surplus && !faults.On(faults.CreditHoarded) {
		m.surplus = false
		for a := range m.ledger.leases.holders {
			m.ledger.Return(a, a.Unspent()-m.ledger.Keep(a, now))
			if m.ledger.Free() >= n {
				m.surplus = true // of those not looked at
				break
			}
		}
	}
	if m.ledger.Free() >= n {
		return true
	}
	g.watchLocked(next, now)
	return false
}

// watchLocked sets the timer to next, unless that is 0 or it rings earlier. It is the only one and belongs to the
// gate; Close stops it.
func (g *Gate) watchLocked(next, now time.Duration) {
	m := &g.mu
	if next == 0 || (m.timer != nil && m.rings <= next) {
		return
	}
	g.restLocked()
	in := min(max(next-now, time.Millisecond), m.ledger.cfg.Lease) // a clock that stands must not spin
	m.rings = next
	m.timer = clock.AfterFunc(in, g.ring)
}

// ring is what the timer calls.
func (g *Gate) ring() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mu.timer = nil
	g.pumpLocked()
}

func (g *Gate) restLocked() {
	if g.mu.timer != nil {
		g.mu.timer.Stop()
		g.mu.timer = nil
	}
}

// reapLocked closes the accounts of producers that were collected, and says
// whether there were any.
func (g *Gate) reapLocked() bool {
	if !g.orphans.Load() || !g.orphans.Swap(false) {
		return false
	}
	for a := range g.mu.ledger.All() {
		if b, ok := a.Tag.(*member); ok && b.orphan.Load() {
			g.closeLocked(b)
		}
	}
	return true
}

// closeLocked closes the account of one producer.
func (g *Gate) closeLocked(b *member) {
	for b.queue.Len() > 0 {
		w := b.queue.Front()
		g.leaveLocked(b, w)
		w.ready <- ErrClosed
	}
	g.mu.ledger.Close(b.acct)
	g.mu.surplus = true
}

// Pause stops granting until [Gate.Resume]. Unspent credits go back, and callers that ask for
// credits wait. Work whose credits were already spent continues.
func (g *Gate) Pause() {
	g.mu.Lock()
	defer g.mu.Unlock()
	m := &g.mu
	if m.paused || m.closed {
		return
	}
	m.paused, m.since = true, g.now()
	for a := range m.ledger.All() {
		if !faults.On(faults.CreditPauseKeeps) {
			m.ledger.Return(a, a.Unspent())
		}
	}
	g.restLocked()
}

// Resume ends a pause.
func (g *Gate) Resume() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mu.paused = false
	g.pumpLocked()
}

// SetWindow sets the total number of credits, and turns adaptation off until [Gate.Adapt]. With
// 0 every caller that needs a new credit waits. The error matches [ErrInvalid] if n is negative
// or above 1073741824. An n above Sizing.Capacity is reduced to that, which [GateState.Note]
// reports.
//
// A smaller window takes no credits back: nothing is granted until enough have come back.
// Producers can still spend what they hold, also what was granted ahead; to stop them at once,
// use [Gate.Pause]. A caller that is waiting for more than the new total gets a [LimitError],
// unless that is 0. A closed gate returns [ErrClosed].
func (g *Gate) SetWindow(n int) error {
	if n < 0 || n > maxWindow {
		return fmt.Errorf("%w: a window of %d: 0 to %d", ErrInvalid, n, maxWindow)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mu.closed {
		return ErrClosed
	}
	g.mu.asked, g.mu.adapts, g.mu.room = n, false, 0
	g.rewindLocked()
	return nil
}

// Adapt makes the window follow the stage's throughput.
func (g *Gate) Adapt() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.mu.closed {
		g.mu.adapts = true
		g.rewindLocked()
	}
}

// rewindLocked puts a changed window in force.
func (g *Gate) rewindLocked() {
	g.resizeLocked()
	limit := g.limitLocked()
	for a := range g.mu.ledger.All() {
		b := a.Tag.(*member) //nolint:forcetypeassert,errcheck // the gate has set it
		for w := b.queue.Front(); w != nil; {
			next := w.link.Next()
			if w.n > limit && !faults.On(faults.CreditStretched) {
				g.leaveLocked(b, w)
				w.ready <- &LimitError{Want: w.n, Limit: limit}
			}
			w = next
		}
	}
	g.pumpLocked()
}

// Close closes the gate. Waiting and future calls get [ErrClosed], and unspent credits go back.
// Closing it again does nothing.
func (g *Gate) Close() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mu.closed = true
	g.restLocked()
	for a := range g.mu.ledger.All() {
		g.closeLocked(a.Tag.(*member)) //nolint:forcetypeassert,errcheck // the gate has set it
	}
}

// GateState is a snapshot of a [Gate], taken at one instant: Granted = Spent + Returned +
// Expired + Outstanding.
type GateState struct {
	Counts // of all producers, closed ones included

	Window  int    // total number of credits
	Asked   int    // the window that was set, if it does not adapt
	Adapts  bool   // the window adapts
	Note    string // why Window is not what was set, else ""
	Used    int    // spent, and the work has not ended
	Free    int    // available to be granted
	Live    int    // open producers
	Waiting int    // calls that wait
	Paused  bool
	Closed  bool
	Size    SizerState
}

// State returns a snapshot of the gate.
func (g *Gate) State() GateState {
	g.mu.Lock()
	defer g.mu.Unlock()
	m := &g.mu
	if g.reapLocked() {
		g.pumpLocked()
	}
	l := m.ledger
	st := GateState{
		Counts: l.Counts(), Window: l.Window(), Adapts: m.adapts, Used: l.Used(), Free: l.Free(), Live: l.Live(),
		Waiting: m.waiters, Paused: m.paused, Closed: m.closed, Size: m.sizer.State(),
	}
	if !m.adapts {
		st.Asked = m.asked
		if m.asked > m.sized {
			st.Note = fmt.Sprintf("a window of %d was asked for; the capacity is %d", m.asked, m.sized)
		}
	}
	return st
}

// Blocked says why a producer gets no credit.
type Blocked struct {
	// Reason is reason.NoCredit, reason.Paused or reason.Closed.
	Reason reason.Reason
	// Since is when the producer's longest current wait, or the pause, began, on the clock of
	// GateConfig.Now. It is 0 if there is neither.
	Since time.Duration
	// Want is how many credits the longest-waiting call asks for, or 0 if no call waits.
	Want int
}
