package bus

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sedabus/seda/internal/clock"
	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/internal/list"
	"github.com/sedabus/seda/reason"
)

// waiter is a publisher that waits for room. Its envelope is put into the
// queue by whoever makes room, so that first come is first served and a
// publisher that gives up leaves nothing behind.
type waiter struct {
	env     Envelope
	par     *parent
	reserve bool     // wants the place only: the journal is asked next
	alone   bool     // has got the place only: its envelope belongs to another part
	batch   *Batch   // waits for room for all that is left in it, instead of env
	want    int      // credits to be held in hand, for Producer.Acquire; else 0
	acct    *account // in a stage with Credit: whose turn it waits for
	since   int64    // bus clock, when it began to wait
	inside  bool     // publishes from inside a handler: the end of admission does not concern it
	ready   chan reason.Reason
	timer   *time.Timer       // used again; nil until a wait has a limit
	link    list.Link[waiter] // in stageMu.waiters
	turn    list.Link[waiter] // in account.turns
	served  *waiter           // the next one to be woken with it
	asleep  atomic.Bool       // it waits for nothing but ready
	waker   *worker           // see handOffLocked
	baton   *baton            // likewise
}

// newWaiters returns a pool of waiters. Each bus has its own: a channel that
// was made in a synctest bubble cannot be used in another one.
func newWaiters() *sync.Pool {
	return &sync.Pool{New: func() any { return &waiter{ready: make(chan reason.Reason, 1)} }}
}

// enterFull is what a publish does that found no room. It unlocks s.mu.
func (s *Stage) enterFull(ctx context.Context, e *Envelope, par *parent, now int64) error {
	if s.shutToLocked(ctx) {
		s.unlockAndStart()
		return s.refuse(reason.Closed, nil)
	}
	if s.mu.emptied {
		s.unlockAndStart()
		return s.enterAgain(ctx, e, par)
	}
	s.helpFullLocked()
	took, open := s.seekLocked(ctx, e, par)
	if !open {
		s.unlockAndStart()
		return s.refuse(reason.Closed, nil)
	}
	if took {
		s.admitLocked(e, par, now)
		s.unlockAndStart()
		return nil
	}
	switch s.mu.cfg.Full {
	case DropOldest:
		return s.displaceLocked(ctx, e, func() { s.admitLocked(e, par, now) }) // unlocks
	case DropNewest:
		s.unlockAndStart()
		if faults.On(faults.NewestAccepted) {
			return nil
		}
		return s.refuse(reason.Newest, nil)
	case Block, Credit:
		if ctx != nil && !faults.On(faults.BlockRefuses) {
			return s.wait(ctx, e, par, false, nil)
		}
	case Reject:
		if faults.On(faults.RejectWaits) && ctx != nil {
			return s.wait(ctx, e, par, false, nil)
		}
	}
	why := s.fullLocked()
	s.unlockAndStart()
	return s.refuse(why, nil)
}

// refusesAtOnce is refusesLocked for who has no lock.
func (s *Stage) refusesAtOnce(ctx context.Context) reason.Reason {
	if (ctx != nil && s.info.Load().Full == Block) || s.free.Load() > 0 {
		return reason.None
	}
	s.mu.Lock()
	why := s.refusesLocked(ctx)
	s.mu.Unlock()
	return why
}

// refusesLocked is the short way of enterFull: it says why a publish is refused if the stage is full, and there
// is no place to be called back, borrowed or waited for. Else it is None.
func (s *Stage) refusesLocked(ctx context.Context) reason.Reason {
	switch m := &s.mu; {
	case s.free.Load() > 0 || m.leased || m.claimed > 0 || m.draining || m.closed:
	case s.whole != nil && !s.whole.fullAtAGlance(s):
	case m.cfg.Full == Reject && !faults.On(faults.RejectWaits), m.cfg.Full == Block && ctx == nil:
		return reason.Full
	case m.cfg.Full == DropNewest && !faults.On(faults.NewestAccepted):
		return reason.Newest
	}
	return reason.None
}

// helpFullLocked is helpLocked for a publish that found no room: leases and claims may
// hold places that nobody uses. While others wait there are no leases, since the first
// of them has called them back.
func (s *Stage) helpFullLocked() {
	if s.mu.waiters.Len() == 0 || s.mu.claimed > 0 || s.whole != nil || s.mu.desk != nil {
		s.helpLocked()
	}
}

// fullLocked is the reason for which a publish that finds no room is refused.
func (s *Stage) fullLocked() reason.Reason {
	if s.mu.desk != nil {
		return reason.NoCredit
	}
	return reason.Full
}

// shutToLocked says whether a publish with ctx comes too late.
func (s *Stage) shutToLocked(ctx context.Context) bool {
	return s.mu.closed || (s.mu.draining && (ctx == nil || !s.bus.isInside(ctx)))
}

// wait blocks until e was entered or will not be; with batch that is what is left
// in it, of which e is the first. It unlocks s.mu.
func (s *Stage) wait(ctx context.Context, e *Envelope, par *parent, reserve bool, batch *Batch) error {
	if s.mu.closed {
		s.unlockAndStart()
		return s.refuse(reason.Closed, nil)
	}
	if !s.mayLineUpLocked() {
		return s.refuseWaiter()
	}
	w, _ := s.bus.waiters.Get().(*waiter)
	w.env, w.par, w.reserve, w.inside, w.want, w.batch = *e, par, reserve, s.bus.isInside(ctx), 0, batch
	s.lineUpLocked(w)
	if s.whole != nil {
		s.lining.Add(1)
		defer s.lining.Add(-1)
	}
	return s.waitInLine(ctx, w)
}

// refuseWaiter refuses who would be one more than MaxWaiters. It unlocks s.mu.
func (s *Stage) refuseWaiter() error {
	why, most := s.fullLocked(), s.mu.cfg.MaxWaiters
	s.unlockAndStart()
	return s.tooMany.of(s.refuse(why, nil), func(e RejectedError) RejectedError {
		e.maxWaiters = most
		return e
	})
}

// waitInLine waits until w, which is in line, is served or gives up. It unlocks
// s.mu.
func (s *Stage) waitInLine(ctx context.Context, w *waiter) error {
	hopTimeout := s.mu.cfg.HopTimeout
	if gates(s.gates.Load())&gatePaused != 0 { // it may have been since w passed the gates
		s.answerOutsideLocked(reason.Paused)
	}
	s.unlockAndStart()

	limit, began := time.Duration(0), int64(0)
	held, handler := s.bus.whoWaits(ctx)
	if (w.inside || handler != nil) && !faults.On(faults.InsideWaits) {
		limit, began = insideLimit(ctx, hopTimeout), s.bus.clock.Now()
	}
	defer s.makeWay(held).resume()
	timeout := w.after(s.waitAtMost(ctx, &w.env, limit))
	why, cause := s.await(ctx, w, timeout)
	timedOut := false // by the limit of a publish from inside
	if timeout != nil {
		w.timer.Stop()
		timedOut = limit > 0 && cause == nil && (why == reason.Full || why == reason.NoCredit) && s.bus.clock.Now()-began >= int64(limit)
	}
	if why == reason.None && w.alone {
		why = s.enterReserved(&w.env, w.par)
	}
	w.env, w.par, w.acct, w.alone, w.batch = Envelope{}, nil, nil, false, nil
	s.bus.waiters.Put(w)
	if why == reason.None {
		return nil
	}
	if why == reason.Closed {
		cause = nil
	}
	if !timedOut {
		return s.refuse(why, cause)
	}
	return s.bus.waitedBy(ctx, handler, s.overdue.of(s.refuse(why, nil), func(e RejectedError) RejectedError {
		e.hopTimeout = hopTimeout
		return e
	}))
}

// await waits until w is served, or gives up.
func (s *Stage) await(ctx context.Context, w *waiter, timeout <-chan time.Time) (why reason.Reason, cause error) {
	done := ctx.Done()
	w.asleep.Store(true)
	defer w.awake()
	if done == nil && timeout == nil {
		return <-w.ready, nil // much cheaper than a select
	}
	deadline := w.env.deadline // the envelope may be gone by then
	select {
	case why = <-w.ready:
	case <-done:
		why, cause = s.giveUp(w), overBecause(ctx)
	case <-timeout:
		why = s.giveUp(w)
		if deadline != 0 && (why == reason.Full || why == reason.NoCredit) && s.bus.expired(deadline, s.bus.clock.Now()) {
			why = reason.Expired
		}
	}
	return why, cause
}

// after returns the channel that ends w's wait after d, or nil for 0.
func (w *waiter) after(d time.Duration) <-chan time.Time {
	switch {
	case d == 0:
		return nil
	case w.timer == nil:
		w.timer = clock.NewTimer(d)
	default:
		w.timer.Reset(d)
	}
	return w.timer.C
}

// waitAtMost is how long a publish may wait unless ctx ends: until the
// envelope's deadline, and no longer than d, the hop timeout for a publish from
// inside, unless that is 0. 0 is for ever.
func (s *Stage) waitAtMost(ctx context.Context, e *Envelope, d time.Duration) time.Duration {
	if e.deadline == 0 || endsBy(ctx, e.deadline) {
		return d
	}
	left := time.Duration(max(1, e.deadline-s.bus.epoch-s.bus.clock.Now()))
	if d == 0 || left < d {
		return left
	}
	return d
}

// waitLimits returns the channel that ends a wait after waitAtMost, and what ends it.
func (s *Stage) waitLimits(ctx context.Context, e *Envelope, d time.Duration) (stop func(), timeout <-chan time.Time) {
	if d = s.waitAtMost(ctx, e, d); d == 0 {
		return nothing, nil
	}
	t := clock.NewTimer(d)
	return func() { t.Stop() }, t.C
}

// giveUp takes w off the list; if it was served meanwhile, that stands.
func (s *Stage) giveUp(w *waiter) reason.Reason {
	s.mu.Lock()
	queued, why := w.link.Listed(), s.fullLocked()
	if queued {
		s.leaveLineLocked(w)
		s.unstretchLocked()
		if w.want > 1 && s.whole != nil { // else what was gathered from all goes to whichever part borrows first
			s.yieldToPoorerLocked()
		}
		if faults.On(faults.CreditCancelKeeps) && s.mu.desk != nil {
			s.free.Add(-1)
		}
		if faults.On(faults.LateWaiter) && w.batch == nil {
			s.admitLocked(&w.env, w.par, s.bus.clock.Coarse())
		}
	}
	w.awake() // nobody is to wait for what the unlock may call
	s.unlockAndStart()
	if !queued {
		return <-w.ready
	}
	return why
}

// feedWaitersLocked serves waiters while there is room.
func (s *Stage) feedWaitersLocked() {
	if s.mu.desk != nil {
		s.serveLocked()
		return
	}
	s.admitWaitersLocked().wake()
}

// wake tells those who were served, from w on. They need not be told under the lock.
func (w *waiter) wake() {
	for w != nil {
		next := w.served // w is its publisher's again then
		w.served = nil
		w.ready <- reason.None
		w = next
	}
}

// admitWaitersLocked is feedWaitersLocked for a stage without Credit. It returns those
// whom the caller has to wake.
func (s *Stage) admitWaitersLocked() (served *waiter) {
	if s.mu.emptied {
		return nil
	}
	last := &served
	now := int64(0)
	for s.mu.waiters.Len() > 0 && s.mu.arrivals.Len() == 0 && s.free.Add(-1) >= 0 {
		w := s.mu.waiters.Front()
		if faults.On(faults.LastComeFirst) {
			w = s.mu.waiters.Back()
		}
		if w.batch != nil && !w.batch.feedLocked(1+s.takePlaces(w.batch.c.Size()-1)) {
			return served // it has taken all there was, and waits on
		}
		s.unlistLocked(w)
		switch {
		case w.reserve || (w.batch == nil && s.leavesLocked(w)):
			s.mu.journaled++
		case w.batch == nil:
			if now == 0 {
				now = s.stamp()
			}
			s.admitLocked(&w.env, w.par, now)
		}
		*last, last = w, &w.served
	}
	// Every way out but an empty list has taken one place too many.
	if s.mu.waiters.Len() > 0 && s.mu.arrivals.Len() == 0 {
		s.free.Add(1)
	}
	return served
}

// answerWaitersLocked refuses everyone who waits.
func (s *Stage) answerWaitersLocked(why reason.Reason) {
	for s.mu.waiters.Len() > 0 && !faults.On(faults.WaitersForgotten) {
		w := s.mu.waiters.Front()
		s.leaveLineLocked(w)
		w.ready <- why
	}
}

// answerOutsideLocked refuses those who wait, but for publishers inside
// handlers: work under way finishes.
func (s *Stage) answerOutsideLocked(why reason.Reason) {
	for w := s.mu.waiters.Front(); w != nil && !faults.On(faults.WaitersForgotten); {
		next := w.link.Next()
		if !w.inside {
			s.leaveLineLocked(w)
			w.ready <- why
		}
		w = next
	}
	s.unstretchLocked()
}

// releaseLocked gives n places back: to the hop above capacity, to arriving
// hops, to waiting publishers, or to all.
func (s *Stage) releaseLocked(n int) {
	if n <= 0 {
		return
	}
	if s.owes() {
		if n -= s.payLocked(n); n == 0 {
			if s.mu.escape { // it becomes a debt like any other: no further place may come back here
				s.mu.escape = false
				s.free.Add(-1)
			}
			s.feedArrivalsLocked()
			return
		}
	}
	if s.starving() {
		if n -= s.yieldBeforeHopsLocked(n); n == 0 {
			s.feedArrivalsLocked()
			return
		}
	}
	if s.mu.escape && (s.mu.passers == 0 || !s.paysForPassersLocked(n)) {
		s.mu.escape = false
		n--
	}
	s.free.Add(int64(n))
	s.feedArrivalsLocked()
	if s.whole != nil {
		s.yieldLocked()
	}
	s.saveLocked()
	s.forgiveIfEmptyLocked()
	if s.mu.waiters.Len() > 0 && s.worthWakingLocked() {
		s.feedWaitersLocked()
	}
	s.tellRoomLocked()
}

// releaseAsideLocked is releaseLocked for places that no executor gives back:
// none may come by soon to serve those who wait.
func (s *Stage) releaseAsideLocked(n int) {
	s.releaseLocked(n)
	if s.mu.waiters.Len() > 0 {
		s.feedWaitersLocked()
	}
}

// releaseBesideLocked is releaseAsideLocked for places of what did not wait in
// the queue itself: delayed or parked envelopes, or new capacity. Where hops
// stop at the shedder's bound these are not for them, nor for the hop above it.
// But they pay what is owed like any others, and for that hop once there is room for it:
// else publishers would get them beyond the capacity or the window.
func (s *Stage) releaseBesideLocked(n int) {
	if s.shed != nil && n > 0 {
		s.boundHopsLocked() // it has risen with the room
		if s.slack.Load() > 0 && !s.owes() {
			if s.mu.escape && s.hopRoom()+int64(n) > 0 {
				s.mu.escape = false
				n--
			}
			s.free.Add(int64(n))
			n = 0
			s.feedArrivalsLocked()
			s.tellRoomLocked()
		}
	}
	s.releaseAsideLocked(n)
}

// worthWakingLocked says whether there is room enough to wake publishers. A wake
// costs more than many envelopes, so they are woken when half of the queue is
// free, in a stage of slow handlers as soon as what these handle in wakeWithin
// is. With credits a wake costs more, and what is in handlers takes up room: the
// next one has to be twice as far away.
func (s *Stage) worthWakingLocked() bool {
	m := &s.mu
	if (m.active == 0 && !s.pulledBrisklyLocked()) || (m.desk != nil && s.grantsSingly() && m.desk.kinds.unequal()) {
		return true
	}
	lot, within := 256, wakeWithin
	if m.desk != nil {
		lot, within = 2*lot, 2*within
	}
	lot = min((m.cfg.Capacity-int(m.shut))/2, lot)
	room := s.free.Load() - m.shut
	return room >= int64(lot) || (s.slow.Load() && time.Duration(room+1)*m.per > time.Duration(m.executed)*within)
}

// wakeWithin is how long a free place may wait for others in a stage of slow
// handlers, before those who want it are woken.
const wakeWithin = 500 * time.Microsecond
