package bus

import (
	"sync/atomic"
	"time"
)

// acceptQueue tells how long an accept takes where the journal ends them one after the other, or a few at a time.
// That is no Transit: as such it would be time in which the queue of a stage drains, and let in the more the longer it is.
type acceptQueue struct {
	each, most atomic.Int64 // for each call under way, and in all; most is 0 without a queue
	stands     atomic.Bool  // it has outlasted a burst

	// With the lock of acceptTime.
	long  int   // rises while two of three calls are long, and wait for several others to end
	run   int64 // calls since one began alone
	ended int64 // bus clock, when the latest did
}

const (
	longCalls = 8   // so many are no chance
	together  = 256 // calls end together within that part of the usual time between two
)

// add is told of a call with which so many were under way; long says that it took more than it would have alone.
func (q *acceptQueue) add(began, now int64, among int32, alone, long bool) {
	took, mean := now-began, q.each.Load()
	each := took / int64(among)
	q.each.Store(min(mean+(each-mean)/longCalls, 2*each)) // a hang is forgotten at once
	switch since := now - q.ended; {
	case since < each/together: // the first speaks for all
	case long && isLong(time.Duration(took), time.Duration(since)): // else it has waited for one flush, which takes no longer for one more
		q.long = min(q.long+1, 4*longCalls)
	default:
		q.long = max(q.long-2, 0)
	}
	if q.run++; alone {
		q.run = 0
	}
	q.stands.Store(q.run > 2*int64(among))
	if q.ended = now; q.long < longCalls {
		took = 0
	}
	q.most.Store(took * 3 / 2) // it may only have got slow, and take a burst all at once
}

// delay is what a deadline has to allow beyond the usual time for a call behind so many: a mean would tell of a queue only when that
// has been waited through. A shedder has counted some of it already, since it takes these for a queue of its own.
//
// A queue that stands gets a margin, or it would grow until only the quickest work is in time: with handlers free a shedder
// tries all that has a chance. The margin begins where calls are surely long, so that the queue is still seen.
// It counts once more for each of the hops, whose records wait there, too.
func (q *acceptQueue) delay(calls int32, hops int, usual, counted time.Duration, cold bool) time.Duration {
	all, most := time.Duration(q.each.Load()*int64(calls+1)), time.Duration(q.most.Load())
	if !q.stands.Load() {
		if cold && most > 0 { // no bound stops a flood, which would be many deadlines long before a call has taken one
			most = all
		}
		return max(0, min(all-counted, most)-usual)
	}
	wait := max(0, min(all, most)-usual)
	return wait + time.Duration(1+hops)*max(0, wait-usual/2)
}

// overloaded says that there is a queue, and that it stands.
func (q *acceptQueue) overloaded() bool { return q.stands.Load() && q.most.Load() > 0 }

// spareTurns is how many times what it ends in its usual time may be at a journal with a queue: that
// time may be out of date, and the queue none.
const spareTurns = 3

// room is how many calls keep the journal busy, if one takes usual without a wait. It is no limit without a queue.
func (q *acceptQueue) room(usual time.Duration) int {
	if q.most.Load() == 0 {
		return maxCapacity
	}
	return endedWithin(usual, spareTurns, time.Duration(q.each.Load()))
}
