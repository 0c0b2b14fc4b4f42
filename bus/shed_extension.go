package bus

import (
	"cmp"
	"math/bits"
	"time"

	"github.com/sedabus/seda/shedder"
)

// What a handler adds to an itinerary is not known at the door, and hops are not refused: the
// stages there would fill up unasked. So a stage with a shedder keeps samples of where its handlers
// have sent work, and a publish is asked about along one of them, as if it were to go there.
//
// That refuses blindly, also work that would have gone elsewhere. So it is done only while three
// in four of the samples lead to a backlog: a smaller branch that is stuck gets no other shed.

// extension is the first n stages of a slip, which a handler has put there. The zero value is none.
type extension struct {
	slip Slip
	n    int
}

// extensions are the latest samples of a stage, one for each claim.
type extensions struct {
	ring       [extensionSamples]extension
	backlogged uint32 // a bit for each that led to a backlog
	unasked    uint32 // and for each that led to one in a stage without a shedder
	put, taken int
}

const (
	extensionSamples = 32
	// mostGuessed is how many stages of extensions one publish visits: handlers may send work in circles.
	mostGuessed = 8
	// backlogFrom is the wait from which a queue is a backlog. Quick stages have shorter ones at any high rate.
	// It is well below the least target of the default law: hops stop at the bound, so no wait is much longer.
	backlogFrom = 500 * time.Microsecond
)

// extensionOf is what a handler has added to the slip that was.
func extensionOf(was, now Slip) extension {
	if was == now {
		return extension{}
	}
	n := now.Len()
	if n > was.Len() {
		n -= was.Len() // else it was replaced
	}
	return extension{now, min(n, mostGuessed)}
}

// sampleLocked keeps x, where one envelope went from s, which has a shedder.
func (s *Stage) sampleLocked(x extension) {
	if s.mu.extensions == nil {
		if x.n == 0 {
			return
		}
		s.mu.extensions = new(extensions)
	}
	all := s.mu.extensions
	all.put = (all.put + 1) % extensionSamples
	all.ring[all.put] = x
	all.backlogged &^= 1 << all.put
	if far := x.toBacklog(s); far < mostGuessed {
		all.backlogged |= 1 << all.put
		if far+1 != s.door.toBacklog.Load() {
			s.door.toBacklog.Store(far + 1)
		}
	}
	if all.unasked &^= 1 << all.put; x.queuesUnasked(s) {
		all.unasked |= 1 << all.put
	}
	if is := mostOf(all.backlogged); is != s.door.extended.Load() {
		s.door.extended.Store(is)
	}
	if is := mostOf(all.unasked); is != s.door.tailed.Load() {
		s.door.tailed.Store(is)
	}
}

func mostOf(samples uint32) bool { return 4*bits.OnesCount32(samples) >= 3*extensionSamples }

// looksFurther says that the answer for a publish depends on an extension.
func (d *door) looksFurther() bool { return d.extended.Load() || d.tailed.Load() }

// next returns the one that the next publish is taken to make: to ask along, or else, with tails, to hold against its deadline.
func (l *extensions) next(tails bool) (asked, unasked extension) {
	if l == nil {
		return asked, unasked
	}
	switch l.taken = (l.taken + 1) % extensionSamples; {
	case mostOf(l.backlogged):
		asked = l.ring[l.taken]
	case tails && mostOf(l.unasked):
		unasked = l.ring[l.taken]
	}
	return asked, unasked
}

// queuesUnasked says that a stage of x has no shedder, slow handlers, and a backlog.
func (x extension) queuesUnasked(from *Stage) bool {
	for slip := x.slip; x.n > 0; x.n, slip = x.n-1, slip.rest() {
		if st := from.sibling(slip.resolve(from.bus)); st != nil && st.shed == nil && st.slow.Load() && cmp.Or(st.whole, st).hasBacklog() {
			return true
		}
	}
	return false
}

// hasBacklog says that more waits at s, which is no part, than what has just come. It takes no lock.
func (s *Stage) hasBacklog() bool {
	taken := s.taken()
	if s.parts() != nil {
		taken = s.placesTaken()
	}
	c := s.info.Load()
	if c.Full == Credit { // what is in handlers keeps its place
		taken -= c.Concurrency
	}
	return taken > max(1, c.Concurrency/8)
}

// toBacklog is that of the stage of x that is nearest to one.
func (x extension) toBacklog(from *Stage) int32 {
	far := int32(mostGuessed)
	for slip := x.slip; x.n > 0; x.n, slip = x.n-1, slip.rest() {
		if st := from.sibling(slip.resolve(from.bus)); st != nil {
			far = min(far, st.toBacklog())
		}
	}
	return far
}

// toBacklog is after how many extensions from s, or from a subscriber, work waits before a shedder;
// mostGuessed is never. In a circle without a backlog it grows with each sample until it is that.
func (s *Stage) toBacklog() int32 {
	far := int32(mostGuessed)
	switch {
	case s.mu.topic != nil:
		for _, sub := range *s.mu.topic.subs.Load() {
			if sub.lag == LagWait {
				far = min(far, sub.to.toBacklog())
			}
		}
	case s.shed == nil:
	case s.door.backlog.Load(), s.bus.accepting.queue.overloaded(): // there it waits on its way
		return 0
	case s.door.extended.Load():
		return s.door.toBacklog.Load()
	}
	return far
}

// noteBacklogLocked is told of what has ended. Its own wait is not enough: that of a high class is short in any queue.
func (s *Stage) noteBacklogLocked(done *shedder.Done) {
	stay := done.Waiting - max(1, done.Concurrency-done.Busy) // the others start now
	parked := s.mu.arrivals.Len()                             // a short queue goes on in the stages before
	if parked > 0 && s.whole != nil {
		parked *= s.whole.place.Load().homes // siblings are taken to be alike
	}
	queue := float64(stay+parked) * float64(s.mu.pace.mean) / float64(done.Concurrency)
	if is := done.Waiting+parked > 0 && max(float64(done.Wait), queue) >= float64(backlogFrom); is != s.door.backlog.Load() {
		s.door.backlog.Store(is)
	}
}

// follow visits the stages of x, an extension from st.
func (a *asking) follow(st *Stage, x extension, e *Envelope) (v shedder.Verdict, at *Stage) {
	for slip := x.slip; x.n > 0 && a.guessed < mostGuessed && at == nil; x.n, slip = x.n-1, slip.rest() {
		if st = st.partAsked(slip.resolve(st.bus), e); st == nil {
			break
		}
		a.guessed, a.later = a.guessed+1, true
		v, at = a.visit(st, e, true)
	}
	return v, at
}
