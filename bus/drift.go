package bus

// Slots of keys, and parts that share handlers, take turns. With equal turns alone, one that gets a little more work than the
// others comes to have all places of a stage that stays full, and its work waits as many times as long as there are of them.

// levelEvery is one in how many turns goes to the one that is furthest behind.
const levelEvery = 4

// favourOldest does that for slots, by age.
func (k *keyed) favourOldest() {
	if k.turns++; k.turns%levelEvery != 0 || k.ready.n < 2 {
		return
	}
	oldest := k.ready.head
	first := oldest.q.Front()
	if first == nil || first.flags&flagRequeued != 0 { // it was put first on purpose
		return
	}
	for slot := oldest.next; slot != nil; slot = slot.next {
		if e := slot.q.Front(); e != nil && e.entered < first.entered {
			oldest, first = slot, e
		}
	}
	k.ready.toFront(oldest)
}

// favourFullestLocked does it for the parts in line for a handler, by their places: their queues are behind
// other locks. It returns whose turn it is instead of the i-th's.
func (p *permits) favourFullestLocked(i int) int {
	if p.turns++; p.turns%levelEvery != 0 {
		return i
	}
	most := 2 * p.mu.queue[i].backlog()
	for j, s := range p.mu.queue {
		if n := s.backlog(); n > most && p.freeLocked(s) {
			i, most = j, n
		}
	}
	return i
}

// backlog is how many places of s are taken by what is not delayed; 0 with classes, where
// that may be the lowest. It needs no lock.
func (s *Stage) backlog() int {
	if s.mu.classes != nil { // immutable
		return 0
	}
	return max(0, s.taken()-int(s.mu.delayedNow.Load()))
}
