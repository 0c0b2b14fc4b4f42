package shedder

import (
	"runtime"

	"github.com/sedabus/seda/internal/yield"
)

// unlockAndLetArrive unlocks s.mu for a caller of Acquire who has a place. Now and then it lets the callers
// that wait for a processor come to the door; see package yield.
func (s *Shedder) unlockAndLetArrive(waited bool) {
	now, inUse := s.mu.slots.now, s.mu.slots.started.n
	s.mu.Unlock()
	switch {
	case !s.yields.Due(int64(now)) || gate(s.gate.Load()).closed():
	case !waited:
		s.yields.Yield(s.clock, s.arrivals)
	case !yield.Few(inUse):
		// This cuts the time slices short. It takes no rest: if the work computes, the time has gone to the other places.
		runtime.Gosched()
	}
}

// arrivals counts the calls that have asked for a place.
func (s *Shedder) arrivals() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.asked + s.mu.slots.expired
}
