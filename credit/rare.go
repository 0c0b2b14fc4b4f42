package credit

import "time"

// rare is what slow units among many quick ones add to the mean service time, as the
// misses of a cache do. The mean itself believes none of them, and would have forgotten
// each before the next, although they may be nearly all of the work.
type rare struct {
	each  float64       // ns a unit
	left  int           // units until they are taken to have stopped
	first time.Duration // when the first of them ended
}

const (
	// rareTerm is how many units are remembered.
	rareTerm = 4096
	// rareGap is after how many units without a slow one none is expected any more.
	rareGap = 2 * rareTerm
)

// add tells of n units that ended at now and took so long, of which the mean has not
// believed the excess.
func (r *rare) add(now time.Duration, n int, took, excess time.Duration) {
	r.each *= rareTerm / (rareTerm + float64(n))
	if excess <= 0 {
		if r.left -= min(n, r.left); r.left == 0 {
			r.each = 0
		}
		return
	}
	switch {
	case r.left == 0:
		r.first = now
	case now-took < r.first: // a machine that stood still once has held up all workers
	case r.left == rareGap && n == 1: // one after the other: all got slow, which the mean follows
	default:
		r.each += float64(excess) / (rareTerm + float64(n))
	}
	r.left = rareGap
}
