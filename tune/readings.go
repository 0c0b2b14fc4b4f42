package tune

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/internal/clock"
)

// readingLasts is how old the statistics are at most that a request is answered with.
const readingLasts = 10 * time.Millisecond

// readings are the statistics of the bus for all who ask. A request never reads the bus
// itself, which would take the locks of its stages: one goroutine does so for everybody,
// a hundred times a second at most, however many ask.
type readings struct {
	bus    *bus.Bus
	clock  *clock.Clock
	writes atomic.Uint64 // what was read before the last one is old

	latest struct { // read by many, written by one
		sync.RWMutex
		reading
		begun  int64 // by the clock; 0 is never
		writes uint64
	}
	next struct {
		sync.Mutex
		done chan struct{} // closed when the reading that has been asked for is there; nil without one
	}
}

// reading is what one look at the bus has found.
type reading struct {
	bus.Stats
	shards []bus.ShardStats // of a bus that has some
}

// look calls f with a reading that is not older, and not from before a write. f must not
// keep it.
func (r *readings) look(f func(*reading)) {
	since := max(1, r.clock.Now()-int64(readingLasts))
	for writes := r.writes.Load(); !r.use(since, writes, f); {
		<-r.ask()
	}
}

// lookAt is look for one stage.
func (r *readings) lookAt(s *bus.Stage, f func(*reading, *bus.StageStats)) {
	found := false
	find := func(all *reading) {
		for i := range all.Stages {
			if all.Stages[i].Name == s.Name() {
				f(all, &all.Stages[i])
				found = true
			}
		}
	}
	if r.look(find); !found {
		r.writes.Add(1) // the stage is newer than the reading
		r.look(find)
	}
}

func (r *readings) use(since int64, writes uint64, f func(*reading)) bool {
	l := &r.latest
	l.RLock()
	defer l.RUnlock()
	if l.begun < since || l.writes < writes {
		return false
	}
	f(&l.reading)
	return true
}

// ask has a reading made, or joins those who wait for one.
func (r *readings) ask() (done <-chan struct{}) {
	r.next.Lock()
	defer r.next.Unlock()
	if r.next.done == nil {
		r.next.done = make(chan struct{})
		go r.take() // ends with the reading
	}
	return r.next.done
}

func (r *readings) take() {
	l := &r.latest
	l.Lock()
	l.begun, l.writes = max(r.clock.Now(), 1), r.writes.Load()
	r.bus.ReadStats(&l.Stats)
	l.shards = r.bus.AppendShards(l.shards[:0])
	l.Unlock()
	r.next.Lock()
	defer r.next.Unlock()
	close(r.next.done)
	r.next.done = nil
}
