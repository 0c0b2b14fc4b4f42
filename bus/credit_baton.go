package bus

import (
	"cmp"
	"sync"
	"sync/atomic"
	"time"
)

// A pull consumer that acks a batch frees its credits faster than producers wake. Each would be served once, and the rest
// go to the one that runs first: that which was woken last, so the lightest, or the lowest class. So while producers differ,
// a settlement returns only when the producer that it has served runs, which is then soon back in line.

// batonShare bounds those waits to one part in so many of the time. A producer that computes may keep the processor for long.
const batonShare = 16

// baton is held for a producer from when it is served until it runs. Meanwhile the producer waits only for a processor, or for
// the lock of its stage.
type baton struct {
	mu   sync.Mutex
	held atomic.Bool  // so that consumers only read while it is not
	paid atomic.Int64 // bus clock, by when the waits so far are within their share
}

// handBatonLocked is the part of handOffLocked for consumers. Those that take little time for each envelope of a
// batch could afford too few waits to keep the shares.
func (s *Stage) handBatonLocked(w *waiter) {
	if s.mu.pull == nil || s.mu.pace.mean/time.Duration(s.workersLocked()) < slowHandler {
		return
	}
	if b := &cmp.Or(s.whole, s).baton; b.take() {
		w.baton = b
	}
}

func (b *baton) take() bool {
	free := b.mu.TryLock()
	if free {
		b.held.Store(true)
	}
	return free
}

func (b *baton) drop() {
	b.held.Store(false)
	b.mu.Unlock()
}

// awaitBaton is called when l is settled. No lock is held.
func (l *Lease) awaitBaton() {
	s := l.stage
	b := &cmp.Or(s.whole, s).baton
	if !b.held.Load() {
		return
	}
	began := s.bus.clock.Now()
	if b.paid.Load() > began {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.paid.Store(max(b.paid.Load(), l.start) + batonShare*(s.bus.clock.Now()-began))
}
