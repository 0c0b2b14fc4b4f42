package bus

import (
	"slices"

	"github.com/sedabus/seda/internal/queue"
)

// reservations are places of next stages that an executor holds for the
// envelopes of its claim.
type reservations []reservation

type reservation struct {
	to   *Stage
	held int
}

// add notes n places of to.
func (r *reservations) add(to *Stage, n int) {
	if n > 0 {
		*r = append(*r, reservation{to, n})
	}
}

// of is how many places are held of to.
func (r *reservations) of(to *Stage) (n int) {
	for _, one := range *r {
		if one.to == to {
			n += one.held
		}
	}
	return n
}

// use takes up to n of the places held of to.
func (r *reservations) use(to *Stage, n int) (got int) {
	for i := 0; i < len(*r) && got < n; i++ {
		if one := &(*r)[i]; one.to == to {
			k := min(n-got, one.held)
			one.held -= k
			got += k
		}
	}
	return got
}

// bring is use for the places held of the siblings of to, which become its own.
func (r *reservations) bring(to *Stage, n int) (got int) {
	for _, one := range *r {
		if one.to.whole == to.whole && one.held > 0 && got < n {
			k := r.use(one.to, n-got)
			one.to.lent.Add(-int64(k))
			got += k
		}
	}
	to.lent.Add(int64(got))
	return got
}

// giveBack returns the places that were not used. No lock is held.
func (r *reservations) giveBack() {
	for i, one := range *r {
		if one.held > 0 {
			one.to.mu.Lock()
			one.to.releaseAsideLocked(one.held)
			one.to.unlockAndStart()
		}
		(*r)[i] = reservation{}
	}
	*r = (*r)[:0]
}

// allowedAlike is allowedLocked for n envelopes like e, which go to the same stage
// next, and the same part of it.
func (s *Stage) allowedAlike(ex *executor, e *Envelope, next, to *Stage, n int) int {
	s.mu.desk.goesTo(next)
	if to == nil {
		return n
	}
	if !s.overtakes(ex, to) {
		if got := s.reserveAhead(ex, to, n); got > 0 {
			return got
		}
	}
	return s.allowedOne(ex, e, false)
}

// allowedMixed is allowedLocked for n envelopes that may go different ways. They are counted
// before places are taken: others would be refused, or evict, for those that stay unused.
func (s *Stage) allowedMixed(ex *executor, c *chunk, n int) int {
	ways := sorter{here: ex.place}
	n = s.sortAhead(ex, &ways, c.Items[c.Rd:c.Rd+n])
	if ways.stale() { // a key that is set aside may have joined a way that was found free before the move
		n = 0
	}
	for w, to := range ways.to[:ways.n] { // in this order a claim that fails holds no place
		if want := ways.before(w, n); want > 0 && to != nil {
			to.growTo(min(min(ways.n, quickTurn)*want, queue.Len)) // one of several does not run before the end of this turn
			if got := s.reserveAll(ex, to, want); got < want {
				n = ways.nth(w, got)
			}
		}
	}
	if n == 0 {
		return s.allowedOne(ex, &c.Items[c.Rd], false)
	}
	return n
}

// sortAhead sorts the envelopes up to the first for which there seems to be no room, and returns how many these are.
func (s *Stage) sortAhead(ex *executor, ways *sorter, items []Envelope) int {
	var room [queue.Len]uint8
	for i := range items {
		e := &items[i]
		if e.Slip.route == nil {
			continue
		}
		w := ways.known(items, e)
		if w < 0 {
			w = ways.find(s, e, i)
		}
		if ways.size[w] == 0 {
			s.mu.desk.goesTo(e.Slip.resolve(s.bus))
			room[w] = uint8(s.roomAhead(ex, ways.to[w], len(items)-i, i == 0))
		}
		if ways.size[w] == room[w] {
			return i
		}
		ways.add(w, i)
	}
	return len(items)
}

// roomAhead is how many of n places ex may hope for in to. Only for the first envelope does it ask to be told
// of room: that for a later one would wake a stage that cannot start anything, again and again.
func (s *Stage) roomAhead(ex *executor, to *Stage, n int, first bool) int {
	switch {
	case to == nil:
		return n
	case s.overtakes(ex, to):
		return 0
	case !to.sated() || to.saved.has.Load() > 0: // there is more than is free
		return n
	}
	if lot := to.lotFor(n); to.hopRoom() < int64(lot) && (!first || s.edgeLocked(to).wantRoom(lot)) {
		s.crampedLocked(to, 0)
		return 0
	}
	return int(max(0, min(int64(n), to.hopRoom())))
}

// reserveAll is reserveAhead that goes on for as long as it gets some: a way that is short ends the claim for all.
func (s *Stage) reserveAll(ex *executor, to *Stage, n int) (got int) {
	for more := 1; more > 0 && got < n; got += more {
		more = s.reserveAhead(ex, to, n-got)
	}
	return got
}

// reserveAhead takes up to n places in to for ex, and returns how many.
func (s *Stage) reserveAhead(ex *executor, to *Stage, n int) int {
	if got := to.saved.take(n); got > 0 {
		s.crampedLocked(to, got)
		ex.resv.add(to, got)
		return got
	}
	lot := to.lotFor(n)
	to.growTo(n)
	got := to.takeForHops(lot, n)
	if got == 0 && s.borrowAhead(to, n) {
		got = to.takeForHops(lot, n)
	}
	if got == 0 && (!s.edgeLocked(to).wantRoom(lot) || s.borrowAhead(to, n)) {
		got = to.takeForHops(lot, n)
	}
	if got == 0 {
		s.blockedOn.Store(to)
	}
	if got < n {
		s.crampedLocked(to, got)
	}
	ex.resv.add(to, got)
	return got
}

// makeWay is lendLoop before a wait for room in s. If the claim of the handler that waits has reserved places
// there, it is cut down as by the watchdog: they would stay empty until that very wait is over.
func (s *Stage) makeWay(ex *executor) *executor {
	if ex != nil {
		ex.giveUpPlacesIn(s)
	}
	return ex.lendLoop()
}

// giveUpPlacesIn may be called by another goroutine than the handler's, and after that has returned.
func (ex *executor) giveUpPlacesIn(to *Stage) {
	s := ex.stage
	s.mu.Lock()
	if !ex.working || s.mu.topic != nil || !ex.holdsPlacesLocked(to) {
		s.mu.Unlock()
		return
	}
	j, ok := s.takeBackFrom(ex)
	s.unlockAndStart()
	if ok {
		s.runJobsApart([]job{j}) // no callback runs inside of a handler
	}
}

// holdsPlacesLocked says whether ex is in a call, and has places in any part of the stage of to.
func (ex *executor) holdsPlacesLocked(to *Stage) bool {
	w, ok := ex.pinLocked()
	if !ok {
		return false
	}
	defer ex.claim.Store(w)
	return ex.inCall() && slices.ContainsFunc(ex.resv, func(r reservation) bool { return r.held > 0 && r.to.name == to.name })
}
