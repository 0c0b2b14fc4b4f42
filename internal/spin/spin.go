// Package spin holds a mutex for critical sections of some tens of
// nanoseconds that several goroutines enter for every message.
//
// sync.Mutex parks a goroutine at once when the local run queue is not empty,
// which is the normal state of a busy producer; a park and a wake cost more
// than the whole hand-over. Mutex therefore tries again for a moment, gives
// the processor away a few times, and only then parks.
package spin

import (
	"runtime"
	"sync"
	"sync/atomic"
)

const (
	tries  = 24 // attempts before the processor is given away
	yields = 12 // rounds of attempts before parking

	patience = 1_000 // attempts of LockPatiently: about a microsecond

	pauseTurns = 10_000 // of an empty loop: two to five microseconds
	asideTurns = 3_000  // the same, between two looks at a lock that several want
)

// Mutex is a mutual exclusion lock. The zero value is unlocked. It must not be
// held while waiting for anything.
type Mutex struct {
	mu sync.Mutex
}

// Lock locks m: it spins, yields, and parks in the end.
func (m *Mutex) Lock() {
	if m.mu.TryLock() {
		return
	}
	m.lockSlow(tries)
}

// LockPatiently is Lock for who comes once for many messages. It outwaits what an owner does
// for as many, since who gives the processor away may continue on another one, without what
// it had in the cache. For single messages that is worse: two processors take turns for each.
func (m *Mutex) LockPatiently() {
	if !m.mu.TryLock() {
		m.lockSlow(patience)
	}
}

func (m *Mutex) lockSlow(attempts int) {
	for range yields {
		for range attempts {
			if m.mu.TryLock() {
				return
			}
		}
		runtime.Gosched()
	}
	m.mu.Lock()
}

// LockAmong is Lock for one of many that each want the lock for one message, and
// count themselves in waiting while they try. Where they are several, they stay
// away from the lock for longer: each look at it takes the cache line away from the
// owner, and a processor does best with several turns in a row.
func (m *Mutex) LockAmong(waiting *atomic.Int32) {
	if m.mu.TryLock() {
		return
	}
	waiting.Add(1)
	m.lockAmong(waiting)
	waiting.Add(-1)
}

func (m *Mutex) lockAmong(waiting *atomic.Int32) {
	for range yields {
		if waiting.Load() > 1 {
			if idle(asideTurns); m.mu.TryLock() {
				return
			}
		} else {
			for range tries {
				if m.mu.TryLock() {
					return
				}
			}
		}
		runtime.Gosched()
	}
	m.mu.Lock()
}

// Pause lets two to five microseconds pass without touching memory.
func Pause() { idle(pauseTurns) }

//go:noinline
func idle(turns int) {
	for range turns {
	}
}

// TryLock locks m if it is free and reports whether it did.
func (m *Mutex) TryLock() bool { return m.mu.TryLock() }

// Unlock unlocks m.
func (m *Mutex) Unlock() { m.mu.Unlock() }
