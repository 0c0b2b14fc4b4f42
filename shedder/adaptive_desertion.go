package shedder

import (
	"math"
	"time"
)

// Callers have time limits that they do not tell. Once the queue is that long, each starts just before it hangs up. Such
// work teaches nothing, so a law that is cold, or knows only better times, would keep that queue for good, and nothing would be done.

// desertion is what is known of callers who left in service, after a wait. Those who leave the queue itself have cost nothing.
type desertion struct {
	part     float64       // of the services that ended, in a moving mean
	patience float64       // ns from their arrival until they left, likewise
	at       time.Duration // when the latest did
	outlived bool          // their work was done all the same, so that the service time is known
	on       bool          // little may wait
}

const (
	desertionSpan  = 32 // units over which the mean moves, or a round of the workers
	desertedFrom   = 0.5
	desertedUntil  = 0.125
	morePatient    = 1.25 // times their patience: who stays for so long is another kind of caller
	desertionLasts = 2    // times their patience, if nobody leaves or is refused
	fewWorkers     = 8    // with fewer it lasts longer: such a pause comes by chance
)

// deserted is a policy that wants to hear of such a caller.
type deserted interface{ deserted(now, age time.Duration) }

func (a *Adaptive) deserted(now, age time.Duration) {
	a.forgetDesertion(now)
	d, weight := &a.desertion, 1/max(desertionSpan, a.workers)
	d.part += (1 - d.part) * weight
	d.patience += (float64(age) - d.patience) * weight / d.part
	if d.at = now; d.part > desertedFrom {
		d.on, a.guarded = true, true // which shuts the short ways
	}
}

// doneInVain is told of work that has outlived its caller. It counts also if that has left the queue.
func (a *Adaptive) doneInVain(done *Done) {
	if done.Wait > done.Service/waitPart {
		a.deserted(a.now, done.Patience)
		a.desertion.outlived = true
	}
}

// forgetDesertion does so after a pause, or a burst would be cut for an outage of long ago.
func (a *Adaptive) forgetDesertion(now time.Duration) {
	if d := &a.desertion; float64(min((now-d.at).Abs(), (now-a.shedAt).Abs())) > desertionLasts*max(1, fewWorkers/a.workers)*d.patience {
		*d = desertion{}
	}
}

// stayed is told of work whose callers did. Those with more patience teach the law, and are not to be refused for the others.
func (a *Adaptive) stayed(done *Done) {
	d := &a.desertion
	d.part *= 1 - float64(done.N)/max(desertionSpan, a.workers)
	if d.part < 1e-6 || float64(done.Wait+done.Longest) > morePatient*d.patience {
		d.part = 0 // so that Done need not call again
	}
	d.on = d.on && (d.part > desertedUntil || (d.outlived && d.part > 0)) // that cut is mild, and may last
}

// whileDeserted is how many may wait then: for half a service, or as many as keep few workers busy most of the time.
// Where the service time is known, it is for half of what that leaves of their patience, if that is more.
func (a *Adaptive) whileDeserted() float64 {
	n := max(math.Sqrt(a.workers), a.workers/2)
	if d := &a.desertion; d.outlived {
		n = max(n, (d.patience-a.mean)/2*a.drain)
	}
	return math.Ceil(n)
}
