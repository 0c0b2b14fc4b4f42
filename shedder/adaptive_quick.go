package shedder

import (
	"math"
	"time"

	"github.com/sedabus/seda/internal/drain"
)

// Cheap work tends to come with a short deadline, and dear work with a long one. The mean of both makes the
// first look hopeless, and once that is refused the mean is that of the second. So a worker that is free
// tries whatever the quickest service of late would have done in time, and work that has to wait
// is judged by what others took whose deadlines were that short.

// quickest is what is known of cheap work.
type quickest struct {
	cur, prev float64 // the shortest service in two spans of time, in ns; 0 is none
	began     time.Duration

	urgent   drain.Service // of work whose deadline the mean made hopeless
	urgentAt time.Duration

	refusing     bool          // work was refused that might have been in time
	tried, again time.Duration // since, or the latest trial after that; and that before it
}

// quickSpan is the length of a span, and for all but long deadlines the time between two trials: so no cheap work
// finds that the last was forgotten, and that it is too early for another try. Only a mean that an outage has made
// long is cut short: where calls usually take minutes, none would end within a span.
func (a *Adaptive) quickSpan() float64 {
	return min(drain.StaleMeans*a.mean, max(float64(drain.StaleAfter), drain.StaleMeans*a.service.Slow))
}

// turn begins a new span when it is time.
func (q *quickest) turn(now time.Duration, span float64) {
	switch gone := float64(now - q.began); {
	case gone >= 0 && gone <= span:
		return
	case gone >= 0 && gone <= 2*span:
		q.prev = q.cur
	default:
		q.prev = 0
	}
	q.cur, q.began = 0, now
}

// learnQuick notes d. A call that fails at once says nothing about how quick work can be.
func (a *Adaptive) learnQuick(d *Done) {
	q, span := &a.quick, a.quickSpan()
	q.turn(a.now, span)
	if took := float64(d.Shortest); d.Failed < d.N && took > 0 && (q.cur == 0 || took < q.cur) {
		q.cur = took
	}
	if d.Allowed > 0 && a.hopeless(float64(d.Allowed)) {
		if !q.knowsUrgent(a.now, span) {
			q.urgent = drain.Service{}
		}
		q.urgent.Add(1, float64(d.Urgent), 0, drain.ServiceFloor)
		q.urgentAt = a.now
	}
}

func (q *quickest) knowsUrgent(now time.Duration, span float64) bool {
	return q.urgent.Seen > 0 && float64((now-q.urgentAt).Abs()) <= 2*span
}

// hopeless says that by the mean so many ns are too few even without any wait. It refuses nothing, so it believes all of the
// deviation: else cheap work that has a little more time would be judged by the dear work, and not get to wait at all.
func (a *Adaptive) hopeless(left float64) bool {
	return left < a.mean+a.margin(0)*a.deviation
}

func (q *quickest) time() float64 {
	took := math.Inf(1)
	for _, t := range [...]float64{q.cur, q.prev} {
		if t > 0 {
			took = min(took, t)
		}
	}
	return took
}

// undo gives the trial back that a later stage has refused.
func (q *quickest) undo(r *Request) {
	if q.tried == r.Now {
		q.tried = q.again
	}
}

// startsAtOnce says that a worker is free for r, also when those who are before it have got theirs.
func startsAtOnce(r *Request, l *Load) bool {
	return r.Behind == 0 && (r.Passes || spare(l) || r.Place == 0 && l.Waiting+l.Inbound < l.Concurrency-l.Busy)
}

// mayBeQuick says whether r, which has so many ns for the wait w and its service, is worth a try although
// the mean speaks against it, and completes v if so.
func (a *Adaptive) mayBeQuick(r *Request, l *Load, v *Verdict, w wait, left float64) bool {
	q, span := &a.quick, a.quickSpan()
	q.turn(a.now, span)
	if a.coming.takeTrial(r) {
		v.Service, v.Rule = 0, RuleTrial
		return true
	}
	if startsAtOnce(r, l) {
		if v.Wait = 0; q.time() <= left {
			v.Service = toDuration(q.time())
			return true
		}
		if a.congestion.window > 0 { // the times that are known were those of a crowd
			v.Service, v.Rule = 0, RuleTrial
			return true
		}
		return a.tries(r, l, v)
	}
	if !a.hopeless(left) || a.needs(w, 0, 0) > left {
		return false
	}
	if own := q.urgent.Mean(); q.knowsUrgent(a.now, span) && own < a.mean/cheaper {
		v.Service = toDuration(own)
		return a.needs(w, own, own*math.Sqrt(q.urgent.Variation())) <= left
	}
	return a.tries(r, l, v)
}

// cheaper is how many times as quick as the mean urgent work must be to count as a kind of its own. Work
// that is given up at its deadline looks quicker than it is.
const cheaper = 2

// tries says whether it is time for a trial, and completes v if so.
func (a *Adaptive) tries(r *Request, l *Load, v *Verdict) bool {
	q := &a.quick
	if !q.refusing && !r.Later { // or the waits for a first trial would add up along an itinerary
		q.refusing, q.tried, q.again = true, a.now, a.now
	}
	switch {
	case r.Again && q.tried == r.Now: // the same trial
	case float64((a.now-q.tried).Abs()) > a.probeAfter(r) || a.triesEarly(r, l):
		q.tried, q.again = a.now, q.tried
	default:
		return false
	}
	v.Service, v.Rule = 0, RuleTrial
	return true
}
