package shedder

import (
	"time"

	"github.com/sedabus/seda/internal/drain"
	"github.com/sedabus/seda/reason"
)

// Workers may have a queue that the law cannot see: at a pool of connections, a lock, or the processors. Each more at
// work then makes all slower, and with enough of them all are late although some are free. So when nearly all is late
// by its service alone, and there is little to lose, less is let in, as by the congestion window of TCP (RFC 5681) with
// a missed deadline for a loss. If that is of no use down to as many as were at work in better times, the work is just slow, and the window goes.
// But while nothing at all is in time, what is behind may bear less than it did: then the window is shut until a probe is.

// congestion is that window. All of it is about work with a deadline.
type congestion struct {
	window  float64 // how many may be in hand for such work to be let in; 0 is any number
	late    float64 // the part that was, in a moving mean
	allowed float64 // ns from arrival to deadline, likewise, without what was ample
	usual   float64 // workers that were busy while work was in time without a window, in a long mean
	inVain  float64 // rounds that were late although hardly more than those were
	ends    float64 // how many have ended
	futile  bool    // a window has not helped, and much is late still
	shut    bool    // nothing was in time at the least window
	probing bool    // the latest that was let in was so beyond the window
	passed  counter // what the window let in

	opened  time.Duration // when the window let work in, or began
	refused time.Duration // when it kept some out, or began
	proven  time.Duration // when much was late
}

const (
	lateSpan       = 32 // units over which the means move
	usualSpan      = 1024
	congestedFrom  = 0.75 // the part that is late
	muchLate       = congestedFrom / 2
	allLate        = 0.9999 // about 300 in a row: a few in a hundred may not need what is out
	notAllLate     = 0.9
	usualDoubted   = 4 // what usual is divided by then
	congestedBusy  = 4 // workers at least
	futileRounds   = 2
	nearUsual      = 1.25
	ampleDeadlines = 8
	ampleWhenShut  = 1.5  // it may be other work, which does not need what is out
	modestSender   = 1.25 // has so many times the window
	lowestClass    = 0.75 // has that part of the window
)

// By how much a round changes the window, in parts of it.
const (
	lateShrinks = 0.5
	inTimeGrows = 0.03  // so that it rests with a seventeenth late
	doubtGrows  = 0.125 // if it is not proven
	quickGrows  = 0.5   // if it took a quarter of its time at most
)

// After how many deadlines something is forgotten.
const (
	quietDeadlines  = 2   // the window, without a request: lumps of work would take a round each to widen it
	freeDeadlines   = 16  // the window, without a refusal: the overload is over
	provenDeadlines = 64  // that the window is needed. It grows until that shows again: a few may be late whatever it is
	futileDeadlines = 256 // that it has not helped
)

// over says that more than so many deadlines lie between two times.
func (c *congestion) over(since, now time.Duration, deadlines float64) bool {
	return float64((now - since).Abs()) > deadlines*c.allowed
}

// ample says that so much time is far more than the work has that is in danger. The window leaves such work alone, until it is late too.
func (c *congestion) ample(d time.Duration) bool {
	if c.shut && c.window > 0 {
		return float64(d) > ampleWhenShut*c.allowed
	}
	return float64(d) > ampleDeadlines*c.allowed
}

// learn is told of d, which had a deadline.
func (c *congestion) learn(now time.Duration, d *Done) {
	late, n := d.Urgent >= d.Allowed-d.Wait && d.Urgent > d.Wait, min(float64(d.N), lateSpan/4) // one speaks for all
	if late || !c.ample(d.Allowed) {
		c.allowed += (float64(d.Allowed) - c.allowed) * n / lateSpan
	} else if c.window > 0 {
		return
	}
	c.ends += float64(d.N)
	if 0 < d.Failed && d.Failed < d.N { // the most urgent of a lot does not show that nothing is in time
		c.late = min(c.late, notAllLate)
	}
	c.weigh(now, late, n)
	switch busy := float64(d.Busy); {
	case c.window > 0:
		c.resize(now, d, late)
	case !late:
		c.usual = drain.Faded(c.usual + (busy-c.usual)*n/usualSpan)
	case c.late > congestedFrom && !c.futile && busy >= max(congestedBusy, c.usual):
		c.window, c.inVain, c.shut, c.probing, c.opened, c.refused = busy, 0, false, false, now, now
	}
}

// weigh takes n that were late or not into the mean, and into what follows from it.
func (c *congestion) weigh(now time.Duration, late bool, n float64) {
	if c.late = drain.Faded(c.late - c.late*n/lateSpan); late {
		c.late += n / lateSpan
	}
	if c.late > muchLate {
		c.proven = now
	}
	if c.futile && c.late > allLate { // so the window did help, and a smaller one may help more
		c.futile, c.usual = false, c.usual/usualDoubted
	}
	c.futile = c.futile && c.late > muchLate && !c.over(c.refused, now, futileDeadlines)
}

// resize changes or ends the window for d.
func (c *congestion) resize(now time.Duration, d *Done, late bool) {
	switch busy := float64(d.Busy); {
	case c.shut:
		if !late { // the outage may be over: else the window will be back
			c.window, c.late, c.usual = 0, 0, c.usual/usualDoubted
		}
	case c.probing && !late && busy >= c.window: // other work fills it, and would fill the next one
		c.window, c.futile = 0, true
	case late && !c.over(c.proven, now, provenDeadlines):
		c.shrink(float64(d.N), busy)
	default:
		c.grow(now, d)
	}
}

// shrink is told of n that were late, beside so many at work.
func (c *congestion) shrink(n, busy float64) {
	rounds, least := n/max(c.window, n+busy), max(1, c.usual)
	if c.window = max(least, c.window*(1-lateShrinks*rounds)); max(c.window, busy) > nearUsual*least {
		return
	}
	switch c.inVain += rounds; {
	case c.inVain < futileRounds:
	case c.late > allLate:
		c.window, c.shut = 1, true
	default:
		c.window, c.futile = 0, true
	}
}

// grow is told of d, which does not speak against more.
func (c *congestion) grow(now time.Duration, d *Done) {
	switch {
	case !c.limits(now):
	case d.Urgent <= d.Allowed/4:
		c.window += float64(d.N) * quickGrows
	case c.over(c.proven, now, provenDeadlines):
		c.window += float64(d.N) * doubtGrows
	default:
		c.window += float64(d.N) * inTimeGrows
	}
}

// limits says that the window, if there is one, is what limits the work.
func (c *congestion) limits(now time.Duration) bool { return !c.over(c.refused, now, 1) }

// congested says whether the window keeps r out, and completes v if so. of is its class, or nil.
func (a *Adaptive) congested(r *Request, l *Load, of *class, v *Verdict) bool {
	c := &a.congestion
	if c.over(c.refused, a.now, freeDeadlines) || c.over(max(c.opened, c.refused), a.now, quietDeadlines) {
		c.window = 0
		return false
	}
	if r.Deadline == 0 || a.coming.here || r.Again || c.ample(r.Deadline-a.now) {
		return false
	}
	inHand, limit := a.inHand(r, l), a.windowFor(r, of)
	fits := inHand < limit || (of != nil && (c.ends-of.passed)*of.share >= 1) // not by its tokens, which go by all workers
	if fits || c.over(c.opened, a.now, 1) {                                   // else calls that hang would keep all out
		c.opened, c.probing = a.now, !fits
		c.passed.add(a.epoch)
		if of != nil {
			of.passed = c.ends
		}
		return false
	}
	c.refused, a.refused = a.now, true
	v.Action, v.Rule, v.Reason = Refuse, RuleCongested, reason.ShedDeadline
	v.Limit, v.Value, v.RetryAfter = limit, inHand, quantise(toDuration(c.allowed/c.window))
	return true
}

// inHand is how many would be at work beside r.
func (a *Adaptive) inHand(r *Request, l *Load) float64 {
	n := float64(l.Busy) + float64(l.Inbound)
	if !r.Passes { // else what waits does so for its keys
		n += float64(l.Ahead)
	}
	if r.Transit > 0 { // they are spread over the way, and only so many are at work at once
		n *= a.mean / (a.mean + float64(r.Transit))
	}
	return n
}

// windowFor is the window for the class and the sender of r, whom it counts.
func (a *Adaptive) windowFor(r *Request, of *class) float64 {
	limit := a.congestion.window
	if of != nil {
		limit *= 1 - (1-lowestClass)*clampTo(float64(r.Class)/float64(r.Classes-1), 0, 1)
	}
	if r.Sender != "" && a.fairs[0].modest(a, r.Sender, a.congestion.passed.count(a.epoch, a.part())) { // one window for all classes
		limit *= modestSender
	}
	return limit
}
