package bus

import (
	"math"
	"math/rand/v2"
	"runtime"
	"time"

	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/reason"
)

// refused settles e, whose handler returned err or was cancelled; again says
// that it is to be handled once more at once.
func (ex *executor) refused(e *Envelope, err error) (again bool) {
	s := ex.stage
	canceled := ex.canceled.Load() != 0
	if canceled {
		ex.forgetCancel()
		if err == nil {
			return false // it was done in spite of that
		}
	}
	if ex.timeout > 0 || e.flags&flagTimed != 0 {
		s.bus.clock.Touch() // it may have failed by a limit that an old coarse reading gave it: the next call shall not
	}
	o := s.outcomeOf(e, err)
	if s.bus.state() >= stateClosed {
		<-s.bus.root.Done() // the end of the bus may be why it has failed: it is about to be abandoned
	}
	s.mu.Lock()
	if wasTooLate(err) {
		ex.notStartedLocked()
	}
	if ex.claim.Load()&claimLost != 0 {
		s.mu.Unlock()
		return false // abandoned meanwhile
	}
	ex.tally.failed++
	if s.shed != nil {
		ex.earnLocked()
	}
	if e.deadline = 0; e.flags&flagTimed != 0 { // what the handler has set was for the next hop
		e.deadline = ex.deadline
	}
	e.flags |= timedFlag(e)                           // it may have another Meta now
	canceled = canceled || ex.canceled.Load() == e.id // it may have been meanwhile
	again = s.refuseLocked(ex, e, err, o, canceled)   // unlocks
	if again && (e.attempt%againYield == 0 || (e.attempt == math.MaxUint16 && ex.repeats%againYield == 0)) {
		runtime.Gosched()
	}
	return again
}

// againYield is after how many attempts at once the processor is given away. Where their
// count stands at its highest, those that the claim has not recorded are counted, which may be none.
const againYield = 16

// refuseLocked settles e, the envelope in ex's handler, which returned err or
// was cancelled by id. It unlocks s.mu. again says that e, whose attempt was
// counted up, is to be handled once more at once.
func (s *Stage) refuseLocked(ex *executor, e *Envelope, err error, o outcome, canceled bool) (again bool) {
	v := s.judgeLocked(e, err, o, canceled)
	if faults.On(faults.DelayIgnored) && v.do == judgeLater {
		v.do = judgeAgain
	}
	if v.do == judgeLater && s.bus.cfg.Journal != nil {
		v.delay = s.journalDelayLocked(e, v.delay)
		if ex.claim.Load()&claimLost != 0 {
			s.mu.Unlock()
			return false // abandoned meanwhile
		}
		if ex.canceled.Load() == e.id {
			v = judgement{do: judgeDrop, why: reason.Canceled}
		}
	}
	ex.gaveUp = 0
	switch v.do {
	case judgeAgain:
		if faults.On(faults.RetryToTail) {
			s.free.Add(-1)
			s.enqueueLocked(&Envelope{Payload: e.Payload, Key: e.Key, OnDone: e.OnDone, id: e.id, attempt: e.attempt + 1})
			e.disp = dispGone
			s.unlockAndStart()
			return false
		}
		if ex.mayRepeatLocked() {
			ex.repeatLocked()
			s.prepareLocked(ex) // handler and timeout may be others by now
			e.attempt = saturate(e.attempt)
			s.bookRetryLocked(e)
			s.mu.Unlock()
			return true
		}
		s.requeueLocked(ex, e) // it comes first afterwards
		e.disp = dispGone
		s.unlockAndStart()
	case judgeLater:
		s.postponeRetryLocked(ex, e, v.delay)
		e.disp = dispGone
		s.unlockAndStart()
	case judgeDrop:
		s.endLocked(e, v.end(), v.why)
		end := *e
		e.disp, ex.gaveUp = dispGone, e.id
		later := wasTooLate(err) && s.dropLaterLocked(&end, v.why)
		if s.unlockAndStart(); !later {
			s.endedAfter(&end, v, err)
		}
	case judgeLetter:
		end := *e
		e.disp, ex.gaveUp = dispGone, e.id
		s.unlockAndStart()
		s.toLetter(&end, letterCause{why: v.why, stage: s.name, err: err})
	}
	return false
}

// mayRepeatLocked says whether a retry at once starts in ex's claim. At the end of that it is like
// a next claim: there may be no end of such retries, and limits and other stages cannot wait for one.
func (ex *executor) mayRepeatLocked() bool {
	s, w := ex.stage, ex.claim.Load()
	ex.first = false // that was before this call
	return s.runnableLocked() && (claimCur(w) < claimLim(w) || !s.mustYieldLocked(ex))
}

type judgement struct {
	do    judgeDo
	why   reason.Reason
	delay time.Duration
}

// end is that of judgeDrop.
func (j judgement) end() End {
	if j.why == reason.Shutdown {
		return Abandoned
	}
	return Dropped
}

// endedAfter tells of the end that judgeDrop has made of e, whose handler has returned err.
func (s *Stage) endedAfter(e *Envelope, j judgement, err error) {
	if j.end() == Abandoned {
		s.abandonedAfter(e, err)
		return
	}
	s.droppedAfter(e, j.why, err)
}

type judgeDo uint8

const (
	judgeAgain judgeDo = iota
	judgeLater
	judgeDrop
	judgeLetter
)

// judgeLocked decides what a handler's error, which asks for o, means and
// counts it.
func (s *Stage) judgeLocked(e *Envelope, err error, o outcome, canceled bool) judgement {
	m := &s.mu
	if canceled {
		return judgement{do: judgeDrop, why: reason.Canceled}
	}
	if j, ok := judgeKnown(err); ok {
		return j
	}
	switch o.kind {
	case outDiscard:
		return judgement{do: judgeDrop, why: reason.Discarded}
	case outClosed:
		return judgement{do: judgeDrop, why: reason.Shutdown}
	case outLetter:
		m.count.nacked++
		return judgement{do: judgeLetter, why: reason.Handler}
	case outWrongType:
		m.count.nacked++
		return judgement{do: judgeLetter, why: reason.Type}
	case outRetry:
		if o.delay > maxDuration {
			return judgement{do: judgeLetter, why: reason.RetryTime}
		}
		if o.shed {
			return judgement{do: judgeLetter, why: reason.Shed}
		}
		return s.retryLocked(e, o.delay)
	case outNack:
	}
	return s.judgeNackLocked(e, o)
}

// judgeNackLocked is judgeLocked for a plain failure, which costs an attempt.
func (s *Stage) judgeNackLocked(e *Envelope, o outcome) judgement {
	m := &s.mu
	m.count.nacked++
	if e.failures < math.MaxUint16 {
		e.failures++
	}
	p := &m.cfg.Retry
	allowed := p.MaxAttempts
	if faults.On(faults.AttemptTooFew) {
		allowed--
	}
	if faults.On(faults.AttemptTooMany) {
		allowed++
	}
	if int(e.failures) >= allowed {
		return judgement{do: judgeLetter, why: reason.Attempts}
	}
	if o.shed {
		return judgement{do: judgeLetter, why: reason.Shed}
	}
	if !s.mayRetryLocked(e, s.bus.clock.Coarse()) {
		return judgement{do: judgeLetter, why: reason.RetryBudget}
	}
	delay := p.Delay(int(e.failures), s.lastDelay(e), s.randomFor(e))
	return s.retryLocked(e, delay)
}

// retryLocked decides between a retry after delay and the end of the time for
// retries.
func (s *Stage) retryLocked(e *Envelope, delay time.Duration) judgement {
	now := s.bus.clock.Now()
	if limit := s.mu.cfg.Retry.MaxElapsed; limit > 0 {
		if spent := time.Duration(now - e.entered); spent > limit || delay > limit-spent {
			return judgement{do: judgeLetter, why: reason.RetryTime}
		}
	}
	delay = min(delay, maxDuration)
	if e.deadline != 0 && s.bus.expired(e.deadline, now+int64(delay)) {
		return judgement{do: judgeDrop, why: reason.Expired}
	}
	s.mu.count.retried++
	if delay <= 0 {
		return judgement{do: judgeAgain}
	}
	return judgement{do: judgeLater, delay: delay}
}

// lastDelay is the wait before this attempt, for decorrelated jitter: the
// policy's own without jitter, since it is not stored.
func (s *Stage) lastDelay(e *Envelope) time.Duration {
	p := s.mu.cfg.Retry
	if e.failures <= 1 {
		return p.Base
	}
	p.Jitter = 0
	return p.Delay(int(e.failures)-1, 0, 0)
}

// randomFor returns the random bits of one wait; with a seed they depend on
// nothing but the seed, the envelope and the attempt.
func (s *Stage) randomFor(e *Envelope) uint64 {
	seed := s.mu.cfg.Retry.Seed
	if seed == 0 {
		return rand.Uint64()
	}
	return rand.NewPCG(seed, e.id<<16|uint64(e.failures)).Uint64()
}

func saturate(attempt uint16) uint16 {
	if attempt == math.MaxUint16 {
		return attempt
	}
	return attempt + 1
}

// requeueLocked puts e at the head of what starts next. A requeue cannot fail:
// it may exceed the capacity.
func (s *Stage) requeueLocked(ex *executor, e *Envelope) {
	r := *e
	r.attempt = saturate(r.attempt)
	r.flags |= flagRequeued
	r.disp = dispAck
	s.holdKeyLocked(ex, e)
	s.keepPlaceLocked(ex)
	s.pushDueLocked(&r)
}

// keepPlaceLocked takes the place of an envelope that is in ex's handler and
// will wait again: the one that the claim still has for it, or one more.
func (s *Stage) keepPlaceLocked(ex *executor) {
	if ex != nil && ex.keeps {
		ex.released++
		return
	}
	s.overdrawLocked()
}

// holdKeyLocked leaves e's key held while e waits for its retry, and gives the
// rest of the claim back, so that its followers cannot overtake it.
func (s *Stage) holdKeyLocked(ex *executor, e *Envelope) {
	if s.mu.keyed == nil || s.mu.keyed.loose || ex == nil || faults.On(faults.FollowersPass) {
		return
	}
	if ex.pass != nil { // its stage has moved meanwhile: the key is held by that
		ex.pass.kept = s.mu.keyed.orderKey(e.Key) == s.mu.keyed.orderKey(ex.pass.key)
		return
	}
	w := ex.claim.Load()
	if cur, lim := claimCur(w), claimLim(w); cur < lim {
		s.putBackLocked(ex, cur, lim)
		ex.claim.Store(claimOf(claimSettled(w), cur, cur))
	}
	if s.mu.keyed.isClaimedBy(ex, e.Key) { // else the retry would never release what is held
		s.mu.keyed.holdForRetry(ex, e.Key)
	}
}

// postponeRetryLocked lets e wait for its retry without holding anything but
// its place, and its key in an ordered stage.
func (s *Stage) postponeRetryLocked(ex *executor, e *Envelope, delay time.Duration) {
	r := *e
	r.attempt = saturate(r.attempt)
	r.flags |= flagRequeued
	r.disp = dispAck
	s.holdKeyLocked(ex, e)
	s.pauseKeyLocked(e.Key, delay)
	s.keepPlaceLocked(ex)
	s.mu.addDelayed(1)
	d := &delayedEnvelope{stage: s, env: r, retry: true}
	s.bus.timers.delay(s.bus.clock.Now()+int64(delay), d)
}

// dueLocked says whether a retry may start. It passes over one for each slot at most.
func (s *Stage) dueLocked() bool {
	for e := range s.mu.due.All {
		if !s.mu.keyed.settling(e.Key) {
			return true
		}
	}
	return false
}

// cappedLocked returns the edge whose egress cap holds the retry e back, or nil: after an outage a
// whole queue of them succeeds at once. No edge of a ring does.
func (s *Stage) cappedLocked(e *Envelope) *edge {
	if s.mu.parked <= 0 || e.Slip.route == nil {
		return nil
	}
	switch way := s.findEdge(s.nextFor(e)); {
	case way == nil || s.mu.round.has(way.to):
	case way.parked < s.capForLocked(way.to) || way.overtakenLocked():
		way.gone = 0 // it starts
	default:
		return way
	}
	return nil
}

// recallRetriesLocked makes those due again.
func (s *Stage) recallRetriesLocked() {
	for _, e := range s.mu.edges {
		s.mu.due.PrependRun(&e.due)
	}
}

// claimDueLocked claims a retry whose time has come.
func (s *Stage) claimDueLocked(ex *executor) bool {
	m := &s.mu
	for s.dueLocked() && ex.mayClaimLocked(m.due.Head(), 1) > 0 {
		if way := s.cappedLocked(m.due.Front()); way != nil {
			m.due.MoveRun(&m.pool, &way.due)
			continue
		}
		m.due.Pop(&m.pool, ex.soloSlot())
		switch e := &ex.c.Items[0]; {
		case m.keyed.settling(e.Key):
			m.due.Push(&m.pool, e)
		case m.keyed.taken(e.Key):
			s.pushFrontLocked(ex.c, 0)
		case m.locks.busy(e.Key):
			m.locks.deferRetry(s, e)
		default:
			s.rememberKey(ex)
			s.bookRetryLocked(e)
			return true
		}
		ex.c.Reset()
	}
	return false
}

// rememberKey makes ex the holder of the key that its retry has kept.
func (s *Stage) rememberKey(ex *executor) {
	if s.mu.keyed == nil {
		return
	}
	if s.mu.keyed.loose {
		s.mu.keyed.take(ex, s.mu.keyed.slotOf(ex.c.Items[0].Key), ex.c.Items[0].Key)
		return
	}
	ex.key = s.mu.keyed.orderKey(ex.c.Items[0].Key)
	ex.slot = s.mu.keyed.slotOf(ex.c.Items[0].Key)
	ex.holding = true
	ex.slot.hold(ex.key)
}
