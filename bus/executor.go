package bus

import (
	"context"
	"math"
	"sync/atomic"
	"time"

	"github.com/sedabus/seda/credit"
	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/internal/queue"
	"github.com/sedabus/seda/shedder"
)

// executor is a goroutine at work for one stage. It is started on demand, at
// most Concurrency at once, and ends when nothing can be started. Between
// bursts the struct is kept, the goroutine for a moment only; see crew.
//
// An executor claims a chunk of envelopes under the stage's lock and works it
// off without: the only shared word is claim, by which others can see how far
// it is, take back what it has not started, and settle what it has finished.
type executor struct {
	stage *Stage
	loop  func() // run, as a value, so that starting it does not allocate

	claim   atomic.Uint32 // see claim.go
	working bool          // has a claim; guarded by stage.mu
	heldUp  bool          // in a handler or in settling, at the watchdog's last look; guarded by stage.mu
	watched bool          // its claim keeps more than the envelope in the handler; guarded by stage.mu
	c       *chunk        // the claimed chunk; others look at it with the claim pinned
	solo    *chunk        // for claims of one envelope

	handler  Handler
	ctx      context.Context //nolint:containedctx // the handlers' context, one for many calls
	cancel   context.CancelCauseFunc
	limited  atomic.Pointer[timedContext] // of the calls that have a time limit; nil is none yet
	canceled atomic.Uint64                // the envelope whose call was cancelled by id; 0 is none
	begun    atomic.Int64                 // bus clock at which the running call was started, if it is timed or a retry at once
	timing   atomic.Bool                  // the call that has begun is timed exactly, and not recorded yet
	timeout  time.Duration
	deadline int64 // of the envelope before its call, if that is timed

	gaveUp   uint64     // the envelope of its latest failure, if that was its end; guarded by stage.mu
	pass     *passage   // its stage has moved since it began; guarded by stage.mu
	place    *placement // of its stage when the claim was made: the keys are its part's by that; nil without shards
	permit   permitSet
	away     *runLoop  // of a thief: where it runs; else nil
	along    *executor // of a next stage, to run in this one's turn; see goAlong
	further  *executor // the one after along, while that ends
	onward   *executor // of a next stage, started and still without a goroutine; see unlockAndFollow
	owner    *executor // of the turn, if this one is a guest
	starter  *worker   // that may wait until this one runs; see unlockAndHandOff
	guest    int       // runs in another one's turn: the hops since that began
	clock    int64     // a look at it after the end of the claim; 0 is none
	late     bool      // it has had to wait since its claim was made, as a guest or for Pin; see beginLate
	timed    bool      // read the clock for each envelope
	minds    bool      // each call has a time limit, or is timed
	way      *edge     // the edge that a claim of one is for, if others wait there
	fromHeld bool      // the claim is being made from what was set aside
	redo     bool      // handle the current envelope once more
	ended    bool      // the work loop came to its end
	single   bool      // the claim is of one envelope
	patient  bool      // work comes to the stage in chunks, by lanes or from others
	fetches  bool      // ask for the next payload while one is handled
	keeps    bool      // the places of the claim are given back when its envelopes have left
	sampling bool      // the next call is to be a sample of the stage's extensions
	key      string
	slot     *keySlot      // the first key slot that the claim owns, or nil
	locked   *keyLock      // the key that it has locked, or nil
	holding  bool          // the claim holds key in its slot
	passed   bool          // the hold went on to a retry
	retries  bool          // an envelope of a claimed slot has kept its key for a retry
	jobDone  chan struct{} // see claimJob
	answer   *error        // of the handler, if the tracer has ended the goroutine after it

	seen   uint32 // the claim word at the watchdog's last look
	seenAt int64  // and the claim's start

	start     int64  // bus clock when the claim was made
	waited    int64  // how long its first envelope had waited
	seq       uint64 // number of the claim
	handled   uint64 // envelopes that the stage had acknowledged by then: a retry is no work that goes another way
	size      int    // envelopes in the claim when it was made
	claimed   int    // size, kept when the claim is handed in
	repeats   int64  // calls of the claim that were retries at once, and are not recorded yet
	recorded  int64  // how much of the claim's time is in Service already; guarded by stage.mu
	unstarted int    // envelopes of the claim that were dropped instead of handled; guarded by stage.mu
	released  int    // places given back so far
	counted   int    // envelopes no longer in stage.mu.claimed
	resv      reservations
	sized     credit.Sample // what the sizer of credits is to be told next
	fed       shedder.Done  // what the shedder is to be told of the last claim
	extension extension     // of the first envelope of the claim, beside a shedder
	least     int64         // how long the claim's last envelope had waited
	allowed   time.Duration // what the first of the claim had from its entry to its deadline, for the shedder
	awaited   *parent       // of that one, likewise
	tally     tally
	ids       idBlock // for the copies that a pub/sub stage makes
	permitRun int64   // claims since the permit was taken
	chases    bool    // it has caught up with a lone publisher
	feeds     bool    // it keeps its loop for another claim, see feedsLocked
	first     bool    // or because it has had less of it than who waits, see chargeLocked
	crowds    bool    // it waits for the callbacks after its claim, see crowdedBy

	waitShown bool         // a reading has recorded the wait of its claim of one; guarded by stage.mu
	relieved  bool         // see relieveHost; guarded by stage.mu
	waits     atomic.Int32 // of its handler in the bus, see lendLoop
	lentAt    atomic.Int64 // when the first of them began
	lentFor   atomic.Int64 // how long those of the claim have taken
	longCalls atomic.Int32 // Calls in which its handler, or that of a guest, has waited for a HopTimeout
	calls     int          // those of its own that keep a permit; guarded by the mu of the bus's permits

	recording time.Duration // how long the journal has taken for the claim
	afforded  time.Duration // what the deadlines of the claim have left for this stage; set with recording
	stopwatch stopwatch
	paused    int64 // ns of it that others were let run, see letWokenRun

	index int // in stage.mu.execs, while it is at work; guarded by stage.mu

	booked  bookings // guarded by stage.mu
	younger []int64  // with a journal: how much later than the first each of a claim has entered; guarded by stage.mu

	copied chan struct{} // closed when a topic's claim is copied; nil while nobody waits; guarded by stage.mu
	dealt  uint64        // the latest claim that is known to be copied; guarded by stage.mu
	awaits atomic.Int32  // hooks that hold a topic's claim up, and are in awaitCopies themselves
}

// tally is what an executor has done since it last held the lock.
type tally struct {
	delivered uint64
	earned    uint64 // of delivered: those that have earned their retries
	repeated  uint64 // of delivered: those that were made again at once, and that the stage has counted already
	failed    uint64
	hopped    uint64
	completed [2]uint64
}

// calls is delivered and failed as shedder and sizer take them. Retries at once can
// be more in one claim than an int of 32 bits holds.
func (t *tally) calls() (n, failed int) {
	most := min(t.delivered, math.MaxInt/2) // the sizer's sample adds several up
	return int(most), int(min(t.failed, most))
}

func newExecutor(s *Stage) *executor {
	ex := &executor{stage: s}
	ex.loop = ex.run
	ex.renewContext()
	return ex
}

func (ex *executor) renewContext() {
	base, cancel := context.WithCancelCause(ex.stage.root)
	ex.ctx = &handlerContext{Context: base, ex: ex}
	ex.cancel = cancel
	ex.limited.Store(nil)
	ex.canceled.Store(0)
}

// forgetCancel takes a new context in place of the cancelled one.
func (ex *executor) forgetCancel() {
	ex.stage.mu.Lock() // Cancel may be looking at it
	defer ex.stage.mu.Unlock()
	ex.cancel(nil)
	ex.renewContext()
}

// next hands the last claim's results in and makes the next claim; it reports
// whether there is one. Without one, then is the executor that goes on in its
// place, or nil.
func (ex *executor) next() (then *executor, ok bool) {
	s := ex.stage
	now, paused := ex.giveWay()
	end := now - paused
	if ex.lock() {
		now = s.bus.clock.Touch() // else the wait would count as the next claim's service time
	}
	ex.first = ex.chargeLocked(end)
	ex.chargePermitLocked(end)
	if ex.relieved {
		return ex.comeBackLocked(), false
	}
	if ex.single && s.slow.Load() {
		if served, ok := ex.goOnLocked(end, now); ok {
			s.unlockBusy()
			served.wake()
			return nil, true
		}
	}
	lost := ex.lostLocked()
	s.finishLocked(ex, end)
	now = ex.tellSheddersLocked(now) // first: a policy may end the goroutine
	if ex.mayLeaveLocked() {
		return s.leaveLocked(ex, lost), false
	}
	past := ex.pass
	ex.pass = nil
	since := time.Duration(now - ex.start)
	ok = !s.mustYieldLocked(ex) && s.claimLocked(ex, now, false)
	ex.chases = ok && s.chasesLocked(ex, since)
	if !ok {
		s.retireLocked(ex)
		s.markBlockedLocked()
		if s.mu.desk != nil {
			s.starvedLocked(now)
			s.fitToCloggedLocked()
		}
	}
	if ok {
		s.unlockAndStart()
		ex.letGo()
	} else {
		permit, onward := ex.permit, ex.onward
		ex.permit, ex.onward = permitSet{}, nil
		then = launchOne(onward, s.unlockAndStartAfter(permit, true))
	}
	if past != nil {
		past.end()
	}
	if !ok {
		s.bus.retired(lost)
	}
	return then, ok
}

// lostLocked says whether the end of the bus has abandoned the envelope in ex's handler.
func (ex *executor) lostLocked() bool { return ex.stage.mu.closed && ex.claim.Load()&claimLost != 0 }

// chasesLocked says whether ex has caught up with what is published here by one or
// few: it takes small claims one after another, and each takes the lock and what it
// guards away from who publishes, and the processor from the next stage. A pause before
// the next claim makes that larger. since is how long ago the claim before was made.
func (s *Stage) chasesLocked(ex *executor, since time.Duration) bool {
	m := &s.mu
	if ex.size >= queue.Len/2 || ex.permitRun <= 2 || len(m.lanes) > 1 || s.upstream.list.Load() != nil || ex.timed || s.slow.Load() {
		return false
	}
	first := &ex.c.Items[ex.c.Rd]
	if m.due.Len()+m.waiters.Len() > 0 || s.queuedLocked()+s.heldLocked() >= s.enoughForClaimsLocked() || first.par != nil {
		return false // there is more already, or a caller waits instead of publishing
	}
	if s.home == nil {
		return m.per < worthSharing || first.Slip.route != nil
	}
	return m.per < worthSharing && since < time.Duration(ex.size)*hurried
}

// hurried is the time between two publishes from which a shard makes no pause: the publisher is not
// held back by it, and all stages of the shard would wait.
const hurried = 500 * time.Nanosecond

// enoughForClaimsLocked is how many have to wait for claims of half the size.
func (s *Stage) enoughForClaimsLocked() int {
	if k := s.mu.keyed; k != nil {
		return len(k.slots) * (s.mu.batch / 2)
	}
	return s.mu.batch / 2
}

// retireLocked takes ex off the list of those at work.
func (s *Stage) retireLocked(ex *executor) {
	if s.mu.active--; s.mu.active == 0 {
		s.idle.Store(true)
		if s.whole != nil && s.bus.clogs.Load() != 0 {
			s.callWaitersLocked()
		}
	}
	all, last := s.mu.execs, len(s.mu.execs)-1
	all[ex.index], all[last].index = all[last], ex.index
	all[last], s.mu.execs = nil, all[:last]
	if ex.away != nil {
		s.thieves.Add(-1)
	}
	ex.handler, ex.guest, ex.key = nil, 0, ""
	if !ex.relieved {
		s.keepLocked(ex)
	}
	if s.mu.waiters.Len() > 0 {
		s.feedWaitersLocked()
	}
	if s.mu.active == 0 && s.atWork.Load() {
		s.atWork.Store(false)
		s.tellUpstreamLocked() // what they start may be parked here now
	}
	s.tellRoomLocked()
}

// keepLocked keeps ex, which has ended, for the next burst, or lets it go.
func (s *Stage) keepLocked(ex *executor) {
	if n := len(s.mu.idle); (n == 0 || n < min(idleExecutors, s.widestLocked())) && ex.canceled.Load() == 0 {
		s.mu.idle = append(s.mu.idle, ex)
	} else {
		ex.cancel(nil)
	}
}

// idleExecutors is how many executors a stage keeps between bursts.
const idleExecutors = 1024

// widthLocked is how many executors the stage can have, thieves included.
func (s *Stage) widthLocked() int {
	if s.stealableLocked() && !s.inTurnLocked() {
		return s.whole.place.Load().homes
	}
	return s.mu.cfg.Concurrency
}

// widestLocked is widthLocked whatever waits now: a thief ends just when it has come to a key, and is soon needed again.
func (s *Stage) widestLocked() int {
	if s.home != nil {
		if p := s.whole.place.Load(); p.steals {
			return max(p.homes, s.mu.cfg.Concurrency)
		}
	}
	return s.mu.cfg.Concurrency
}

// wantLocked returns an executor to start, or nil. Then it may have left grants.
func (s *Stage) wantLocked() *executor {
	if ex := s.wantOwnLocked(); ex != nil {
		return ex
	}
	if s.home != nil {
		s.seekThiefLocked()
	}
	if s.lanesWaitLocked() {
		s.watch()
	}
	return nil
}

func (s *Stage) wantOwnLocked() *executor {
	own := s.ownLocked()
	if own >= s.mu.cfg.Concurrency || (faults.On(faults.NoSecondHandler) && own > 0) {
		return nil
	}
	if s.mu.pull != nil {
		s.wakeReceiversLocked()
		return nil
	}
	if !s.runnableLocked() || (own > 0 && !s.worthAnotherLocked()) || !s.claimableLocked() {
		return nil
	}
	p, ok := s.takePermitsLocked(nil)
	if !ok {
		return nil
	}
	return s.startLocked(p)
}

// startLocked returns an executor that holds a permit. From the first one on what enters goes by the coarse
// clock, which it will look at only once it runs: after a Resume, say, nobody may have for hours.
func (s *Stage) startLocked(p permitSet) *executor {
	if s.mu.active == 0 {
		s.bus.clock.Touch()
	}
	return s.startForHopLocked(p)
}

// startForHopLocked is startLocked for who has just looked at the clock.
func (s *Stage) startForHopLocked(p permitSet) *executor {
	m := &s.mu
	if m.active++; m.active == 1 {
		s.idle.Store(false)
		s.expectWorkLocked()
	}
	var ex *executor
	if n := len(m.idle); n > 0 {
		ex = m.idle[n-1]
		m.idle[n-1] = nil
		m.idle = m.idle[:n-1]
	} else {
		ex = newExecutor(s)
	}
	ex.permit, ex.permitRun, ex.away = p, 0, nil
	m.looping = m.looping || p.loan
	if p.loops() {
		if p.shard.loop == s.home {
			m.looping = true
		} else {
			ex.away = p.shard.loop
			s.thieves.Add(1)
		}
		p.shard.loop.watch.at.Store(ex)
	}
	if p.loops() || (s.home != nil && !s.needsLoop() && s.bus.auto.Load()) {
		s.bus.watchLoops()
	}
	ex.index = len(m.execs)
	m.execs = append(m.execs, ex)
	return ex
}

// runnableLocked says whether anything may start at all.
func (s *Stage) runnableLocked() bool {
	m := &s.mu
	if m.closed || m.holds.any() || (s.whole != nil && s.whole.gate.Load() > 0) {
		return false
	}
	return s.handledLocked() || m.pull != nil
}

// handledLocked says whether there is someone to hand envelopes to.
func (s *Stage) handledLocked() bool {
	if t := s.mu.topic; t != nil {
		return len(*t.subs.Load()) > 0
	}
	return s.mu.handler != nil
}

// worthAnotherLocked says whether one more executor would help: always where
// handlers are slow, or none of those at work gets on, else when there is more
// than the others take at a time.
func (s *Stage) worthAnotherLocked() bool {
	m := &s.mu
	free := m.active - m.heldUp
	if s.slow.Load() || free <= 0 {
		return true
	}
	if free > 1 && m.active-m.executed > m.executed/4 {
		return false // those before it still wait for a processor; each asks again when it has claimed
	}
	if m.batch <= 1 || m.due.Len() > 0 {
		return true
	}
	if m.swift() || m.contended() {
		return false
	}
	queued := s.queuedLocked()
	if m.per > worthSharing && (s.wantsRoomLocked() || s.shedsNow() || time.Duration(queued)*m.per > slowHandler*time.Duration(free)) {
		return true
	}
	return m.ready.n > free || queued > 2*m.batch*free
}

// oneTooManyLocked says whether the others would do as well without one of
// them: in a stage of fast handlers that gets its envelopes one by one, small
// claims by several keep the lock from those who publish; a swift ordered one has
// work for one only.
func (s *Stage) oneTooManyLocked() bool {
	m := &s.mu
	rest := m.active - int(s.thieves.Load()) - m.heldUp - 1
	if rest < 1 || s.slow.Load() || m.batch <= 1 || m.due.Len() > 0 {
		return false // worthAnotherLocked would start it again at once
	}
	if m.swift() || m.contended() {
		return true
	}
	return m.keyed == nil && len(m.lanes) == 0 && m.batch >= mostBatch && m.per <= worthSharing && m.ready.n <= rest && s.queuedLocked() < m.batch*rest
}

// swift says that to keep keys apart among several executors would take longer than the handlers do.
func (m *stageMu) swift() bool { return (m.keyed != nil && m.keyed.swift) || m.locksSwiftly() }

// contended says that executors line up at the lock. One more would only lengthen that line, in
// which each keeps its key, so that the others of its slot are claimed singly.
func (m *stageMu) contended() bool { return m.returning.Load() > 1 }

// worthSharing is the service time from which the time that a backlog takes, not
// its length, says whether another executor helps.
const worthSharing = 500 * time.Nanosecond

// quick says that the handlers of the last claim were measured below that.
func (m *stageMu) quick() bool { return m.per > 0 && m.per < worthSharing }

// claimableLocked says whether a claim would find something.
func (s *Stage) claimableLocked() bool {
	m := &s.mu
	if m.locks.allLocked() {
		return false
	}
	if s.dueLocked() || s.heldReadyLocked() {
		return true
	}
	if m.topic != nil && m.topic.held {
		return false
	}
	if m.keyed != nil {
		return m.keyed.ready.n > 0 || m.ready.n > 0
	}
	if m.locks != nil {
		return m.classes.n > 0 || m.ready.n > 0 || m.locks.anyReady()
	}
	return !m.stalled && (m.ready.n > 0 || s.queuedLocked() > 0)
}

// mustYieldLocked says whether ex has to end its turn: too many run, or
// another stage waits for its permit.
func (s *Stage) mustYieldLocked(ex *executor) bool {
	if s.ownLocked() > s.mu.cfg.Concurrency && ex.oneOfOwnLocked() && !faults.On(faults.ResizeIgnored) {
		return true
	}
	if ex.guest > 0 || s.oneTooManyLocked() || (ex.away != nil && s.thiefLeavesLocked(ex)) {
		return true
	}
	ex.permitRun++
	if s.home != nil && s.lacksPermit(&ex.permit, ex.permitRun == 1) {
		return true
	}
	owed := ex.permit
	if ex.feeds || ex.first {
		owed.shard = nil
	}
	return ex.permitRun > ex.claimsATurnLocked() && owed.wanted(s, ex.seq%uint64(1+s.mu.active/wholeTurns) == 0)
}

// claimsATurnLocked is how many claims ex makes before it lets another stage have its
// permit. On a shard quick handlers get several, so that what they send different ways
// comes together in whole chunks there.
func (ex *executor) claimsATurnLocked() int64 {
	if ex.permit.bus == nil && (ex.permit.whole == nil || !ex.permit.whole.wanted()) && ex.stage.mu.quick() {
		return quickTurn
	}
	return 1
}

// quickTurn claims of quick handlers take 128 µs at most.
const quickTurn = 4

// panicked counts a handler's panic and tells the hook.
func (s *Stage) panicked(e *Envelope, err *PanicError) {
	s.mu.Lock()
	s.mu.count.panics++
	s.mu.Unlock()
	info := PanicInfo{Stage: s.name, Where: "handler", Err: err}
	if e != nil {
		info.ID = e.id
	}
	s.bus.firePanic(info)
}
