package bus

import (
	"errors"
	"fmt"
	"time"

	"github.com/sedabus/seda/internal/clock"
	"github.com/sedabus/seda/reason"
)

// Stats is a snapshot of the bus's account and its stages. Counters never go down.
//
// The stages are read one by one, so the account is only sure to balance when nothing is
// moving. Moving work can be missed, but never all of it: Pending is 0 only if all stages were
// empty at some moment during the reading. Completion callbacks and hooks may still be running
// then, and publish more; [Bus.Shutdown] waits for these too.
//
// Reading the statistics can itself set work in motion. Envelopes that a worker finished before
// its current call are passed on at once instead of a moment later, and a parked hop gets the
// place of an envelope that the worker has started. In that case only a later reading balances.
type Stats struct {
	// At is the time of the snapshot. It does not jump when the wall clock is set, so rates can
	// be computed from two snapshots, even after they were sent elsewhere.
	At   time.Time
	Name string

	// The account: Accepted = Completed + DeadLettered + all Dropped + Abandoned + Pending. The
	// copies that topics make are not part of it.
	Accepted     uint64
	Completed    uint64
	DeadLettered uint64
	Dropped      [reason.Count]uint64
	Abandoned    uint64
	Pending      uint64

	// Refused counts the publishes that were not accepted, over all stages. It includes
	// publishes to unknown stages, and refusals of Acquire and TryAcquire, which stand for a
	// publish. It excludes redrives and dead letters that a stage does not take: the bus keeps
	// those in its store, so nothing is lost. See [RedriveReport].
	Refused [reason.Count]uint64
	// Copies is the account of the copies that topics made.
	Copies CopyStats

	// Handlers is the sum of the Executors of all stages. A goroutine that has followed a hop
	// on its shard counts in both stages.
	Handlers         int
	MaxHandlers      int    // the limit; 0 is none
	Panics           uint64 // recovered outside handlers: in callbacks, hooks, the journal and so on
	JournalErrors    uint64 // entries that the journal refused after the accept
	JournalCalls     uint64 // calls of the journal that have returned
	JournalRunning   int    // and those that have not; if there are some while JournalCalls stands still, it hangs
	DropsUntold      uint64 // drops not reported to Hooks.Drop, because it was too slow
	CallbacksPending int    // completion callbacks not begun; from 8,192 on they slow down work that has one
	CallbacksBegun   uint64 // if some are pending while this stands still, one hangs
	Letters          LetterStats
	Stages           []StageStats
}

// CopyStats is the account of pub/sub copies: Made = Completed + DeadLettered +
// all Dropped + Abandoned + Pending.
type CopyStats struct {
	Made, Completed, DeadLettered, Abandoned, Pending uint64

	Dropped [reason.Count]uint64
}

// StageStats is a snapshot of one stage. Its account is Entered = Hopped + Completed +
// DeadLettered + all Dropped + Abandoned + Depth + InFlight.
type StageStats struct {
	At        time.Time
	Name      string
	Suspended bool

	Accepted     uint64 // publishes, dead letters and redrives taken in
	FromLetters  uint64 // of Accepted: dead letters of other stages
	FromRedrive  uint64 // of Accepted: redrives
	Entered      uint64 // all that came in: Accepted, hops, copies
	CopiesMade   uint64 // of Entered: copies from topics
	Hopped       uint64 // acknowledged and gone to the next stage
	Completed    uint64 // acknowledged here at the end of the itinerary
	DeadLettered uint64
	Abandoned    uint64
	Dropped      [reason.Count]uint64
	Refused      [reason.Count]uint64 // only publishes and acquires; see [Stats].Refused
	Copies       CopyStats            // the part of the ends above that were copies

	// Delivered counts handler calls (once their claim has ended, or they are retried in it),
	// deliveries to pull consumers, and publishes that a topic has copied.
	Delivered uint64
	// Nacked counts failed attempts, including panics, expired leases and DeadLetter, but not
	// RetryAfter or Discard.
	Nacked  uint64
	Retried uint64
	// Late counts settlements that came after the delivery had ended, for example because its
	// lease had expired or the bus had stopped. Each try counts, unless it returns ErrSettled.
	Late     uint64
	Panics   uint64
	Lapsed   uint64 // leases that expired
	Detached uint64 // subscribers that were detached

	Depth int // queued + delayed + parked
	// InFlight counts envelopes that are in handlers, with pull consumers, copied to
	// subscribers and not yet ended, or finished and waiting for the journal, a hook or
	// the store of dead letters. So it can exceed the concurrency.
	InFlight  int
	Delayed   int // of Depth: retries and publishes for later that are not due yet
	Postponed int // of Delayed: publishes for later, and letters redriven for later
	// BehindKeys is the part of Depth that is known to wait for its key, which a call, a delivery
	// or a retry has. That is known of an envelope once a free handler or consumer has passed it
	// over, and not while fast handlers claim several keys at once. It is 0 with InOrder. With
	// both shards and classes, an envelope counts until it starts, also once its key is free.
	BehindKeys int
	// Parked is the part of Depth that was acknowledged, but whose next stage is full, or at
	// the bound of its shedder or its credit window.
	Parked int
	// Lagging counts the copies that are parked for slow subscribers. They hold places here
	// while those are subscribed.
	Lagging int
	// Holding is the part of Lagging that holds a place. It excludes the copies of a subscriber
	// that has left, or has come back without LagWait.
	Holding int
	// Waiters counts the publishers that wait for room; in sharded mode, possibly because just
	// their own shard is full. With Credit it includes those that wait for a later stage of
	// their slip.
	Waiters int
	// Receivers counts the pull consumers that wait in Receive or ReceiveBatch.
	Receivers int
	// Stuck is the part of InFlight that was cancelled or is over its time limit, and has not
	// returned.
	Stuck int
	// Executors counts the goroutines that work for the stage: in a handler, between two calls,
	// or starting.
	Executors int
	// Spare counts the Executors that have claimed nothing yet, while the next work has to wait
	// for its keys. With both shards and classes, it counts them whatever work is next.
	Spare  int
	Capped bool // Config.MaxHandlers keeps the stage from starting more handlers
	moved  int  // of a part: what it has got from its siblings, less what it has given them

	// High-water marks since the last Stage.ResetMarks. With Credit, MaxDepth covers unspent
	// credits, waiting envelopes and those in handlers. It may miss some of what waits in the
	// lanes of many Producers. It includes a depth above the Capacity only if a reading has seen
	// it, and so does MaxInFlight with envelopes that wait for the journal or a hook. Apart from
	// that, in sharded mode both are upper bounds: the sums of the shards' own marks.
	MaxDepth, MaxInFlight int

	// In sharded mode: the shard that has recently delivered the most, and the key that causes
	// most of the recent work, each with its share. "Recent" covers at least ten seconds and a
	// thousand deliveries, if there were that many. Keys are estimated from samples, so one
	// with less than a tenth may be missed; "" is none. With Spread, only one shard's part of a
	// key counts. Work of shards that were removed does not count.
	HotShard                   int
	HotShardShare, HotKeyShare float64
	HotKey                     string
	hot, hottest, lately       uint64
	// In sharded mode: how many shards are held up by a handler of this stage now, and how
	// often that has happened; see Config.Stall.
	Stalled int
	Stalls  uint64

	// The age of the oldest envelope that waits for a handler (not delayed or parked), and of
	// the oldest call or delivery. A topic makes no calls: its subscribers show the ages of
	// what it has in flight.
	//
	// OldestWaiting looks only at the head of each queue, so it is too low while an older
	// envelope is behind a younger one. That happens among retries, behind envelopes whose key
	// has become free, where a Producer's work has merged with other work, after a change
	// of shards, and after the claims of several handlers were held up one after the other.
	OldestWaiting, OldestInFlight time.Duration
	// InFlightSeconds is the sum of the ages of the calls and deliveries in progress. Service
	// includes a call only once it has ended, so InFlightSeconds + Service.Seconds() is the
	// total time spent in handlers so far. Without ExactTiming, both count a call until the
	// journal and the hooks have released its worker.
	InFlightSeconds float64

	// A retry counts as having entered when its first attempt did. Only Service counts the same
	// calls as Delivered: unless the stage has ExactTiming, an immediate retry in the same
	// claim is only in Service, and an envelope that has expired by its start is only in Wait
	// and Total. With Pull, an expired envelope is always only in Wait.
	Wait    Timing // from entry to start
	Service Timing // of handler calls
	Total   Timing // from entry to the end of the claim that the call belongs to

	Capacity    int
	Concurrency int // how many may be in flight: 1 with InOrder, otherwise MaxOutstanding with Pull
	Pull        bool
	Delivery    Delivery
	Order       Order
	Full        FullPolicy
	Batch       int // the current claim size; 1 with Pull
}

// Arrivals is how often the stage was asked to handle something: envelopes that entered,
// retries, and publishes that were refused for lack of room. Publishes refused for other
// reasons are left out, since they would not have become work.
func (s *StageStats) Arrivals() uint64 {
	n := s.Entered + s.Retried
	for _, why := range [...]reason.Reason{
		reason.Shed, reason.ShedDeadline, reason.Rate, reason.NoCredit, reason.Full, reason.Newest,
	} {
		n += s.Refused[why]
	}
	return n
}

// Account describes the bus's account in one line.
func (s *Stats) Account() string {
	return fmt.Sprintf("accepted %d = completed %d + dead-lettered %d + dropped %d + abandoned %d + pending %d",
		s.Accepted, s.Completed, s.DeadLettered, sum(&s.Dropped), s.Abandoned, s.Pending)
}

// Check returns an error for every account that does not balance: that of the bus, of the
// copies, and of each stage. Use it only when nothing is moving.
func (s *Stats) Check() error {
	var errs []error
	if s.Accepted != s.Completed+s.DeadLettered+sum(&s.Dropped)+s.Abandoned+s.Pending {
		errs = append(errs, fmt.Errorf("bus %q: %s does not balance", s.Name, s.Account()))
	}
	c := &s.Copies
	if c.Made != c.Completed+c.DeadLettered+sum(&c.Dropped)+c.Abandoned+c.Pending {
		errs = append(errs, fmt.Errorf("bus %q: copies do not balance: %+v", s.Name, *c))
	}
	for i := range s.Stages {
		errs = append(errs, s.Stages[i].check())
	}
	return errors.Join(errs...)
}

func (s *StageStats) check() error {
	left := s.Hopped + s.Completed + s.DeadLettered + sum(&s.Dropped) + s.Abandoned
	if s.Depth < 0 || s.InFlight < 0 || s.Entered != left+uint64(s.Depth)+uint64(s.InFlight) {
		return fmt.Errorf("stage %q: entered %d = hopped %d + completed %d + dead-lettered %d + dropped %d + abandoned %d + depth %d + in flight %d does not balance",
			s.Name, s.Entered, s.Hopped, s.Completed, s.DeadLettered, sum(&s.Dropped), s.Abandoned, s.Depth, s.InFlight)
	}
	return nil
}

func sum(a *[reason.Count]uint64) (n uint64) {
	for _, v := range a {
		n += v
	}
	return n
}

// ReadStats writes a snapshot of the bus and all its stages to dst. It reuses dst's memory, and
// allocates nothing if that is large enough. It may wait, like [Stage.ReadStats].
func (b *Bus) ReadStats(dst *Stats) {
	if dst == nil {
		return
	}
	stages := b.named()
	list := dst.Stages[:0]
	if cap(list) < len(stages) {
		list = make([]StageStats, 0, len(stages))
	}
	*dst = Stats{Name: b.cfg.Name, At: b.clock.Wall(b.clock.Now()), Stages: list[:len(stages)]}
	for i, s := range stages {
		s.ReadStats(&dst.Stages[i])
		dst.add(&dst.Stages[i])
	}
	if dst.Pending == 0 && !b.over.Load() && b.missedWork(dst) { // after the end nothing moves, and what is missing must show
		dst.Pending = 1
	}
	for i := range dst.Refused {
		dst.Refused[i] += b.refused[i].Load()
	}
	dst.MaxHandlers = b.maxHandlers()
	dst.Panics = b.panics.Load()
	dst.JournalErrors = b.journalErrors.Load()
	dst.JournalCalls, dst.JournalRunning = b.journalUse.returned.Load(), int(b.journalUse.running.Load())
	dst.DropsUntold = b.drops.untold()
	dst.CallbacksPending, dst.CallbacksBegun = b.callbacks.pending(), b.callbacks.begun()
	dst.Letters = b.letters.Stats()
}

// missedWork says of a reading without any that there is some: on its way between two stages, or in
// one that was read before it came. If all that is accepted by now had ended by then, there was none.
func (b *Bus) missedWork(read *Stats) bool {
	ended := read.Completed + read.DeadLettered + sum(&read.Dropped) + read.Abandoned
	var accepted uint64
	for _, s := range b.stagesNow() {
		s.mu.Lock()
		s.gatherLanesLocked()
		accepted += s.mu.count.accepted
		s.mu.Unlock()
	}
	if accepted == ended {
		return false
	}
	pending, _, _ := b.pendingEverywhere()
	return pending > 0
}

// CallbacksPending returns [Stats].CallbacksPending without reading all stages.
func (b *Bus) CallbacksPending() int { return b.callbacks.pending() }

func (b *Bus) maxHandlers() int {
	if l := b.live.Load(); l != nil {
		return l.maxHandlers
	}
	return b.cfg.MaxHandlers
}

// add adds one stage's reading to the bus's.
func (s *Stats) add(st *StageStats) {
	c := &st.Copies
	s.Accepted += st.Accepted
	s.Completed += st.Completed - c.Completed
	s.DeadLettered += st.DeadLettered - c.DeadLettered
	s.Abandoned += st.Abandoned - c.Abandoned
	for i := range st.Dropped {
		s.Dropped[i] += st.Dropped[i] - c.Dropped[i]
		s.Refused[i] += st.Refused[i]
		s.Copies.Dropped[i] += c.Dropped[i]
	}
	s.Pending += uint64(max(0, st.Depth+st.InFlight-int(c.Pending))) // a copy is counted some time after its end
	s.Handlers += st.Executors
	s.Copies.Made += c.Made
	s.Copies.Completed += c.Completed
	s.Copies.DeadLettered += c.DeadLettered
	s.Copies.Abandoned += c.Abandoned
	s.Copies.Pending += c.Pending
}

// ReadStats writes a snapshot of the stage to dst, without allocating. If a claim is in a long
// call, it first settles the envelopes that the claim has finished, and waits until the
// [Journal] and the DeadLetter hook have been told of them: at most 100 ms per shard.
//
// In sharded mode the shards are read one by one. A place that one shard lends to another
// meanwhile does not raise Depth above the Capacity: the envelope that had the place then
// appears only in Entered, as moving work may in any reading. Work that a change of shards
// moves meanwhile is counted once.
//
// It overwrites each field instead of clearing dst first, because most of dst's 19 KB are
// histogram buckets that stay empty.
func (s *Stage) ReadStats(dst *StageStats) {
	if dst == nil {
		return
	}
	if s.parts() != nil {
		s.readParts(dst)
		return
	}
	now := s.bus.clock.Now()
	dst.Name, dst.At = s.name, s.bus.clock.Wall(now)
	s.mu.Lock()
	if s.finishedAhead() {
		// Finished parts of claims are settled first, so that the reading is
		// exact although a handler is held up.
		jobs := s.takeBackLocked()
		s.unlockAndStart()
		s.runJobsForReader(jobs)
		s.mu.Lock()
	}
	s.helpLocked()
	s.gatherLanesLocked()
	dst.Suspended = s.mu.holds.any()
	s.readCountsLocked(dst)
	s.readGaugesLocked(dst, now)
	s.readTimesLocked(dst)
	s.readHotLocked(dst)
	s.unlockAndStart()
	for i := range dst.Refused {
		dst.Refused[i] = s.refused[i].Load()
	}
}

// readerPatience is how long a reading waits for a journal or a hook.
const readerPatience = 100 * time.Millisecond

// runJobsForReader is runJobs that does not wait long for a user's code: that may hang, or wait for the reader.
func (s *Stage) runJobsForReader(jobs []job) {
	if !s.bus.tellsOfEnds() {
		s.runJobs(jobs)
		return
	}
	done, limit := make(chan struct{}), clock.NewTimer(readerPatience)
	defer limit.Stop()
	go func() { // ends when they are settled
		defer close(done)
		s.runJobs(jobs)
	}()
	select {
	case <-done:
	case <-limit.C:
	}
}

// finishedAhead says whether an executor has finished envelopes that are not
// settled, before one that takes long.
func (s *Stage) finishedAhead() bool {
	if s.mu.topic != nil {
		return false
	}
	for _, ex := range s.mu.execs {
		w := ex.claim.Load()
		if ex.working && !ex.single && claimCur(w)-claimSettled(w) > 1 {
			return true
		}
	}
	return false
}

func (s *Stage) readCountsLocked(dst *StageStats) {
	c := &s.mu.count
	own, copies := &c.end[0], &c.end[1]
	dst.Accepted, dst.FromLetters, dst.FromRedrive = c.accepted, c.letters, c.redriven
	dst.Entered, dst.CopiesMade, dst.Hopped = c.entered, c.copies, c.hopped
	dst.Completed = own.completed + copies.completed
	dst.DeadLettered = own.deadLettered + copies.deadLettered
	dst.Abandoned = own.abandoned + copies.abandoned
	dst.Copies = CopyStats{
		Made: c.copies, Completed: copies.completed, DeadLettered: copies.deadLettered,
		Abandoned: copies.abandoned, Dropped: copies.dropped,
	}
	dst.Copies.Pending = dst.Copies.notEnded()
	for i := range dst.Dropped {
		dst.Dropped[i] = own.dropped[i] + copies.dropped[i]
	}
	dst.Delivered, dst.Nacked, dst.Retried, dst.Late = c.delivered, c.nacked, c.retried, c.late
	dst.Panics, dst.Lapsed, dst.Detached = c.panics, c.lapsed, c.detached
}

func (s *Stage) readGaugesLocked(dst *StageStats, now int64) {
	m := &s.mu
	dst.Depth, dst.Delayed, dst.Parked = max(0, s.depthLocked()), m.delayed, max(0, m.parked) // a hop may be quicker than its booking
	dst.Postponed, dst.Spare = m.postponed, s.spareExecutorsLocked()
	dst.Waiters, dst.Executors, dst.moved = m.waiters.Len()+int(s.atEdges.Load()), m.active, int(m.count.moved)
	dst.Capacity, dst.Concurrency, dst.Batch = m.cfg.Capacity, m.cfg.mostInFlight(), m.batch
	dst.Capped = dst.Depth > dst.Delayed+dst.Parked && s.runnableLocked() && s.bus.permits.awaited(s)
	dst.Pull, dst.Delivery, dst.Order, dst.Full = m.cfg.Pull, m.cfg.Delivery, m.cfg.Order, m.cfg.Full
	s.noteDepthLocked(0)
	m.maxDepth = max(m.maxDepth, dst.Depth)
	dst.MaxDepth = m.maxDepth
	dst.OldestWaiting = 0
	if first := s.oldestLocked(); first != 0 {
		dst.OldestWaiting = time.Duration(max(0, now-first))
	}
	dst.BehindKeys, dst.Receivers = m.keyed.inSides()+m.locks.Len(), 0
	dst.setDepth(dst.Depth) // it is short of a hop that was quicker than its booking
	if m.pull != nil {
		dst.Receivers = m.pull.waiting.Len()
	}
	s.readInFlightLocked(dst, now)
	m.maxInFlight = max(m.maxInFlight, dst.InFlight) // no claim counts what waits for the journal or a hook
	dst.MaxInFlight = m.maxInFlight
}

func (s *Stage) readInFlightLocked(dst *StageStats, now int64) {
	m := &s.mu
	dst.InFlight, dst.Lagging, dst.Holding, dst.Stuck, dst.OldestInFlight, dst.InFlightSeconds = 0, 0, 0, 0, 0, 0
	if m.topic != nil {
		s.readTopicLocked(dst)
		return
	}
	for _, ex := range m.execs {
		if !ex.working {
			continue
		}
		dst.InFlightSeconds += time.Duration(ex.unrecordedLocked(now)).Seconds()
		w, ok := ex.pinLocked()
		if !ok {
			continue
		}
		in := ex.handledLocked(w) != nil
		if next := claimCur(w); !ex.single && next < claimLim(w) { // the rest of a claim still waits
			dst.OldestWaiting = max(dst.OldestWaiting, time.Duration(now-ex.c.Items[next].entered))
		}
		ex.claim.Store(w)
		if !in {
			if ex.single && claimCur(w) < claimLim(w) {
				dst.InFlight++ // it has given its place away, and may wait for its turn behind a hook or the journal
			}
			continue
		}
		dst.addInFlight(now-max(ex.start, ex.begun.Load()), ex.overdue(now))
	}
	if m.pull != nil {
		for _, l := range m.pull.out {
			dst.addInFlight(now-l.start, l.overdue(now))
			dst.InFlightSeconds += time.Duration(max(0, now-l.start)).Seconds()
		}
	}
	if m.telling > 0 { // what has left its handler and has not ended is neither here nor there
		dst.InFlight = max(dst.InFlight, m.count.here()-dst.Depth)
	}
}

// addInFlight counts a call or a delivery that began so many nanoseconds ago.
func (s *StageStats) addInFlight(ago int64, overdue bool) {
	s.InFlight++
	s.OldestInFlight = max(s.OldestInFlight, time.Duration(ago))
	if overdue {
		s.Stuck++
	}
}

// readTopicLocked is readInFlightLocked for a pub/sub stage.
func (s *Stage) readTopicLocked(dst *StageStats) {
	m := &s.mu
	dst.InFlight, dst.Holding = m.topic.out, max(0, m.topic.lagging)
	for _, a := range m.topic.behind {
		dst.Lagging += max(0, a.n)
	}
	for _, ex := range m.execs {
		if w := ex.claim.Load(); ex.working && claimLim(w) > 0 {
			dst.InFlight += ex.size - ex.unstarted // being copied
		}
	}
	if m.telling > 0 { // some of those that are out may have left already
		dst.InFlight = max(0, m.count.here()-dst.Depth)
	}
}

// oldestLocked is when the oldest envelope that waits has entered; 0 is none.
func (s *Stage) oldestLocked() (first int64) {
	look := func(q *fifo) {
		if e := q.Front(); e != nil && (first == 0 || e.entered < first) {
			first = e.entered
		}
	}
	m := &s.mu
	look(&m.due)
	look(&m.back)
	look(&m.q)
	for _, l := range m.lanes {
		look(&l.full)
	}
	for _, e := range m.edges {
		look(&e.due)
		for i := range e.held {
			look(&e.held[i])
		}
	}
	if m.classes != nil {
		for i := range m.classes.q {
			look(&m.classes.q[i])
			if sides := m.locks.sidesOf(i); len(sides) > 0 {
				look(&sides[0].fifo)
			}
		}
		m.locks.eachDue(look)
	}
	if m.keyed != nil {
		for i := range m.keyed.slots {
			look(&m.keyed.slots[i].q)
		}
		if len(m.keyed.sides) > 0 {
			look(&m.keyed.sides[0].fifo)
		}
	}
	return first
}

// pending is the number of envelopes that the stage has not finished, as far
// as its executors have handed their results in; behind is how many of them
// only wait for the ends of their copies or for a retry, and entered how many have ever
// entered.
func (s *Stage) pending() (n, behind int, entered uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.gatherLanesLocked()
	c := &s.mu.count
	// Else some copies may not have been made yet, or all have ended and the publish travels on.
	if s.mu.topic != nil && s.mu.active == 0 && !s.endsInTurn() {
		behind = s.mu.topic.out
	}
	if k := s.mu.keyed; k != nil && s.ordered && s.awaitsRetryLocked() {
		if s.mu.pull != nil { // no consumer may come to do it
			s.sortLanesLocked()
			k.followAll(&s.mu.pool)
		}
		behind += k.followers()
	}
	return int(c.entered-c.left()) + s.mu.journaled, behind, c.entered
}

// awaitsRetryLocked says whether the followers in an ordered stage are those of retries. After a move
// these wait at other parts, and nobody must be on the way to let a key go.
func (s *Stage) awaitsRetryLocked() bool {
	m, k := &s.mu, s.mu.keyed
	if !m.moved {
		return m.delayed > m.postponed
	}
	return m.active == 0 && k.guests == 0 && s.whole.gate.Load() == 0 && (!k.serial || len(k.slots[0].held) > 0)
}

func (s *Stage) readTimesLocked(dst *StageStats) {
	for _, ex := range s.mu.execs { // a claim of one may take hours, and once started it is not taken back
		if w := ex.claim.Load(); ex.working && ex.single && ex.size > 0 && claimCur(w) == claimLim(w) && !ex.timed && !ex.waitShown {
			s.mu.wait.Add(ex.waited, 1)
			ex.waitShown = true
		}
	}
	dst.Wait.h.Set(&s.mu.wait)
	dst.Service.h.Set(&s.mu.svc)
	dst.Total.h.Set(&s.mu.total)
}
