package bus

import (
	"context"
	"sync/atomic"

	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/internal/list"
	"github.com/sedabus/seda/internal/shrink"
	"github.com/sedabus/seda/reason"
)

// pullState is what a stage used for pulling has beside its queue, guarded by
// Stage.mu.
type pullState struct {
	claimer *executor // makes the claims; never runs
	out     map[uint64]*Lease
	peak    shrink.Peak // of out
	waiting list.List[receiver]
	last    int64 // when a consumer came last
	run     int   // how many have in a row, soon after each other, since the watchdog's last look

	recording map[uint64]bool // by id, those whose delay the journal is being told: whether they were cancelled

	// woken counts the receivers that were woken and have not looked yet. Each who looks wakes those for
	// what is left, so that without the count one burst would wake all, however many they are.
	woken atomic.Int32

	consumers consumers    // of a whole: those of all parts
	pauses    pauses       // likewise
	unfilled  atomic.Int32 // likewise; see noteUnfilled
	left      atomic.Int32 // so many of an ordered stage stayed behind at the last look
	head      atomic.Int64 // of a part with a shedder: when its next envelope entered, headUnknown or headNone

	// Of a whole, whose parts share MaxOutstanding; used without its lock.
	held  atomic.Int32  // deliveries that are out
	again atomic.Uint32 // how often there was one more to be had after there was none
	made  atomic.Uint32 // deliveries so far
}

func newPullState() *pullState {
	return &pullState{out: map[uint64]*Lease{}, recording: map[uint64]bool{}}
}

// briskRun is the run from which consumers are counted on to make more room soon, as fast handlers are.
const briskRun = 16

// cameForLocked notes that a consumer has come for work.
func (s *Stage) cameForLocked(now int64) {
	p := s.mu.pull
	if gap := now - p.last; gap >= int64(slowHandler) {
		p.run = 0
	} else if gap > 0 {
		p.run++
	}
	if p.last = now; p.run >= briskRun {
		s.watch() // it ends the run, and so serves those who wait for room if consumers stay away
	}
}

// pulledBrisklyLocked says that more room is about to come, so that publishers need not be woken for each place.
func (s *Stage) pulledBrisklyLocked() bool {
	m := &s.mu
	return m.pull != nil && m.pull.run >= briskRun && m.desk == nil && s.queuedLocked()+m.ready.n > 0
}

// receiver is a consumer that waits in Receive, or who does in AwaitRoom.
type receiver struct {
	ready chan struct{}
	link  list.Link[receiver]
	woken bool // it counts in pullState.woken
}

// pullWait is a consumer's receivers, one for each part, and the channel that they share.
type pullWait struct {
	ready chan struct{}
	at    [pullHomes]receiver
}

// takePullWait returns one that is in no list, and was not woken.
func (b *Bus) takePullWait() *pullWait {
	w, ok := b.pullWaits.Get().(*pullWait)
	if !ok {
		w = &pullWait{ready: make(chan struct{}, pullHomes+1)} // nobody who wakes it waits
		for i := range w.at {
			w.at[i].ready = w.ready
		}
	}
	return w
}

// endPullWait takes back one that has left all lists.
func (b *Bus) endPullWait(w *pullWait) {
	for len(w.ready) > 0 {
		<-w.ready
	}
	b.pullWaits.Put(w)
}

// wakeFirstLocked wakes the receiver that has waited longest.
func (p *pullState) wakeFirstLocked() {
	r := p.waiting.Front()
	p.waiting.Remove(&r.link)
	r.woken = true
	p.woken.Add(1)
	r.ready <- struct{}{}
}

// awake notes that r, which is not in the list, is about to look. It must release the stage's lock after that.
func (p *pullState) awake(r *receiver) {
	if r.woken {
		r.woken = false
		p.woken.Add(-1)
	}
}

// Receive returns the next envelope of a stage with Pull. It waits until there is one,
// MaxOutstanding allows another delivery, and the stage is not suspended. It returns ctx's
// error if ctx ends first, and ErrClosed once the bus is closed or a shutdown has drained it.
//
// Consumers do not take turns. One that comes straight back may pass those that wait, so where
// MaxOutstanding or the keys allow fewer deliveries than there are consumers, some may get none.
func (s *Stage) Receive(ctx context.Context) (*Lease, error) {
	var one [1]*Lease
	_, err := s.ReceiveBatch(ctx, one[:])
	return one[0], err
}

// TryReceive is like Receive but returns ErrEmpty instead of waiting. It also returns an error
// that matches ErrEmpty while too many callbacks are pending; see [Envelope].OnDone.
func (s *Stage) TryReceive() (*Lease, error) {
	if s.bus.callbacks.swamped() && s.bus.state() < stateClosed {
		return nil, errSwampedPull
	}
	var one [1]*Lease
	var n int
	var err error
	if s.parts() != nil {
		n, err = s.receiveAtOnceFromParts(one[:])
	} else {
		n, err = s.tryReceive(context.Background(), one[:])
	}
	if err == nil && n == 0 {
		s.pauses().since.Store(s.bus.clock.Coarse())
		return nil, ErrEmpty
	}
	return one[0], err
}

// ReceiveBatch waits like Receive for the first envelope, then fills dst with those that are
// available: at least one and at most len(dst).
//
// Ask for no more than the consumer can use at once. What it holds is beyond the reach of
// other consumers and of a shedder, and waits there while its deadline runs.
func (s *Stage) ReceiveBatch(ctx context.Context, dst []*Lease) (int, error) {
	if ctx == nil {
		return 0, fault(s.where(), "ctx", "nil", "must not be nil")
	}
	if len(dst) == 0 {
		return 0, fault(s.where(), "len(dst)", 0, "must be 1 or more")
	}
	if s.bus.callbacks.crowded() {
		s.bus.callbacks.throttle(ctx.Done())
	}
	n, err := s.receive(ctx, dst)
	if n > 0 && s.ordered {
		s.noteUnfilled(n, len(dst))
	}
	if n > 0 && len(dst) > 1 {
		s.markBatch(dst[:n], len(dst))
	}
	return n, err
}

func (s *Stage) receive(ctx context.Context, dst []*Lease) (int, error) {
	if s.parts() != nil {
		return s.receiveFromParts(ctx, dst)
	}
	for woken := false; ; woken = true {
		if err := ctx.Err(); err != nil {
			if woken {
				s.leaveReceivers(&receiver{}) // the wake goes to the next one
			}
			return 0, err
		}
		if n, err := s.tryReceive(ctx, dst); n > 0 || err != nil {
			return n, err
		}
		w := s.bus.takePullWait()
		s.joinReceivers(&w.at[0])
		select {
		case <-w.ready:
			s.mu.pull.awake(&w.at[0])
		case <-ctx.Done():
			s.leaveReceivers(&w.at[0])
		}
		s.bus.endPullWait(w)
	}
}

// joinReceivers puts r on the list, or wakes it at once if there is something to look at.
func (s *Stage) joinReceivers(r *receiver) {
	s.mu.Lock()
	if s.pullEndedLocked() == nil && !s.pullReadyLocked() {
		s.mu.pull.waiting.Push(r, &r.link)
	} else {
		r.ready <- struct{}{}
	}
	s.unlockAndStart()
}

// leaveReceivers takes r off the list; a wake that it got meanwhile goes to
// the next one.
func (s *Stage) leaveReceivers(r *receiver) {
	s.mu.Lock()
	if r.link.Listed() {
		s.mu.pull.waiting.Remove(&r.link)
	}
	s.mu.pull.awake(r)
	s.wakeReceiversLocked()
	s.unlockAndStart()
}

// pullEndedLocked returns why there will be nothing to receive any more.
func (s *Stage) pullEndedLocked() error {
	m := &s.mu
	if m.topic != nil {
		return fault(s.where(), "Delivery", PubSub, "it has nothing to receive: Subscribe with Pull, and receive from that subscriber")
	}
	if m.pull == nil {
		return fault(s.where(), "Pull", false, "must be set to use Receive")
	}
	if m.closed {
		return s.refusal(reason.Closed, nil)
	}
	return nil
}

// pullReadyLocked says whether a receive would find something.
func (s *Stage) pullReadyLocked() bool {
	m := &s.mu
	return s.outstandingLocked() < m.cfg.MaxOutstanding && s.runnableLocked() && s.bus.state() > stateNew && s.claimableLocked()
}

// outLocked is how many deliveries of s itself consumers hold: like handlers at work
// they may make room.
func (s *Stage) outLocked() int {
	if s.mu.pull == nil {
		return 0
	}
	return len(s.mu.pull.out)
}

// outstandingLocked is how many deliveries of the stage consumers hold.
func (s *Stage) outstandingLocked() int {
	if s.whole != nil {
		return int(s.whole.mu.pull.held.Load())
	}
	return len(s.mu.pull.out)
}

// timesAgain is again, also where a stage is not used for pulling.
func (p *pullState) timesAgain() uint32 {
	if p == nil {
		return 0
	}
	return p.again.Load()
}

// deliveries is made, likewise.
func (p *pullState) deliveries() uint32 {
	if p == nil {
		return 0
	}
	return p.made.Load()
}

// mayHoldLocked counts one delivery more if there may be one. It matters in sharded mode,
// where other parts hand out at the same time.
func (s *Stage) mayHoldLocked() bool {
	if s.whole == nil {
		return true
	}
	for held := &s.whole.mu.pull.held; ; {
		n := held.Load()
		if int(n) >= s.mu.cfg.MaxOutstanding {
			return false
		}
		if held.CompareAndSwap(n, n+1) {
			return true
		}
	}
}

// heldLessLocked is told when a delivery is out no more. If that is the one that was
// missing, a receiver is woken: it waits at all parts, finds what there is at another one,
// and wakes those who wait for more.
func (s *Stage) heldLessLocked() {
	if s.whole == nil || int(s.whole.mu.pull.held.Add(-1)) < s.mu.cfg.MaxOutstanding-1 {
		return
	}
	s.whole.mu.pull.again.Add(1)
	if p := s.mu.pull; p.waiting.Len() > 0 {
		p.wakeFirstLocked()
	}
}

// wakeReceiversLocked wakes as many receivers as may find something.
func (s *Stage) wakeReceiversLocked() {
	p := s.mu.pull
	if p.waiting.Len() == 0 {
		return
	}
	if !s.pullReadyLocked() {
		return
	}
	if s.mu.ready.n > 0 {
		s.gatherLanesLocked() // what producers have published counts as well
	}
	queued := s.queuedLocked()
	if k := s.mu.keyed; k != nil { // the rest may wait for keys: who takes one wakes the next
		queued = k.ready.n + s.mu.laned
	}
	// At least one: a lane may be listed with nothing in it, and is not offered again before somebody has looked.
	wanted := max(1, min(s.mu.due.Len()+queued+s.heldLocked(), s.mu.cfg.MaxOutstanding-s.outstandingLocked()))
	for n := wanted - int(p.woken.Load()); n > 0 && p.waiting.Len() > 0; n-- {
		p.wakeFirstLocked()
	}
}

// wakeAllReceiversLocked wakes everyone who waits, to look at the state.
func (s *Stage) wakeAllReceiversLocked() {
	if s.mu.pull == nil {
		return
	}
	for p := s.mu.pull; p.waiting.Len() > 0 && !faults.On(faults.ReceiversAsleep); {
		p.wakeFirstLocked()
	}
}

// tryReceive fills dst with what is there.
func (s *Stage) tryReceive(ctx context.Context, dst []*Lease) (n int, err error) {
	n, behind, err := s.handOut(ctx, dst)
	for left := behind; left > 0 && behind > 0 && ctx.Err() == nil; left-- { // more may expire all the time
		n, behind, err = s.handOut(ctx, dst)
	}
	return n, err
}

// handOut is tryReceive that stops at an expired envelope if it has to tell a journal of that itself: leases and deadlines
// would run meanwhile. If it has nothing then, behind is how many are left to be looked at.
func (s *Stage) handOut(ctx context.Context, dst []*Lease) (n, behind int, err error) {
	now := s.bus.clock.Touch()
	var expired []leftover
	s.mu.Lock()
	if err = s.pullEndedLocked(); err == nil {
		s.cameForLocked(now)
		for n < len(dst) && s.pullReadyLocked() && s.mayHoldLocked() {
			l := s.leaseLocked(ctx, now, &expired)
			if l != nil && l.stage != nil {
				dst[n] = l
				n++
				continue
			}
			s.heldLessLocked()
			if l == nil || (len(expired) > 0 && s.bus.cfg.Journal != nil) {
				break
			}
		}
		s.noteLookLocked(dst[:n], now)
	}
	if n == 0 {
		behind = s.foundNothingLocked(len(expired) > 0)
	}
	s.unlockAndStart()
	if len(expired) > 0 {
		s.droppedAll(expired, reason.Expired)
	}
	s.beginLeases(dst[:n]) //nolint:contextcheck // each has it
	return n, behind, err
}

// foundNothingLocked ends a look that has brought no delivery, and returns the behind of handOut.
func (s *Stage) foundNothingLocked(expired bool) (behind int) {
	s.fitToPausedLocked() // all that was queued may have joined the line of a paused key
	if !expired || s.bus.cfg.Journal == nil {
		return 0
	}
	s.gatherLanesLocked()
	return s.inLineLocked()
}

// leaseLocked claims one envelope. It returns nil when there is none, and an
// empty lease for one whose deadline has passed.
func (s *Stage) leaseLocked(ctx context.Context, now int64, expired *[]leftover) *Lease {
	m := &s.mu
	ex := s.claimerLocked()
	if !ex.claimForConsumerLocked(now) {
		return nil
	}
	l := newLease(ctx, ex, &ex.c.Items[ex.c.Rd], now)
	ex.c.Reset()
	ex.c, ex.slot, ex.holding, ex.key = nil, nil, false, ""
	if l.given.deadline != 0 && s.bus.expired(l.given.deadline, now) {
		s.endLocked(&l.given, Dropped, reason.Expired)
		s.releaseKeyLocked(l)
		s.releaseKeptLocked(l)
		if !s.dropLaterLocked(&l.given, reason.Expired) {
			*expired = append(*expired, leftover{at: s, env: l.given})
		}
		return &Lease{}
	}
	if m.count.delivered++; s.whole != nil {
		s.whole.mu.pull.made.Add(1)
	}
	m.pull.out[l.given.id] = l
	m.maxInFlight = max(m.maxInFlight, len(m.pull.out))
	s.countConsumersLocked()
	s.armLeaseLocked(l, m.cfg.Lease, now)
	return l
}

// claimForConsumerLocked leaves the next envelope in ex.c, and nothing of a claim in the books.
func (ex *executor) claimForConsumerLocked(now int64) bool {
	s, m := ex.stage, &ex.stage.mu
	if m.keyed == nil && m.classes == nil && m.desk == nil && s.shed == nil && s.nothingAsideLocked() {
		return ex.popForConsumerLocked(now)
	}
	if !s.claimLocked(ex, now, false) {
		return false
	}
	m.wait.Add(ex.waited, 1)
	m.executed--
	ex.working, ex.awaited = false, nil
	ex.leaveWayLocked() // a consumer may take long
	ex.claim.Store(0)
	return true
}

// popForConsumerLocked is its short way, where there is no question but which envelope is the next.
func (ex *executor) popForConsumerLocked(now int64) bool {
	s, m := ex.stage, &ex.stage.mu
	e := ex.soloSlot()
	if !s.popLocked(ex, e) {
		ex.c = nil
		return false
	}
	m.claims++
	ex.keeps = false
	s.noteContestLocked()
	s.noteDepthLocked(1)
	s.sampleKeysLocked(ex.solo)
	m.wait.Add(now-e.entered, 1)
	s.releaseLocked(1)
	return true
}

// claimerLocked is who makes the claims of consumers: of one envelope each.
func (s *Stage) claimerLocked() *executor {
	m := &s.mu
	if m.pull.claimer == nil {
		m.pull.claimer = &executor{stage: s}
	}
	return m.pull.claimer
}

// offerInRingLocked lets consumers have an envelope although there is no room at its
// next stage, which is in the ring that is to be moved. It is left among those that
// are due, and reports whether there is one.
func (s *Stage) offerInRingLocked(ring []*Stage) bool {
	m, ex := &s.mu, s.claimerLocked()
	s.roomAheadLocked() // look at everything again
	m.ring = ring
	ok := s.pickLocked(ex, true)
	m.ring = nil
	if ok {
		m.due.Push(&m.pool, &ex.c.Items[ex.c.Rd]) // its key stays held, as that of a retry
		ex.c.Reset()
	}
	ex.leaveWayLocked()
	ex.c, ex.slot, ex.holding, ex.key = nil, nil, false, ""
	return ok
}
