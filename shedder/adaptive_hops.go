package shedder

import "math"

// A stage may be asked twice about the same work: at the door of its itinerary, and when it
// comes. Judged alike, the second question would keep the queue at the bound, the first would
// never see more, and most of what is too much would be refused after it was accepted and worked on.

// announced is the work that was admitted for later and has not come yet.
type announced struct {
	n     float64
	doubt float64 // by how many the queue that was predicted for it may be off
	here  bool    // the request at hand is one of them
	trial bool    // one of them was let in by RuleTrial
}

// announcedSpare is how many may be expected beyond those that are under way for sure.
const announcedSpare = 8

// add notes that r was admitted for later by that rule. Work that ends on its way is not missed: no more
// are expected than twice what is under way.
func (an *announced) add(r *Request, by Rule) {
	an.trial = an.trial || by == RuleTrial
	under := float64(max(r.Inbound, 0))
	an.n = min(an.n+1, 2*under+announcedSpare)
	an.doubt = 3 * math.Sqrt(2*(under+1)) // three deviations of so many arrivals and as many ends
}

func (an *announced) undo() { an.n = max(an.n-1, 0) }

// take takes r for one of them if it is a hop and one is expected.
func (an *announced) take(r *Request) {
	if an.here = r.Hop && an.n >= 1; an.here {
		an.n--
	}
}

// takeTrial takes r, which looks late, for that trial if it is a hop. The door has used the turn up:
// refused now, no trial would ever get to a worker.
func (an *announced) takeTrial(r *Request) bool {
	if !r.Hop || !an.trial {
		return false
	}
	an.trial = false
	return true
}

// fits says whether the request at hand is one of them, and finds no more waiting than
// the door may have let in. most is a limit that holds for all.
func (an *announced) fits(queue, bound, most float64) bool {
	return an.here && queue < min(2*bound+an.doubt, most)
}
