package shedder

import "math"

// scarce says that work was refused of late, or that senders of this class have lost some for deadlines.
func (a *Adaptive) scarce() bool { return a.shed || a.fair.on }

// share applies the fairness, completes v if it refuses, and returns how many
// may wait for the sender; served says that all of its class fits.
func (a *Adaptive) share(r *Request, v *Verdict, bound, queue float64, served bool) (room float64, ok bool) {
	if served { // no sender is held back then
		a.fair.on = false
		return bound, true
	}
	ok, modest := a.fair.admit(a, r.Sender, queue)
	room = a.fair.followBound(a, bound*modestRoom)
	switch {
	case !ok:
		a.refuse(v, RuleFair, a.fair.level*1e9, a.fair.asked*1e9)
	case modest: // what is over falls on those who ask for more than the others
		return min(room+a.coming.doubt, a.cap), true // these may come by a longer way, and overshoot
	case a.fair.tight && queue < bound && len(a.fair.index) > 1:
		if queue >= a.low {
			a.spend(1) // as a refusal for the deadline would
		}
		a.lateAt = a.now
		a.fair.undoLatest()
		a.decline(v, RuleFair, a.fair.share*1e9, a.fair.asked*1e9)
		return bound, false
	}
	return bound, ok
}

// partFor is the part of what is done that the senders of f have among them: what the higher classes
// and the minimum shares of the lower ones leave, or its own.
func (a *Adaptive) partFor(f *fair) float64 {
	part := a.part()
	whole := max(a.could.count(a.epoch, part), a.whole)
	left, own, below := 1.0, 0.0, false
	for i := range a.classes {
		c := &a.classes[i]
		switch asked := c.asked.count(a.epoch, part) / whole; {
		case f == &a.fairs[i]:
			own, below = c.share, true
		case below:
			left -= min(asked, c.share)
		default:
			left -= asked
		}
	}
	return max(left, own, leastLeft)
}

// modestRoom is by how much the bound is higher for senders that ask for less
// than their share.
const modestRoom = 1.5

// Deadlines may keep the queue below the bound, and like a full queue they refuse whoever comes. So
// that starts the fairness, too, and who is above its share stops short of what its deadline allows.
// Nobody is thinned for it: below the capacity, too, the end of a lump may be late.

// lostToOthers is told of r, which would be late behind so many.
func (a *Adaptive) lostToOthers(r *Request, ahead float64) {
	if r.Sender != "" && ahead >= a.leastQueue() && a.demand.asked > a.demand.done && a.inTime(r, wait{of: a.low}) {
		a.lateAt = a.now
		a.fair.lose(a, r.Sender)
	}
}

// nearlyLate says that r, of a sender, would take one of the last places that its deadline allows.
func (a *Adaptive) nearlyLate(r *Request, w wait) bool {
	w.mean, w.services = w.mean*modestRoom, w.services*modestRoom
	return r.Sender != "" && r.Deadline != 0 && w.ahead >= a.leastQueue() && !a.inTime(r, w)
}

func (a *Adaptive) inTime(r *Request, w wait) bool {
	return float64(max(r.Now, 0))+float64(max(r.Transit, 0))+a.needs(w, a.mean, a.deviation) <= float64(r.Deadline)
}

// leastQueue is how many have to wait so that workers do not idle by chance.
func (a *Adaptive) leastQueue() float64 { return 1 + math.Sqrt(a.workers) }
