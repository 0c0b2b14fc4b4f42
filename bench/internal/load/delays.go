package load

import (
	"math/bits"
	"sync/atomic"
	"time"
)

const (
	delayBits  = 7              // fine enough for a ratio that is to be within 5 % of 1
	delaySteps = 1 << delayBits // of equal width between two powers of two
)

// delays is a histogram of times. It is safe for concurrent use.
type delays struct {
	counts [64 * delaySteps]atomic.Uint64
}

func (d *delays) add(t time.Duration) {
	d.counts[delayIndex(uint64(max(0, t)))].Add(1)
}

func delayIndex(ns uint64) int {
	if ns < delaySteps {
		return int(ns)
	}
	shift := bits.Len64(ns) - delayBits - 1
	return shift*delaySteps + int(ns>>shift)
}

// delayAt is the middle of what has the index.
func delayAt(i int) time.Duration {
	if i < delaySteps {
		return time.Duration(i)
	}
	shift := i/delaySteps - 1
	low := uint64(i%delaySteps+delaySteps) << shift
	return time.Duration(low + 1<<shift/2)
}

// quantile returns the delay that the part q of all does not exceed, within 0.4 %;
// 0 if there are none.
func (d *delays) quantile(q float64) time.Duration {
	var all uint64
	for i := range d.counts {
		all += d.counts[i].Load()
	}
	var below uint64
	for i := range d.counts {
		if below += d.counts[i].Load(); all > 0 && float64(below) >= q*float64(all) {
			return delayAt(i)
		}
	}
	return 0
}
