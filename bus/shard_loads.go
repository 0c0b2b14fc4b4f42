package bus

import "sync/atomic"

// loadBoard says for each part of a stage with a shedder what it had in hand when its lock was last released.
//
// The entries lie side by side on purpose. A part reads all of them whenever it writes its own, so sharing a cache
// line with siblings costs it little, and saves it seven lines of eight.
type loadBoard struct {
	lines atomic.Pointer[[]*loadLine] // replaced when it grows; a line never moves
}

const loadsInLine = 8

// loadLine has entries of busy<<32 + waiting, so that one addition sums up both.
type loadLine [loadsInLine]atomic.Int64

// provideFor makes sure that the i-th part has an entry. Parts are made one at a time.
func (b *loadBoard) provideFor(i int) {
	var lines []*loadLine
	if old := b.lines.Load(); old != nil {
		lines = *old
	}
	for len(lines) <= i/loadsInLine {
		lines = append(lines, new(loadLine)) // beyond what readers of the old list look at
	}
	b.lines.Store(&lines)
}

// note writes the entry of the i-th part, whose lock is held.
func (b *loadBoard) note(i, waiting, busy int) {
	own := &(*b.lines.Load())[i/loadsInLine][i%loadsInLine]
	if both := int64(busy)<<32 + int64(waiting); own.Load() != both {
		own.Store(both)
	}
}

// beside adds up all entries but that of the i-th part, whose lock is held.
//
// hot: 0 allocs, no locks, no time
func (b *loadBoard) beside(i int) (waiting, busy int) {
	lines := *b.lines.Load()
	both := -lines[i/loadsInLine][i%loadsInLine].Load()
	for _, l := range lines {
		both += l[0].Load() + l[1].Load() + l[2].Load() + l[3].Load() + l[4].Load() + l[5].Load() + l[6].Load() + l[7].Load()
	}
	waiting = int(int32(both))
	return waiting, int((both - int64(waiting)) >> 32)
}
