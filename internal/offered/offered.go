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
func Between(old, now Mark) Load {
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
	l.Service = Mean(now.Busy, now.Ended)
	ended, busy := worked(&old, &now, l.Span)
	if ended > 0 {
		l.Service = Mean(busy, ended)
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
func worked(old, now *Mark, span time.Duration) (ended uint64, busy float64) {
	ended, busy = rise(old.Ended, now.Ended), max(0, now.Busy-old.Busy)
	had := float64(max(now.Workers, now.InFlight, old.InFlight)) * span.Seconds()
	// Without a limit none is stuck. Those that were there have hung if they bring more than
	// another span each, while others have begun and ended within this one.
	there := float64(old.InFlight)
	hung := !now.Topic && there > 0 && float64(ended) > there && busy-had > there*span.Seconds()
	if (hung || now.Stuck < old.Stuck) && Mean(old.Busy, old.Ended) < span/shortCall {
		busy = min(busy, had)
	}
	return ended, busy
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

// Window remembers two marks, so that many readers do not shorten the time that
// the figures rest on: it is at least Least, or a mean call if that is longer, once so much
// has passed, and less than twice that if somebody looks often enough. The zero Window is empty. One
// goroutine at a time may use it.
type Window struct{ old, young Mark }

// Least is the shortest time that a Window looks back.
const Least = 10 * time.Second

// Since returns the load since the mark that m is to be compared with, and moves on.
func (w *Window) Since(m Mark) Load {
	switch {
	case w.old.At.IsZero():
		w.old, w.young = m, m
	case w.MovesOn(m):
		w.old, w.young = w.young, m
	}
	return Between(w.old, m)
}

// MovesOn says whether m is to become a mark. The time must have room for a call, also for
// the very first: in ten seconds a single arrival of an hour's work would need 360 workers.
func (w *Window) MovesOn(m Mark) bool {
	if m.Topic {
		return m.At.Sub(w.young.At) >= Least
	}
	return (m.Ended > 0 || m.InFlight == 0) && m.At.Sub(w.young.At) >= max(Least, Mean(m.Busy, m.Ended))
}
