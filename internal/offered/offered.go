// Package offered says how much work is offered to a stage, in workers: its
// arrivals a second times the mean time of a handler call. That is how many
// handlers would be busy on average if every arrival were served, however many
// may run now; so it is what a concurrency or an autoscaler should follow.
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
	Stuck    int     // of InFlight: over their time limit
	Waiting  int     // for a handler now
	Workers  int     // that may be at work
	Delayed  int     // of Arrivals: not due yet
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
	Busy     float64       // workers that were busy on average, or with long calls are busy now
	Held     float64       // workers that hang and serve nobody; Offered and Busy have them, too
}

// shortCall is how many calls must fit between two marks for their time to be
// taken for work of that time: a call counts as a whole when it ends.
const shortCall = 8

// Between compares a mark with an earlier one. If no call has ended between
// them the mean of all calls counts. Before the very first has ended, each that
// is in flight needs a worker for as long as anybody knows, and what waits needs
// one at least. If nothing arrives, what is there counts as if it had just come:
// there is no load only where there is no work. Workers that hang are needed on top
// of it all: with no more than those nothing would move. What is delayed arrives when it is due.
func Between(old, now Mark) Load { return between(old, now, 0) }

// between is Between for who knows the mean of the latest calls: where calls have become so long that
// none ends between the marks, that of all is still of the quick ones before.
func between(old, now Mark, lately time.Duration) Load {
	if now.Topic {
		now.InFlight, now.Stuck, now.Waiting = 0, 0, 0
	}
	l := Load{Span: max(0, now.At.Sub(old.At)), Offered: float64(max(now.InFlight, min(now.Waiting, 1), 0)), Busy: float64(now.InFlight)}
	secs := l.Span.Seconds()
	if secs > 0 {
		l.Arrivals = due(&old, &now) / secs
		l.Calls = float64(rise(old.Calls, now.Calls)) / secs
	}
	if secs <= 0 || now.Ended == 0 {
		return l
	}
	l.Known = true
	l.Service = max(Mean(now.Busy, now.Ended), lately)
	ended, busy, hung := worked(&old, &now, l.Span)
	if ended > 0 {
		l.Service = Mean(busy, ended)
	}
	if hung {
		l.Service = afterHang(&old, &now, &l)
	}
	short := l.Service < l.Span/shortCall
	held := max(0, min(now.Stuck, now.InFlight))
	if short && ended == 0 && now.Calls == old.Calls { // what was there has been there all the time; the rest may just have begun
		held = max(held, min(old.InFlight, now.InFlight))
	}
	l.Held = float64(held)
	if short && ended > 0 {
		l.Busy = busy/secs + l.Held
	}
	l.Offered = l.Arrivals * l.Service.Seconds()
	if l.Arrivals == 0 {
		there := float64(max(0, now.InFlight-held) + max(0, now.Waiting))
		l.Offered = there * min(1, l.Service.Seconds()/max(l.Span, Least).Seconds())
	}
	l.Offered += l.Held
	return l
}

// worked is how many calls have ended between the marks, and their time in seconds. That of calls
// which hung for long and have come back is no measure of what arrives: more than all workers had
// since then it cannot have been.
func worked(old, now *Mark, span time.Duration) (ended uint64, busy float64, hung bool) {
	ended, busy = rise(old.Ended, now.Ended), max(0, now.Busy-old.Busy)
	had := workers(old, now) * span.Seconds()
	usual := Mean(old.Busy, old.Ended)
	// Without a limit none is stuck. Any that was there may have hung, if others have begun and ended since.
	back := old.Stuck - now.Stuck
	if back <= 0 && !now.Topic && float64(ended) > float64(old.InFlight) {
		back = old.InFlight
	}
	// They have if they bring more than another span each, and far more than a usual call.
	hung = back > 0 && busy-had > float64(back)*max(span.Seconds(), shortCall*usual.Seconds())
	if hung || now.Stuck < old.Stuck && usual < span/shortCall {
		busy = min(busy, had)
	}
	return ended, busy, hung
}

func workers(old, now *Mark) float64 { return float64(max(now.Workers, now.InFlight, old.InFlight)) }

// afterHang is the time of a call where some have hung, from l with the time that all workers had.
func afterHang(old, now *Mark, l *Load) time.Duration {
	usual := Mean(old.Busy, old.Ended)
	switch {
	case usual >= l.Span/shortCall: // what the workers had is no bound for the others
		return min(usual, Mean(now.Busy-old.Busy, rise(old.Ended, now.Ended)))
	case usual > 0 && l.Arrivals > 0: // if most have hung, few calls share that time, and all arrivals would multiply it
		return min(l.Service, max(usual, Mean(workers(old, now)/l.Arrivals, 1)))
	}
	return l.Service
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
	return max(0, n)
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

// Window remembers marks, so that many readers do not shorten the time that the figures
// rest on: it is at least Least, or a usual call if that is longer, once so much has passed,
// and less than twice that if somebody looks often enough. The zero Window is empty. One
// goroutine at a time may use it.
type Window struct {
	short, long pair          // both move on all the time: when calls are quick again, the last seconds are at hand
	all         pair          // by the mean of all calls
	lately      time.Duration // mean of the latest calls up to short.young
}

type pair struct{ old, young Mark }

func (p *pair) has(at time.Time) bool { return at.Equal(p.old.At) || at.Equal(p.young.At) }

// moveOn makes m a mark if the young one is so old.
func (p *pair) moveOn(m *Mark, after time.Duration) bool {
	if m.At.Sub(p.young.At) < after {
		return false
	}
	p.old, p.young = p.young, *m
	return true
}

// Least is the shortest time that a Window looks back.
const Least = 10 * time.Second

// latestCalls is over how many calls the mean of the latest moves.
const latestCalls = 16

// Since returns the load since the mark that m is to be compared with, and moves on. The time must have
// room for a call, also for the very first: in ten seconds a single arrival of an hour's work would need 360 workers.
func (w *Window) Since(m Mark) Load {
	mean := Mean(m.Busy, m.Ended)
	if w.short.old.At.IsZero() {
		*w = Window{pair{m, m}, pair{m, m}, pair{m, m}, mean}
	}
	lately := w.latelyAt(&m)
	if w.short.moveOn(&m, Least) {
		w.lately = lately
	}
	old := &w.long.old
	switch usual := min(mean, lately); { // a hang or an outage stays in the mean of all calls
	case !m.Topic && m.Ended == 0 && m.InFlight > 0:
	case !m.Topic && usual > Least:
		w.long.moveOn(&m, usual)
	default:
		w.long.moveOn(&m, max(Least, mean))
		old = &w.short.old
	}
	l := bounded(old, &m, mean, lately)
	if m.Ended > 0 {
		w.all.moveOn(&m, max(Least, mean))
	}
	if l.Span < mean && outlast(&w.short.old, &m, lately) {
		if far := bounded(&w.all.old, &m, mean, lately); far.Offered > l.Offered {
			return far
		}
	}
	return l
}

// outlast says that far more calls are under way at both marks than would be if they took as long as the
// latest. Those that end are mostly quick, then, and tell nothing of the few that keep the workers.
func outlast(old, now *Mark, lately time.Duration) bool {
	there := min(old.InFlight-old.Stuck, now.InFlight-now.Stuck)
	explained := float64(rise(old.Ended, now.Ended)) * lately.Seconds() / max(now.At.Sub(old.At), Least).Seconds()
	return !now.Topic && float64(there) > 2*explained+1
}

// bounded is Between for calls of that mean.
func bounded(old, now *Mark, mean, lately time.Duration) Load {
	l := between(*old, *now, lately)
	if l.Span < mean && l.Arrivals > 0 { // it cannot look back far enough yet, and no call needs more than one worker
		l.Offered = min(l.Offered, max(float64(old.InFlight), l.Held)+due(old, now))
	}
	return l
}

// latelyAt is the mean of the latest calls up to m.
func (w *Window) latelyAt(m *Mark) time.Duration {
	old := &w.short.young
	ended, busy, _ := worked(old, m, m.At.Sub(old.At))
	switch {
	case ended == 0:
		return w.lately
	case old.Ended == 0:
		return Mean(busy, ended)
	}
	part := min(1, float64(ended)/float64(min(m.Ended, latestCalls)))
	moved := w.lately + time.Duration(part*float64(Mean(busy, ended)-w.lately))
	return min(moved, max(Least, 2*min(w.lately, 1<<61))) // calls that have hung double it at most
}

// Keeps says whether the mark of that time may be looked back to.
func (w *Window) Keeps(at time.Time) bool {
	return w.short.has(at) || w.long.has(at) || w.all.has(at)
}
