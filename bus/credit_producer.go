package bus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"time"

	"github.com/sedabus/seda/internal/names"
	"github.com/sedabus/seda/reason"
)

// ProducerConfig configures a producer of a stage whose full policy is Credit. The zero value
// is valid. In sharded mode the settings apply across all shards, but they do not win the
// producer credits for a shard that has enough work while another shard would run out of work.
// While an Acquire of several credits waits, they apply only within each shard.
type ProducerConfig struct {
	// Weight is the producer's share of the credits while there are too few for everyone: twice
	// the weight gives twice the rate. Default 1, at most 1000. It counts only while the
	// producer is waiting; docs/policies.md describes where that is not enough.
	Weight int
	// Class is the priority class in which the producer waits for credits. Default "" is the
	// stage's last class. It does not set the class of the envelopes: use Meta.Class for that.
	Class string
}

const maxWeight = 1000

// NewProducer is [Stage.Producer] with settings. The error names every setting that is out of
// bounds.
func (s *Stage) NewProducer(c ProducerConfig) (*Producer, error) {
	class, unknown := s.producerClass(c.Class)
	if err := errors.Join(checkInt(s.where(), "Weight", c.Weight, maxWeight), unknown); err != nil {
		return nil, err
	}
	p := s.Producer()
	p.setCredit(c.Weight, class)
	return p, nil
}

func (s *Stage) producerClass(name string) (int, error) {
	s.mu.Lock()
	classes := s.mu.cfg.Classes
	s.mu.Unlock()
	if name == "" {
		return max(0, len(classes)-1), nil
	}
	if rule := names.Broken(name); rule != "" {
		return 0, fault(s.where(), "Class", names.Quote(name), rule)
	}
	for i := range classes {
		if classes[i].Name == name {
			return i, nil
		}
	}
	return 0, fault(s.where(), "Class", fmt.Sprintf("%q", name), "must be one of the stage's Classes")
}

// Acquire waits until the producer is granted n more credits, all at once. Its next n publishes
// then find room without waiting. (A publish whose slip leads to a slow branch may still wait
// for that branch; see "Clogged edges" in docs/policies.md.) Waiting producers are served by
// class, then by weight, then first come first served.
//
// Credits are valid for CreditConfig.Lease. Unspent ones go back to the stage after that time,
// and also when the producer is closed, the stage is suspended or the bus is paused. Each grant
// renews the lease of all the producer's credits (in sharded mode, of all that came from the
// granting shard). So return what is left before acquiring again, or credits pile up.
//
// The stage's full policy must be Credit, and n must be between 1 and the window minus the
// credits reserved for hops. An adaptive window grows to fit n, so there the Capacity takes the
// place of the window. The error matches:
//
//   - ErrInvalid if these conditions are not met, or the producer is closed during the call;
//   - ctx's error if ctx has already ended, and both that and ErrNoCredit if it ends during the
//     wait;
//   - ErrNoCredit if the window can no longer hold n or the full policy changes from Credit,
//     and, as for a publish, beyond MaxWaiters or after the HopTimeout inside a handler;
//   - ErrPaused while the bus is paused;
//   - ErrClosed once the bus accepts no more work.
func (p *Producer) Acquire(ctx context.Context, n int) error {
	if p.parts != nil {
		return p.toAcquire().Acquire(ctx, n)
	}
	s, a := p.stage, p.acct
	if ctx == nil {
		return s.refuse(reason.Invalid, errNilContext)
	}
	if g := gates(s.gates.Load()); g&gatesOfBus != 0 {
		if why, cause := s.check(ctx, nil, g&gatesOfBus, s.bus.isInside(ctx)); why != reason.None {
			return s.refuse(why, cause)
		}
	}
	if ctx.Err() != nil {
		return s.refuse(reason.Canceled, overBecause(ctx))
	}
	s.lockToAcquire(n)
	if err := s.checkAcquireLocked(a, n); err != nil {
		s.unlockAndStart()
		return s.refuse(reason.Invalid, err)
	}
	if why := s.barsAcquireLocked(ctx); why != reason.None {
		s.unlockAndStart()
		return s.refuse(why, nil)
	}
	if s.acquireLocked(a, n) {
		s.unlockAndStart()
		return nil
	}
	if !s.mayLineUpLocked() {
		return s.refuseWaiter()
	}
	w, _ := s.bus.waiters.Get().(*waiter)
	w.want, w.acct, w.reserve, w.inside = n, a, false, s.bus.isInside(ctx)
	a.bookOpenLocked() // or what it has published would count as in hand, see gathering
	s.lineUpLocked(w)
	s.recallForLocked(n)
	switch {
	case n <= s.mostSoonLocked() || s.mu.cfg.Credit.Window != 0:
	case s.whole != nil:
		s.fitLaterLocked()
	default:
		s.setWindowLocked()
		s.serveLocked()
	}
	err := s.waitInLine(ctx, w)
	runtime.KeepAlive(p)
	return neverMet(err, n)
}

// neverMet adds to the error of an Acquire of n which has not given up that the stage has: waiting would not help.
func neverMet(err error, n int) error {
	e, ok := err.(*RejectedError) //nolint:errorlint // the bus's own, never wrapped
	if !ok || e.Reason != reason.NoCredit || e.Cause != nil || e.hopTimeout > 0 {
		return err
	}
	own := *e // that one is shared
	own.wanted = n
	return &own
}

// TryAcquire is like Acquire but never waits. If there are not enough free credits, it returns
// ErrNoCredit and acquires none. It can get more credits than an adaptive window currently has,
// provided that half of the window is free and nobody is waiting.
func (p *Producer) TryAcquire(n int) error {
	if p.parts != nil {
		return p.toAcquire().TryAcquire(n)
	}
	s, a := p.stage, p.acct
	if g := gates(s.gates.Load()); g&gatesOfBus != 0 {
		if why, cause := s.check(nil, nil, g&gatesOfBus, false); why != reason.None { //nolint:staticcheck // no context: never waits
			return s.refuse(why, cause)
		}
	}
	all := cmp.Or(s.whole, s)
	if need := all.stretchNeeded(n); need > 0 && all.stretchToTry(need) {
		defer all.endTry()
	}
	s.lockToAcquire(n)
	if err := s.checkAcquireLocked(a, n); err != nil {
		s.unlockAndStart()
		return s.refuse(reason.Invalid, err)
	}
	if why := s.barsAcquireLocked(nil); why != reason.None { //nolint:staticcheck // no context: never waits
		s.unlockAndStart()
		return s.refuse(why, nil)
	}
	take := func() bool { return s.acquireLocked(a, n) }
	ok := take() || s.insistLocked(n, take)
	if !ok && s.mu.desk != nil {
		all.unspent.missed.Store(true)
		s.watchUnspentLocked()
	}
	s.unlockAndStart()
	runtime.KeepAlive(p)
	if !ok {
		return s.refuse(reason.NoCredit, nil)
	}
	return nil
}

// barsAcquireLocked is why nothing may be acquired with ctx, or None. Credits may have been taken back since the
// caller has passed the gates, and nobody would come for its own.
func (s *Stage) barsAcquireLocked(ctx context.Context) reason.Reason {
	switch {
	case s.shutToLocked(ctx):
		return reason.Closed
	case gates(s.gates.Load())&gatePaused != 0 && (ctx == nil || !s.bus.isInside(ctx)):
		return reason.Paused
	}
	return reason.None
}

// stretchNeeded is how many credits there have to be for a TryAcquire of more than an adaptive
// window has, if half of that is free; else 0. Those who wait come first, and would get them instead. s is no part.
func (s *Stage) stretchNeeded(n int) int {
	if c := s.info.Load(); n <= 1 || n > c.Capacity || c.Full != Credit || c.Credit.Window != 0 {
		return 0
	}
	onTop := s.roomOnTop()
	most, out := s.mostOfParts()-onTop, max(0, s.takenInAll()-onTop)
	if n <= most || 2*out > most || s.anybodyWaits() {
		return 0
	}
	return n + out
}

// anybodyWaits says whether a publish or an Acquire is in line at s, which is no part.
func (s *Stage) anybodyWaits() bool {
	if s.parts() != nil {
		return s.waiting.Load() > 0
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.waiters.Len() > 0
}

// stretchToTry gives the window room for that until endTry, and reports whether it has. It does so for one
// at a time: two would take the room from each other, and both be refused.
func (s *Stage) stretchToTry(n int) bool {
	if !s.tried.CompareAndSwap(0, int32(n)) {
		return false
	}
	s.fitOnce()
	return true
}

func (s *Stage) endTry() {
	s.tried.Store(0)
	s.fitOnce()
}

// checkAcquireLocked says what is wrong with a request for n credits.
func (s *Stage) checkAcquireLocked(a *account, n int) error {
	d := s.mu.desk
	switch {
	case d == nil:
		return faultAsCause("Full", s.mu.cfg.Full, "must be credit to acquire credits")
	case a.closed:
		return faultAsCause("Producer", "closed", "must be open to acquire credits")
	case n > maxCapacity: // also while nothing is granted, which says nothing of the window to come
		return faultAsCause("n", n, fmt.Sprintf("must be at most %d, the largest capacity, and fit the stage's window", maxCapacity))
	case n < 1:
		return faultAsCause("n", n, "must be 1 or more")
	case n > max(1, s.mostEverLocked()) && cmp.Or(s.whole, s).info.Load().Credit.Window != CreditNone:
		return faultAsCause("n", n, fmt.Sprintf("must be from 1 to %d, the most credits that the stage can grant, but for those left to hops", s.mostEverLocked()))
	}
	return nil
}

// acquireLocked grants a n credits at once if there are as many and nobody waits
// for them.
func (s *Stage) acquireLocked(a *account, n int) bool {
	d := s.mu.desk
	if a.led == nil {
		d.open(a)
	}
	for again := false; s.mu.waiters.Len() == 0 && s.mu.arrivals.Len() == 0; again = true {
		if d.grantLocked(a, n, n) > 0 {
			a.holdLocked(n)
			return true
		}
		if again {
			return false
		}
		s.helpLocked() // others may hold what they do not need
	}
	return false // they come first
}

// Return gives back up to n of the producer's unspent credits, starting with those from
// Acquire, and returns how many it gave back.
func (p *Producer) Return(n int) int {
	if p.parts != nil {
		return p.returnOfParts(n)
	}
	return p.acct.handBack(n, false)
}

// handBack is Return at one desk; with acquired only of those that were.
func (a *account) handBack(n int, acquired bool) int {
	s := a.stage
	s.mu.Lock()
	defer s.unlockAndStart()
	if a.led == nil {
		return 0
	}
	a.foldLocked()
	if n = min(max(0, n), a.held); acquired {
		n = min(n, a.led.Held())
	}
	s.mu.desk.ledger.Unhold(a.led, n)
	a.returnLocked(n)
	s.feedArrivalsLocked()
	s.yieldUnspentLocked(n)
	return n
}

// Credits returns how many unspent credits the producer holds. That many publishes find room
// without waiting, as described for [Producer.Acquire]. Credits that did not come from Acquire
// may be recalled when other producers wait. The result is 0 if the stage's full policy is not
// Credit.
//
// Like Blocked, and unlike the other methods, it may be called from any goroutine. In sharded
// mode it adds up the shards one by one, so while the producer publishes, a credit that moves
// between shards may be missed or counted twice.
func (p *Producer) Credits() int {
	if p.parts != nil {
		return p.creditsOfParts()
	}
	s := p.stage
	s.mu.Lock()
	defer s.mu.Unlock()
	return p.acct.unspentLocked()
}

// Blocked says whether a producer has to wait for credits, why, and for how
// long it has waited.
type Blocked struct {
	// Reason is why a publish would wait now: no_credit, paused (the bus is paused) or closed.
	// It is none if a publish would not wait.
	Reason reason.Reason
	// Why gives details for people to read, such as who suspended the stage.
	Why string
	// Waits says that the producer is waiting now, and Since says when that wait began.
	Waits bool
	Since time.Time
	// Total is the total time that the producer has waited so far.
	Total time.Duration
}

// Blocked reports whether a publish with the producer would wait now, and why. It may be called
// from any goroutine.
//
// The answer is only a forecast. A first publish may get a credit that another producer was
// allowed to keep until then. In sharded mode a publish queues on the shard that it goes to,
// which need not be the producer's own. And Blocked does not know the slip, so it cannot
// foresee a wait for a slow branch.
func (p *Producer) Blocked() Blocked {
	if p.parts != nil {
		return p.blockedOfParts()
	}
	s, a := p.stage, p.acct
	now := s.bus.clock.Now()
	g := gates(s.gates.Load())
	var b Blocked
	s.mu.Lock()
	if a.lacksLocked() {
		s.reclaimLocked() // as a publish would, from other producers and shards
	}
	b.Total, b.Waits = a.waits.at(now), a.waits.n > 0
	if b.Waits {
		b.Since = s.bus.clock.Date(a.waits.since)
	}
	switch {
	case g&gateClosed != 0 || s.mu.draining || s.mu.closed:
		b.Reason = reason.Closed
	case g&gatePaused != 0:
		b.Reason = reason.Paused
	case a.lacksLocked():
		b.Reason, b.Why = reason.NoCredit, s.whyNoCreditLocked(a)
	}
	s.unlockAndStart()
	return b
}

// lacksLocked says whether a has no credit, and its part of the stage none to grant.
func (a *account) lacksLocked() bool {
	return a.stage.mu.desk != nil && a.unspentLocked() == 0 && !a.stage.roomOrEndLocked()
}

// whyNoCreditLocked says to people why the producer of a gets no credit now.
func (s *Stage) whyNoCreditLocked(a *account) string {
	m := &s.mu
	window := m.desk.window
	if s.whole != nil {
		window = 0
		for _, p := range s.whole.parts() {
			window += p.info.Load().Capacity - int(p.beyond.Load())
		}
	}
	switch {
	case len(m.holds.list) > 0:
		h := &m.holds.list[0]
		return strings.TrimSuffix(fmt.Sprintf("the stage is suspended by %s: %s", h.By, h.Why), ": ") // it may have no reason
	case window <= 0:
		return "the window is 0: the stage grants no credits"
	case m.arrivals.Len() > 0:
		return fmt.Sprintf("%d hops from other stages wait for room and come first", m.arrivals.Len())
	case m.waiters.Len() > a.waits.n:
		return fmt.Sprintf("%d others wait for the %d credits of the window", m.waiters.Len()-a.waits.n, window)
	case a.turns.Len() > 0 && a.turns.Front().want > 1:
		return fmt.Sprintf("it waits for %d of the %d credits of the window at once", a.turns.Front().want, window)
	case s.mayLend(forWorkInside) && m.shut > s.beyond.Load():
		return fmt.Sprintf("what is free of the %d credits of the window is left to hops", window)
	default:
		return fmt.Sprintf("all %d credits of the window are out", window)
	}
}
