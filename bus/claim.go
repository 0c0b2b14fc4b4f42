package bus

import (
	"cmp"
	"runtime"
	"slices"
	"time"
	"unsafe"

	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/internal/invariant"
	"github.com/sedabus/seda/internal/prefetch"
	"github.com/sedabus/seda/internal/queue"
)

// The claim word of an executor says how far it is in its chunk:
//
//	bits 0-7    lim      the end of the claim
//	bits 8-15   cur      the next envelope to start; cur-1 is in the handler
//	bits 16-23  settled  everything before it is settled
//	bit  24     lost     the envelope in the handler was abandoned
//	bit  25     pin      held by another goroutine for a moment
//	bit  26     job      another goroutine settles what was finished before
//
// The executor moves cur and settled by compare-and-swap, without a lock. Who
// wants to take unstarted envelopes back, settle finished ones, or look at the
// one in the handler, holds the stage's lock and sets pin: then the executor
// cannot start or settle anything.
const (
	claimCurShift     = 8
	claimStep         = 1 << claimCurShift
	claimSettledShift = 16
	claimMask         = 0xff
	claimLost         = 1 << 24
	claimPin          = 1 << 25
	claimJob          = 1 << 26
)

func claimLim(w uint32) int     { return int(w & claimMask) }
func claimCur(w uint32) int     { return int(w >> claimCurShift & claimMask) }
func claimSettled(w uint32) int { return int(w >> claimSettledShift & claimMask) }

func claimOf(settled, cur, lim int) uint32 {
	return uint32(settled)<<claimSettledShift | uint32(cur)<<claimCurShift | uint32(lim)
}

const (
	// slowHandler is the service time from which envelopes are claimed one by
	// one: the hand-over is then below one per cent of it.
	slowHandler = 20 * time.Microsecond
	// watchAfter is after what time a claim of several is looked at.
	watchAfter = time.Millisecond
)

// begin starts the next envelope of the claim, or returns nil at its end.
//
// hot: 0 allocs, no locks, no time
func (ex *executor) begin() *Envelope {
	w := ex.claim.Load()
	cur := claimCur(w)
	if w >= claimLost || cur >= claimLim(w) || ex.redo || !ex.claim.CompareAndSwap(w, w+claimStep) {
		return ex.beginSlow()
	}
	if ex.fetches && cur+1 < claimLim(w) {
		ex.c.Items[cur+1].fetchPayload()
	}
	return &ex.c.Items[cur]
}

// advance starts the next envelope if the claim word still is w: not at the end of the claim,
// nor when somebody else has been at it. The caller knows which one that is without a load, which
// would have to wait for the exchange. It is small enough to be inlined.
func (ex *executor) advance(w uint32) bool {
	return w < claimLost && claimCur(w) < claimLim(w) && ex.claim.CompareAndSwap(w, w+claimStep)
}

// inCall says whether ex has started an envelope that it has not settled, abandoned or not.
func (ex *executor) inCall() bool {
	w := ex.claim.Load()
	return claimCur(w) > claimSettled(w)
}

// beginSlow is begin at the end of the claim, or when somebody else is at it.
func (ex *executor) beginSlow() *Envelope {
	if ex.redo {
		ex.redo = false
		return ex.current()
	}
	for {
		w := ex.claim.Load()
		cur := claimCur(w)
		switch {
		case w&claimPin != 0:
			runtime.Gosched()
		case w&claimLost != 0 || cur >= claimLim(w):
			return nil
		case ex.claim.CompareAndSwap(w, w+claimStep):
			return &ex.c.Items[cur]
		}
	}
}

// worthFetching is the service time from which the next payload is asked for ahead: for
// handlers that do nothing it costs more than it brings.
const worthFetching = 250 * time.Nanosecond

func (m *stageMu) worthFetchingFor(ex *executor) bool {
	return prefetch.Enabled && ex.guest == 0 && m.per >= worthFetching
}

// fetchPayload lets the processor fetch what the payload points to while the
// envelope before is handled: it was mostly written on another one. e may be
// taken back meanwhile; whatever is read here is only a hint.
func (e *Envelope) fetchPayload() {
	prefetch.Read((*[2]uintptr)(unsafe.Pointer(&e.Payload))[1]) //nolint:gosec // the data word of an interface
}

// settle settles what the executor has finished. It runs without the lock.
func (ex *executor) settle() {
	for {
		w := ex.claim.Load()
		if w&claimPin != 0 {
			runtime.Gosched()
			continue
		}
		if w&claimJob != 0 { // it comes first
			<-ex.jobDone
			ex.claim.CompareAndSwap(w, w&^claimJob)
			continue
		}
		a, b := claimSettled(w), claimCur(w)
		if (w&claimLost != 0 && !faults.On(faults.LateHops)) || a == b {
			break
		}
		if ex.claim.CompareAndSwap(w, claimOf(b, b, claimLim(w))) {
			ex.settleRange(a, b)
			if b == claimLim(w) && !ex.single { // with the stage's lock it would keep others waiting
				ex.c.Reset()
			}
			break
		}
	}
	ex.resv.giveBack()
}

// pinLocked stops ex for a moment; ok is false when it has nothing in hand.
// The stage's lock is held, so nobody else pins.
func (ex *executor) pinLocked() (w uint32, ok bool) {
	for {
		w = ex.claim.Load()
		if w&claimLost != 0 || claimSettled(w) == claimLim(w) {
			return w, false
		}
		if ex.claim.CompareAndSwap(w, w|claimPin) {
			return w, true
		}
	}
}

// finishLocked hands in what ex has done with its claim.
func (s *Stage) finishLocked(ex *executor, now int64) {
	m := &s.mu
	m.count.take(&ex.tally)
	m.count.delivered += ex.tally.delivered - ex.tally.repeated
	if s.shed != nil && ex.working && ex.tally.delivered > 0 && !faults.On(faults.EndsUntold) {
		ex.feedLocked(now)
	}
	if m.desk != nil && ex.working {
		s.sizeWindowLocked(ex, now)
	}
	ex.tally = tally{}
	if !ex.working {
		return
	}
	ex.working, ex.awaited = false, nil
	if ex.copied != nil {
		ex.noteDealtLocked()
	}
	if ex.watched {
		ex.watched = false
		m.watched--
	}
	ex.leaveWayLocked()
	w := ex.claim.Load()
	if w&claimLost != 0 && ex.handledLocked(w) != nil { // else it was settled before the end
		m.count.late++
	}
	m.executed--
	ex.releaseKeysLocked()
	if !ex.single {
		m.claimed -= ex.size - ex.counted
	}
	s.recordLocked(ex, now)
	if ex.heldUp {
		ex.heldUp = false
		m.heldUp--
	}
	left := ex.size - ex.released
	ex.size, ex.released, ex.counted = 0, 0, 0
	m.pool.Put(ex.c)
	ex.c = nil
	ex.claim.Store(0)
	s.releaseLocked(left)
	if m.desk != nil {
		s.copiedLocked()
	}
}

// releaseKeysLocked lets others have the keys of ex's claim.
func (ex *executor) releaseKeysLocked() {
	switch s := ex.stage; {
	case ex.slot != nil:
		s.mu.keyed.finish(ex)
	case ex.locked != nil:
		s.mu.locks.unlock(s, ex.locked)
		ex.locked = nil
	default:
		s.mu.locks.unlockAll(ex)
	}
}

// claimLocked makes ex's next claim. With force it takes one envelope although
// its next stage has no room.
func (s *Stage) claimLocked(ex *executor, now int64, force bool) bool {
	if !s.runnableLocked() {
		return false
	}
	s.prepareLocked(ex)
	s.followMovesLocked()
	if s.mu.locks.Len() > 0 {
		s.regainAllLocked()
	}
	if !s.pickLocked(ex, force) {
		return false
	}
	if s.mu.locks != nil {
		s.lockKeysLocked(ex)
	}
	for i := ex.c.Rd; s.mu.desk.hasOverdue() && i < ex.c.N; i++ {
		s.mu.desk.unqueuedLocked(ex.c.Items[i].id)
	}
	if len(s.savesAt) > 0 {
		s.askForLessLocked(ex)
	}
	s.startClaimLocked(ex, now)
	return true
}

// pickLocked takes what ex is to start next out of where it waits.
func (s *Stage) pickLocked(ex *executor, force bool) bool {
	m := &s.mu
	switch {
	case m.topic != nil && !force && s.topicStopsLocked(), m.locks.allLocked():
		return false
	case m.due.Len() > 0 && s.claimDueLocked(ex):
		return true
	case m.classes != nil:
		return m.classes.claim(s, ex, force)
	case len(s.mu.edges) > 0 && s.claimHeldLocked(ex, 0, m.batch, force):
		return true
	case m.keyed != nil:
		return m.keyed.claim(s, ex, force)
	default:
		return s.claimPlain(ex, force)
	}
}

// prepareLocked gives ex the settings for its next claim.
func (s *Stage) prepareLocked(ex *executor) {
	m := &s.mu
	ex.handler, ex.timeout, ex.handled = m.handler, m.cfg.HandlerTimeout, m.count.acked()
	ex.timed = m.cfg.ExactTiming && m.pull == nil && m.topic == nil // these have no calls to time
	ex.minds = ex.timed || ex.timeout > 0
	ex.patient = m.batch > 1 && len(m.lanes)+len(m.sources) > 0
	if s.whole != nil {
		ex.place = s.whole.place.Load()
	}
}

// followMovesLocked looks whether keys have other shards than at the last claim.
func (s *Stage) followMovesLocked() {
	m := &s.mu
	if moves := s.bus.moves.Load(); m.moves != moves {
		m.moves = moves
		s.callBackLocked(nil) // it may go another way now
	}
	if s.funnels.Load() && s.heldLocked() == 0 {
		s.funnels.Store(false)
	}
	if m.keyed != nil && m.keyed.brief {
		s.unkeyLocked()
	}
	if m.locks != nil && m.locks.allFree() && !m.cfg.sharesKeys() {
		m.locks = nil // they were for guests
	}
}

// claimPlain takes turns between the queue and the lanes.
func (s *Stage) claimPlain(ex *executor, force bool) bool {
	m := &s.mu
	if s.shed != nil && m.ready.n > 0 {
		s.sortLanesLocked()
	}
	limit := s.shareLocked()
	if m.topic != nil && !force {
		if limit = s.topicRoomLocked(limit); limit == 0 {
			return false
		}
	}
	if m.stalled = false; m.back.Len() > 0 && s.claimFrom(ex, &m.back, limit, force) {
		return true
	}
	m.laneTurn = !m.laneTurn
	if m.laneTurn && m.ready.n > 0 && s.claimLane(ex, limit, force) {
		return true
	}
	return !m.stalled && (s.claimFrom(ex, &m.q, limit, force) || s.claimLane(ex, limit, force))
}

// soloSlot makes a claim of one envelope and returns its place, in a chunk of
// its own, so that a stage of many slow handlers needs little memory.
func (ex *executor) soloSlot() *Envelope {
	if ex.solo == nil {
		ex.solo = queue.New[Envelope](1)
	}
	ex.c = ex.solo
	ex.c.Rd, ex.c.N = 0, 1
	return &ex.c.Items[0]
}

// claimFrom claims up to limit envelopes from q, setting aside those whose
// next stage has no room.
func (s *Stage) claimFrom(ex *executor, q *fifo, limit int, force bool) bool {
	for q.Len() > 0 {
		head := s.headLocked(q, limit)
		n := ex.mayClaimLocked(head, min(limit, head.Size()))
		if n == 0 {
			return false
		}
		if n = s.allowedLocked(ex, head, n, force); n == 0 {
			if to := s.blockedOn.Load(); to != nil && (s.mayStall(q, to) || s.mu.topic != nil) {
				s.mu.stalled = true // for too short a time to let others pass, which a topic never does
				return false
			}
			s.setAsideLocked(q)
			continue
		}
		s.claimHead(ex, q, n)
		return true
	}
	return false
}

// claimHead claims the first n envelopes of q, all in its first chunk.
func (s *Stage) claimHead(ex *executor, q *fifo, n int) {
	switch n {
	case 1:
		q.Pop(&s.mu.pool, ex.soloSlot())
	case q.Head().Size():
		ex.c = q.TakeHead()
	default:
		ex.c = s.mu.pool.For(n)
		q.PopInto(&s.mu.pool, ex.c, n)
	}
}

// startClaimLocked enters the claim in ex.c into the books.
func (s *Stage) startClaimLocked(ex *executor, now int64) {
	m := &s.mu
	c := ex.c
	if s.blockedOn.Load() != nil {
		s.blockedOn.Store(nil)
	}
	s.noteWorkLocked()
	s.noteContestLocked()
	s.noteDepthLocked(c.Size())
	if s.unattended.Load() && m.pull == nil {
		s.unattended.Store(false)
	}
	ex.working = true
	m.claims++
	ex.seq = m.claims
	if invariant.Enabled {
		s.checkOwnerLocked(c)
	}
	s.sampleKeysLocked(c)
	s.noteKeyLocked(&c.Items[c.Rd])
	ex.size, ex.released, ex.counted = c.Size(), 0, 0
	ex.single, ex.claimed = ex.size == 1, ex.size
	ex.crowds = s.bus.callbacks.crowdedBy(c)
	ex.start, ex.waited = now, max(0, now-c.Items[c.Rd].entered)
	ex.feeds = s.home != nil && ex.claimsFewLocked() && ex.feedsLocked(&c.Items[c.Rd], now)
	if s.shed != nil {
		ex.least, ex.allowed = max(0, now-c.Items[c.N-1].entered), s.bus.allowed(&c.Items[c.Rd])
		ex.awaited = c.Items[c.Rd].par
	}
	m.executed++
	m.maxInFlight = max(m.maxInFlight, m.executed)
	ex.setStopwatchLocked()
	ex.fetches = m.worthFetchingFor(ex)
	ex.keeps = m.desk != nil && m.topic == nil // a credit is spent until its work has left
	if !ex.single {
		m.claimed += ex.size
		s.loosenLocked()
		if s.bus.cfg.Journal != nil {
			ex.noteAges(c.Items[c.Rd:c.N])
		}
	} else if !ex.keeps {
		ex.released = 1
	}
	s.watchClaimLocked(ex)
	ex.claim.Store(claimOf(c.Rd, c.Rd, c.N))
	if ex.single && !ex.keeps {
		s.releaseLocked(1)
	}
}

// watchClaimLocked has the watchdog look at ex if its claim keeps more than the envelope
// in the handler. A single one keeps nothing else only where the stage is known to be slow
// and neither a slot nor a place ahead is claimed with it.
func (s *Stage) watchClaimLocked(ex *executor) {
	if s.mu.topic != nil && !s.slow.Load() {
		s.watch() // see watchCopyingLocked
	}
	if s.mu.topic != nil || s.mu.pull != nil || (ex.single && s.slow.Load() && len(ex.resv) == 0 && (ex.slot == nil || ex.holding || ex.passed)) {
		return
	}
	ex.watched = true
	s.mu.watched++
	s.watch()
}

// helpLocked gives back the places of envelopes that were started meanwhile,
// so that full means full.
func (s *Stage) helpLocked() {
	s.reapLanesLocked()
	s.revokeLanesLocked()
	if s.mu.claimed == 0 {
		return // claims of one are started as good as at once
	}
	for _, ex := range s.mu.execs {
		if !ex.working || ex.single {
			continue
		}
		w := ex.claim.Load()
		started := ex.size
		if s.mu.topic == nil { // what is being copied is out of the queue for good
			started -= claimLim(w) - claimCur(w)
		}
		if n := started - ex.counted; n > 0 {
			ex.counted = started
			s.mu.claimed -= n
		}
		if ex.keeps {
			started-- // what is in the handler; others have a place ahead, or have come to their end
		}
		if n := started - ex.released; n > 0 {
			ex.released = started
			s.releaseLocked(n)
		}
	}
}

// takeBackLocked puts what was claimed but not started back to the front of
// the queue, and takes what was finished to be settled by the caller.
func (s *Stage) takeBackLocked() (jobs []job) {
	if s.mu.topic != nil {
		return nil // what is being copied is out of the queue for good
	}
	return s.takeBackFromAll(slices.DeleteFunc(slices.Clone(s.mu.execs), func(ex *executor) bool { return !ex.working || ex.single }))
}

// takeBackFromAll is takeBackFrom for each of list, which it sorts: the latest claim
// first, so that the earliest comes to the very front.
func (s *Stage) takeBackFromAll(list []*executor) (jobs []job) {
	slices.SortFunc(list, func(a, b *executor) int { return cmp.Compare(b.seq, a.seq) })
	for _, ex := range list {
		if j, ok := s.takeBackFrom(ex); ok {
			jobs = append(jobs, j)
		}
	}
	return jobs
}

// takeBackFrom leaves ex only the envelope that is in its handler.
func (s *Stage) takeBackFrom(ex *executor) (j job, ok bool) {
	w, ok := ex.pinLocked()
	if !ok {
		return job{}, false
	}
	if w&claimJob != 0 {
		ex.claim.Store(w) // taken back before
		return job{}, false
	}
	settled, cur, lim := claimSettled(w), claimCur(w), claimLim(w)
	if cur < lim {
		s.putBackLocked(ex, cur, lim)
	}
	keep := (ex.slot != nil && !ex.holding && !ex.passed && !ex.retries || s.mu.locks.hasAll(ex)) && cur > settled
	finished := max(settled, cur-1) // cur-1 is in the handler
	if finished == settled {
		if keep {
			s.keepOnlyKeyLocked(ex, ex.c.Items[cur-1].Key)
		}
		j.resv, ex.resv = ex.resv, nil // full means full there, too
		ex.claim.Store(claimOf(finished, cur, cur))
		return j, len(j.resv) > 0
	}
	j.c = s.mu.pool.Get()
	j.c.Append(ex.c, settled, finished)
	clear(ex.c.Items[settled:finished]) // the handler may never return
	j.resv, ex.resv = ex.resv, nil
	j.done, j.of, j.keep = make(chan struct{}), ex, keep
	if keep {
		ex.key = ex.c.Items[cur-1].Key
	}
	ex.jobDone = j.done
	ex.claim.Store(claimOf(finished, cur, cur) | claimJob)
	return j, true
}

// putBackLocked puts the unstarted envelopes a to b of ex's claim back to the
// front of the queue that they came from.
func (s *Stage) putBackLocked(ex *executor, a, b int) {
	m := &s.mu
	if ex.slot != nil && (!m.keyed.loose || s.heldLocked() == 0) {
		m.keyed.putBack(&m.pool, ex, a, b)
	} else {
		ex.unbookLocked(a, b)
		s.returnLocked(ex.c, a, b)
	}
	clear(ex.c.Items[a:b])
	n := b - a
	started := ex.size - n
	m.claimed -= ex.size - ex.counted
	ex.size, ex.counted = started, min(ex.counted, started)
	m.claimed += ex.size - ex.counted
	ex.claimed = started
}
