package bus

import "github.com/sedabus/seda/internal/queue"

// claim makes ex's claim from the first slot that has something to start.
func (k *keyed) claim(s *Stage, ex *executor, force bool) bool {
	s.fitSlotsLocked()
	s.spreadLanes()
	k.favourOldest()
	for k.ready.n > 0 {
		switch slot := k.ready.pop(); {
		case slot.busy: // by a claim of what was set aside, whose end offers it again
		case s.mu.batch > 1 && s.takesSlotLocked(slot):
			if k.claimSlot(s, ex, slot, force) {
				return true
			}
		case k.claimOne(s, ex, slot, force):
			return true
		}
	}
	if s.slotBlockedLocked() {
		k.swift, k.votes = false, 0
		return k.claim(s, ex, force)
	}
	return false
}

// spareExecutorsLocked is how many executors are about to find that the keys of what is next are taken:
// each publish and each reading may start one. In a part with classes it takes a claim to tell, and all count.
func (s *Stage) spareExecutorsLocked() int {
	m := &s.mu
	if m.locks == nil && (m.keyed == nil || m.keyed.anyFirstFree()) {
		return 0
	}
	return max(0, m.active-m.executed)
}

// anyFirstFree says whether the first of some slot could be started.
func (k *keyed) anyFirstFree() bool {
	for slot := k.ready.head; slot != nil; slot = slot.next {
		if e := slot.q.Front(); e != nil && !slot.busy && slot.held[k.orderKey(e.Key)] == nil {
			return true
		}
	}
	return false
}

// takesSlotLocked says whether a claim of several is made from slot. One that shares its wait for the journal goes up to
// the next key that is held: else a slot in which claims were of one for a moment would never be free of these again.
func (s *Stage) takesSlotLocked(slot *keySlot) bool {
	if k := s.mu.keyed; s.mu.sharesWait() {
		deep := s.sharing.depthFor(slot.q.Len() > 1 || s.spansSlotsLocked() > 0)
		return (len(slot.held) == 0 || (!k.loose && !k.serial)) && s.slotsSufficeLocked(slot, deep)
	}
	return len(slot.held) == 0 || s.passesRetriesLocked()
}

// passesRetriesLocked says that the keys which are held are presumably so by retries that pause, and tell
// nothing of the handlers. One such key would else have all others of its slot claimed singly, maybe for hours.
func (s *Stage) passesRetriesLocked() bool {
	m := &s.mu
	return !m.keyed.loose && !m.keyed.serial && m.delayed > m.postponed && m.heldUp == 0 && !s.slowOnAverage.Load()
}

// claimSlot claims several envelopes and with them the slot, unless others may be handled
// beside them.
func (k *keyed) claimSlot(s *Stage, ex *executor, slot *keySlot, force bool) bool {
	k.followFirst(&s.mu.pool, slot)
	head := s.headLocked(&slot.q, s.mu.batch)
	if head == nil {
		return false
	}
	n, claimed := k.trySpan(s, ex, slot, slot.unheld(head, k.mostOf(s, head)), force)
	if claimed {
		return true
	}
	for n == 0 && k.loose {
		if head = k.setAside(s, slot, queue.Len); head == nil {
			return false
		}
		n = s.allowedLocked(ex, head, k.mostOf(s, head), force)
	}
	if n == 0 {
		k.stuck = true
		return false // offered again when the next stage has room
	}
	s.claimHead(ex, &slot.q, n)
	k.n -= n
	k.own(ex, slot)
	return true
}

// own gives ex the slot of its claim, unless others may be handled beside that.
func (k *keyed) own(ex *executor, slot *keySlot) {
	if c := ex.c; k.loose && !k.brief && keyless(c.Items[c.Rd:c.N]) == c.Size() {
		k.take(ex, slot, "")
		k.offer(slot)
		return
	}
	slot.busy = true
	ex.slot, ex.holding = slot, false
}

// unheld returns how many of the first n of c come before any whose key is held.
func (slot *keySlot) unheld(c *chunk, n int) int {
	for i := 0; i < n && len(slot.held) > 0; i++ {
		if slot.held[c.Items[c.Rd+i].Key] != nil {
			return i
		}
	}
	return n
}

// mostAside is how many of the first n of c, which were set aside, a claim may take: those of one slot,
// if handlers are brief. The others of that slot wait for its end, and with them all that was set aside later.
func (k *keyed) mostAside(s *Stage, c *chunk, n int) int {
	if n == 1 || k.brief || s.mu.per >= briefHandler || s.slowOnAverage.Load() {
		return 1
	}
	items := c.Items[c.Rd : c.Rd+n]
	if items[0].Key == "" {
		return keyless(items)
	}
	slot := k.slotOf(items[0].Key)
	if len(slot.held) > 0 {
		return 1
	}
	for i := range items {
		if k.slotOf(items[i].Key) != slot {
			return i
		}
	}
	return n
}

// mostOf is how many of c a claim may take. What has no key is shared with the other executors: in a
// small stage one claim would have all places, and leave them nothing.
func (k *keyed) mostOf(s *Stage, c *chunk) int {
	if k.loose && !k.brief && c.Items[c.Rd].Key == "" {
		return min(s.shareLocked(), c.Size())
	}
	return min(s.mu.batch, c.Size())
}

// keyless returns how many of the envelopes come before any with a key.
func keyless(items []Envelope) int {
	for i := range items {
		if items[i].Key != "" {
			return i
		}
	}
	return len(items)
}

// claimOne claims the first envelope whose key is not held, and its key.
func (k *keyed) claimOne(s *Stage, ex *executor, slot *keySlot, force bool) bool {
	p := &s.mu.pool
	for e := slot.q.Front(); e != nil; e = slot.q.Front() {
		if side, held := slot.held[k.orderKey(e.Key)]; held {
			k.follow(p, slot, side)
			continue
		}
		if s.allowedLocked(ex, slot.q.Head(), 1, force) == 0 {
			if k.loose {
				k.setAside(s, slot, 1) // those behind it may follow one that is in a handler
				continue
			}
			k.stuck = true
			return false
		}
		slot.q.Pop(p, ex.soloSlot())
		k.n--
		k.take(ex, slot, ex.c.Items[0].Key)
		k.offer(slot)
		return true
	}
	return false
}

// follow moves the first of slot, whose key is held, to the followers of that key.
func (k *keyed) follow(p *queue.Pool[Envelope], slot *keySlot, side *followers) {
	if slot.resumed.key == slot.q.Front().Key {
		slot.resumed = resumedLine{}
	}
	if n := slot.q.MoveRun(p, &side.fifo); side.delayed {
		k.aside += n
	}
	k.sides.fix(side)
}

// followAll does so in each slot until the first could start, as the next claims would.
func (k *keyed) followAll(p *queue.Pool[Envelope]) {
	for i := range k.slots {
		k.followFirst(p, &k.slots[i])
	}
}

// followFirst does so in one.
func (k *keyed) followFirst(p *queue.Pool[Envelope], slot *keySlot) {
	for len(slot.held) > 0 && slot.q.Len() > 0 {
		side, held := slot.held[k.orderKey(slot.q.Front().Key)]
		if !held {
			return
		}
		k.follow(p, slot, side)
	}
}

// setAside lets others pass the first of slot, whose next stage has no room, and up to so many
// in all that go there. It returns what is the head then.
func (k *keyed) setAside(s *Stage, slot *keySlot, most int) *chunk {
	before := slot.q.Len()
	s.setSomeAsideLocked(&slot.q, most)
	k.n -= before - slot.q.Len()
	return slot.q.Head()
}

// take makes ex the holder of a key of slot.
func (k *keyed) take(ex *executor, slot *keySlot, key string) {
	ex.slot = slot
	if k.loose && key == "" {
		ex.holding, ex.passed = false, true // there is nothing to hold
		return
	}
	ex.key = k.orderKey(key)
	ex.slot.hold(ex.key)
	ex.holding = true
}
