package bus

import (
	"context"
	"sync/atomic"
	"time"
	"weak"

	"github.com/sedabus/seda/credit"
	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/internal/list"
	"github.com/sedabus/seda/internal/queue"
	"github.com/sedabus/seda/reason"
)

// account is what one producer has at its stage's desk. Stage.mu guards it, but
// for the atomics.
type account struct {
	stage  *Stage
	lane   *lane // its producer's, or nil
	par    parent
	weight int
	class  int
	plain  bool  // of publishes without a Producer
	tag    uint8 // in sharded mode, of the Producer's envelopes without a key, see placement.of

	siblings weak.Pointer[siblings] // in sharded mode, of its Producer, which must remain collectable
	party    *party                 // in sharded mode, once it has waited
	keyed    atomic.Bool            // its last publish came here for its key; noted once anybody has acquired
	listed   bool                   // among those of its party that wait; guarded by the arbiter
	confined bool                   // likewise: what it waits with is for the handlers of its own part only

	untold int64         // credits spent that the ledger has not heard of
	fresh  int           // credits in hand that it has not heard of
	since  time.Duration // when the last of them was granted
	late   bool          // in desk.late
	ahead  int           // place in desk.ahead, from 1; 0 is none

	granted uint64 // in sharded mode, Stage.handBacks when it was last granted credits
	secured int    // at most so many on hold are so for a publish only; its producer may use this without the lock

	led    *credit.Account   // nil until it is needed, and in a stage without Credit
	index  int               // in desk.accounts
	held   int               // credits in hand, beside those that the lane has leased
	booked int               // envelopes of the lane's open chunk that the ledger knows as spent
	turns  list.List[waiter] // who waits
	waits  blockTime
	closed bool
	orphan atomic.Bool // its producer was collected
}

func newAccount(s *Stage) *account {
	a := &account{stage: s}
	a.par.acct = a
	return a
}

// config is what a ledger that has so many other accounts is told of it.
func (a *account) config(others int) credit.AccountConfig {
	c := credit.AccountConfig{Weight: a.weight, Class: min(a.class, max(1, len(a.stage.mu.cfg.Classes))-1)}
	if faults.On(faults.CreditBiased) {
		c.Weight = 1 + others
	}
	if faults.On(faults.CreditClassless) {
		c.Class = 0
	}
	return c
}

// foldLocked takes what the lane has leased and not used into hand, and tells
// the ledger what it has used.
func (a *account) foldLocked() {
	l := a.lane
	if l == nil || l.c == nil || a.led == nil {
		return
	}
	for {
		w := l.c.Mark.Load()
		n, lim := int(w&laneCountMask), int(w>>laneLimShift)
		if lim <= n || l.c.Mark.CompareAndSwap(w, laneMark(n, n)) {
			a.bookLocked(n)
			a.held += max(0, lim-n)
			return
		}
	}
}

// toldLocked notes that the ledger knows of credits in hand.
func (a *account) toldLocked() {
	if a.lane != nil {
		a.lane.told = true
	}
}

// bookOpenLocked books what the lane has published in its open chunk.
func (a *account) bookOpenLocked() {
	if l := a.lane; l != nil && l.c != nil {
		a.bookLocked(int(l.c.Mark.Load() & laneCountMask))
	}
}

// bookReadLocked books the first n of the open chunk, which the stage takes, before their
// places can come back.
func (l *lane) bookReadLocked(n int) {
	if l.told && !faults.On(faults.LaneUnbooked) { // else the account's lines stay with the producer
		l.acct.bookLocked(n)
		l.told = l.acct.led.Unspent() > 0
	}
}

// bookLocked tells the ledger that the lane's open chunk has n envelopes.
func (a *account) bookLocked(n int) {
	a.spentLocked(n - a.booked)
	a.booked = n
}

// spentLocked books n credits as spent, those that the ledger has heard of first.
func (a *account) spentLocked(n int) {
	if known := min(n, a.led.Unspent()); known > 0 {
		a.stage.mu.desk.ledger.Spend(a.led, known)
		n -= known
	}
	a.fresh -= n
	a.untold += int64(n)
}

// holdLocked marks n of the credits in hand as acquired on purpose. What the lane
// has published before is booked first: else its spending would be taken from the
// mark, and the credit could be called back.
func (a *account) holdLocked(n int) {
	a.foldLocked()
	a.markLocked(n, true)
	a.stage.watchUnspentLocked()
	a.stage.mu.desk.watchHoldersLocked()
}

// markLocked puts n more on hold: acquired ones, or else only for the publish under way.
func (a *account) markLocked(n int, acquired bool) {
	if a.secured = min(a.secured, a.led.Held()); !acquired {
		a.secured += n
	}
	a.stage.mu.desk.ledger.Hold(a.led, n)
}

// recallLocked gives back what others may have.
func (a *account) recallLocked(now time.Duration, exclusive int) {
	if a.led == nil {
		return
	}
	a.foldLocked()
	d := a.stage.mu.desk
	if a.led.Unspent() > 0 {
		d.tellLocked()
		if d.ledger.Keep(a.led, now) == 0 {
			exclusive = 0 // acquired ones are left to the timer, see lapseUnspentLocked
		}
		a.returnLocked(a.held - a.led.Held() - exclusive)
		return
	}
	if n := a.held - exclusive; n > 0 { // as if it had never been granted
		a.held -= n
		a.fresh -= n
		a.stage.handInLocked(n)
	}
}

// returnLocked gives n of the credits in hand back.
func (a *account) returnLocked(n int) {
	if n <= 0 {
		return
	}
	a.held -= n
	a.stage.mu.desk.tellLocked()
	a.stage.mu.desk.ledger.Return(a.led, n)
	if faults.On(faults.CreditDoubled) {
		n++
	}
	a.stage.handInLocked(n)
}

// handInLocked takes n places back that were held for nothing. Hops get them at once:
// the next one that a handler gives back may be far off.
func (s *Stage) handInLocked(n int) {
	if n = s.lessOwed(n); n > 0 {
		s.free.Add(int64(n))
		s.feedArrivalsLocked()
		s.tellRoomLocked()
	}
}

// payLocked spends one that was granted.
func (a *account) payLocked() {
	a.held--
	a.spentLocked(1)
}

// unspentLocked is how many credits the producer can use without asking.
func (a *account) unspentLocked() int {
	n := a.held
	if l := a.lane; l != nil && l.c != nil && a.led != nil {
		w := l.c.Mark.Load()
		n += int(w>>laneLimShift) - int(w&laneCountMask)
	}
	return n
}

// close ends the account when its producer is closed.
func (a *account) close() {
	s := a.stage
	s.mu.Lock()
	a.closeLocked()
	s.unlockAndStart()
}

func (a *account) closeLocked() {
	if a.closed {
		return
	}
	a.closed = true
	for w := a.turns.Front(); w != nil; w = a.turns.Front() { // under way, against the rules
		if w.want > 0 {
			a.stage.leaveLineLocked(w)
			w.ready <- reason.Invalid
		} else {
			a.stage.moveTurnLocked(w)
		}
	}
	if a.led != nil {
		a.stage.unstretchLocked()
		unspent := a.unspentLocked()
		a.stage.mu.desk.drop(a)
		a.stage.yieldUnspentLocked(unspent)
	}
}

// forgetProducer notes that the producer of an account was collected. It runs on the
// collector's goroutine and so does no more than that: what was published is
// listed, and the lease is called back when somebody needs it. The pointer is weak because
// a handler may have the producer: neither it nor the bus would ever be collected.
func forgetProducer(of weak.Pointer[account]) {
	a := of.Value()
	switch {
	case a == nil:
		return
	case a.lane != nil:
		a.lane.orphan.Store(true)
	default:
		a.orphan.Store(true)
	}
	a.stage.mu.orphans.Store(true)
}

// leaseCreditLocked is lease for a stage with Credit: it fills the open chunk
// with credits in hand. It unlocks s.mu.
func (l *lane) leaseCreditLocked(ctx context.Context, e *Envelope, now int64) (leased bool, err error) {
	s, a := l.stage, &l.acct
	d := s.mu.desk
	if l.off || s.laneless.Load() || s.mu.draining || l.astrayLocked(e) {
		l.sealLocked()
		return false, s.enterFull(ctx, e, &l.par, now) // unlocks
	}
	if a.led == nil {
		d.open(a)
	}
	// What was leased is used up, and booked with its chunk: there is nothing to fold.
	if a.held == 0 && s.mu.waiters.Len() == 0 && s.mu.arrivals.Len() == 0 { // else enterFull helps
		if d.aheadLocked(a, l.wantsLocked()) == 0 {
			s.helpLocked()
			d.aheadLocked(a, l.wantsLocked())
		}
	}
	if a.held == 0 {
		l.sealLocked()
		return false, s.enterFull(ctx, e, &l.par, now) // unlocks
	}
	l.openLocked()
	a.held -= l.extendLocked(a.held)
	s.unlockAndStart()
	return true, nil
}

// wantsLocked is how many credits to grant the lane: no more than its open chunk has
// space for, or a rest would be left for the next one, and each take two grants.
func (l *lane) wantsLocked() int {
	n := l.stage.mu.desk.lot()
	if l.c != nil {
		if left := len(l.c.Items) - int(l.c.Mark.Load()&laneCountMask); left > 0 {
			n = min(n, left)
		}
	}
	return n
}

// lot is how many credits a lane is granted at a time: a chunk's worth, or a quarter
// of what is left for all. Where it takes long until credits come back, it is half
// of its part.
func (d *desk) lot() int {
	s := d.stage
	share := (s.free.Load() - s.mu.shut) / 4
	if s.slow.Load() {
		share = 2 * share / int64(max(1, len(s.mu.lanes)))
	}
	return int(min(max(1, share), queue.Len))
}

// blockTime adds up for how long somebody has waited.
type blockTime struct {
	since int64 // bus clock; while n > 0
	n     int
	total time.Duration
}

func (b *blockTime) begin(now int64) {
	if b.n++; b.n == 1 {
		b.since = now
	}
}

func (b *blockTime) end(now int64) {
	if b.n--; b.n == 0 {
		b.total += time.Duration(max(0, now-b.since))
	}
}

func (b *blockTime) at(now int64) time.Duration {
	if b.n == 0 {
		return b.total
	}
	return b.total + time.Duration(max(0, now-b.since))
}
