package bus

import (
	"slices"
	"time"
)

// ReadClass returns how many envelopes of a priority class wait for their first start here, and for how
// long the oldest of these has, which shows a class that starves. Retries, publishes for later and what
// an executor has claimed are not among them. ok is false if the name is none of the stage's Classes.
func (s *Stage) ReadClass(name string) (queued int, oldest time.Duration, ok bool) {
	i := slices.IndexFunc(s.info.Load().Classes, func(c Class) bool { return c.Name == name })
	if i < 0 {
		return 0, 0, false
	}
	for _, p := range s.workers() {
		p.mu.Lock()
		p.sortLanesLocked()
		now := s.bus.clock.Now()
		p.queuesOfLocked(i, func(q *fifo) {
			if e := q.Front(); e != nil {
				queued, oldest = queued+q.Len(), max(oldest, time.Duration(now-e.entered))
			}
		})
		p.unlockAndStart()
	}
	return queued, oldest, true
}

// queuesOfLocked calls f for each queue in which those of a class wait: its own, and those for keys and next stages.
func (s *Stage) queuesOfLocked(class int, f func(*fifo)) {
	m := &s.mu
	f(&m.classes.q[class])
	for q := range m.locks.queuesOf(class) {
		f(q)
	}
	for _, e := range m.edges {
		f(&e.held[class])
	}
}
