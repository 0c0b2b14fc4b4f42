package clock

import (
	"math"
	"time"
)

// began is the origin of steady time, which has to be known where no Clock is at hand.
var began = time.Now() //nolint:gochecknoglobals // immutable

// driftStep is how exactly a setting of the wall clock is followed: the two clocks are
// read one after the other, and a time is to come back as it was given while nobody sets it.
const driftStep = 100 * time.Microsecond

// Steady returns t as the Unix nanoseconds that the wall clock would show then if nobody
// had set it since the process began, and the machine had not slept; at least 1. If t has
// a monotonic reading, that decides, and no clock is read. t must be in the years 1970 to 2262.
func Steady(t time.Time) int64 { return steady(began, t) }

// FromSteady returns what the wall clock will show at a result of [Steady].
func FromSteady(ns int64) time.Time { return fromSteady(began, ns) }

func steady(origin, t time.Time) int64 {
	var d time.Duration
	if t.Round(0) == t { //nolint:staticcheck // Equal would not tell whether there is a monotonic reading
		d = driftNow(origin)
	} else {
		d = drift(origin, t)
	}
	ns := t.UnixNano()
	if d < 0 && ns > math.MaxInt64+int64(d) {
		return math.MaxInt64
	}
	return max(ns-int64(d), 1)
}

func fromSteady(origin time.Time, ns int64) time.Time {
	if ns == 1 { // stands for all earlier times, too: no clock has shown it
		return time.Unix(0, 1)
	}
	return time.Unix(0, ns).Add(driftNow(origin))
}

// drift is by how much the wall clock was set between origin and t.
func drift(origin, t time.Time) time.Duration {
	d := time.Duration(t.UnixNano()-origin.UnixNano()) - t.Sub(origin)
	if d.Abs() < driftStep {
		return 0
	}
	return d.Round(driftStep)
}

// driftNow looks again until two readings agree: a thread that is stopped between the
// two clocks sees a drift as long as that.
func driftNow(origin time.Time) (d time.Duration) {
	for range 3 {
		next := drift(origin, time.Now())
		if next == d {
			break
		}
		d = next
	}
	return d
}
