package bus

import "time"

// To lock its key an envelope needs a claim of its own. Where the calls take less than those claims, one executor does
// more than any number: it takes whole claims, and has all keys of the part while one lasts. A claim that is cut down
// keeps the key in its handler only, and others pass that.

const (
	// allKeyed is keyLocks.share when each envelope has a key.
	allKeyed = 1 << 16
	// shareOver is about how many of the latest envelopes make that share.
	shareOver = 256
	// regainsAStart is how many followers step aside and come back in about the time of one claim.
	regainsAStart = 8
)

// noteShareLocked notes a claim of these, and returns how many have a key. Beside a DeadLetter hook the share stays 0,
// and keys are locked one by one: it is called while a claim is settled, and may wait for any of them.
func (s *Stage) noteShareLocked(items []Envelope) (keys int) {
	for i := range items {
		if items[i].Key != "" {
			keys++
		}
	}
	if k := s.mu.locks; s.bus.cfg.Hooks.DeadLetter == nil {
		k.share += (keys*allKeyed - len(items)*k.share) / shareOver
	}
	return keys
}

// locksSwiftly says that to lock keys one by one would take longer than the handlers do.
func (m *stageMu) locksSwiftly() bool {
	return m.locks != nil && m.per > 0 && m.per < claimCost*time.Duration(m.locks.share)/allKeyed
}

// mayLockAll says whether the next claim may have any keys.
func (m *stageMu) mayLockAll() bool { return m.locksSwiftly() && m.locks.allFree() }

// regainAllLocked puts back who follow keys that nobody has, if whole claims can be made of them. After one
// slow call that may be all that waits, and after the next one again: so starts have to pay for it in between.
func (s *Stage) regainAllLocked() {
	m := &s.mu
	if m.executed > 0 || m.batch <= 1 || m.locks.unpaid > 0 || !m.locksSwiftly() {
		return
	}
	for _, l := range m.locks.byKey {
		if l.busy {
			return // on another shard
		}
	}
	m.locks.unpaid = m.locks.Len() / regainsAStart
	m.locks.recallInOrder(s)
}

// recallInOrder is recall with the oldest first. Key by key the first of one would wait for all of the others.
func (k *keyLocks) recallInOrder(s *Stage) {
	p, all := &s.mu.pool, s.mu.classes
	for class := range k.sides {
		var merged fifo
		for len(k.sides[class]) > 0 {
			side := k.sides[class][0]
			slot, _ := merged.Slot(p)
			side.Pop(p, slot)
			k.left(class, side)
		}
		all.n += merged.Len()
		all.q[class].Prepend(&merged)
	}
	k.recall(s) // the retries
	k.prune()
}

// allFree says that no key is locked or waited for.
func (k *keyLocks) allFree() bool { return k.all == nil && len(k.byKey) == 0 }

// allLocked says that nothing can be claimed. k may be nil.
func (k *keyLocks) allLocked() bool { return k != nil && k.all != nil }

// hasAll says whether the claim of ex has all keys. k may be nil.
func (k *keyLocks) hasAll(ex *executor) bool { return k != nil && k.all == ex }

// unlockAll takes all keys from the claim of ex, if it has them. k may be nil.
func (k *keyLocks) unlockAll(ex *executor) {
	if k.hasAll(ex) {
		k.all = nil
	}
}

// keepOnlyKeyLocked turns ex's claim of a slot, or of all keys, into one of the key that it is handling. It
// may have neither any more.
func (s *Stage) keepOnlyKeyLocked(ex *executor, key string) {
	switch k := s.mu.locks; {
	case k.hasAll(ex):
		if k.all = nil; key != "" {
			ex.locked = k.lock(s, key)
		}
	case ex.slot != nil && !ex.retries:
		s.mu.keyed.keepOnlyKey(ex, key)
	}
}
