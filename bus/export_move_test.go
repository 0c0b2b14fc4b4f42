package bus

import "runtime"

// InMidMove calls change, which has to move s, and between once the first part is emptied. None is filled
// before the journal has returned there. The last part must have no work.
func (s *Stage) InMidMove(change, between func()) {
	parts := s.parts()
	first, last := parts[0], parts[len(parts)-1]
	await := func(cond func() bool) {
		for met := false; !met; runtime.Gosched() {
			first.mu.Lock()
			met = cond()
			first.mu.Unlock()
		}
	}
	last.mu.Lock()
	go func() { // ends with the job
		defer last.mu.Unlock()
		await(func() bool { return first.mu.emptied })
		between()
		await(func() bool { return first.mu.telling == 0 })
		for range 1000 {
			runtime.Gosched()
		}
	}()
	change()
}
