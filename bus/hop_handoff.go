package bus

// Hops come before publishes only once they are parked, and for that the stage before has to run. Its executor is started
// on the processor of one that has made room, and goes on with its next call. While all processors are busy it stays there until the
// runtime preempts that one, some 10 ms later, and publishers on the others take all the room that is made meanwhile. So who has
// started it waits for it, as for a producer in credit_handoff.go, once an idle processor would have taken it on.

// unlockAndHandOff is unlockAndStart for a stage that was told of room which publishers take, too. A pinned
// thread never waits: it takes too long to wake.
func (s *Stage) unlockAndHandOff() {
	ex := s.unlockAndStartAfter(permitSet{}, true)
	if ex == nil {
		return
	}
	if w := s.bus.worker(); w != nil && s.bus.cfg.Pin == nil {
		if w.unrun.Add(1) == 1 {
			w.overdueAt = s.bus.clock.Coarse() + int64(handoffFrom)
		}
		w.woken.Add(1)
		ex.starter = w
	}
	ex.launch()
}

// tellStarter is the first that such an executor does.
func (ex *executor) tellStarter() {
	w := ex.starter
	ex.starter = nil
	w.unrun.Add(-1)
	w.woken.Done()
}

// holdsUpExecutor says whether one that w has started is overdue.
func (w *worker) holdsUpExecutor(b *Bus) bool {
	return w.unrun.Load() > 0 && b.clock.Now() >= w.overdueAt
}
