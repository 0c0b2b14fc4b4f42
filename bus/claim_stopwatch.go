package bus

import "time"

// From a claim to its end an executor may wait for a processor, or give it away at the lock of a next stage. Among many
// executors a small claim of quick handlers then looks like slow ones: claims fall to one, more executors are started,
// and each waits longer still. So in a busy stage small claims are sized by the time of their calls alone; an
// envelope that comes alone does not pay for that. Statistics and the stage's pace, by which shedder and
// credits measure it, keep to the whole time for which the executor was taken.

// stopwatch times the calls of one claim.
type stopwatch struct {
	on   bool
	took time.Duration // 0 is not known
}

// slowCallsRetimed is one in how many claims are timed while calls are slow by themselves.
const slowCallsRetimed = 8

// setStopwatchLocked decides that for the claim which ex has just made. The waits for a journal
// and for callbacks do limit the stage, and have to count.
func (ex *executor) setStopwatchLocked() {
	s, m := ex.stage, &ex.stage.mu
	doubtful := ex.size < tellingClaim && (!m.timed.slow || ex.seq%slowCallsRetimed == 0) && (m.active > 1 || s.backlogLocked() > 0)
	ex.stopwatch = stopwatch{on: doubtful && !ex.timed && !ex.crowds && s.bus.cfg.Journal == nil}
}

// workTimed is workAll by the stopwatch.
func (ex *executor) workTimed() {
	clock := ex.stage.bus.clock
	began := clock.Now()
	ex.workAll()
	ex.stopwatch.took = time.Duration(clock.Now() - began)
}

// countSettling gives the stopwatch up if settling may wait for a hook, which does limit the stage. ex may be nil.
func (ex *executor) countSettling(mayWait bool) {
	if mayWait && ex != nil {
		ex.stopwatch = stopwatch{}
	}
}

// timedClaims is what a stage has learnt by stopwatches.
type timedClaims struct {
	slow     bool          // the calls of the last one were
	overhead time.Duration // what a claim takes beside its calls, in the mean of about eight
}

func (t *timedClaims) note(call, overhead time.Duration) {
	t.slow = call >= slowHandler
	t.overhead += (min(max(0, overhead), slowHandler) - t.overhead) / 8
}

// leastShare is how many a claim takes however many executors share what waits: so that its overhead is a tenth,
// but no more than are handled before another executor would be awake.
func (m *stageMu) leastShare() int {
	if m.per <= 0 { // not known, as after a Tune
		return 1
	}
	return int(max(1, min(10*m.timed.overhead, slowHandler)/m.per))
}
