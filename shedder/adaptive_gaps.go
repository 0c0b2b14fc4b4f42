package shedder

import (
	"math"
	"time"
)

// gaps are times in an overload in which nothing is asked for, for longer than the queue lasts:
// the publisher collects a batch, or waits for something itself. Workers then idle, although
// work is refused before and after. The floor does not allow for that, since it is of arrivals
// that are independent. So where short gaps recur, as much may wait as bridges one.
//
// Only gaps that leave workers idle count, and so a bridge has to be earned again and again. A
// publisher that waits for a processor of the workers is back as soon as one of them has nothing
// to do. Its gaps cost nothing and grow with the queue: they would keep any bridge in place.
type gaps struct {
	latest float64       // ns of the latest one; 0 is none
	length float64       // ns that are bridged
	places float64       // how many have to wait for that
	until  time.Duration // when the bridge is given up; without one, when the latest gap ended
}

const (
	// gapsWithin is how soon, in gapUnits, a gap follows another or the end of a bridge if it
	// recurs. A service time more of waiting then saves 0.4 % of the workers' time or more.
	gapsWithin = 256
	// bridgeLasts is for how many gapUnits after the latest gap a bridge is kept.
	bridgeLasts = 4 * gapsWithin
	// gapTargets is the longest gap that is bridged behind quick handlers, in MinTarget.
	gapTargets = 5
)

func (a *Adaptive) gapUnit() float64 { return max(a.mean, float64(a.cfg.MinTarget)) }

// noteGap looks at the time since the request before one that finds a worker idle, while work is being refused.
func (a *Adaptive) noteGap() {
	g, last, bound := &a.gaps, a.demand.last, a.bound()
	gap := float64(a.now - last)
	inHand := math.Ceil(bound) + a.workers/2 // when it began; calls under way were half done
	switch {
	case gap*a.drain-inHand < max(2, a.workers/4): // the workers hardly idled
		return
	case float64(last-a.shedAt) > bound*a.each: // the overload was over
		return
	case gap > a.longestGap(): // half a bridge would take from what regainPause gives
		return
	}
	recurs := g.latest > 0 && float64(a.now-g.until) <= gapsWithin*a.gapUnit()
	if g.until = a.now; recurs {
		g.length = max(g.length, min(gap, g.latest))
		g.until += toDuration(bridgeLasts * a.gapUnit())
	}
	g.latest = gap
}

// longestGap is how many ns are bridged at most. Work waits for no longer than the floor
// may make it, by the long-term service time where that is shorter.
func (a *Adaptive) longestGap() float64 {
	most := max(a.k.floorTime*min(a.mean, a.service.Slow), gapTargets*float64(a.cfg.MinTarget))
	if a.cfg.Budget > 0 {
		return min(most, float64(a.cfg.Budget)/4)
	}
	return most
}

// deriveBridge computes the places of the bridge. They are no part of the standing bound, so
// that the margin for deadlines is the full one in them.
func (a *Adaptive) deriveBridge() {
	g := &a.gaps
	if lasts := bridgeLasts * a.gapUnit(); float64(g.until-a.now) > lasts { // the service has got quicker
		g.until = a.now + toDuration(lasts)
	}
	if a.now >= g.until {
		g.length = 0
	}
	g.places = min(g.length, a.longestGap()) * a.drain
	a.firm, a.high = max(a.firm, g.places), max(a.high, g.places)
}

// longestHint is the longest wait for which refused work is told to stay away. A publisher that obeys makes
// a gap of that length: if it included the bridge, each would lengthen the other until none is bridged.
func (a *Adaptive) longestHint() time.Duration {
	if b := a.unbridged(); b < a.gaps.places {
		return toDuration((math.Ceil(b) + 1) * a.each)
	}
	return math.MaxInt64
}
