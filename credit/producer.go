package credit

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"time"
	"weak"

	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/reason"
)

// Producer is one producer's handle on a [Gate]. Each Producer has its own share of the
// credits, so give one to each independent source of work. It is safe for concurrent use, and
// its calls are served in the order in which they began to wait.
//
// Close a producer that is no longer needed. If it is garbage collected without that, the gate
// closes it when it next looks for credits; callers that are already waiting may have to wait
// until its lease is over. Pass it by pointer: a copy does not keep it from being collected.
type Producer struct {
	_ [0]sync.Mutex // so that go vet tells of copies
	m *member
}

// Producer adds a producer. The error matches [ErrInvalid] or is [ErrClosed].
func (g *Gate) Producer(c AccountConfig) (*Producer, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mu.closed {
		return nil, ErrClosed
	}
	g.reapLocked()
	a, err := g.mu.ledger.Open(c)
	if err != nil {
		return nil, err
	}
	b := &member{gate: g, acct: a}
	a.Tag = b
	g.mu.surplus = true // the exclusive ones of the others may be fewer
	g.pumpLocked()
	p := &Producer{m: b}
	runtime.AddCleanup(p, forget, weak.Make(b))
	return p, nil
}

// forget notes that the producer was collected. It runs on the collector's
// goroutine and so does no more than that. The pointer is weak because the gate's clock may lead to the producer.
func forget(of weak.Pointer[member]) {
	if b := of.Value(); b != nil {
		b.orphan.Store(true)
		b.gate.orphans.Store(true)
	}
}

// Acquire waits until the producer is granted n more credits, all or none. If ctx ends first,
// the error matches [ErrNoCredit] and the context's cause. The error is a [LimitError] if the
// total number of credits is below n, or falls below it during the wait. It is [ErrClosed] once
// the producer or the gate is closed.
func (p *Producer) Acquire(ctx context.Context, n int) error { return p.get(ctx, n, false) }

// Use spends one credit. If the producer holds none, Use spends the next one granted, which
// comes with a batch of credits in advance. It waits and fails like Acquire.
//
// hot: 0 allocs, time once in half a batch with credits in hand
func (p *Producer) Use(ctx context.Context) error {
	if p.spend(ctx) {
		return nil
	}
	return p.get(ctx, 1, true)
}

// spendLocked spends a credit in hand. When half a batch is left it fetches the
// next one, as long as nobody waits: so a producer runs dry only when there are
// too few credits.
func (g *Gate) spendLocked(a *Account) bool {
	m := &g.mu
	if m.ledger.Spend(a, 1) != 1 {
		return false
	}
	if a.Unspent() == m.ledger.cfg.Batch/2 && m.waiters == 0 && !m.paused {
		if more := m.ledger.Ahead(a, m.ledger.Free()); more > 0 {
			m.ledger.Grant(a, more, g.now())
			m.surplus, m.ahead = true, true
		}
	}
	return true
}

// spend spends a credit in hand.
func (p *Producer) spend(ctx context.Context) bool {
	if p == nil || p.m == nil || ctx == nil || ctx.Err() != nil {
		return false
	}
	g := p.m.gate
	g.mu.Lock()
	ok := g.spendLocked(p.m.acct)
	g.mu.Unlock()
	return ok
}

// get waits for n credits.
func (p *Producer) get(ctx context.Context, n int, spend bool) error {
	if ctx == nil {
		return fmt.Errorf("%w: the context is nil", ErrInvalid)
	}
	if ctx.Err() != nil {
		return fmt.Errorf("%w: %w", ErrNoCredit, context.Cause(ctx))
	}
	w, err := p.enter(n, spend, true)
	if w == nil {
		return err
	}
	defer runtime.KeepAlive(p) // or it could be collected, and closed, while it waits
	select {
	case err = <-w.ready:
		return err
	case <-ctx.Done():
	}
	g := p.m.gate
	g.mu.Lock()
	defer g.mu.Unlock()
	select {
	case err = <-w.ready: // its turn came at the same time
		return err
	default:
	}
	err = g.noCreditLocked(context.Cause(ctx))
	g.leaveLocked(p.m, w)
	g.resizeLocked() // others are not to get what the window was stretched by for it
	if !faults.On(faults.CreditAsleep) {
		g.pumpLocked() // it may have held up others
	}
	return err
}

// noCreditLocked is the error of a wait that cause has ended. It says where the credits are.
func (g *Gate) noCreditLocked(cause error) error {
	switch l := g.mu.ledger; {
	case g.mu.paused:
		return fmt.Errorf("%w: the gate is paused, see Gate.Resume: %w", ErrNoCredit, cause)
	case l.Window() == 0:
		return fmt.Errorf("%w: the window is 0, see Gate.SetWindow: %w", ErrNoCredit, cause)
	default:
		var turn string
		if next := l.Next(); next != nil && l.Free() > 0 {
			turn = fmt.Sprintf("; the call whose turn it is needs %d at once", next.Wanted())
		}
		return fmt.Errorf("%w: the window is %d, with %d spent and not yet reported to Gate.Done, and %d held by producers%s: %w",
			ErrNoCredit, l.Window(), l.Used(), l.Unspent(), turn, cause)
	}
}

// TryAcquire is like Acquire but returns [ErrNoCredit] instead of waiting. It also does so if
// others are waiting.
func (p *Producer) TryAcquire(n int) error {
	_, err := p.enter(n, false, false)
	return err
}

// TryUse is like Use but returns [ErrNoCredit] instead of waiting. It also does so if the
// producer holds no credit and others are waiting.
//
// hot: 0 allocs, time once in half a batch with credits in hand
func (p *Producer) TryUse() error {
	_, err := p.enter(1, true, false)
	return err
}

// enter gets n credits at once, or, if it may wait, a waiter that will get them.
func (p *Producer) enter(n int, spend, wait bool) (*waiter, error) {
	if p == nil || p.m == nil {
		return nil, fmt.Errorf("%w: a Producer is made by Gate.Producer", ErrInvalid)
	}
	if n <= 0 {
		return nil, fmt.Errorf("%w: %d credits: 1 or more", ErrInvalid, n)
	}
	b, g := p.m, p.m.gate
	g.mu.Lock()
	defer g.mu.Unlock()
	defer runtime.KeepAlive(p)
	m := &g.mu
	if b.acct.closed() {
		return nil, ErrClosed
	}
	if spend && g.spendLocked(b.acct) {
		return nil, nil
	}
	if limit := g.limitLocked(); n > limit {
		return nil, &LimitError{Want: n, Limit: limit}
	}
	m.acquired = m.acquired || !spend
	if m.waiters == 0 && !m.paused && g.atOnceLocked(b.acct, n, spend) {
		return nil, nil
	}
	if !wait {
		return nil, ErrNoCredit
	}
	w := &waiter{n: n, spend: spend, since: g.now(), ready: make(chan error, 1)}
	b.queue.Push(w, &w.link)
	m.waiters++
	if b.queue.Front() == w {
		m.ledger.Want(b.acct, n)
	}
	g.pumpLocked()
	return w, nil
}

// atOnceLocked grants n credits if they can be had without waiting.
func (g *Gate) atOnceLocked(a *Account, n int, spend bool) bool {
	m := &g.mu
	now := g.now()
	g.lookLocked(now, m.ledger.Free() < n)
	for inHand := m.ledger.Unspent(); !g.freeAtOnceLocked(n, now); inHand = m.ledger.Unspent() {
		if m.ledger.Unspent() >= inHand { // else fewer are out now, and the window may stretch
			return false
		}
	}
	g.grantLocked(a, n, now)
	if spend {
		m.ledger.Spend(a, 1)
	} else {
		m.ledger.Hold(a, n)
	}
	return true
}

// freeAtOnceLocked tries to get n credits free for a call that has not waited.
func (g *Gate) freeAtOnceLocked(n int, now time.Duration) bool {
	m := &g.mu
	usual, out := m.sized-m.room, max(0, m.ledger.Used()+m.ledger.Unspent()-m.room)
	stretch := n > usual && 2*int64(out) <= int64(usual)
	if stretch {
		g.stretchLocked(n + out)
	}
	if m.ledger.Free() >= n || g.gatherLocked(n, now) || g.gatherExclusiveLocked(n) {
		return true
	}
	if stretch {
		g.resizeLocked() // others are not to get what the window was stretched by for it
	}
	return false
}

// Return gives back up to n unspent credits, starting with those from Acquire.
func (p *Producer) Return(n int) {
	if p == nil || p.m == nil {
		return
	}
	g := p.m.gate
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mu.room > 0 {
		g.lookLocked(g.now(), g.mu.waiters > 0) // else each look would fall between a Return and the next Acquire
		defer g.pumpLocked()
	}
	g.mu.ledger.Unhold(p.m.acct, n)
	if g.mu.ledger.Return(p.m.acct, n) > 0 {
		g.pumpLocked()
	}
	runtime.KeepAlive(p)
}

// Credits returns how many unspent credits the producer holds.
func (p *Producer) Credits() int {
	if p == nil || p.m == nil {
		return 0
	}
	g := p.m.gate
	g.mu.Lock()
	defer g.mu.Unlock()
	return p.m.acct.Unspent()
}

// Counts returns where the producer's credits have gone.
func (p *Producer) Counts() Counts {
	if p == nil || p.m == nil {
		return Counts{}
	}
	g := p.m.gate
	g.mu.Lock()
	defer g.mu.Unlock()
	return p.m.acct.Counts()
}

// Blocked reports whether [Producer.TryUse] would fail now, and why, so that a producer can
// check before it creates work. To wait until there is a credit again, call [Producer.Acquire].
func (p *Producer) Blocked() (Blocked, bool) {
	if p == nil || p.m == nil {
		return Blocked{Reason: reason.Closed}, true
	}
	b, g := p.m, p.m.gate
	g.mu.Lock()
	defer g.mu.Unlock()
	m := &g.mu
	var s Blocked
	if w := b.queue.Front(); w != nil {
		s.Since, s.Want = w.since, w.n
	}
	switch {
	case b.acct.closed():
		return Blocked{Reason: reason.Closed}, true
	case b.acct.Unspent() > 0:
		return Blocked{}, false
	case m.paused:
		if s.Want == 0 {
			s.Since = m.since
		}
		s.Reason = reason.Paused
		return s, true
	case m.waiters == 0 && g.withinReachLocked():
		return Blocked{}, false
	}
	s.Reason = reason.NoCredit
	return s, true
}

// withinReachLocked says whether atOnceLocked would find a credit.
func (g *Gate) withinReachLocked() bool {
	l, now := g.mu.ledger, g.now()
	g.reapLocked()
	if g.lookLocked(now, l.Free() == 0); l.Free() == 0 && g.mu.room > 0 {
		g.expireLocked(now) // these leave no credit behind
	}
	free := l.Window() - l.Used() - l.Unspent()
	for a := range l.leases.holders {
		if free > 0 {
			break
		}
		keep := l.Keep(a, now)
		if g.outweighsLocked(1) {
			keep = min(keep, a.Held())
		}
		free += a.Unspent() - keep
	}
	return free > 0
}

// Close closes the producer: its unspent credits go back, and waiting calls get [ErrClosed].
// Closing it again does nothing.
func (p *Producer) Close() {
	if p == nil || p.m == nil {
		return
	}
	g := p.m.gate
	g.mu.Lock()
	defer g.mu.Unlock()
	if !p.m.acct.closed() {
		g.closeLocked(p.m)
		g.resizeLocked() // it may be stretched for one who waited
		g.pumpLocked()
	}
	runtime.KeepAlive(p)
}
