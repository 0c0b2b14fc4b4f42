package credit

import (
	"time"

	"github.com/sedabus/seda/internal/drain"
)

// rare is what slow units among many quick ones add to the mean service time, as the
// misses of a cache do. The mean itself believes none of them, and would have forgotten
// each before the next, although they may be nearly all of the work.
type rare struct {
	each  float64       // ns a unit
	left  int           // units until they are taken to have stopped
	most  float64       // the largest excess of late, in ns
	first time.Duration // when the first of about that length ended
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
	keep := rareTerm / (rareTerm + float64(n))
	r.each, r.most = r.each*keep, r.most*keep
	if excess <= 0 {
		if r.left -= min(n, r.left); r.left == 0 {
			r.each, r.most = 0, 0
		}
		return
	}
	switch {
	case float64(excess) > drain.Outlier*r.most: // none like it has come before
		r.first = now
	case now-took < r.first: // a machine that stood still once has held up all workers
	case r.left == rareGap && n == 1: // one after the other: all got slow, which the mean follows
	default:
		r.each += float64(excess) / (rareTerm + float64(n))
	}
	r.left, r.most = rareGap, max(r.most, float64(excess))
}
