package bus

import (
	"cmp"
	"slices"
	"time"

	"github.com/sedabus/seda/internal/queue"
	"github.com/sedabus/seda/internal/stat"
)

const (
	// mostBatch is the largest Batch, of a stage or a Producer, that can be asked for.
	mostBatch = 64
	// briefHandler is the service time below which a claim may have twice as many: what is
	// done once for a claim is up to half of all work there, and it is over in 256 µs.
	briefHandler = 2 * time.Microsecond
	// tellingClaim is the size from which the time of a claim is that of its handlers, more or less.
	tellingClaim = 32
	// copiesACall is how many copies count as one call of a handler when a topic sizes its claims.
	copiesACall = 4
)

// largestClaim is how far claims grow at that service time; 0 is not known.
func largestClaim(per time.Duration) int {
	if per > 0 && per < briefHandler {
		return queue.Len
	}
	return mostBatch
}

// setBatch sets the size of claims, and with it that of the chunks which they come from.
func (m *stageMu) setBatch(n int) { m.batch, m.pool.Sparing = n, n <= queue.Small }

// fixedBatch is Batch, but for consumers, whose claims are of one envelope whatever is set.
func (c *StageConfig) fixedBatch() int {
	if c.Pull {
		return 1
	}
	return c.Batch
}

// tuneBatch follows a change of the settings, before which Batch was old.
func (m *stageMu) tuneBatch(old, next int) {
	switch {
	case next > 0 && m.classes != nil: // it only bounds what adapts, see adaptLocked
		m.setBatch(min(m.batch, next))
	case next > 0:
		m.setBatch(next)
	case old > 0:
		m.setBatch(1)
	}
}

// recordLocked takes the claim's times and chooses the size of the next one. With ExactTiming each
// call has done both, but none knows how long a journal takes.
func (s *Stage) recordLocked(ex *executor, now int64) {
	if ex.size > 0 && !ex.timed {
		s.recordTimesLocked(ex, now-ex.start)
	}
	if started := ex.size - ex.unstarted; started > 0 && (!ex.timed || s.bus.cfg.Journal != nil) { // the others say nothing of the handler
		s.sizeClaimsLocked(ex, now, started)
	}
	ex.repeats, ex.unstarted, ex.recording, ex.waitShown, ex.recorded = 0, 0, 0, false, 0
}

func (s *Stage) recordTimesLocked(ex *executor, took int64) {
	n, repeats, unstarted := ex.size, ex.repeats, ex.unstarted
	if !ex.waitShown { // not at its start, since some or all may be taken back
		ex.addTimes(&s.mu.wait, 0, n, 0)
	}
	if !ex.heldUp || n == 1 {
		s.mu.recordCalls(int64(n-unstarted)+repeats, max(0, took-ex.recorded))
		ex.addTimes(&s.mu.total, 0, n, took)
		return
	}
	// The last call has taken the time, and those before it have not waited for that.
	before := min(int64(n-1)*int64(min(s.mu.per, slowHandler)), took/2)
	var last int64
	if ex.begun.Load() > ex.start+int64(watchAfter) { // it was called again after it had been held up
		last = repeats
	}
	last = min(last, int64(n-1-unstarted)+repeats) // no more than there were calls: all may have expired
	s.mu.recordCalls(int64(n-1-unstarted)+repeats-last, before)
	s.mu.recordCalls(1+last, took-before)
	ex.addTimes(&s.mu.total, 0, n-1, before)
	ex.addTimes(&s.mu.total, n-1, n, took)
}

// sizeClaimsLocked learns from the claim of ex, of which so many were started.
func (s *Stage) sizeClaimsLocked(ex *executor, now int64, started int) {
	took := time.Duration(now - ex.start)
	per, own := took/time.Duration(started), claimCost
	s.notePaceLocked(per, now)
	if calls := ex.stopwatch.took; calls > 0 {
		per, own = max(1, calls/time.Duration(started)), 0
		s.mu.timed.note(per, took-calls)
	}
	ifSlow := slowClaim(per-ex.recording/time.Duration(started), ex.recording)
	if s.bus.cfg.Journal != nil {
		s.sharing.noteRate(now, took, started, s.handlersHereLocked(), s.queuedLocked()+s.heldLocked()+s.sentLocked() == 0)
		s.sharing.note(ex.recording, ex.afforded, started, ifSlow)
		if s.grantsRoomLocked() {
			ifSlow = s.sharing.keepTimed()
		}
	}
	s.adaptLocked(per, own, ex.size, ifSlow)
}

// repeatLocked notes that a call has failed, and is made again now. In a claim of one each may be long, so
// it is recorded at once: the retry is an arrival from now on, and the end of the claim may be far.
func (ex *executor) repeatLocked() {
	now := ex.stage.bus.clock.Now()
	ex.begun.Store(now)
	ex.stage.mu.count.delivered++
	ex.tally.repeated++
	switch {
	case ex.timed:
	case ex.single:
		ex.stage.mu.svc.Add(ex.unrecordedLocked(now), 1)
		ex.recorded = now - ex.start
	default:
		ex.repeats++
	}
}

// unrecordedLocked is the time that ex has spent, and that Service is still to get.
func (ex *executor) unrecordedLocked(now int64) int64 {
	w := ex.claim.Load()
	switch begun := ex.size - (claimLim(w) - claimCur(w)); {
	case ex.unstarted > 0 && int64(ex.unstarted-begun) >= ex.repeats: // there is no call to get it
	case !ex.timed:
		return max(0, now-ex.start-ex.recorded)
	case ex.timing.Load():
		return max(0, now-ex.begun.Load())
	}
	return 0
}

// recordCalls records so many calls that took so long together.
func (m *stageMu) recordCalls(calls, took int64) {
	if calls > 0 {
		m.svc.Add(took/calls, uint64(calls))
	}
}

// addTimes records for the envelopes a to b of the claim their wait, and so much on top.
func (ex *executor) addTimes(h *stat.Histogram, a, b int, more int64) {
	if ex.single || len(ex.younger) == 0 {
		h.Add(ex.waited+more, uint64(b-a))
		return
	}
	for _, by := range ex.younger[a:b] {
		h.Add(max(0, ex.waited-by)+more, 1)
	}
}

// noteAges is for a claim that is not of contemporaries. What is taken back goes from its end.
func (ex *executor) noteAges(items []Envelope) {
	ex.younger = ex.younger[:0]
	for i := range items {
		ex.younger = append(ex.younger, items[i].entered-items[0].entered)
	}
	ex.least = max(0, ex.waited-slices.Max(ex.younger)) // the last need not be the youngest
}

// age is a time of entry, as exact as the bucket in which the wait since then is recorded.
type age struct{ entered, within int64 }

func (s *Stage) ageOf(e *Envelope) age {
	return age{e.entered, max(int64(watchAfter), (s.bus.clock.Coarse()-e.entered)/32)}
}

func (a age) has(e *Envelope) bool { return max(e.entered-a.entered, a.entered-e.entered) <= a.within }

// contemporaries returns how many of the first n of c have waited about as long as the first: one
// wait is recorded for all of a claim. Not with a journal: each of such small claims would wait for that, see noteAges.
func (s *Stage) contemporaries(c *chunk, n int) int {
	if s.bus.cfg.Journal != nil {
		return n
	}
	items := c.Items[c.Rd : c.Rd+n]
	first := s.ageOf(&items[0])
	if c.Alike && first.has(&items[n-1]) { // else it may be put together from lanes or parts, with older ones between younger
		return n
	}
	for i := 1; i < n; i++ {
		if !first.has(&items[i]) {
			return i
		}
	}
	return n
}

// inTimeLocked returns how many of n a claim may have that begins with first. That goes on, or gets
// its Result, only at the end of the claim, which may take over a millisecond.
func (s *Stage) inTimeLocked(first *Envelope, n int) int {
	const part = 8 // of the time that is left; the stages to come need theirs
	m := &s.mu
	if first.deadline == 0 || m.per <= 0 || m.cfg.Batch > 0 || s.bus.cfg.Journal != nil { // small claims would each wait for that
		return n
	}
	now := s.bus.clock.Coarse()
	if s.bus.permits.wanted() || now < s.crampedUntil {
		return n // a claim has a least charge, and room is won claim by claim: a stage that is late would get less and less
	}
	lasts := max(slowHandler, s.bus.timeLeft(first, now)/part)
	return int(min(time.Duration(n), 1+lasts/m.per))
}

// crampedLocked notes that a claim has found too little room in to: it has got n places.
func (s *Stage) crampedLocked(to *Stage, n int) {
	const lasts = 100 * watchAfter // far longer than the wait for a next turn
	s.crampedUntil = s.bus.clock.Coarse() + int64(lasts)
	s.askToSaveLocked(to, n)
}

// slowClaim is how far claims grow in a slow stage, by the time of a call and that of the journal for a claim. The
// latter is shared by as many as take no longer than it, nor until the watchdog comes.
func slowClaim(call, recording time.Duration) int {
	if recording < slowHandler {
		return 1
	}
	return int(max(1, min(mostBatch, min(recording, watchAfter)/max(1, call))))
}

// sharesWait says that claims are of several only to share their wait for the journal. Without one it can hold for
// a topic with many subscribers, where it changes nothing: a part of a topic has one handler.
func (m *stageMu) sharesWait() bool { return m.batch > 1 && m.per >= slowHandler && m.cfg.Batch == 0 }

// slotsSufficeLocked says that all handlers have work if each claims a whole slot of keys, as with a claim of
// several from this one, given that so many waiting for each are enough. A part goes by the handlers that its siblings leave it.
func (s *Stage) slotsSufficeLocked(slot *keySlot, deep int) bool {
	k, handlers := s.mu.keyed, s.mu.cfg.Concurrency
	if k.serial || handlers == 1 || (k.loose && slot == k.slotOf("")) { // nobody owns that one
		return true
	}
	if s.whole != nil {
		handlers -= max(0, s.whole.limits.out()-s.mu.active)
	}
	return handlers <= 1 || (handlers <= len(k.slots) && k.n-k.aside >= deep*handlers)
}

// adaptLocked chooses the claim size from the service time of n envelopes, up to ifSlow if that is long. Together
// they are taken to include own, which is the bus's.
func (s *Stage) adaptLocked(per, own time.Duration, n, ifSlow int) {
	m := &s.mu
	per = m.weighed(per, n)
	if m.per = per; m.keyed != nil {
		m.keyed.noteClaim(per, own, n)
	}
	if m.cfg.Spread {
		s.noteBriefLocked()
	}
	if m.topic != nil { // or one with many subscribers is slow for its claims of one, and stays so
		per /= time.Duration(max(1, len(*m.topic.subs.Load())/copiesACall))
	}
	most := cmp.Or(m.cfg.Batch, largestClaim(per))
	switch {
	case m.cfg.Batch > 0 && m.classes == nil: // classes take turns by claims, of which slow handlers start one envelope only
		m.setBatch(m.cfg.Batch)
	case per >= slowHandler:
		m.setBatch(min(most, ifSlow, max(m.batch, 2*n)))
	case n >= m.batch:
		m.setBatch(min(most, 2*m.batch))
	case m.batch > most:
		m.setBatch(min(most, mostBatch))
	}
	if per >= slowHandler {
		s.becomeSlowLocked()
	} else {
		s.becomeFastLocked() // also if the claim was not full: none may ever be
	}
}

// weighed is the service time to go by after a claim of n that took so long for each. With quick handlers a small
// claim takes what the bus does for it, and would have the next ones shared, halved and called the long way.
func (m *stageMu) weighed(per time.Duration, n int) time.Duration {
	if n >= tellingClaim || !m.quick() || per <= m.per || per*time.Duration(n) >= slowHandler {
		return per
	}
	return m.per + (per-m.per)*time.Duration(n)/tellingClaim
}

// becomeSlowLocked takes the stage's handlers for slow from now on: nobody
// waits for a lot of places any more.
func (s *Stage) becomeSlowLocked() {
	s.mu.classes.beWary()
	if !s.slow.Load() && !s.slow.Swap(true) { // publishers read its line
		s.tellUpstreamLocked()
	}
}

// becomeFastLocked ends that. Claims of one were not watched until now.
func (s *Stage) becomeFastLocked() {
	if !s.slow.Load() {
		return // publishers read its line
	}
	if s.mu.count.copies > 0 && s.stillPacedLocked() {
		return // or its topic would wait for it again
	}
	s.slow.Store(false)
	if s.mu.executed > 0 || s.home != nil { // in a part the executor may go along next
		s.watch()
	}
}

// shareLocked is how many envelopes a claim may take: not more than a fair
// share of what waits.
func (s *Stage) shareLocked() int {
	m := &s.mu
	if m.batch <= 1 || m.quick() || m.locksSwiftly() || (m.cfg.Concurrency <= 1 && (m.tooBriefToSteal() || s.widthLocked() <= 1)) {
		return m.batch // sharing costs more than it brings, or cannot be
	}
	if s.stealableLocked() { // other stages of the shard wait for the end of the claim
		if m.sharesWait() && !s.hasLoopToFeed(s.whole.place.Load().n) {
			return m.batch // no thief would come for the rest, and the loop would wait for the journal once more
		}
		return min(m.batch, max(int(slowHandler/max(1, m.per)), 1+s.queuedLocked()/s.widthLocked()))
	}
	if m.sharesWait() && s.sharing.affordsMore() { // rounded down, a short queue would go one by one for good
		return min(m.batch, 1+s.queuedLocked()/min(s.handlersHereLocked(), m.active+1))
	}
	if m.ready.n > 1 {
		return m.batch // each executor has a lane of its own to claim from
	}
	return min(m.batch, max(m.leastShare(), s.queuedLocked()/min(s.widthLocked(), m.active+1)))
}
