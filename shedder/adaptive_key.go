package shedder

import "math"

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

// longLine says whether r would join a line that is at its limit, and returns that.
func (a *Adaptive) longLine(r *Request) (limit float64, long bool) {
	line := float64(lineOf(r))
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
