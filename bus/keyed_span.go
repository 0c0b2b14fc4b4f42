package bus

import "github.com/sedabus/seda/internal/queue"

// A short queue leaves each of many slots one or two envelopes, and a claim from one slot would hardly share its
// call of the journal. So such a claim spans several slots, and owns them all.

// spansSlotsLocked is how many slots a claim may take beside its first: its handler's part of those that are ready.
// Slots that were added stay when the journal gets quick, so claims go on to span them.
func (s *Stage) spansSlotsLocked() int {
	k := s.mu.keyed
	if !s.sharing.gathers() && (!k.added || s.mu.sharesWait()) {
		return 0
	}
	return k.ready.n / s.handlersHereLocked()
}

// maySpan says whether slot can be one of several of a claim.
func (k *keyed) maySpan(slot *keySlot) bool {
	return !k.loose || (len(slot.held) == 0 && slot != &k.slots[0] && !k.brief)
}

// startable is how many envelopes a claim can take from slot, up to most.
func (slot *keySlot) startable(most int) int {
	if head := slot.q.Head(); head != nil && !slot.busy {
		return slot.unheld(head, min(most, head.Size()))
	}
	return 0
}

// trySpan makes ex's claim from the first n of slot and further slots, if it can. Else it returns how many of these n may be claimed.
func (k *keyed) trySpan(s *Stage, ex *executor, slot *keySlot, n int, force bool) (allowed int, claimed bool) {
	c := k.preview(s, slot, n)
	if c == nil {
		return s.allowedLocked(ex, slot.q.Head(), n, force), false
	}
	if allowed = s.allowedLocked(ex, c, c.Size(), force); allowed <= n {
		s.mu.pool.Put(c)
		return allowed, false
	}
	k.claimPreview(&s.mu.pool, ex, slot, c, allowed)
	return allowed, true
}

// preview returns a copy of the first n of slot and of what a claim can take from the next slots that are ready, or nil without these.
func (k *keyed) preview(s *Stage, slot *keySlot, n int) *chunk {
	most, more := s.mu.batch, s.spansSlotsLocked()
	if n >= most || more == 0 || !k.maySpan(slot) {
		return nil
	}
	c, head := s.mu.pool.For(most), slot.q.Head()
	c.Append(head, head.Rd, head.Rd+n)
	for next := k.ready.head; more > 0 && c.Size() < most && k.maySpan(next); next, more = next.next, more-1 {
		k.followFirst(&s.mu.pool, next)
		if n := next.startable(most - c.Size()); n > 0 {
			head = next.q.Head()
			c.Append(head, head.Rd, head.Rd+n)
		}
	}
	return c
}

// claimPreview makes the first n of c the claim of ex. They are more than slot has given to it.
func (k *keyed) claimPreview(p *queue.Pool[Envelope], ex *executor, slot *keySlot, c *chunk, n int) {
	clear(c.Items[n:c.N])
	c.N, ex.c, ex.holding = n, c, false
	k.n -= n
	for link := &ex.slot; ; slot = k.ready.pop() {
		if taken := slot.startable(n); taken > 0 {
			slot.q.Skip(p, taken)
			slot.busy, *link, link = true, slot, &slot.also
			if n -= taken; n == 0 {
				return
			}
		}
	}
}

// owns says whether ex has slot, or a key of it.
func (ex *executor) owns(slot *keySlot) bool {
	own := ex.slot
	for own != nil && own != slot && !ex.holding && !ex.passed { // else the slot may be another's by now
		own = own.also
	}
	return own == slot
}

// disown lets others go on with the slots that ex owns.
func (k *keyed) disown(ex *executor) {
	for slot := ex.slot; slot != nil; {
		next := slot.also
		slot.busy, slot.also = false, nil
		k.offer(slot)
		slot = next
	}
}

// putBack returns c.Items[a:b] of ex's claim to the front of their slots.
func (k *keyed) putBack(p *queue.Pool[Envelope], ex *executor, a, b int) {
	k.n += b - a
	if ex.slot.also == nil {
		ex.slot.q.PushFrontRange(p, ex.c, a, b)
		k.offer(ex.slot) // unless it is ex's own
		return
	}
	for i := b - 1; i >= a; i-- {
		k.slotOf(ex.c.Items[i].Key).q.PushFrontRange(p, ex.c, i, i+1)
	}
}
