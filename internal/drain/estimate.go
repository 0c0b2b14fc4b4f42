package drain

import (
	"math"
	"time"
)

// maxService bounds a service time that is believed: longer ones count as this
// long. A mean of it still multiplies without overflow.
const maxService = float64(1 << 50) // about 13 days, in ns

// Service estimates mean and deviation of the service time, in nanoseconds,
// from aggregates. It forgets by the number of completions, not by time: after
// a silence it knows what it knew.
type Service struct {
	Seen int     // completions so far, saturating
	Slow float64 // long-term mean in ns

	n, sum, squares float64 // decayed
	late            float64 // mean of the last few, in ns
	slowN           float64
	former          float64 // Slow before calls got far quicker; 0 is none
	steady          float64 // completions that took about Slow, since calls last took far longer

	longN, longSum, longSquares float64 // for the shape of the distribution
	far                         float64 // share of the calls of late that took far longer than Slow
	outage                      bool    // that was more than chance explains, and the mean has not come down since
}

// shapeTerm is by how much longer the shape is remembered than the mean: a
// variance needs more.
const shapeTerm = 8

// longTerm is by how much slower than the mean the long-term mean follows.
const longTerm = 1000

const (
	// degraded is how much longer than in the long term services are that count
	// for less in it, grudging times less: what got slow is not soon the usual.
	degraded = 1.5
	grudging = 8
	// lateTerm is by how much shorter the last few are remembered than the mean:
	// what is left of them is the fourth power of what is left of it.
	lateTerm = 4
)

// Add tells of count completions with the given sums; window is how many
// completions are remembered. A batch counts as if it came one by one.
func (s *Service) Add(count int, sum, squares, window float64) {
	n := float64(count)
	sum = clampTo(sum, 0, n*maxService)
	if mean := sum / n; !(squares >= mean*sum) { // NaN, or fewer than possible
		squares = mean * sum
	}
	squares = min(squares, sum*maxService)
	keep := keepAfter(n, window)
	scale := 1.0
	if count > 1 { // it has forgotten some of itself
		scale = (1 - keep) * window / n
	}
	s.n = s.n*keep + n*scale
	s.sum = s.sum*keep + sum*scale
	s.squares = s.squares*keep + squares*scale
	if sum > atOnce*n*s.Slow && s.slowN > 0 {
		s.far += (1 - s.far) * (1 - keepAfter(1, window)) // of a batch it may be one call only
	} else {
		s.far = Faded(s.far * keep)
	}
	half := keep * keep
	s.late += (sum/n - s.late) * (1 - half*half)
	keep = keepAfter(n, window*shapeTerm)
	s.longN = s.longN*keep + n
	s.longSum = s.longSum*keep + sum
	s.longSquares = s.longSquares*keep + squares
	s.Seen = int(min(float64(s.Seen)+n, 1<<30))
	s.slowN = min(s.slowN+n, window*longTerm)
	weight := min(n/s.slowN, 1)
	if s.slowN > 4*window && s.Mean() > degraded*s.Slow {
		weight /= grudging
	}
	s.Slow += (sum/n - s.Slow) * weight
	s.recall(n, window)
	s.getOver(window)
}

// outageShare is the share of far longer calls that is no part of a distribution. At most one call in eight takes eight means (Markov).
// Where they end together, as the last of a lump do, there is one for each worker, which is less than a quarter of a window.
const outageShare = 1.0 / 3

// getOver begins the shape of the distribution anew after an outage, as that of exponential times. The squares of
// its calls would else be felt for sixteen times as long as they are in the mean.
func (s *Service) getOver(window float64) {
	switch {
	case s.far > outageShare:
		s.outage = true
	case s.outage && s.Mean() < degraded*s.Slow:
		s.outage = false
		s.longN, s.longSum, s.longSquares = window, window*s.late, 2*window*s.late*s.late
	}
}

// recall goes back to what was usual before a time of far quicker calls, such as those of a fallback, when
// that is over. Else sound ones would look degraded, and for long, since these count for less.
func (s *Service) recall(n, window float64) {
	if mean := s.Mean(); mean > atOnce*s.Slow {
		s.steady = 0
	} else if mean*degraded > s.Slow && mean < degraded*s.Slow {
		s.steady += n
	}
	switch {
	case s.former == 0:
		if s.steady > established*window && s.Mean()*atOnce < s.Slow {
			s.former = s.Slow
		}
	case s.Mean()*degraded > s.former:
		if s.former > dented*s.Slow {
			s.Slow, s.steady = s.former, 0 // it may be back for a moment only
		}
		s.former = 0
	}
}

const (
	// established is for how many windows calls must have borne a long-term mean out. Else it may be that of a slow start,
	// or what an outage has left, and each outage would go on from that of the last.
	established = 32
	// dented is by how much it must have fallen. Less comes of each lull between rare slow calls, and belongs in the mean.
	dented = 1.1
)

// AddFailed is Add for work that failed. Calls that fail at once stay out of the
// long-term mean: after them sound ones would look degraded for hours.
func (s *Service) AddFailed(count int, sum, squares, window float64) {
	slow, n := s.Slow, s.slowN
	s.Add(count, sum, squares, window)
	switch {
	case n == 0:
		s.Slow, s.slowN = s.Mean(), 0
	case sum < slow*float64(count)/atOnce:
		s.Slow, s.slowN = slow, n
	}
}

// atOnce is how much quicker than usual such calls are.
const atOnce = 8

// Mean returns the mean service time in ns, at least 1.
func (s *Service) Mean() float64 {
	if s.n == 0 {
		return 0
	}
	return max(s.sum/s.n, 1)
}

// Recent returns the mean service time in ns, or that of the last few units if it
// is longer by half, and by more than so many standard deviations: what got slow
// is known after a few units that way. Window is that of Add.
func (s *Service) Recent(deviations, window float64) float64 {
	mean := s.Mean()
	// What is forgotten exponentially is worth twice the units that are remembered.
	if s.late <= degraded*mean || s.late <= mean*(1+s.Noise(deviations, 2*window/lateTerm)) {
		return mean
	}
	return s.late
}

// Variation returns the squared coefficient of variation: the variance over the
// square of the mean. It is 1 until something is known.
func (s *Service) Variation() float64 {
	if s.longSum <= 0 {
		return 1
	}
	m := max(s.longSum/s.longN, 1) // as in Mean, or among calls that take no time a deviation would grow without end
	return max(s.longSquares/s.longN/(m*m)-1, 0)
}

// Long returns how many completions are remembered over a time that is longer
// by shapeTerm, and the sum of their service times in ns.
func (s *Service) Long() (n, sum float64) { return s.longN, s.longSum }

// Departures estimates the rate at which a stage that always has work gets it
// done. It adds up the times between completions at both ends of which work
// waited, so it sees what the service time does not: batches, and processors
// that are not there.
type Departures struct {
	n, spent float64 // decayed: completions, and ns that they took
	last     time.Duration
	open     bool // work waited at last
}

// Add tells of count completions at now, after which waiting units wait. An
// interval counts for no more than most ns.
func (d *Departures) Add(now time.Duration, count, waiting int, window, most float64) {
	busy := waiting > 0
	n := float64(count)
	keep := keepAfter(n, window)
	d.n = Faded(d.n * keep) // also while it has not always work, or what was slow once would stay so
	d.spent = Faded(d.spent * keep)
	if d.open && busy && now >= d.last {
		d.n += n
		d.spent += min(float64(now-d.last), most)
	}
	d.open, d.last = busy, now
}

// Idle tells that the stage ran out of work between completions.
func (d *Departures) Idle() { d.open = false }

// Reset forgets all, for when the concurrency changed.
func (d *Departures) Reset() { *d = Departures{} }

// Rate returns completions a nanosecond, and whether at least window/2 of them
// were seen of late.
func (d *Departures) Rate(window float64) (float64, bool) {
	if d.n < window/2 || d.spent <= 0 {
		return 0, false
	}
	return d.n / d.spent, true
}

// keepAfter returns what is left of a decayed sum after n more events, of which
// window are remembered.
func keepAfter(n, window float64) float64 {
	switch {
	case n >= window:
		return 0
	case n == 1:
		return 1 - 1/window
	}
	return math.Pow(1-1/window, n)
}

// Faded returns v, which decays towards 0, or 0 if next to nothing is left. By itself it would come to rest
// on a subnormal number, with which a multiplication takes many processors more than a hundred cycles.
func Faded(v float64) float64 {
	if v < 1e-100 {
		return 0
	}
	return v
}

// clampTo returns v within lo and hi; NaN gives lo.
func clampTo(v, lo, hi float64) float64 {
	if !(v > lo) {
		return lo
	}
	return min(v, hi)
}
