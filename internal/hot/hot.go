// Package hot finds the keys that make most of some work, in bounded memory, for
// package shard and for the sharded mode of the bus.
package hot

// counters is how many keys are kept: one above a sixteenth of the work is among
// them for certain.
const counters = 16

// Keys is a space-saving sketch over samples. A key's count is never too low, and too
// high by a sixteenth of the total at most. The zero value of K is no key. The zero
// value is empty; it is not safe for concurrent use.
type Keys[K comparable] struct {
	top [counters]struct {
		key   K
		count uint64
	}
	total uint64 // samples, also of what has no key
}

// Note takes a sample that counts n times.
func (h *Keys[K]) Note(key K, n uint64) {
	h.total += n
	var none K
	if key == none {
		return
	}
	least := 0
	for i := range h.top {
		if h.top[i].key == key {
			h.top[i].count += n
			return
		}
		if h.top[i].count < h.top[least].count {
			least = i
		}
	}
	h.top[least].key = key
	h.top[least].count += n // it may have had as many before
}

// Total returns how many samples there are.
func (h *Keys[K]) Total() uint64 { return h.total }

// Halve lets the samples count half, so many times over.
func (h *Keys[K]) Halve(times uint64) {
	h.total >>= times
	for i := range h.top {
		h.top[i].count >>= times
	}
}

// Fade lets the samples count half until they are no more than most. h may be nil.
func (h *Keys[K]) Fade(most uint64) {
	for h != nil && h.total > most {
		h.Halve(1)
	}
}

// First returns the key with most samples, how many it has, and how many there are.
// h may be nil.
func (h *Keys[K]) First() (key K, count, total uint64) {
	if h == nil {
		return key, 0, 0
	}
	for i := range h.top {
		if h.top[i].count > count {
			key, count = h.top[i].key, h.top[i].count
		}
	}
	return key, count, h.total
}
