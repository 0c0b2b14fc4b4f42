package shedder

import "time"

// A queue may be full before the bound is reached: it is small, has few credits, or its handlers
// are quick. It then refuses whoever comes, and the law, which refuses nobody, tells neither classes
// nor senders apart. So it keeps these below where the queue was full, for as long as that recurs.

// ceiling is how many waited when the queue itself last refused work of a class or a sender.
type ceiling struct {
	waiting float64
	until   time.Duration
	later   bool // that work was for later, so waiting includes what was Inbound
}

// leavesOut is the room, up to most, that a modest sender has for what was not counted when the ceiling was found. The
// retries of a flood that comes directly would else keep out all that comes by a hop, and nothing of that flood.
func (c *ceiling) leavesOut(r *Request, l *Load, modest bool, most float64) float64 {
	if !modest || c.later || !r.Later {
		return 0
	}
	return min(float64(l.Inbound), most)
}

// ceilingEpochs is how long it is believed: each time it is found anew, one of any class is refused.
const ceilingEpochs = 8

// foundFull is told of r, which was admitted and got no place.
func (a *Adaptive) foundFull(r *Request) {
	if !a.warm || r.Waiting < 1 || (r.Classes <= 1 && r.Sender == "") {
		return
	}
	if a.demand.beyond() <= a.k.standingAt { // a small queue is full by chance now and then
		return
	}
	waiting := float64(r.Waiting)
	if r.Later { // the queue goes on in the stages before
		meets, _, _ := a.later(r, &r.Load)
		waiting = max(waiting, meets)
	}
	a.ceiling = ceiling{waiting, a.now + toDuration(ceilingEpochs*a.span), r.Later}
	a.refused, a.shed, a.shedAt = true, true, a.now
}

// belowCeiling returns a bound that leaves places for high classes and modest senders,
// unless workers would idle for it.
func (a *Adaptive) belowCeiling(bound float64) float64 {
	c := &a.ceiling
	if !a.shed || a.now >= c.until {
		return bound
	}
	return min(bound, c.waiting, max(c.waiting/modestRoom, a.leastQueue()))
}

// obstructs refuses r for the sake of other branches: the queue has run out of places before its bound.
func (a *Adaptive) obstructs(r *Request, l *Load, v *Verdict) {
	a.foundFull(r)
	queue := float64(l.Waiting + l.Inbound)
	v.Wait = toDuration((queue + 1) * a.each)
	a.refuse(v, RuleBound, queue, queue)
}
