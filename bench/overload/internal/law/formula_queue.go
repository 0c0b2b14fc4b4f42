package law

import (
	"slices"
	"time"

	"github.com/sedabus/seda/bench/overload/internal/sim"
)

// Constants of "Fail at Scale" (Maurer, ACM Queue 2015) and of folly::Codel.
const (
	codelTarget   = 5 * time.Millisecond
	codelInterval = 100 * time.Millisecond
)

// codel is CoDel as folly has it: in intervals that follow one in which even
// the shortest delay was above the target, what waited longer than twice the
// target is thrown away when its turn comes.
type codel struct {
	least      time.Duration
	next       time.Duration
	reset      bool
	overloaded bool
}

// codels has one for the queue of each class: the shortest delay of all would be
// that of the highest, which is never overloaded.
type codels struct {
	sim.Base

	of []codel
}

func newCodels(s *sim.Spec) codels {
	return codels{of: slices.Repeat([]codel{{reset: true}}, max(1, len(s.Classes)))}
}

// Start asks that of the job's class.
func (c codels) Start(w *sim.World, j *sim.Job, _ int) bool { return c.of[j.Class].start(w, j) }

// start applies the rule.
func (c *codel) start(w *sim.World, j *sim.Job) bool {
	delay := w.Now - j.Entered
	if w.Now > c.next && !c.reset {
		c.reset = true
		c.next = w.Now + codelInterval
		c.overloaded = c.least > codelTarget
	}
	if c.reset {
		c.reset = false
		c.least = delay
		return true
	}
	c.least = min(c.least, delay)
	return !c.overloaded || delay <= 2*codelTarget
}

// lifo is the adaptive LIFO of the same article: when the queue has not been
// empty for an interval, the newest job is next and jobs time out after the
// target; otherwise they are in order and time out after the interval.
type lifo struct {
	sim.Base

	empty []time.Duration // when the queue of each stage was last seen empty
}

// Admit notes an empty queue.
func (l *lifo) Admit(w *sim.World, _ *sim.Job) sim.Action {
	l.look(w, 0)
	return sim.Admit
}

// Done notes it of the stage to which the job goes on.
func (l *lifo) Done(w *sim.World, _ *sim.Job, stage int, _ time.Duration, _ bool) {
	if stage+1 < len(w.At) {
		l.look(w, stage+1)
	}
}

func (l *lifo) look(w *sim.World, stage int) {
	if w.At[stage].Waiting == 0 {
		l.empty[stage] = w.Now
	}
}

// Newest says whether a queue stands.
func (l *lifo) Newest(w *sim.World, stage int) bool { return w.Now-l.empty[stage] > codelInterval }

// Start times out.
func (l *lifo) Start(w *sim.World, j *sim.Job, stage int) bool {
	limit := codelInterval
	if l.Newest(w, stage) {
		limit = codelTarget
	}
	l.look(w, stage)
	return w.Now-j.Entered <= limit
}
