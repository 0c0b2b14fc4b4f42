package shedder

import "math"

// mostWaiting is how many p lets wait at most, with those that are gathered; 0 is no bound.
// It goes by the type: a policy that embeds one of these may have a Bound of its own.
func mostWaiting(p Policy) int {
	switch p := p.(type) {
	case *Adaptive:
		return p.mostWaiting()
	case *Chain:
		return p.least(mostWaiting)
	}
	return p.Bound()
}

// BoundWith is [Shedder.Bound] for a stage in which some waiting units do not count as a queue.
// gathered is their number; see [Request.Gathered]. [Adaptive], alone or in a [Chain], adds
// room for them as far as its Budget and Guards.MaxTarget allow. Other policies add none.
//
// hot: 0 allocs, no locks, no clock
func (s *Shedder) BoundWith(gathered int) int {
	bound := s.Bound()
	if bound == 0 || gathered <= 0 {
		return bound
	}
	return bound + max(0, min(gathered, int(s.mostWaiting.Load())-bound))
}

// withinLimits is how many may wait as far as the limits of time go.
func (a *Adaptive) withinLimits() float64 {
	if a.cfg.Budget > 0 {
		return min(a.cap, a.drain*float64(a.cfg.Budget)/4) // as in bounds
	}
	return a.cap
}

// gathered is r.Gathered, as far as these leave room above the bound.
func (a *Adaptive) gathered(r *Request) float64 {
	return max(min(float64(r.Gathered), a.withinLimits()-a.bound()), 0)
}

func (a *Adaptive) mostWaiting() int {
	if !a.warm {
		return 0
	}
	return int(clampTo(math.Ceil(a.withinLimits()), 1, 1<<30))
}
