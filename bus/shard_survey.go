package bus

import (
	"context"
	"slices"
)

// One look at each part does not tell that a stage is full: a place may come back in a part that was
// looked at while the last one is taken in a later part, or be on its way from one to another. That does
// no harm to who waits, and is told of room. Who would be refused, or evict, looks until nothing has changed.

// surveyLooks bounds those looks. Where so many find places come and go, others have got these.
const surveyLooks = 8

// survey looks at all parts once. places is what is free here and what the siblings may lend; changes differs
// after any change of any part's free places.
func (s *Stage) survey(p purpose) (places, changes int64) {
	for _, o := range s.whole.parts() {
		word := o.free.settled()
		changes += word
		if free := placesIn(word); o == s {
			places += free
		} else if free > 0 {
			places += max(0, free-o.withheld(p))
		}
	}
	return places, changes
}

// couldHave says whether a part would have n free places with what its siblings can lend. It needs no lock.
func (s *Stage) couldHave(p purpose, n int) bool {
	var before int64
	for look := range surveyLooks {
		places, changes := s.survey(p)
		if places >= int64(n) {
			return true
		}
		if look > 0 && changes == before {
			break
		}
		before = changes
	}
	return false
}

// fullAtAGlance is the short way for a flood of refusals: no part of s has a free place, none but own has one to
// call back, and nothing has changed between two looks.
func (s *Stage) fullAtAGlance(own *Stage) bool {
	all, changes := s.parts(), int64(0)
	for _, o := range all {
		word := o.free.word.Load()
		if placesIn(word) > 0 || (o != own && !o.tight.Load()) {
			return false
		}
		changes += word
	}
	for _, o := range all {
		if o.free.borrowers.Load() > 0 {
			return false
		}
		changes -= o.free.word.Load()
	}
	return changes == 0 && s.moving.Load() == nil
}

// fetch lets the stage have more free places, if it has fewer than n and its siblings can lend
// the rest. It reports whether it has had n, or has got some.
func (s *Stage) fetch(p purpose, n int) bool {
	for range surveyLooks {
		short := n - int(s.free.Load())
		switch {
		case short <= 0:
			return true
		case s.whole == nil || !s.couldHave(p, n):
			return false
		case s.borrow(p, short) > 0:
			return true
		}
	}
	return false
}

// seekLocked takes a place for a publish that has found none at first, on any shard. It may release s.mu
// meanwhile; open says whether the publish may still enter.
func (s *Stage) seekLocked(ctx context.Context, e *Envelope, par *parent) (took, open bool) {
	if s.whole == nil {
		return s.takeOneLocked(ctx, e, par), true
	}
	for round := 1; ; round++ {
		last, before := round == insistRounds || s.waitsLocked(ctx), int64(0)
		if !last {
			before = s.siblingsChanges()
		}
		if !s.searchLocked(ctx, par) {
			return false, false
		}
		if took = s.takeOneLocked(ctx, e, par); took || last || !s.takenAheadSince(before) {
			return took, true
		}
	}
}

// seekForHops takes up to n places of any part for hops that would else evict, and returns how many. Those
// that claims hold for what has been started are free, too. No lock is held.
func (s *Stage) seekForHops(n int) int {
	if s.slack.Load() > 0 { // they wait at the shedder's bound before the stage is full
		return s.takeForHops(1, n)
	}
	got := s.fetchForHops(n)
	for round := 1; got < n; round++ {
		before := s.siblingsChanges()
		if !s.tight.Load() {
			s.giveBack()
		}
		s.callBack()
		if got += s.fetchForHops(n - got); round == insistRounds || !s.takenAheadSince(before) {
			break
		}
	}
	return got
}

// fetchForHops is that for places that are free already.
func (s *Stage) fetchForHops(n int) int {
	got := s.takeForHops(1, n)
	for look := 0; got < n && look < surveyLooks && s.couldHave(forWorkInside, 1); look++ {
		s.borrow(forWorkInside, max(lendLot, n-got))
		got += s.takeForHops(1, n-got)
	}
	return got
}

// siblingsChanges differs after any change of the free places of another part.
func (s *Stage) siblingsChanges() (changes int64) {
	if s.whole == nil {
		return 0
	}
	for _, o := range s.whole.parts() {
		if o != s {
			changes += o.free.word.Load()
		}
	}
	return changes
}

// takenAheadSince says that calling back may find more than it did: since then the last free place may have gone to
// a lease, or to the successor of an envelope whose claim still holds a place for it.
func (s *Stage) takenAheadSince(before int64) bool {
	return s.siblingsChanges() != before && slices.ContainsFunc(s.whole.parts(), func(o *Stage) bool { return o != s && !o.tight.Load() })
}
