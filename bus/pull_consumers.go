package bus

import (
	"sync"
	"sync/atomic"
)

// consumers estimates how many deliveries pull consumers can hold at once, which shedder
// and credits have to know and nobody says. More are believed as soon as they are seen. Fewer
// only after some rounds in which there was work for all: who polls is not seen otherwise.
type consumers struct {
	n       atomic.Int32
	size    atomic.Int32 // of the latest batch that was asked for
	room    atomic.Int32 // a copy of mu.batches.room
	batched atomic.Bool  // a batch was asked for since the estimate could last fall
	mu      struct {
		sync.Mutex     // a leaf
		run        int // deliveries in a row after which more waited
		peak       int // the most that were seen in these
		batches    batchRoom
	}
}

const (
	consumerRounds = 4
	consumerRun    = 16 // deliveries beyond these rounds
)

// One in so many may be missing by chance. Consumers that are in the middle of their batches seldom hold all
// that they can at once, and at each change a shedder begins anew to measure how much they get done.
const (
	steadyWobble = 8
	batchWobble  = 4
)

// asked notes that a consumer has got a batch which had room for size.
func (c *consumers) asked(size int) {
	storeChanged(&c.size, min(size, maxCapacity))
	if !c.batched.Load() {
		c.batched.Store(true)
	}
}

// see notes that so many hold a delivery or wait for one, and whether work waits.
func (c *consumers) see(n int, backlog bool) {
	m := &c.mu
	m.Lock()
	defer m.Unlock()
	m.run, m.peak = m.run+1, max(m.peak, n)
	sure := m.run >= consumerRounds*m.peak+consumerRun
	wobble := steadyWobble
	if most := m.batches.mostHeld(); m.peak > most {
		m.peak, sure = most, true
	} else if sure && c.batched.Swap(false) {
		wobble = batchWobble
	}
	if was := int(c.n.Load()); m.peak > was || (sure && m.peak < was-was/wobble) {
		c.n.Store(int32(m.peak))
	}
	if sure || !backlog {
		m.run, m.peak = 0, 0
	}
	if m.batches.lapses(n) {
		c.room.Store(0)
	}
}

func (s *Stage) consumers() *consumers {
	if s.whole != nil {
		s = s.whole
	}
	return &s.mu.pull.consumers
}

// countConsumersLocked is told of each delivery.
func (s *Stage) countConsumersLocked() {
	m, was := &s.mu, s.workersLocked()
	s.consumers().see(s.outstandingLocked()+m.pull.waiting.Len(), s.claimableLocked())
	if m.desk != nil && s.workersLocked() != was {
		s.followSizerLocked()
	}
}
