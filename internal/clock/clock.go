// Package clock gives monotonic time as plain int64 nanoseconds since an
// origin: cheap to store, to compare and to keep in an atomic. Shipped code
// reads the time and sets timers only through this package.
package clock

import (
	"math"
	"sync/atomic"
	"time"
)

// Clock counts nanoseconds since it was made. A reading is a plain int64, 1 or
// more, so that 0 can stand for "not set". Readings of two clocks cannot be
// compared. Inside a testing/synctest bubble, make the clock inside the bubble
// as well; it then follows the bubble's time.
//
// A Clock is safe for concurrent use and must not be copied.
type Clock struct {
	origin time.Time    // immutable; carries a monotonic reading
	_      [40]byte     // who reads the clock need not wait for the line of who has ticked
	coarse atomic.Int64 // written by Tick only, never goes down
	_      [56]byte
}

// New returns a Clock whose origin is now. Its coarse reading starts at 1.
func New() *Clock {
	c := &Clock{origin: time.Now()}
	c.coarse.Store(1)
	return c
}

// Now returns the nanoseconds since the origin plus one. It is at least 1 and
// never goes down, whatever happens to the wall clock. One call costs about as
// much as 20 calls of [Clock.Coarse].
func (c *Clock) Now() int64 {
	return max(int64(time.Since(c.origin)), 0) + 1
}

// Coarse returns the reading of the latest [Clock.Tick]: as old as the last
// Tick, for the price of an atomic load.
func (c *Clock) Coarse() int64 { return c.coarse.Load() }

// Tick reads the clock, stores the reading for [Clock.Coarse] and returns it.
// Ticks in parallel never turn the coarse reading back; a Tick that lost
// against a later one returns the later reading.
func (c *Clock) Tick() int64 { return c.advance(c.Now()) }

// advance is Tick for who has just read the clock.
func (c *Clock) advance(now int64) int64 {
	for {
		old := c.coarse.Load()
		if now <= old {
			return old
		}
		if c.coarse.CompareAndSwap(old, now) {
			return now
		}
	}
}

// touchAfter is how old a coarse reading may be before Touch renews it.
const touchAfter = 5_000

// Touch is [Clock.Tick] that leaves a coarse reading alone that is less than
// 5 µs old, because a store takes the cache line away from everyone else.
func (c *Clock) Touch() int64 {
	now := c.Now()
	if now-c.coarse.Load() < touchAfter {
		return now
	}
	return c.advance(now)
}

// Wall returns the time of day of a reading, or the zero Time for 0, which is
// no reading. It assumes that the wall clock was not set since the origin. The
// Time carries a monotonic reading where its range allows, so that
// [Clock.FromWall] gives the same number back.
func (c *Clock) Wall(mono int64) time.Time {
	if mono == 0 {
		return time.Time{}
	}
	if mono == math.MinInt64 {
		mono++ // one nanosecond in 292 years, against an overflow below
	}
	return c.origin.Add(time.Duration(mono - 1))
}

// Date is [Clock.Wall] by the wall clock as it is set now, for times that people read. It looks at the
// clock, and two calls may differ in the time of day, though not in the monotonic reading.
func (c *Clock) Date(mono int64) time.Time { return c.date(mono, time.Now()) }

func (c *Clock) date(mono int64, now time.Time) time.Time {
	t := c.Wall(mono)
	seen := drift(c.origin, now)
	if mono == 0 || seen == 0 {
		return t
	}
	switch set := driftNow(c.origin); { // the thread may just have been stopped within time.Now
	case set == 0:
		return t
	case set != seen:
		now = time.Now()
	}
	return now.Add(t.Sub(now))
}

// Calendar is [Clock.Date] for times that are stored: it has no monotonic reading, and is the same for
// the same reading until the wall clock is set. [Clock.FromWall] gives that reading back.
func (c *Clock) Calendar(mono int64) time.Time {
	if mono == 0 {
		return time.Time{}
	}
	return c.Wall(mono).Round(0).Add(driftNow(c.origin))
}

// FromWall returns the reading that the clock shows at t: negative for a time
// before the origin, never 0. If t has a monotonic reading, that decides. If
// not (it was parsed, or built from a date), the wall clock as it is set at
// this moment does, so that a wall clock set since the origin, or a machine
// that slept, does not shift it. Times further than 292 years away give the
// smallest or largest int64.
func (c *Clock) FromWall(t time.Time) int64 {
	origin := c.origin
	if t.Round(0) == t { //nolint:staticcheck // Equal would not tell whether there is a monotonic reading
		origin = origin.Add(driftNow(origin)) // in steps, so that equal dates give equal readings
	}
	mono := addSaturating(int64(t.Sub(origin)), 1)
	if mono == 0 {
		return -1
	}
	return mono
}

// addSaturating adds b, which is not negative, to a. The smallest int64 means
// "further back than that" and stays what it is.
func addSaturating(a, b int64) int64 {
	switch {
	case a == math.MinInt64:
		return a
	case a > math.MaxInt64-b:
		return math.MaxInt64
	}
	return a + b
}
