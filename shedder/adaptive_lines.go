package shedder

import (
	"math"
	"time"

	"github.com/sedabus/seda/internal/layout"
)

// One key can be in overload while the stage is not. Its line then stands far below the bound, which
// all workers together would work off in time, and it alone takes as many times longer. So a line has
// as much work as a burst for the stage, however that is spread over time: what it has got done
// since it became long is taken off what may wait in it, down to a burst for one worker.

// lines are the keys behind which much waits. Those that find no place here have the bound alone.
type lines struct {
	n  int
	of [32]longKey
}

type longKey struct {
	hash         uint64
	since, until time.Duration // when its line became long, and when that is worked off if none joins it
}

// find returns the line of a key, or nil. It forgets those that are worked off.
func (ls *lines) find(hash uint64, now time.Duration) *longKey {
	for i := 0; i < ls.n; {
		switch k := &ls.of[i]; {
		case now < k.since || now > k.until:
			ls.n--
			*k = ls.of[ls.n]
		case k.hash == hash:
			return k
		default:
			i++
		}
	}
	return nil
}

// standingLimit notes the line of r's key, and returns how long it may be for the time that it has
// stood: +Inf while it is short.
func (a *Adaptive) standingLimit(r *Request) float64 {
	ls, long := &a.lines, r.Behind >= a.cfg.BurstJobs
	if !long && ls.n == 0 {
		return math.Inf(1)
	}
	hash := layout.Hash(r.Key)
	k := ls.find(hash, a.now)
	if k == nil {
		if !long || ls.n == len(ls.of) {
			return math.Inf(1)
		}
		k = &ls.of[ls.n]
		*k = longKey{hash: hash, since: a.now}
		ls.n++
	}
	k.until = a.dryAt(r.Behind)
	burst := a.high
	if r.Capacity > 0 {
		burst = min(burst, float64(r.Capacity))
	}
	return max(burst-float64(a.now-k.since)/a.mean, a.burstOfOne())
}

// burstOfOne is how many may wait in a burst for a single worker.
func (a *Adaptive) burstOfOne() float64 {
	_, burst, _ := a.bounds(a.mean, 1/a.mean)
	return burst
}
