package bus

import (
	"errors"
	"fmt"
	"time"

	"github.com/sedabus/seda/internal/clock"
	"github.com/sedabus/seda/reason"
)

// Stats is a reading of the bus's account and its stages. Counters never go
// down. A reading takes one stage after the other, so that it balances exactly
// when nothing is moving. Work that moves can be missed, but not all of it: Pending is 0
// only if there was a moment during the reading with nothing in any stage. Completion
// callbacks and hooks may still run then, and publish more; [Bus.Shutdown] waits for these, too.
//
// A reading may itself set work going: what a worker has finished before the call that it is
// in is passed on at once, not a moment later, and a parked hop gets the place of what it has begun.
// Then only a later reading balances.
type Stats struct {
	// At does not jump when the wall clock is set, so that rates can be computed from two readings wherever they were sent.
	At   time.Time
	Name string

	// The account: Accepted = Completed + DeadLettered + all Dropped +
	// Abandoned + Pending. Copies of pub/sub stages are not part of it.
	Accepted     uint64
	Completed    uint64
	DeadLettered uint64
	Dropped      [reason.Count]uint64
	Abandoned    uint64
	Pending      uint64

	// Refused counts publishes that were not accepted, over all stages, with those to unknown
	// stages, and refusals of Acquire and TryAcquire, which stand for a publish. Redrives and dead letters that a stage does not take are none: the
	// bus keeps them in its store, and nobody has lost anything. See [RedriveReport].
	Refused [reason.Count]uint64
	// Copies is the account of the copies that pub/sub stages made.
	Copies CopyStats

	Handlers         int    // the Executors of all stages: a goroutine that has followed a hop on its shard counts in both
	MaxHandlers      int    // the limit; 0 is none
	Panics           uint64 // contained in callbacks, hooks and seams
	JournalErrors    uint64 // entries that the journal refused after the accept
	DropsUntold      uint64 // drops that Hooks.Drop was not told of, because it was too slow
	CallbacksPending int    // completion callbacks not begun; from 8,192 on work that has one waits for them
	Letters          LetterStats
	Stages           []StageStats
}

// CopyStats is the account of pub/sub copies: Made = Completed + DeadLettered +
// all Dropped + Abandoned + Pending.
type CopyStats struct {
	Made, Completed, DeadLettered, Abandoned, Pending uint64

	Dropped [reason.Count]uint64
}

// StageStats is a reading of one stage. Its account is
// Entered = Hopped + Completed + DeadLettered + all Dropped + Abandoned +
// Depth + InFlight.
type StageStats struct {
	At        time.Time
	Name      string
	Suspended bool

	Accepted     uint64 // publishes, dead letters and redrives taken in
	FromLetters  uint64 // of it: dead letters of other stages
	FromRedrive  uint64 // of it: redrives
	Entered      uint64 // all that came in: Accepted, hops, copies
	CopiesMade   uint64 // of it: copies of pub/sub stages
	Hopped       uint64 // acknowledged and gone to the next stage
	Completed    uint64 // acknowledged here at the end of the itinerary
	DeadLettered uint64
	Abandoned    uint64
	Dropped      [reason.Count]uint64
	Refused      [reason.Count]uint64 // publishes and acquires alone; see [Stats].Refused
	Copies       CopyStats            // of the ends above: those of copies

	Delivered uint64 // handler calls, when their claim has ended; deliveries handed out; publishes that a topic has copied
	Nacked    uint64 // failures, with panics, lapsed leases and DeadLetter; not RetryAfter or Discard
	Retried   uint64
	Late      uint64 // settlements after the end
	Panics    uint64
	Lapsed    uint64 // leases
	Detached  uint64 // subscribers

	Depth     int  // queued + delayed + parked
	InFlight  int  // in handlers, with pull consumers, copied to subscribers and not ended, or done and waiting for the journal or a hook
	Delayed   int  // of Depth: retries and later publishes that wait for their time
	Postponed int  // of Delayed: later publishes, and letters that were redriven for later
	Parked    int  // of Depth: acknowledged; the next stage is full, or at the bound of its shedder or its window of credits
	Lagging   int  // copies parked for slow subscribers; they hold places here while those are subscribed
	Holding   int  // of Lagging: those that do; not those of a subscriber that has left, or come back without LagWait
	Waiters   int  // publishers that wait for room, with shards maybe on theirs alone; with Full Credit also at a later stage of their slip
	Stuck     int  // of InFlight: cancelled or over their limit, and not returned
	Executors int  // goroutines at work for it: in a handler, between two calls, or starting
	Spare     int  // of Executors: they have taken nothing yet, and what is next has to wait for its keys; with shards and classes, whatever is next
	Capped    bool // it would start more, but for Config.MaxHandlers
	moved     int  // of a part: what it has got from its siblings, less what it has given them

	// High-water marks since the last call of Stage.ResetMarks. With Full Credit
	// MaxDepth is what was out at most: credits in hand, what waited and what was
	// in handlers. Of what waits in the lanes of many Producers it may miss a part. In
	// sharded mode both are upper bounds: the sums of the shards' own marks. What
	// waits for the journal or a hook is in MaxInFlight as far as a reading has seen it.
	MaxDepth, MaxInFlight int

	// In sharded mode: the shard that has delivered most of late, with its share of
	// that, and the key that makes most of the work of late, with its share. Of late is
	// ten seconds and a thousand deliveries at least, where there are as many. Keys are
	// estimated from samples; one below a tenth may be missed. "" is none. With Spread a key
	// counts with what one shard has of it. What shards did that are no more does not count.
	HotShard                   int
	HotShardShare, HotKeyShare float64
	HotKey                     string
	hot, hottest, lately       uint64
	// In sharded mode: how many shards a handler of the stage holds up now, and how
	// often one has; see Config.Stall.
	Stalled int
	Stalls  uint64

	// The ages of the oldest that waits for a handler, so neither delayed nor parked,
	// and of the oldest call or delivery. A pub/sub stage makes none: its subscribers
	// have the ages of what it has in flight. OldestWaiting looks at the first of each
	// queue: it is too low while an older one stands behind a younger, as among retries, behind those whose key has come free,
	// where the work of a Producer has come together with other work, and after a change of shards.
	OldestWaiting, OldestInFlight time.Duration
	// InFlightSeconds is the sum of the ages of the calls and deliveries under way. With Service.Seconds,
	// which has a call only when it ends, it makes all the time that handlers have spent so far.
	// Without ExactTiming a call lasts, in both, until the journal and the hooks have let its worker go.
	InFlightSeconds float64

	// A retry has entered when its first attempt did. One that is made at once, in the same
	// claim, is in Service alone, and what has expired by its start in Wait and Total
	// alone, unless the stage has ExactTiming: only Service counts what Delivered does.
	// With Pull what has expired is in Wait alone, in any case.
	Wait    Timing // from entry to start
	Service Timing // of handler calls
	Total   Timing // from entry to the end of the claim that the call belongs to

	Capacity    int
	Concurrency int // how many may be in flight: 1 with InOrder, else of a Pull stage its MaxOutstanding
	Pull        bool
	Delivery    Delivery
	Order       Order
	Full        FullPolicy
	Batch       int // the claim size in force; with Pull 1
}

// Arrivals is how often the stage was asked to handle something: all that
// entered, retries, and publishes that were refused for want of room. Others
// that were refused would not have been work.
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

// Check returns an error for every account that does not balance: the bus's,
// the copies' and each stage's. It is meant for when nothing is moving.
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

// ReadStats writes a reading of the bus and all its stages to dst. It reuses
// dst's memory: with enough of it nothing is allocated. It may wait as [Stage.ReadStats] does.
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
	dst.DropsUntold = b.drops.untold()
	dst.CallbacksPending = b.callbacks.pending()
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

// CallbacksPending is the figure of that name in [Stats], without a reading of all stages.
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

// ReadStats writes a reading of the stage to dst, without allocating. In sharded mode
// it takes one shard after the other. A place that is lent from one to the next meanwhile
// does not bring Depth above the Capacity: what had it is then in no figure but Entered, as work
// that moves may be in any reading. What a change of shards moves meanwhile counts once.
// It settles what a claim has finished before a call that takes long, and waits for the [Journal] and the DeadLetter
// hook to be told of that: 100 ms at most on each shard.
//
// It writes each field anew instead of clearing dst first: most of its 19 KB are
// buckets that no duration falls into.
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
	dst.Copies.Pending = c.copies - copies.total()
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
