package shedder

import (
	"math"

	"github.com/sedabus/seda/reason"
)

// wait is what is predicted of the time until work starts.
type wait struct {
	mean      float64 // in ns
	services  float64 // its variance, in that of a service
	ahead, of float64 // how many are ahead, and the standing bound on these
}

// margin is that of the deadline test in deviations, where that part of the standing bound waits.
func (a *Adaptive) margin(full float64) float64 { return a.deviations * (1 + 2*min(full, 1)) / 3 }

// needs is the ns that w and a service of that mean and deviation take, with the margin.
func (a *Adaptive) needs(w wait, mean, deviation float64) float64 {
	mean += w.mean
	return mean + a.margin(w.ahead/w.of)*a.credible(math.Sqrt(deviation*deviation+a.deviation*a.deviation*w.services), mean)
}

// credible bounds the deviation of a time of that mean. Whatever the distribution, at most one time in 1+k² is k deviations above the mean
// (Cantelli), and at most as many are k² means above it (Markov). So more than k means come of calls too rare to refuse all others for.
func (a *Adaptive) credible(deviation, mean float64) float64 {
	return min(deviation, a.deviations*mean)
}

// heavyTail is the squared coefficient of variation from which most services are far shorter than their mean.
const heavyTail = 3

// late says whether the work would miss its deadline, and completes v if so.
func (a *Adaptive) late(r *Request, l *Load, v *Verdict, w wait) bool {
	start := float64(max(r.Now, 0)) + float64(max(r.Transit, 0))
	left := float64(r.Deadline) - start
	a.besideProbe(r, l, left)
	done := start + a.needs(w, a.mean, a.deviation)
	if done <= float64(r.Deadline) {
		if a.variation > heavyTail && startsAtOnce(r, l) { // or later stages would refuse all for what few take
			v.Service = toDuration(a.mean / math.Sqrt(1+a.variation)) // the median, were it log-normal
		}
		return false
	}
	if l.Busy == 0 {
		a.emptyAt = a.now
	}
	if start <= float64(r.Deadline) && spare(l) {
		if a.doubt.costly = true; a.probes(r, l) {
			v.Rule = RuleTrial // or it would be doomed by what the last one took
			return false
		}
	}
	if left >= 0 && a.mayBeQuick(r, l, v, w, left) {
		return false
	}
	a.refused = true
	if w.ahead >= w.of { // or a deadline below the bound for bursts would keep the queue at its edge for good
		a.backOff()
	}
	v.Action, v.Rule, v.Reason = Refuse, RuleDeadline, reason.ShedDeadline
	v.Limit, v.Value = float64(r.Deadline), done
	v.RetryAfter = quantise(v.Wait)
	return true
}

// lateFurtherOn is told of work with a deadline that was admitted here and refused elsewhere. That spends burst budget
// as in late: it is the last stage of an itinerary that finds work late, also for its wait at the first.
func (a *Adaptive) lateFurtherOn(r *Request) {
	if a.warm && !r.Full && float64(r.Ahead) >= a.low {
		a.refused = true
		a.backOff()
	}
}

// backOff takes the queue back from the edge of the deadlines, towards the standing bound.
func (a *Adaptive) backOff() {
	a.spend(1)
	a.gaps = gaps{}
}

// enough returns nanoseconds in which late finds no work late: at once, and for each
// that waits and the work itself. It is the tangent to that root: √(1+x) ≤ 1 + x/2.
func (a *Adaptive) enough() (atOnce, each float64) {
	margin := a.deviations * a.deviation
	return a.mean + margin, a.each + margin/(2*a.workers*a.workers)
}

// cold decides while too little is known: only work that is late already is
// refused, or would wait where callers leave for that, or behind a key that is down.
func (a *Adaptive) cold(r *Request, v *Verdict) {
	if ahead := float64(a.load.Ahead); a.desertion.on && ahead >= a.cap {
		a.refuse(v, RuleDeserted, a.cap, ahead)
		return
	}
	if a.cutsPausedLine(r, v) {
		return
	}
	start := max(r.Now, 0) + min(max(r.Transit, 0), math.MaxInt64/2)
	v.Service = a.service0
	if r.Deadline != 0 { // one slow call among so few must not make later stages refuse the work that would tell
		v.Service = min(v.Service, toDuration(a.quick.time()))
		if v.Service > r.Deadline-start && a.load.Busy == 0 && spare(&a.load) { // all of them may have hung
			v.Service, v.Rule = 0, RuleTrial
		}
	}
	if r.Deadline == 0 || start <= r.Deadline || start < 0 {
		return
	}
	v.Action, v.Rule, v.Reason = Refuse, RuleDeadline, reason.ShedDeadline
	v.Limit, v.Value = float64(r.Deadline), float64(start)
}
