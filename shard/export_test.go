package shard

// OpenLanes returns how many lanes the shards know of.
func OpenLanes[T any](rt *Runtime[T]) int {
	n := 0
	for _, s := range rt.cur.Load().shards {
		s.in.mu.Lock()
		n += len(s.in.mu.lanes)
		s.in.mu.Unlock()
	}
	return n
}

// FindsByLooking tells whether the first loop of rt, which has ended, would find an item that is pushed while it
// spins or yields.
func FindsByLooking[T any](rt *Runtime[T]) bool {
	s := rt.cur.Load().shards[0]
	s.in.pending.Store(true)
	return s.look()
}

// Overlook leaves v with the first loop, which is parked, as if that had been held up between its last look at the
// clock and its sleep: v is overdue, and the alarm is yet to go off. In a bubble no time passes there.
func Overlook[T any](rt *Runtime[T], v T) {
	rt.cur.Load().shards[0].delayed.Push(1, postponed[T]{v: v})
}
