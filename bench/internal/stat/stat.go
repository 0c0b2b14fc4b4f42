// Package stat has the little statistics that the table needs: medians and
// bootstrap intervals.
package stat

import (
	"math"
	"math/rand/v2"
	"slices"
)

// Estimate is a value with the bounds of its 95 % interval. The zero Estimate
// means that nothing was measured.
type Estimate struct {
	Mid, Low, High float64
}

// Median returns the middle of xs, or the mean of the two middle values; NaN
// for no values. xs is not changed.
func Median(xs []float64) float64 {
	return medianOf(slices.Sorted(slices.Values(xs)))
}

// Fewest is the least number of values of which there is an interval of 95 %. That of fewer is their range,
// which holds the true median 15 times in 16 with five, three times in four with three, and has no width with one.
const Fewest = 6

// tail is the chance that an interval may miss on either side.
const tail = 0.025

// MedianInterval returns the median of xs with an interval of at least 95 %, given [Fewest] independent values or more.
// It is that of the percentile bootstrap, widened to that of the sign test where it is narrower:
// alone it holds the median of up to 40 values only 87 to 95 times in 100.
//
// The same seed gives the same interval.
func MedianInterval(xs []float64, resamples int, seed uint64) Estimate {
	if len(xs) == 0 || resamples < 1 {
		return Estimate{Mid: math.NaN(), Low: math.NaN(), High: math.NaN()}
	}
	e := bootstrap(xs, resamples, seed)
	sorted, out := slices.Sorted(slices.Values(xs)), outside(len(xs))
	e.Low, e.High = min(e.Low, sorted[out]), max(e.High, sorted[len(xs)-1-out])
	return e
}

// outside is how many of n values may be left out at either end. Each lies below the true median
// with a chance of one half, whatever their distribution, so it is a matter of tossing n coins.
func outside(n int) (k int) {
	logChance := -float64(n) * math.Ln2 // of exactly k heads
	for sum := math.Exp(logChance); k < n/2; k++ {
		logChance += math.Log(float64(n-k) / float64(k+1))
		if sum += math.Exp(logChance); sum > tail {
			break
		}
	}
	return k
}

// bootstrap takes the median of many samples drawn with replacement from xs, and cuts off the tails of these.
func bootstrap(xs []float64, resamples int, seed uint64) Estimate {
	rng := rand.New(rand.NewPCG(seed, 0x5eda))
	medians := make([]float64, resamples)
	draw := make([]float64, len(xs))
	for i := range medians {
		for k := range draw {
			draw[k] = xs[rng.IntN(len(xs))]
		}
		slices.Sort(draw)
		medians[i] = medianOf(draw)
	}
	slices.Sort(medians)
	return Estimate{Mid: Median(xs), Low: quantile(medians, tail), High: quantile(medians, 1-tail)}
}

// medianOf is Median of sorted values.
func medianOf(sorted []float64) float64 {
	n := len(sorted)
	switch {
	case n == 0:
		return math.NaN()
	case n%2 == 1:
		return sorted[n/2]
	default:
		return (sorted[n/2-1] + sorted[n/2]) / 2
	}
}

// quantile interpolates between the two nearest of the sorted values.
func quantile(sorted []float64, q float64) float64 {
	at := q * float64(len(sorted)-1)
	i := int(at)
	if i+1 >= len(sorted) {
		return sorted[len(sorted)-1]
	}
	return sorted[i] + (at-float64(i))*(sorted[i+1]-sorted[i])
}
