// Package unspent says how much room an adaptive window has on top for credits that stay in the
// hands of producers, for the bus and for a gate alike. A window is sized for work: what is held
// for a source that has nothing yet, or is left from a short read, would starve the workers for a lease.
package unspent

import (
	"math"
	"time"
)

// Looks are one target wait apart, within these bounds.
const (
	Soonest = 2 * time.Millisecond
	Latest  = 50 * time.Millisecond
)

// fade is the part of a room that is too large which goes with a look: what is in hand comes and goes.
const fade = 8

// Look is what is seen of a stage at one moment.
type Look struct {
	InHand  int  // credits that are granted and not spent
	Wanted  bool // somebody gets none
	Work    int  // spent credits whose work is still there
	Workers int
	Rate    float64       // units a second that the stage gets done; 0 is not known
	Target  time.Duration // the wait that its window allows for, likewise
}

// Interval is the time until the next look.
func (l Look) Interval() time.Duration {
	if l.Target <= 0 && l.Rate <= 0 {
		return Latest
	}
	least := Soonest
	if l.Rate > 0 { // a step is one at least
		least = max(least, time.Duration(min(float64(time.Second)/l.Rate, float64(Latest))))
	}
	return min(max(l.Target, least), Latest)
}

// Room returns what follows the room that there was. It grows only while workers starve, and by
// what they could have done meanwhile: all that is in hand may be spent at once.
func (l Look) Room(was int) int {
	switch over := was - l.InHand; {
	case over > 0:
		return l.InHand + min(over-1-over/fade, l.step())
	case l.Wanted && l.Work < l.Workers:
		return was + min(-over, l.step())
	}
	return was
}

func (l Look) step() int {
	if l.Rate <= 0 {
		return l.Workers
	}
	return int(min(math.Ceil(l.Rate*l.Interval().Seconds()), math.MaxInt32))
}
