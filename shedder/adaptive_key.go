package shedder

import (
	"math"
	"time"
)

// The bound is made for all workers. What waits for one key, or in the queue of one worker, is worked off by
// one: within that bound it could take every place of the stage, and keep work from those that idle.
// So such a line may be as long as there are places left, which leaves one part in n+1 beside n of
// them (the dynamic thresholds of Choudhury and Hahne, 1998), and as long as limits of time allow.

// lineOf is how many are served one at a time before r while other workers idle; 0 if none do. A key's line that
// is as long as the places left counts in any case, or it would take these whenever all are busy for a moment.
func lineOf(r *Request) int {
	switch {
	case r.Passes:
		return 0
	case r.Busy >= r.Concurrency:
		if r.Capacity <= 0 || float64(r.Behind) < placesLeft(r) {
			return 0
		}
	case r.Place > 0 && r.Classes <= 1 && r.Sender == "": // for those the last places are kept anyhow
		return max(r.Place-1, r.Behind)
	}
	return r.Behind
}

func placesLeft(r *Request) float64 {
	return float64(r.Capacity) - float64(r.Waiting) - float64(r.Aside)
}

// longPausedLine is longLine for one that is not being worked off, however many workers there are and
// whatever they do. It has a limit once more than half of the places are set aside. A burst for each of
// many keys that are down would take them all, and the plain threshold would leave too little to the other
// keys. This one falls with the square of what is left, and so leaves about one part in the root of 2n.
func longPausedLine(r *Request) (limit float64, long bool) {
	aside := float64(r.Aside)
	if r.Stuck {
		aside += float64(r.Behind)
	}
	if !r.Paused || r.Capacity <= 0 || 2*aside <= float64(r.Capacity) {
		return 0, false
	}
	limit = max(1, placesLeft(r)*max(0, 2-2*aside/float64(r.Capacity)))
	return limit, float64(r.Behind) >= limit
}

// cutsPausedLine refuses r if it would join such a line at its limit. That needs no measurement.
func (a *Adaptive) cutsPausedLine(r *Request, v *Verdict) bool {
	limit, long := longPausedLine(r)
	if !long || a.coming.here {
		return false
	}
	a.refuse(v, RuleKey, limit, float64(r.Behind))
	return true
}

// filled is how many waited when the queue itself refused work for a line while workers idled. A line may have a burst for one
// worker whatever is left, and with quick ones that is all places; a window of credits has fewer than Capacity. So once
// a line has taken them it goes by those that there were, until it runs dry.
type filled struct {
	places       float64
	since, until time.Duration
}

// placesFilled is how many places there are taken to be. They grow until the queue is found full again: it
// may have got more, and where keys come in batches some line is always there. Not for the queue of a worker, which may
// have a burst anyhow: in a later stage it is found full only when the first has begun to refuse all keys.
func (a *Adaptive) placesFilled(r *Request) float64 {
	const servicesAPlace = 8
	if r.Place > 0 {
		return a.filled.places
	}
	return a.filled.places + float64(max(0, a.now-a.filled.since))/a.mean/servicesAPlace
}

// foundFilled is told of r, which was admitted and got no place, or comes to a queue that is full.
func (a *Adaptive) foundFilled(r *Request) {
	if line := lineOf(r); a.warm && a.sticksOut(r, line) {
		a.filled = filled{float64(r.Waiting), a.now, a.dryAt(line)}
	}
}

// fillingLine is the length of the line of r if it may be such a one, also while all workers are busy for a moment; else 0.
func (a *Adaptive) fillingLine(r *Request) int {
	if line := max(r.Place-1, r.Behind); a.now < a.filled.until && a.sticksOut(r, line) {
		return line
	}
	return 0
}

// sticksOut says that a line is long, and has half as much again as one worker's part of what waits.
func (a *Adaptive) sticksOut(r *Request, line int) bool {
	return line >= a.leastLine(r) && float64(line)*a.workers > 1.5*float64(r.Waiting)
}

// leastLine is the length below which the line of r is never taken for one that fills the queue. That of a key is short, or a
// few such keys would have all places together. In the queue of a worker other keys would be refused with it.
func (a *Adaptive) leastLine(r *Request) int {
	const ofKey = 3
	if r.Place > 0 {
		return a.cfg.BurstJobs
	}
	return min(ofKey, a.cfg.BurstJobs)
}

// dryAt is when a line is worked off if none joins it.
func (a *Adaptive) dryAt(line int) time.Duration {
	return a.now + toDuration((float64(line)+1)*a.mean)
}

// longLine says whether r would join a line that is at its limit, and returns that.
func (a *Adaptive) longLine(r *Request) (limit float64, long bool) {
	filling := a.fillingLine(r)
	line := float64(max(lineOf(r), filling))
	if r.Later { // less what is gone by then, although all that is under way may join it
		line -= max(0, float64(r.Transit)/a.mean-float64(r.Inbound))
	}
	if line < 1 || r.Concurrency < 2 {
		return 0, false
	}
	limit = math.Inf(1)
	if r.Behind > 0 {
		limit = a.standingLimit(r)
	}
	if left := placesLeft(r); r.Capacity > 0 && line >= left {
		limit = min(limit, max(left, a.burstOfOne()))
	}
	if filling > 0 {
		a.filled.until = max(a.filled.until, a.dryAt(filling))
		limit = min(limit, max(a.placesFilled(r)-float64(r.Waiting), float64(a.leastLine(r))))
	}
	if a.cfg.Budget > 0 {
		limit = min(limit, float64(a.cfg.Budget)/2/a.mean)
	}
	if g := r.Guards; g != nil && g.MaxTarget > 0 {
		limit = min(limit, float64(g.MaxTarget)/a.mean)
	}
	limit = max(limit, 1)
	return limit, line >= limit
}

func (a *Adaptive) joinsLongLine(r *Request) bool {
	_, long := a.longLine(r)
	return long
}
