package bus

// resumedLine is the followers of a key that have gone back to the front of their slot, but for the one that starts
// next. They stay there until an executor looks for more work, and a shedder must not lose sight of them meanwhile.
type resumedLine struct {
	key string
	n   int
}

// resume notes that so many followers of key are about to go back.
func (slot *keySlot) resume(key string, followers int) {
	if n := followers + slot.resumedOf(key) - 1; n > 0 {
		slot.resumed = resumedLine{key, n}
	} else if slot.resumed.key == key {
		slot.resumed = resumedLine{}
	}
}

// resumedOf is how many of key there are. Some may have expired or been pushed out.
func (slot *keySlot) resumedOf(key string) int {
	if r := &slot.resumed; r.n > 0 && r.key == key && !slot.busy && slot.q.Len() > 0 && slot.q.Front().Key == key {
		return min(r.n, slot.q.Len())
	}
	return 0
}

// paused is how many follow a retry that waits for its time, or a stuck handler or consumer. k may be nil.
func (k *keyed) paused() int {
	if k == nil {
		return 0
	}
	return k.aside
}

// inSides is how many are known to follow a key that is held. k may be nil.
func (k *keyed) inSides() int {
	if k == nil || k.serial {
		return 0
	}
	return k.n - k.inSlots()
}

// pauses says that key is held by a retry that waits for its time, or by a stuck handler or consumer. k may be nil.
func (k *keyed) pauses(key string) bool {
	if k.paused() == 0 {
		return false
	}
	side := k.slotOf(key).held[key]
	return side != nil && side.delayed
}

// lineOf is how many are known to wait for key, also between two of its calls. k may be nil.
func (k *keyed) lineOf(key string) int {
	if k == nil || k.n == 0 || k.serial {
		return 0
	}
	return k.followersOf(key) + k.slotOf(key).resumedOf(key)
}

// onlyFollowers says that some wait beside the paused lines, and none of them can start. k may be nil.
func (k *keyed) onlyFollowers() bool {
	return k != nil && !k.serial && k.n > k.aside && k.ready.n == 0
}
