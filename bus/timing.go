package bus

import (
	"fmt"
	"time"

	"github.com/sedabus/seda/internal/stat"
)

// Timing is a histogram of durations; see the package documentation for its
// resolution. The zero value is empty.
type Timing struct { //nolint:recvcheck // see String
	h stat.Histogram
}

// Count is the number of durations.
func (t *Timing) Count() uint64 { return t.h.Count() }

// Quantile returns the q-quantile of the durations, or 0 if there are none. The buckets add an
// error of at most 3.2 %.
func (t *Timing) Quantile(q float64) time.Duration { return t.h.Quantile(q) }

// Mean is the mean duration. Buckets add no error to it, nor to Max, but see [Timing.Since].
func (t *Timing) Mean() time.Duration { return t.h.Mean() }

// Max is the longest recorded duration. Where chunks are timed, an envelope's longest wait may
// exceed it by the duration of one chunk; see the package documentation.
func (t *Timing) Max() time.Duration { return t.h.Max() }

// Sum is the total of the durations. It saturates at the largest Duration, 292 years, which a
// queue that always holds a thousand envelopes reaches in 107 days. To avoid that, use Seconds,
// or call Since first.
func (t *Timing) Sum() time.Duration { return t.h.Sum() }

// Seconds is the total in seconds. Unlike Sum it does not saturate.
func (t *Timing) Seconds() float64 { return t.h.Seconds() }

// Since returns the durations that were added after old, an earlier snapshot of the same stage,
// or all of them if old is nil. The result's Max is only as precise as its bucket, and may be
// 6.25 % too high.
func (t *Timing) Since(old *Timing) Timing {
	d := *t
	if old != nil {
		d.h.Sub(&old.h)
	}
	return d
}

// Buckets calls yield with the upper bound and the count of each bucket that
// is not empty, in rising order, until it returns false.
func (t *Timing) Buckets(yield func(upper time.Duration, count uint64) bool) {
	if yield != nil {
		t.h.Buckets(yield)
	}
}

// String is a summary for people, such as "(n=3 mean=2ms p50=2ms p99=3ms max=3ms)". Its form may change.
func (t Timing) String() string { // by value, or fmt would not use it for a field of StageStats
	if t.Count() == 0 {
		return "(n=0)"
	}
	return fmt.Sprintf("(n=%d mean=%v p50=%v p99=%v max=%v)", t.Count(), t.Mean(), t.Quantile(0.5), t.Quantile(0.99), t.Max())
}
