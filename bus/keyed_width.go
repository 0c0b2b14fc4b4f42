package bus

import (
	"slices"
	"time"
)

// To spread envelopes over slots is a hash and a copy for each, the copy under the lock.
// Where a handler takes no longer than that, one executor that gets whole chunks does
// more than any number that share them. So an ordered stage has a single slot while it
// has one handler, or its handlers are that swift and no key is held.

const (
	// A claim with a service time below swiftBelow votes for a single slot, one from
	// swiftUpTo on against it; it takes a lead of swiftVotes to change.
	swiftBelow = 100 * time.Nanosecond
	swiftUpTo  = 150 * time.Nanosecond
	swiftVotes = 16
	// swiftTried is the service time with several slots below which a single one is tried.
	swiftTried = 300 * time.Nanosecond
	// Such a trial lasts for swiftTrialFor claims; swiftPause at most pass before the next.
	swiftTrialFor = 4 * swiftVotes
	swiftPause    = 1 << 14
	// swiftBacklog is how many may wait at most for that: each change copies them all.
	swiftBacklog = 1024
	// claimCost is about what a claim takes without its handlers, if another processor has made the last one.
	claimCost = 2 * time.Microsecond
)

// fitSlotsLocked gives the stage the slots that suit it, at a moment when nobody owns one.
func (s *Stage) fitSlotsLocked() {
	m, k := &s.mu, s.mu.keyed
	if m.sharesWait() {
		s.addSlotsLocked()
	}
	if k.serial || k.loose || m.cfg.Concurrency <= 1 {
		return
	}
	// Else keys are held by others than its executors, too.
	own := s.home == nil && m.pull == nil
	if own {
		k.vote(k.net, s.slow.Load())
	}
	switch {
	case k.swift == k.whole() || k.anyOwned():
	case k.swift:
		s.reslotLocked(1)
	case own || !k.holds():
		s.reslotLocked(keySlots())
	}
}

// addSlotsLocked gives all slots to a stage whose claims share the journal. Handlers that wait for it need no
// processor, so there may be more than keySlots provides for; and claims span slots, so many make them no smaller.
func (s *Stage) addSlotsLocked() {
	k := s.mu.keyed
	if n := len(k.slots); n == 1 || n >= mostSlots || k.anyOwned() {
		return
	}
	n := mostSlots
	if k.loose {
		n++ // for what has no key
	}
	s.reslotLocked(n)
	k.added = true
}

func (k *keyed) anyOwned() bool {
	return slices.ContainsFunc(k.slots, func(slot keySlot) bool { return slot.busy })
}

// noteClaim notes the service time of a claim of n. Several slots make small claims, whose own cost would
// keep up the vote for several.
func (k *keyed) noteClaim(per, own time.Duration, n int) {
	if k.net = per; per > 0 && per < worthSharing {
		k.net = max(1, per-own/time.Duration(n))
	}
}

// vote counts the service time of the last claim.
func (k *keyed) vote(per time.Duration, slow bool) {
	switch {
	case slow || (k.votes > 0 && k.holds()):
		k.votes = 0
	case k.n <= swiftBacklog && k.trial.isDue(per, k.swift) && !k.holds():
		k.votes = swiftVotes
	case per >= k.against():
		k.votes = max(0, k.votes-1)
	case per > 0 && per < swiftBelow:
		k.votes = min(swiftVotes, k.votes+1)
	}
	k.swift = (k.votes == swiftVotes && k.n <= swiftBacklog) || (k.swift && k.votes > 0)
}

// against is the service time from which a claim votes against a single slot.
func (k *keyed) against() time.Duration {
	if k.swift && k.trial.left > 0 {
		return swiftBelow
	}
	return swiftUpTo
}

// swiftTrial says when to try a single slot. With several, envelopes and the state of their keys keep changing
// processors: where these are far apart, that alone takes a handler that does nothing beyond swiftUpTo.
type swiftTrial struct {
	hopes int // lead of the claims below swiftTried
	pause int // claims that a trial waits for: more after each, fewer while a single slot lasts
	left  int // claims of the trial under way: each that is not for a single slot is against it
}

func (t *swiftTrial) isDue(per time.Duration, swift bool) bool {
	if swift {
		t.hopes, t.pause, t.left = 0, max(0, t.pause-1), max(0, t.left-1)
		return false
	}
	switch t.left = 0; {
	case per <= 0 || per >= swiftTried:
		t.hopes = max(0, t.hopes-1)
	case t.hopes < swiftVotes+t.pause:
		t.hopes++
	default:
		t.hopes, t.pause, t.left = 0, min(2*t.pause+swiftTrialFor, swiftPause), swiftTrialFor
		return true
	}
	return false
}

// holds says whether some key is held.
func (k *keyed) holds() bool {
	for i := range k.slots {
		if len(k.slots[i].held) > 0 {
			return true
		}
	}
	return false
}

// reslotLocked moves what waits, and the keys that are held, to n new slots. Each key is
// in one slot before and after, and so keeps its order; the oldest stay at the front.
func (s *Stage) reslotLocked(n int) {
	k := s.mu.keyed
	old := k.slots
	k.slots, k.ready, k.added = make([]keySlot, n), slotList{}, false
	for q := oldestOf(old); q != nil; q = oldestOf(old) {
		k.n--
		k.push(&s.mu.pool, q.Front())
		q.Skip(&s.mu.pool, 1)
	}
	for i := range old {
		for key, side := range old[i].held {
			k.slotOf(key).holdWith(key, side)
		}
	}
	for _, ex := range s.mu.execs {
		if ex.slot == &old[0] && k.loose {
			ex.slot = &k.slots[0] // it has no key
		} else if ex.slot != nil {
			ex.slot = k.slotOf(ex.key)
		}
	}
	s.markSlotsLocked()
}

// oldestOf returns the queue of the slot whose first envelope has entered first, or nil.
func oldestOf(slots []keySlot) (q *fifo) {
	for i := range slots {
		if e := slots[i].q.Front(); e != nil && (q == nil || e.before(q.Front())) {
			q = &slots[i].q
		}
	}
	return q
}

// slotBlockedLocked says that the only slot of swift handlers waits for a next stage which has
// no room soon. Other keys may go elsewhere.
func (s *Stage) slotBlockedLocked() bool {
	k, to := s.mu.keyed, s.blockedOn.Load()
	return k.swift && k.stuck && to != nil && (to.slow.Load() || to.idle.Load())
}

// markSlotsLocked tells publishers whether to mark their envelopes.
func (s *Stage) markSlotsLocked() {
	k := s.mu.keyed
	if !k.marked || k.whole() {
		k = nil
	}
	s.marks.Store(k)
}
