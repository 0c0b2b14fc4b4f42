// Package offered says how much work is offered to a stage, in workers: how many
// handlers would be busy on average if every arrival were served, however many
// may run now. In a steady state that is its arrivals a second times the mean time
// of a call; it is what a concurrency or an autoscaler should follow.
//
// What the workers have done is measured, with the calls that are still under way. So
// a stage that keeps up needs no estimate of the time of a call.
package offered

import (
	"math"
	"time"
)

// Mark is what a reading of a stage says at one moment; all counts only rise.
type Mark struct {
	At       time.Time
	Arrivals uint64  // what came to the door, let in or not, and retries
	Calls    uint64  // handler calls, counted by their end at the latest
	Ended    uint64  // handler calls that have ended
	Busy     float64 // and their time in seconds: many workers outgrow a Duration in weeks
	InFlight int     // in handlers now
	Running  float64 // and their time so far, in seconds
	Stuck    int     // of InFlight: over their time limit
	Waiting  int     // for a handler now
	Behind   bool    // some wait, although Waiting may leave them out
	Workers  int     // that may be at work
	Delayed  int     // of Arrivals: not due yet
	Canceled uint64  // of Arrivals: cancelled, while they were delayed or in a call
	Topic    bool    // what it has is with subscribers or waits for them, and needs no worker here
}

// Load is what two marks say of the time between them. No field is ever
// negative, infinite or not a number.
type Load struct {
	Span     time.Duration // between the marks
	Known    bool          // some call has ended: Service and what rests on it are measured
	Arrivals float64       // a second
	Calls    float64       // a second
	Service  time.Duration // mean time of a call
	Offered  float64       // workers that the arrivals need
	Busy     float64       // workers that were busy on average
	Held     float64       // workers that are known to hang; Offered has them, too
}

// shortCall is how many calls must fit between two marks for those that straddle one not to matter.
const shortCall = 8

// Between compares a mark with an earlier one. If no call has ended between
// them the mean of all calls counts. Before the very first has ended, each that
// is in flight needs a worker for as long as anybody knows, and what waits needs
// one at least. Workers that hang are needed on top of it all: with no more than
// those nothing would move. What is delayed arrives when it is due.
func Between(old, now Mark) Load {
	old, now = ofWorkers(old), ofWorkers(now)
	return between(&old, &now, now.mean())
}

// between is Between with the service time for the case that the marks tell none.
func between(old, now *Mark, usual time.Duration) Load {
	l := Load{Span: max(0, now.At.Sub(old.At)), Offered: float64(max(now.InFlight, min(now.Waiting, 1), 0)), Busy: float64(now.InFlight)}
	secs := l.Span.Seconds()
	if secs <= 0 {
		return l
	}
	l.Arrivals = due(old, now) / secs
	l.Calls = float64(rise(old.Calls, now.Calls)) / secs
	if now.Ended == 0 {
		return l
	}
	l.Known, l.Service = true, usual
	if mean, n := ended(old, now); n > 0 {
		l.Service = mean
	}
	l.Busy = spent(old, now) / secs
	l.Held = float64(held(old, now, l.Service))
	if now.InFlight > 0 && max(old.Running, now.Running) == 0 { // an older server tells only of calls that have ended
		if l.Busy += l.Held; l.Service >= l.Span/shortCall {
			l.Busy = float64(now.InFlight)
		}
	}
	l.Offered = l.Held + needed(old, now, &l)
	return l
}

// needed is how many workers the arrivals need beside those that hang.
func needed(old, now *Mark, l *Load) float64 {
	secs := l.Span.Seconds()
	// A reading may miss a long call between its return and its booking, whose whole time then seems to be of this span.
	serving := max(0, min(l.Busy, float64(max(old.Workers, now.Workers, old.InFlight, now.InFlight)))-l.Held)
	begun := max(0, float64(rise(old.Ended, now.Ended))+float64(now.InFlight-old.InFlight)) / secs
	each := max(l.Service, now.borneOut()).Seconds()
	lasting := max(0, min(float64(now.InFlight), now.Running/secs)-l.Held) // long calls keep their workers, whatever arrives
	switch {
	case l.Arrivals == 0: // what is there counts as if it had just come: there is no load only where there is no work
		there := max(0, float64(now.InFlight)-l.Held) + float64(max(0, now.Waiting))
		return max(lasting, there*min(1, each/max(secs, Least.Seconds())))
	case max(old.Running, now.Running) < l.Busy*secs/shortCall: // those that have ended tell all
		return l.Arrivals * l.Service.Seconds()
	case (old.behind() || now.behind()) && now.Running <= 2*each*float64(now.InFlight):
		// A backlog keeps any number busy. Calls that outlast the usual one by far are not in this product, though.
		return min(l.Arrivals*each, max(0, float64(old.InFlight)-l.Held)+l.Arrivals*secs)
	case l.Arrivals < begun && now.behind():
		// One call that hangs is soon old enough for all to seem lasting. Those that do last have grown older.
		kept := min(lasting, serving, max(0, (now.Running-old.Running)/secs-l.Held))
		return kept + (serving-kept)*l.Arrivals/begun
	case l.Arrivals < begun: // the rest of the work was a backlog
		return max(lasting, serving*l.Arrivals/begun)
	}
	return serving + (l.Arrivals-begun)*min(each, secs) // no call needs more than one worker
}

// spent is the time in seconds that calls have taken between the marks, whenever they began or will end.
func spent(old, now *Mark) float64 { return max(0, now.Busy-old.Busy+now.Running-old.Running) }

// ended is the mean and the number of the calls that have ended between the marks. It is 0 where calls
// have come back that hung, whose time says nothing of what arrives: most of it was spent before,
// although they were over their limit, or although others have begun and ended since.
func ended(old, now *Mark) (mean time.Duration, n uint64) {
	n, busy := rise(old.Ended, now.Ended), now.Busy-old.Busy
	if busy > 2*spent(old, now) && (now.Stuck < old.Stuck || float64(n) > float64(old.InFlight)) {
		return 0, 0
	}
	return Mean(busy, n), n
}

// held is how many calls are known to hang: those over their limit, or all while short ones neither begin nor end.
// Short calls of the usual age do not, whatever their limit: in an overload each may begin just before its deadline.
func held(old, now *Mark, service time.Duration) int {
	n := max(0, min(now.Stuck, now.InFlight))
	short := service < now.At.Sub(old.At)/shortCall
	if short && now.Ended == old.Ended && now.Calls == old.Calls {
		return max(n, min(old.InFlight, now.InFlight)) // the rest may just have begun
	}
	if short && now.Running > 0 && now.Running <= 2*service.Seconds()*float64(now.InFlight) {
		return 0
	}
	return n
}

// ofWorkers leaves out what needs no worker.
func ofWorkers(m Mark) Mark {
	if m.Topic {
		m.InFlight, m.Running, m.Stuck, m.Waiting, m.Behind = 0, 0, 0, 0, false
	}
	return m
}

func (m *Mark) behind() bool { return m.Behind || m.Waiting > 0 }

func (m *Mark) mean() time.Duration { return Mean(m.Busy, m.Ended) }

// borneOut is the mean of all calls, as far as the age of those under way bears it out. Where a few are
// very long, those that have just ended are mostly the quick ones; but the mean of all alone never forgets an outage.
func (m *Mark) borneOut() time.Duration {
	if m.Stuck > 0 || m.InFlight <= 0 {
		return 0
	}
	return min(m.mean(), Mean(m.Running, uint64(m.InFlight)))
}

// Workers returns the concurrency at which a share of use of the workers would
// be busy, at least 1; 0 if that is not known.
func (l Load) Workers(use float64) int {
	need := math.Ceil(l.Offered / use)
	if !l.Known || !(need < math.MaxInt32) {
		return 0
	}
	return max(1, int(need))
}

// due is how many arrivals have become work between the marks.
func due(old, now *Mark) float64 {
	n := float64(rise(old.Arrivals, now.Arrivals)) - float64(now.Delayed)
	if now.Arrivals >= old.Arrivals { // else what was delayed has ended with its program
		n += float64(old.Delayed)
	}
	// What is cancelled while it is delayed never becomes work. A call that is cancelled
	// has been some, and the counts do not tell the two apart: so all that was seen stays.
	seen := float64(rise(old.Ended, now.Ended)) + float64(now.InFlight-old.InFlight+now.Waiting-old.Waiting)
	return max(0, n-float64(rise(old.Canceled, now.Canceled)), min(n, seen))
}

func rise(old, now uint64) uint64 {
	if now < old { // a count that began anew
		return now
	}
	return now - old
}

// Mean returns the mean of n durations that add up to so many seconds; 0 if there are none.
func Mean(seconds float64, n uint64) time.Duration {
	if n == 0 || seconds <= 0 {
		return 0
	}
	return time.Duration(min(math.Round(seconds*float64(time.Second)/float64(n)), 1<<62))
}
