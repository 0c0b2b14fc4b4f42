package shedder

import "math"

// Callers have time limits that they do not tell. Once the queue is that long, each starts just before it hangs up. Such
// work teaches nothing, so a law that is cold, or knows only better times, would keep that queue for good, and nothing would be done.

// desertion is what is known of callers who left in service, after a wait. Those who leave the queue itself have cost nothing.
type desertion struct {
	part float64 // of the services that ended, in a moving mean
	on   bool    // little may wait
}

const (
	desertionSpan = 32 // units over which the mean moves, or a round of the workers
	desertedFrom  = 0.5
	desertedUntil = 0.125
)

// deserted is a policy that wants to hear of such a caller.
type deserted interface{ deserted() }

func (a *Adaptive) deserted() {
	d := &a.desertion
	if d.part += (1 - d.part) / max(desertionSpan, a.workers); d.part > desertedFrom {
		d.on, a.guarded = true, true // which shuts the short ways
	}
}

// stayed is told of n whose callers did.
func (a *Adaptive) stayed(n int) {
	d := &a.desertion
	if d.part *= 1 - float64(n)/max(desertionSpan, a.workers); d.part < 1e-6 { // so that Done need not call again
		d.part = 0
	}
	d.on = d.on && d.part > desertedUntil
}

// whileDeserted is how many may wait then: for half a service, or as many as keep few workers busy most of the time.
func (a *Adaptive) whileDeserted() float64 { return math.Ceil(max(math.Sqrt(a.workers), a.workers/2)) }
