package credit

import (
	"errors"
	"math"
	"time"

	"github.com/sedabus/seda/internal/list"
)

// lease is an account's entry in the list of leases.
type lease struct {
	until time.Duration // by leases.now
	link  list.Link[Account]
}

// leases is the list of accounts with credits in the order in which their
// leases end, which is the order of their latest grants. An account without
// unspent credits stays in it until its turn comes.
//
// It runs on a time of its own that never goes back and takes no large steps,
// whatever the caller's clock does: after a jump, leases that run still end a
// lease's length later at the latest.
type leases struct {
	all   list.List[Account]
	now   time.Duration
	clock time.Duration // the caller's, at now
}

const (
	// crossing is how far a time goes back because calls of several goroutines
	// overtook each other; it counts as the latest. Further back the clock was set.
	crossing = 20 * time.Millisecond
	// farthest is when leases.now starts anew, against overflows.
	farthest = 1 << 61
)

// advance moves the time on.
func (l *leases) advance(clock, length time.Duration) {
	step := l.step(clock)
	if step < 0 && step >= -crossing {
		return
	}
	l.clock = clock
	l.now += min(max(step, 0), length+1) // longer, and everything is over in any case
	if l.now > farthest {
		for a := l.all.Front(); a != nil; a = a.link.Next() {
			a.until -= l.now
		}
		l.now = 0
	}
}

// step returns how far clock is beyond l.clock, farthest at most either way.
func (l *leases) step(clock time.Duration) time.Duration {
	step := clock - l.clock
	if (step < 0) != (clock < l.clock) { // it overflowed
		step = farthest
		if clock < l.clock {
			step = -farthest
		}
	}
	return min(max(step, -farthest), farthest)
}

// outside converts a time of l, not before l.now, to the caller's clock. It is
// never 0.
func (l *leases) outside(t time.Duration) time.Duration {
	at := l.clock + (t - l.now)
	switch {
	case at < l.clock:
		return math.MaxInt64
	case at == 0:
		return 1
	}
	return at
}

// over says whether a has no lease that lasts beyond clock.
func (l *leases) over(a *Account, clock time.Duration) bool {
	if !a.link.Listed() {
		return true
	}
	return a.until <= l.now+max(l.step(clock), 0)
}

// renew lets the lease of a last for length from clock on.
func (l *leases) renew(a *Account, clock, length time.Duration) {
	l.advance(clock, length)
	a.until = l.now + length
	if l.all.Back() == a {
		return
	}
	l.remove(a)
	l.all.Push(a, &a.link)
}

// holders iterates over the accounts that have unspent credits, which may be few of very many,
// and drops the others from the list. The loop body may return credits, but not grant any.
func (l *leases) holders(yield func(*Account) bool) {
	for a := l.all.Front(); a != nil; {
		next := a.link.Next()
		if a.unspent == 0 {
			l.remove(a)
		} else if !yield(a) {
			return
		}
		a = next
	}
}

func (l *leases) remove(a *Account) {
	if a.link.Listed() {
		l.all.Remove(&a.link)
	}
}

func (l *leases) check() error {
	if !l.all.Intact() {
		return errors.New("credit: the list of leases is broken")
	}
	for a := l.all.Front(); a != nil; a = a.link.Next() {
		if next := a.link.Next(); next != nil && a.until > next.until {
			return errors.New("credit: the order of the leases is broken")
		}
	}
	return nil
}
