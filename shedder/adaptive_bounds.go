package shedder

import "math"

// bounds returns the standing and the burst bound for a service time and a
// drain rate, and the burst bound as it would be by time alone.
//
// The wait is counted in the long-term service time where that is shorter: who
// waits is used to that, and a stage whose dependency got slow has no more time
// than before. The floor is counted with those in service, whose time grows as
// well, and never falls below what keeps workers busy against chance, which goes
// with the root of their number.
func (a *Adaptive) bounds(mean, rate float64) (low, high, timed float64) {
	usual, sure := mean, mean
	if !a.frozen {
		chance := a.noise(a.window())
		usual, sure = a.service.Usual(mean, chance), a.service.Usual(mean, 1.5*chance)
	}
	floor := float64(a.cfg.FloorJobs) * a.spread() * a.idleShape()
	if a.workers > 1 && float64(a.service.Seen) < a.k.newcomer { // load and mean are of few, and places make up for that
		floor *= a.k.unsure
	}
	floor = (min(floor, a.k.floorTime*mean*rate)+a.k.slower)*usual/mean - a.k.slower
	target := max(a.cfg.TargetFactor*usual, float64(a.cfg.MinTarget)) * rate
	low = max(max(target, floor), a.leastQueue())
	usual *= sure / mean // no bursts on top of a service that got slow
	timed = max(a.cfg.BurstFactor*usual, a.k.patience*a.batched()*float64(a.cfg.MinTarget)) * rate
	high = max(timed, float64(a.cfg.BurstJobs)*usual/mean)
	high = max(max(high, 2*target), low)
	if b := float64(a.cfg.Budget); b > 0 {
		low = max(min(low, rate*b/4), 1)
		high = max(min(high, rate*b/2), low)
	}
	return low, high, timed
}

// spread is by how much more has to wait than with exponential times between arrivals and of service.
func (a *Adaptive) spread() float64 {
	arrivals := max(a.demand.dispersion()-a.k.evenly, 1)
	return clampTo((arrivals+a.variation)/2, a.k.floorLeast, a.k.floorMost)
}

// batched is 1 where work keeps coming in batches and 0 where it comes one by one.
// Batches queue behind each other below capacity: for long, in service times.
func (a *Adaptive) batched() float64 {
	return clampTo((a.demand.dispersion()-a.k.batched)/(a.k.batches-a.k.batched), 0, 1)
}

// idleShape returns how many must wait so that workers idle for less than a given
// part of the time while load times what they can do is asked of them, in units of
// that number for one worker and a load of 2. It is from the queue of M/M/c/K, see
// idlePlaces. A load that hardly moved gives the same again: the logarithms take as
// long as the rest that a completion needs.
//
// What a place costs is the wait for it, which is shorter the more workers there are:
// so these may idle for less. With one worker no number of places keeps waits short
// and the worker busy; there it is kept busy. Classes and senders have parts of the
// bound, which come to nothing where there are few places: they get those of one
// worker.
func (a *Adaptive) idleShape() float64 {
	const (
		atTwo = 6.387 // places, for one worker
		moved = 0.002
	)
	load := clampTo(a.demand.ratio(a.k.prior), 1.02, 100)
	workers := min(a.workers, mostCounted)
	if a.choosy {
		workers = 1
	}
	if math.Abs(load-a.shapeOf) > moved*load || workers != a.shapeFor {
		a.shapeOf, a.shapeFor = load, workers
		idle := a.k.idleOne
		if workers > 1 {
			idle = a.k.idle / workers
		}
		a.shape = max(idlePlaces(workers, load, idle), 1) / atTwo
	}
	return a.shape
}

// mostCounted is how many workers are told apart there. More need fewer places, and
// the target gives them more.
const mostCounted = 8

// idlePlaces returns with how many waiting places the workers of an M/M/c/K queue
// idle for the given part of the time, at a load of more than 1. With a = load·c
// offered, state n < c has the weight aⁿ/n!; below is the sum of these in units of
// that of state c, by the recursion of Erlang's formula. From there on the weights
// are a geometric series.
func idlePlaces(workers, load, idle float64) float64 {
	below := 0.0
	for n := 1.0; n <= workers; n++ {
		below = (1 + below) * n / (load * workers)
	}
	above := (1-(load-1)*below)/idle - below
	return math.Log1p((load-1)*max(above, 0))/math.Log(load) - 1
}

// later predicts the queue that work will meet which arrives in r.Transit: what
// waits and what is under way to here, less what is worked off until then.
func (a *Adaptive) later(r *Request, l *Load) (queue, ahead float64, idle bool) {
	gone := a.drain * float64(max(r.Transit, 0))
	under := float64(l.Inbound)
	if r.Passes { // only what is under way may take the free workers
		queue = max(under-gone, 0)
		return queue, queue, queue == 0
	}
	queue, ahead = a.inLine(r, l)
	queue, ahead = max(queue+under-gone, 0), max(ahead+under-gone, 0)
	return queue, ahead, queue == 0
}

// spareLater returns how many more may wait where work will come later: what it will
// meet is known less exactly. Behind one worker a place more takes too long.
func (a *Adaptive) spareLater(r *Request) float64 {
	if r.Later && a.workers > 1 {
		return a.k.later
	}
	return 0
}
