package bus

import "time"

// deepSlots is how many have to wait for each handler so that hardly any finds all free slots empty.
const deepSlots = 8

// roomFrom is the time of the journal from which claims need room to be kept for them. Below it they
// grow within the wait that shedders and windows allow anyway, a millisecond.
const roomFrom = watchAfter * 3 / 8

// timing is how many claims of one it takes to know the journal anew.
const timing = 2 * paceSpan

// sharing is what a stage knows of the gain when the envelopes of a claim share one call of the journal.
type sharing struct {
	alone, shared time.Duration // what the journal takes for an entry, of late: in claims of one, and of several
	among         time.Duration // the same in any claim of one, also among large ones
	call, claim   time.Duration // what it takes for a claim, and what a claim takes in all, of late
	spent, ended  float64       // ns that handlers had for the latest claims, the older the less, and how many envelopes these were
	endedAt       int64         // bus clock, of the latest claim
	drained       bool          // it has left nothing waiting
	allowed       time.Duration // what the deadlines of the latest claim have left for this stage
	could         int           // how many could share the latest call
	singles       int           // claims of one in a row
	doubt         int           // how many claims are to come before sharing is tried again,
	doubted       int           // and were to when the doubt began
	toTime        int           // claims of one that are still to come, see keepTimed
	untimed       int           // claims with long calls since the last of these
}

// noteRate is told of a claim of n that took so long. It goes by the time since the one before: handlers
// that wait for a key, a permit or the next stage do not work the room off. But not if that one has left nothing
// waiting: between lumps that were cut short they idle for want of room.
func (h *sharing) noteRate(now int64, took time.Duration, n, handlers int, drained bool) {
	const (
		rounds = 4 // of all handlers, whose claims may end together
		pause  = 4 // claims; a longer one is for want of work
	)
	span := float64(max(paceSpan, rounds*handlers))
	h.claim += (tamed(took, h.claim) - h.claim) / paceSpan
	spent := float64(took)
	if !h.drained {
		spent = float64(min(max(0, now-h.endedAt), pause*int64(took))) * float64(handlers)
	}
	h.spent += spent - h.spent/span
	h.ended += float64(n) - h.ended/span
	h.endedAt, h.drained = now, drained
}

// note is told of a claim of n: the journal's part of its time, what its deadlines allowed, and how many could share the call.
func (h *sharing) note(recording, allowed time.Duration, n, could int) {
	h.allowed, h.could = allowed, could
	h.call += (tamed(recording, h.call) - h.call) / paceSpan
	if h.doubt > 0 {
		if h.doubt--; h.doubt == 0 {
			h.shared = min(h.shared, h.alone*7/10) // so that it takes a few claims to doubt again, and one is no proof
		}
	}
	if n == 1 {
		h.noteAlone(tamed(recording, h.alone))
	} else {
		h.noteShared(tamed(recording/time.Duration(n), h.alone))
	}
}

// tamed is how much of a time counts beside what is known. A first call, or one that hangs, would give room for good, or raise a doubt.
func tamed(took, known time.Duration) time.Duration { return min(took, max(4*known, watchAfter)) }

// noteAlone believes only a row of claims of one while room is kept: one among large claims
// may have waited behind these at the journal, and they would get more room for that.
func (h *sharing) noteAlone(recording time.Duration) {
	const calm = 8 // claims
	h.singles, h.toTime = min(h.singles+1, calm), max(0, h.toTime-1)
	h.among += (recording - h.among) / calm
	switch {
	case h.alone == 0:
		h.alone, h.shared = recording, recording/2
	case h.singles == calm || !h.pays():
		h.alone += (recording - h.alone) / paceSpan
	}
}

// noteShared doubts for twice as long each time: where there is no gain, a try makes some wait longer.
func (h *sharing) noteShared(each time.Duration) {
	const (
		span                  = 8         // claims; one slow call says nothing
		leastDoubt, mostDoubt = 256, 8192 // claims
	)
	h.shared += (each - h.shared) / span
	h.singles = 0
	switch {
	case h.shared <= h.alone/2:
		h.doubt, h.doubted = 0, 0
	case h.shared <= h.alone-h.alone/4:
		h.doubt = 0
	case h.doubt == 0: // each entry takes a time of its own, or alone is out of date
		h.doubted = min(max(leastDoubt, 2*h.doubted), mostDoubt)
		h.doubt, h.toTime = h.doubted, timing
	}
}

// keepTimed returns how large the next claim may be where room is kept. That goes by alone, and keeps it from being measured:
// so there are claims of one when a doubt begins, and now and then while calls take far longer, as if the journal had changed.
func (h *sharing) keepTimed() int {
	const trusted = 1024 // claims
	if h.pays() && h.call > 2*h.alone {
		if h.untimed++; h.untimed >= trusted {
			h.toTime, h.untimed = timing, 0
		}
	}
	if h.toTime > 0 && h.call >= roomFrom {
		return 1
	}
	return h.could
}

// pays says that a longer queue gets more done, as far as the journal goes.
func (h *sharing) pays() bool { return h.alone >= roomFrom && h.doubt == 0 }

// usual is the time of a call, as far as room may go by it. Under load a group commit takes up to twice what the first, lone ones took.
func (h *sharing) usual() time.Duration { return min(max(h.alone, h.among), 2*h.alone) }

// affordable is the time that deadlines leave for a queue, beyond the claim that ends it and half of one under way.
// A window needs all of that one: unlike a shedder it lets in what will be late.
func (h *sharing) affordable(window bool) time.Duration {
	claims := h.claim * 3 / 2
	if window {
		claims = 2 * h.claim
	}
	return h.allowed - max(2*h.alone, 2*h.call, claims)
}

// gathers says that a claim is worth putting together from several chunks, slots or lanes.
func (h *sharing) gathers() bool { return h.call >= slowHandler && h.doubt == 0 }

// affordsMore says that sharing pays, and that deadlines allow for a wait and a claim that are somewhat longer than a call.
func (h *sharing) affordsMore() bool { return h.pays() && h.allowed > h.call*5/2 }

// hurriesLocked says that the deadline of e may not allow for a full claim, which takes up to two calls, and one more.
func (s *Stage) hurriesLocked(e *Envelope) bool {
	return e.deadline != 0 && s.bus.timeLeft(e, s.bus.clock.Coarse()) < 3*s.sharing.call
}

// headLocked returns the first chunk of q. Behind a journal that has n envelopes if q has as many: the rest of a
// chunk would make a claim by itself, and take as long a call as a full one.
func (s *Stage) headLocked(q *fifo, n int) *chunk {
	if s.sharing.gathers() {
		q.FillHead(&s.mu.pool, n)
	}
	return q.Head()
}

// depthFor is how many have to wait for each handler before a claim, of several or not, owns its slot, although that may leave a handler idle. One by
// one they would keep a stage at a queue of deepSlots for each handler, and a shedder would take the end of each burst for a service that got slow.
func (h *sharing) depthFor(several bool) int {
	const ample = 8 // with fewer, a busy slot gets less done by one handler than by those that it keeps out
	if h.could >= ample && h.doubt == 0 && several {
		return 0
	}
	return deepSlots
}

// handlersHereLocked is workersLocked, but of a part no more than its share of the stage's, or than it uses.
func (s *Stage) handlersHereLocked() int {
	if s.whole == nil {
		return s.workersLocked()
	}
	return min(s.workersLocked(), max(1, s.mu.active, s.workersOfAllLocked()/max(1, s.whole.place.Load().homes)))
}

// grantsRoomLocked says that the stage has a window or a shedder which would be wider by the room.
func (s *Stage) grantsRoomLocked() bool {
	return (s.mu.desk != nil && s.mu.cfg.Credit.Window == 0) || (s.shed != nil && s.roomBeyondBound(1) > 0)
}

// sharingRoomLocked is for how many envelopes each handler needs room so that it has so many full claims. Shedders and
// adaptive windows go by the rate that they measure: without that room claims would fall to one, and the rate would bear them out.
// It is bounded in time, too, so that it grows only as far as the stage gets quicker by it.
func (s *Stage) sharingRoomLocked(claims int) int {
	const callsAClaim = 3 // of the journal: the most time that the room for a claim may cost
	h, m := &s.sharing, &s.mu
	if !h.pays() || m.topic != nil {
		return 0
	}
	full := min(m.batch, h.could)
	span := min(time.Duration(claims)*callsAClaim*h.usual(), h.affordable(m.desk != nil))
	if full <= 1 || span <= 0 || (m.keyed != nil && !s.slotsSufficeLocked(m.keyed.slotOf(""), 0)) {
		return 0
	}
	return int(min(float64(claims*full), 0.5+float64(span)*h.ended/max(1, h.spent)))
}

// allowedAStage is the least time that the deadline of any of items left, at its entry, for each stage that it had to pass.
func (b *Bus) allowedAStage(items []Envelope) time.Duration {
	least := maxDuration
	for i := range items {
		if e := &items[i]; e.disp != dispGone && e.deadline != 0 {
			least = min(least, b.allowed(e)/time.Duration(1+e.Slip.Len()))
		}
	}
	return least
}
