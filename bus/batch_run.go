package bus

import "time"

// batchRun is envelopes of a batch that may enter together although they have deadlines, or a type filter
// or shedders are in their way. It never waits: what finds no place, or no lot, is published by itself.
type batchRun struct {
	n    int
	now  int64         // bus clock
	left time.Duration // from then to the nearest deadline
	asks bool          // there may be a shedder on their way, which is the same for all
}

// leastRun is how many envelopes are worth a chunk.
const leastRun = 4

// runOf returns the run with which es begin, as far as places seem to be free.
func (s *Stage) runOf(es []Envelope) batchRun {
	es = es[:max(0, min(len(es), s.roomForCopies()))]
	r := batchRun{n: len(es), now: s.stampHere(), left: maxDuration}
	gated := s.gates.Load() != 0
	for i := range es {
		e := &es[i]
		e.checkValid()
		if s.bus.mustCheckWay(e) || ((gated || e.deadline != 0) && !r.takes(s, e, es[0].Slip)) {
			r.n = i
			break
		}
	}
	return r
}

// takes adds e to a run into s whose first has that slip, unless it needs a look of its own.
func (r *batchRun) takes(s *Stage, e *Envelope, first Slip) bool {
	g, left := s.gatesFor(e), s.bus.timeLeft(e, r.now)
	asks := s.asksShedders(e, g)
	if g&^gateShed != 0 || left < soon || (asks && (!s.usesLots() || e.Slip != first)) {
		return false
	}
	r.left, r.asks = min(r.left, left), r.asks || asks
	return true
}

// placeRunLocked returns how many of es, which are r, the shedders let in and place has found places for. It may
// release the lock before it calls place.
func (s *Stage) placeRunLocked(r batchRun, es []Envelope, place func(n int) int) int {
	if !r.asks {
		return place(r.n)
	}
	lot := s.lotLocked(&es[0], r.n, r.now)
	if lot == nil || r.left < soon+lot.way {
		return 0
	}
	taken := 0
	for taken < r.n && lot.left > 0 && lot.take(&es[taken]) {
		taken++
	}
	if taken == 0 {
		return 0
	}
	placed := place(taken)
	for i := placed; i < taken; i++ {
		lot.giveBack(&es[i])
	}
	return placed
}
