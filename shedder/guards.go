package shedder

import (
	"slices"
	"time"
)

// Guards are guard rails: limits on a policy's decisions. The zero value sets none, and all can
// be changed live with [Shedder.Tune]. If a guard admits work that the policy refused,
// [Verdict].Rule names it and [State].Rails counts it. Guards are checked in the order Exempt,
// FloorInFlight, FloorRate, MaxShare. Pushing work out is also shedding, so if one of the last
// three admits, nothing is pushed out.
//
// Those three act only at the door. Work that is [Shedder.Doomed] when its turn comes is
// dropped regardless, even if one of them admitted it, because it would take a worker and still
// be late. They do not count it as shed.
type Guards struct {
	// FloorInFlight admits work, whatever the policy says, while fewer than this many units are
	// in service, waiting, or on their way ([Load].Inbound). As with [Fixed], those on their way
	// count however far they have to go, so after a slow stage the floor must allow for them.
	// For a key that is [Request].Paused, the units that are set aside count too. 0 or more; 0 is
	// none.
	FloorInFlight int
	// FloorRate admits work, whatever the policy says, while fewer than this many units per
	// second are admitted. The rate is measured over a tenth of a second, or over the time of
	// five admissions at this rate if that is longer. So even a low floor admits five at once
	// after a quiet time. 0 or more and finite; 0 is none.
	FloorRate float64
	// MaxTarget caps the queueing time from which the bound is computed. The policy applies it.
	// 0 or more; 0 is none.
	MaxTarget time.Duration
	// MaxShare is the largest fraction of requests that is refused or pushed out: of any n
	// consecutive requests, at most MaxShare·(n + 100) + 1. 0 to 1; 0 is no limit.
	MaxShare float64
	// Baseline is a service time to be used in place of the measured one. The
	// policy applies it. 0 or more; 0 is none.
	Baseline time.Duration
	// Exempt lists classes, from 0 (the highest) to 7, that are never shed, pushed out or
	// dropped as doomed. A deadline that has passed still applies to them. Under overload all other
	// classes, even higher ones, get only what these leave, which may be nothing.
	Exempt []int
}

// measured says that g changes what a policy measures. g may be nil.
func (g *Guards) measured() bool { return g != nil && (g.Baseline > 0 || g.MaxTarget > 0) }

// exemptsBelow says that a class lower than that one is exempt. Only refusals of the others keep
// the queue short then. g may be nil.
func (g *Guards) exemptsBelow(class int) bool {
	return g != nil && slices.ContainsFunc(g.Exempt, func(c int) bool { return c > class })
}

// shareSpan is over how many requests MaxShare evens out.
const shareSpan = 100

// earnedSpare is how many may be on their way unseen: Inbound is 0 until the time of that way is known.
const earnedSpare = 1000

// minBurst is the least that a bucket of FloorRate holds. Arrivals are uneven: of random ones at
// half the floor's rate, a bucket of one would be empty for a third.
const minBurst = 5

// rails is what the guards that decide remember.
type rails struct {
	on     bool // one of them is set
	exempt uint8
	floor  int

	// A bucket that each admission takes from and time fills: while something
	// is in it, fewer than rate a second were admitted.
	rate, tokens, burst float64
	filled, latest      time.Duration
	// door is a second such bucket, for Provisional requests; all but hops take from it. Work that is
	// asked about twice takes one from each, so the floor is used up although nothing has arrived yet.
	door float64

	// Each request earns share, each shed costs 1.
	share, credit, cap float64
	// earned is how many Provisional admissions have earned their share, and have not arrived yet.
	earned int
}

// set takes g over and forgets what is no longer asked for.
func (ra *rails) set(g *Guards) {
	ra.exempt = 0
	for _, class := range g.Exempt {
		ra.exempt |= 1 << class
	}
	ra.floor = g.FloorInFlight
	if g.FloorRate != ra.rate {
		ra.rate, ra.burst = g.FloorRate, max(minBurst, g.FloorRate/10)
		ra.tokens, ra.door = ra.burst, ra.burst
	}
	if g.MaxShare != ra.share {
		ra.share, ra.cap, ra.credit, ra.earned = g.MaxShare, max(1, shareSpan*g.MaxShare), 0, 0
	}
	ra.on = ra.exempt != 0 || ra.floor > 0 || ra.rate > 0 || ra.share > 0
}

// exempts says whether the class is never shed.
func (ra *rails) exempts(class int) bool {
	return class >= 0 && class < maxClasses && ra.exempt&(1<<class) != 0
}

// admit returns the rail that admits r, which the policy refused.
func (ra *rails) admit(r *Request) Rule {
	if ra.exempts(r.Class) {
		return RuleExempt
	}
	return ra.spare(r)
}

// spare returns the rail by which nothing is shed now, be it r or another.
func (ra *rails) spare(r *Request) Rule {
	switch {
	case r.inFlight() < ra.floor:
		return RuleFloor
	case ra.rate > 0 && ra.belowFloor(r):
		return RuleFloor
	case ra.share > 0 && ra.credit+ra.shareOf(r) < 1:
		return RuleShare
	}
	return RuleNone
}

// inFlight is what counts against FloorInFlight. What is set aside counts only for a key that
// pauses: its line could take every place, but the other keys do not wait for it.
func (r *Request) inFlight() int {
	n := r.Waiting + r.Busy + r.Inbound
	if r.Paused {
		n += r.Aside
	}
	return n
}

// belowFloor says that FloorRate has a token for r.
func (ra *rails) belowFloor(r *Request) bool {
	ra.fill(r.Now)
	if r.Provisional {
		return ra.door >= 1
	}
	return ra.tokens >= 1
}

// count is told of each decision; shed says that it leaves one unit out, r or one
// that is pushed out for it.
func (ra *rails) count(r *Request, shed bool) {
	r.took = taken{}
	if ra.rate > 0 && !shed {
		ra.fill(r.Now)
		if !r.Provisional {
			r.took.tokens = takeOne(&ra.tokens)
		}
		if !r.Hop {
			r.took.door = takeOne(&ra.door)
		}
	}
	if ra.share > 0 {
		ra.countShare(r, shed)
	}
}

// shareOf is what r earns for MaxShare: nothing if it is taken for one that has done so at the door.
func (ra *rails) shareOf(r *Request) float64 {
	if r.Hop && ra.earned > 0 {
		return 0
	}
	return ra.share
}

// countShare lets work that is asked about twice earn once, and at the door if it can. Else hops would
// spend the share before the door could, and accepted work would be lost in place of refusals.
func (ra *rails) countShare(r *Request, shed bool) {
	share := ra.shareOf(r)
	switch {
	case share == 0:
		ra.earned--
	case r.Provisional && !shed:
		if ra.credit+share > ra.cap { // it would be lost now
			return
		}
		ra.earned = min(ra.earned+1, 2*max(0, r.Inbound)+earnedSpare) // some end on their way
	}
	ra.credit = min(ra.cap, ra.credit+share)
	if shed {
		ra.credit--
	}
}

// taken is what an admission has taken from the buckets of FloorRate.
type taken struct{ tokens, door float32 }

// takeOne takes a token from the bucket, or as much of one as is left.
func takeOne(bucket *float64) float32 {
	n := min(1, *bucket)
	*bucket -= n
	return float32(n)
}

// undo gives back what r has taken from FloorRate. For MaxShare it remains a request.
func (ra *rails) undo(r *Request) {
	ra.tokens = min(ra.burst, ra.tokens+float64(r.took.tokens))
	ra.door = min(ra.burst, ra.door+float64(r.took.door))
	r.took = taken{}
}

// overtaken is how far a time may be behind the latest because its caller was held up
// after it had read the clock. Further back the clock was set.
const overtaken = 10 * time.Second

// farBefore says that a is earlier than b by more than overtaken.
func farBefore(a, b time.Duration) bool { return a < b && uint64(b-a) > uint64(overtaken) }

// fill adds what the time brought. A clock that jumps back brings nothing, nor does its leap to where it has
// been: it was not set then, but the process has stood still between a caller's look at it and the call.
func (ra *rails) fill(now time.Duration) {
	if farBefore(ra.filled, now) && !farBefore(now, ra.latest) {
		ra.filled = ra.latest
	}
	ra.latest = max(ra.latest, now)
	if now < ra.filled && !farBefore(now, ra.filled) {
		return // or the way from there to the latest would count again
	}
	if now > ra.filled {
		more := ra.rate * (float64(now) - float64(ra.filled)) / float64(time.Second)
		ra.tokens, ra.door = min(ra.burst, ra.tokens+more), min(ra.burst, ra.door+more)
	}
	ra.filled = now
}
