package bus

import "sync"

// job is a finished part of a claim that somebody else settles because the
// executor is held up in a handler.
// Until it is done the executor does not settle what came after.
type job struct {
	c    *chunk
	resv reservations
	done chan struct{}
	of   *executor
	keep bool // others may go on with its slot, or its other keys, then
}

// runJobsApart is runJobs for who must not wait for a hook or the journal.
func (s *Stage) runJobsApart(jobs []job) {
	if len(jobs) > 0 {
		go s.runJobs(jobs) // ends when they are settled
	}
}

// runJobs settles what takeBackLocked has taken. No lock is held.
func (s *Stage) runJobs(jobs []job) {
	if len(jobs) == 0 {
		return
	}
	if s.bus.cfg.Hooks.DeadLetter != nil {
		s.runJobsBesideHook(jobs)
	} else {
		for i := range jobs {
			s.runJob(&jobs[i])
		}
	}
	s.bus.settled()
}

// runJobsBesideHook is runJobs where each may wait in the bus: for the places of the others, or the loop of its executor.
func (s *Stage) runJobsBesideHook(jobs []job) {
	var all sync.WaitGroup
	for i := range jobs {
		all.Go(func() {
			w := s.bus.enrol()
			defer s.bus.discharge(w)
			w.ex = jobs[i].of
			s.runJob(&jobs[i])
		})
	}
	all.Wait()
}

func (s *Stage) runJob(j *job) {
	if j.c == nil {
		j.resv.giveBack()
		return
	}
	var t tally
	s.settleChunk(nil, j.c, 0, j.c.N, &j.resv, &t)
	j.resv.giveBack()
	s.mu.Lock()
	s.mu.count.take(&t)
	s.mu.pool.Put(j.c)
	if j.keep {
		s.keepOnlyKeyLocked(j.of, j.of.key)
	}
	close(j.done)
	s.unlockAndStart()
}
