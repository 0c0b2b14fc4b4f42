package shedder

import "math"

// Where each worker has a queue of its own, one bound for all lets some of these grow while others run
// dry: no refusal depends on the queue that the work joins. So a queue that has less than its part of the
// bound, or than it takes to keep its worker busy, counts as shorter than the bound.

// ownIdle is the part of the time for which such a worker may idle in overload. It is far more than for a
// single one: a place costs a whole service time, and the queue is seldom much shorter than its bound.
const ownIdle = 0.05

// ownFloor returns how many have to wait for each worker, as far as the limits of time allow.
func (a *Adaptive) ownFloor() float64 {
	floor := min(max(idlePlaces(1, a.shapeOf, ownIdle), 1)*a.spread(), a.k.floorTime)
	if !a.frozen {
		floor *= a.service.Usual(a.mean, a.noise(a.window())) / a.mean // as in bounds
	}
	if a.cfg.Budget > 0 {
		floor = min(floor, float64(a.cfg.Budget)/4/a.mean)
	}
	return floor
}

// ownBound returns how many may wait for one worker whatever waits for the others.
func (a *Adaptive) ownBound(bound float64) float64 {
	return min(max(bound/a.workers, a.own), a.cap/a.workers)
}

// ownQueue returns how many of queue and ahead, which are of all workers, are in the queue that r joins.
func (a *Adaptive) ownQueue(r *Request, queue, ahead float64) (own, before float64) {
	own, a.apart = float64(r.Place-1), true
	if r.Later { // what comes and goes until then falls evenly
		own = max(own+(queue-float64(r.Waiting))/a.workers, 0)
	}
	return own, max(own-(queue-ahead), 0)
}

// ownWait is the wait of r there.
func (a *Adaptive) ownWait(r *Request, queue, ahead float64) wait {
	_, before := a.ownQueue(r, queue, ahead)
	return wait{mean: (before + 1) * a.mean, services: before + 1, ahead: before, of: a.ownBound(a.low)}
}

// byOwnQueue returns queue and ahead as they count for r against the bound.
func (a *Adaptive) byOwnQueue(r *Request, queue, ahead float64) (_, _ float64) {
	if queue >= a.belowCeiling(math.Inf(1)) { // the last places of the stage are kept for others
		return queue, ahead
	}
	own, before := a.ownQueue(r, queue, ahead)
	bound := a.bound()
	scale := bound / a.ownBound(bound)
	return min(queue, own*scale), min(ahead, before*scale)
}
