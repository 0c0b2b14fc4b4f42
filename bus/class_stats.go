package bus

import (
	"slices"
	"time"
)

// ReadClass returns how many envelopes of a priority class wait for their first start in this
// stage, and how long the oldest of them has waited. Use it to detect a class that starves.
// Retries, envelopes published for later and those that an executor has claimed are not
// counted. ok is false if the name is not one of the stage's Classes.
//
// Like [StageStats].OldestWaiting, oldest looks only at the head of each queue. So it is too low
// while a Producer's envelope is behind a younger one that came another way, and after the
// claims of several handlers were held up one after the other.
func (s *Stage) ReadClass(name string) (queued int, oldest time.Duration, ok bool) {
	i := slices.IndexFunc(s.info.Load().Classes, func(c Class) bool { return c.Name == name })
	if i < 0 {
		return 0, 0, false
	}
	for _, p := range s.workers() {
		p.mu.Lock()
		p.sortLanesLocked()
		now := s.bus.clock.Now()
		p.queuesOfLocked(i, func(q *fifo) bool {
			if e := q.Front(); e != nil {
				queued, oldest = queued+q.Len(), max(oldest, time.Duration(now-e.entered))
			}
			return true
		})
		p.unlockAndStart()
	}
	return queued, oldest, true
}

// queuesOfLocked calls f for each queue in which those of a class wait, until it returns false: its own,
// and those for keys and next stages.
func (s *Stage) queuesOfLocked(class int, f func(*fifo) bool) {
	m := &s.mu
	more := f(&m.classes.q[class])
	for i, sides := 0, m.locks.sidesOf(class); more && i < len(sides); i++ {
		more = f(&sides[i].fifo)
	}
	for i := 0; more && i < len(m.edges); i++ {
		more = f(&m.edges[i].held[class])
	}
}
