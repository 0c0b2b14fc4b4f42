package bus

import "sync/atomic"

// door is what a stage with a shedder keeps for its questions.
type door struct {
	asking atomic.Int32 // publishes at the door
	coming forecast
	forks  atomic.Bool  // work has come that passes what is set aside
	shedAt atomic.Int64 // bus clock, about when its shedder has refused last
	pace   atomic.Int64 // with a journal: the service time of all parts, for one that is refused all would never learn

	// used is the part of the handlers that was busy at the latest failures, as the bits of a float32. It is one for
	// all parts: with only its own failures each would be late to notice an overload, and let retries take all places.
	used atomic.Uint32

	sums [seldoms]atomic.Int32 // over all parts

	_ [64]byte // publishers of lots read this one only

	loads     loadBoard
	strict    atomic.Bool // each is asked about: no lots
	standing  standing
	backlog   atomic.Bool  // work had to wait, as of the last that has ended
	extended  atomic.Bool  // publishes are asked about along the stage's extensions
	tailed    atomic.Bool  // deadlines are held against the queues of extensions without a shedder
	toBacklog atomic.Int32 // while they are: see Stage.toBacklog
	unbounded atomic.Bool  // hops do not stop at the bound, see forksInOrderLocked
	backedUp  atomic.Int64 // bus clock, since when it is half full and no call has succeeded, or 0; see isDownLocked

	_ [64]byte
}

func (d *door) noteShed(now int64) {
	if now-d.shedAt.Load() > int64(watchAfter)/2 { // else the line need not change hands
		d.shedAt.Store(now)
	}
}
