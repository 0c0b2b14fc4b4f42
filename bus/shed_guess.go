package bus

import (
	"math"
	"time"

	"github.com/sedabus/seda/shedder"
)

// The time in stages without a shedder is guessed. A shedder hears how long those before it
// take, and adds its own. What follows the last one of an itinerary nobody would count, so
// that one is given a deadline that is earlier by as much.

// stay is what an envelope has to expect in a stage.
type stay struct {
	took     time.Duration
	variance float64 // of took, in ns², if service times are exponential
	ofWait   float64 // of that variance; not for a topic
	queues   bool    // others are in front of it
	sheds    bool    // a shedder will say; nothing was guessed
	holds    int     // how many go on from there before it
	each     float64 // ns from one start to the next, if work is parked at the stage; else 0
}

// behind adds the wait for n that are still outside, of whom some get in during the time of the way there.
// While work is parked at a stage, all in those before get on as it does, however quick they are otherwise.
func (st stay) behind(n int, way time.Duration) stay {
	if wait := st.each*float64(n) - float64(way); wait > 0 {
		st.took = time.Duration(min(float64(st.took)+wait, float64(maxDuration)))
		st.variance, st.ofWait, st.queues = st.variance+wait*st.each, st.ofWait+wait*st.each, true
	}
	return st
}

// tailAfter is how long e takes along x, its way after s; 0 if a shedder there will count that.
// It is 0 as well while e would queue nowhere: else one slow call could get all work refused,
// and none would come to show that it is over.
func (s *Stage) tailAfter(e *Envelope, x extension, now time.Duration) time.Duration {
	var tail stay
	for st, slip := s, x.slip; x.n > 0; x.n, slip = x.n-1, slip.rest() {
		if st = st.partAsked(slip.resolve(s.bus), e); st == nil {
			break
		}
		if slip.Len() == x.slip.Len() && st.shed == nil {
			tail.holds = s.heldUpBy(st, e)
		}
		next := st.stayOf(e, now, tail)
		if next.sheds {
			return 0
		}
		tail.took, tail.queues = min(tail.took+next.took, maxDuration), tail.queues || next.queues
		tail.variance, tail.holds = tail.variance+next.variance, tail.holds+next.holds
	}
	if !tail.queues {
		return 0
	}
	return tail.took + margin(tailDeviations, tail.variance)
}

// heldUpBy is how many of s wait for room in next, and are in the queue of no shedder.
func (s *Stage) heldUpBy(next *Stage, e *Envelope) int {
	n := s.parkedAt(next)
	if n > 0 && s.mu.topic != nil {
		return s.inTopic(e)
	}
	return n
}

// The margins for chance, after the last shedder and for the waits before one. Without them a queue grows until much of the work is late.
const (
	tailDeviations = 2
	waitDeviations = 1.5 // that shedder adds its own
)

func margin(deviations, variance float64) time.Duration {
	return time.Duration(min(deviations*math.Sqrt(variance), float64(maxDuration)))
}

// stayOf is that of e in s, or in the subscribers that s waits for, after way.
func (s *Stage) stayOf(e *Envelope, now time.Duration, way stay) stay {
	if s.mu.topic != nil {
		return s.stayInTopic(e, now, way)
	}
	if s.shed != nil {
		return stay{sheds: true}
	}
	s.mu.Lock()
	st, l := s.guessLocked(e, now)
	_, st.holds = s.goOnLocked(e, &l)
	s.mu.Unlock()
	return st.behind(way.holds, way.took)
}

// guess passes a stage without a shedder.
func (a *asking) guess(s *Stage, e *Envelope) {
	s.mu.Lock()
	st, l := s.guessLocked(e, a.now)
	st = st.behind(a.inFront, a.transit)
	a.leaveLocked(s, e, &l)
	s.mu.Unlock()
	if !st.queues && l.Busy < l.Concurrency && st.took > s.bus.timeLeft(e, int64(a.now)) {
		return // it may be cheaper than the mean, and the handler has nothing better to do
	}
	a.pass(st.took)
	a.doubt += st.ofWait
}

// guessLocked is the stay of e in s, which has no shedder: a service as of late, and
// those of what is in front of it.
func (s *Stage) guessLocked(e *Envelope, now time.Duration) (stay, shedder.Load) {
	m := &s.mu
	ahead := s.behindStuckLocked(e.Key, int64(now))
	l := s.loadLocked()
	if l.Waiting == 0 && l.Busy < l.Concurrency && m.pace.stale(int64(now)) {
		return stay{}, l
	}
	if l.Waiting > 0 && s.freeForLocked(e.Key, &l) <= 0 {
		ahead += max(0, s.inFrontOfLocked(e, l.Waiting)-s.startingLocked()-s.passedByLocked(e.Key))
	}
	ahead, workers := s.lineLocked(ahead, l.Concurrency)
	mean, rounds := float64(m.pace.mean), max(float64(ahead)/float64(workers), float64(m.keyed.followersOf(e.Key)))
	if t := &m.turn; mean > 0 && int64(now) < t.until && s.needsLoop() { // each round is longer by the next stages that run along
		rounds *= max(1, float64(t.each.mean)/mean)
	}
	st := stay{
		took:     time.Duration(min(mean*(1+rounds), float64(maxDuration))),
		variance: mean * mean * (1 + rounds/float64(workers)),
		ofWait:   mean * mean * rounds / float64(workers),
		queues:   ahead > 0,
	}
	if m.arrivals.Len() > 0 {
		st.each = mean / float64(l.Concurrency)
	}
	return st, l
}

// passedByLocked is how many of those that wait start later than an envelope with that key which comes now. Slots take
// turns, and a key that is held has one handler: of a longer line than its own, only as many come first.
func (s *Stage) passedByLocked(key string) int {
	k := s.mu.keyed
	if k == nil || len(k.slots) == 1 || !s.sideBySideLocked() || !s.slowOnAverage.Load() {
		return 0
	}
	k.followAll(&s.mu.pool)
	turns := k.slotOf(key).q.Len() + k.followersOf(key) + 1
	n := max(0, k.n-k.aside-k.inSlots()-turns*min(len(k.sides), s.mu.executed))
	for i := range k.slots {
		if slot := &k.slots[i]; slot.q.Len() > turns && slot.beginsWithLine() {
			n += slot.q.Len() - turns
		}
	}
	return n
}

// sideBySideLocked says that s has several calls under way, or will have in its turn: its siblings have the other handlers.
func (s *Stage) sideBySideLocked() bool {
	return s.mu.executed >= 2 || (s.whole != nil && !s.needsLoop() && s.workersLocked() >= 2 && s.whole.limits.wanted())
}

// lineLocked is how many are served before work that has so many ahead in s, and by how many of the most workers. Without a
// shedder a part knows only its own queue.
func (s *Stage) lineLocked(ahead, most int) (before, workers int) {
	m := &s.mu
	if parts, held := s.bus.permits.rivals(s); parts > 0 {
		return product(ahead+1, parts) - 1, max(1, held)
	}
	switch {
	case s.whole == nil:
	case m.pull != nil: // consumers serve all parts
		return min(product(ahead, s.whole.place.Load().homes), max(ahead, s.whole.placesTaken())), most
	case s.whole.limits.wanted(): // the parts in line take turns at the handlers
		return product(ahead+1, int(max(1, s.whole.limits.waits.Load()))) - 1, most
	case m.active > 0:
		return ahead, m.active
	}
	return ahead, most
}

// placesTaken is about how many places of its parts are not free. It takes no lock.
func (s *Stage) placesTaken() int {
	n := s.info.Load().Capacity
	for _, p := range s.parts() {
		n -= int(p.free.Load())
	}
	return n
}

// inFrontOfLocked is how many of those that wait are neither of a lower class than e nor set aside for a branch.
func (s *Stage) inFrontOfLocked(e *Envelope, waiting int) int {
	class, below := s.belowLocked(e)
	return max(0, waiting-below-s.asideLocked()+s.asideBelowLocked(class))
}

// belowLocked returns the class of e, and how many of lower ones wait.
func (s *Stage) belowLocked(e *Envelope) (class, n int) {
	if cl := s.mu.classes; cl != nil {
		class = cl.classOf(e)
		for i := class + 1; i < len(cl.q); i++ {
			n += cl.q[i].Len() + s.heldOfLocked(i)
		}
	}
	return class, n
}

// product is a times b, both counts, where an int has room for that and for a few more such to be added. With
// 32 bits a long queue times many handlers would be negative, and pass for no queue at all.
func product(a, b int) int { return int(min(int64(a)*int64(b), math.MaxInt/4)) }
