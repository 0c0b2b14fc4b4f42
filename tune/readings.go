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

// readings are the statistics of the bus, and of single stages, for all who ask. A request never
// reads the bus itself, which would take the locks of its stages: one goroutine does so for
// everybody, a hundred times a second at most, however many ask.
type readings struct {
	bus    *bus.Bus
	clock  *clock.Clock
	writes atomic.Uint64 // what was read before the last one is old

	whole shared[reading]
	// Of *shared[bus.StageStats] by *bus.Stage, for those that were asked for alone.
	stages sync.Map //nolint:forbidigo // a key is written once and read by every request
}

// reading is what one look at the bus has found.
type reading struct {
	bus.Stats
	shards []bus.ShardStats // of a bus that has some
}

// moment is a time by the clock, which is never 0, and the number of writes until then.
type moment struct {
	at     int64
	writes uint64
}

func (r *readings) ago(d time.Duration) moment {
	return moment{max(1, r.clock.Now()-int64(d)), r.writes.Load()}
}

// look calls f with a reading that is not older, and not from before a write. f must not
// keep it.
func (r *readings) look(f func(*reading)) {
	for since := r.ago(readingLasts); !r.whole.use(since, f); {
		<-r.whole.ask(r, func(dst *reading) {
			r.bus.ReadStats(&dst.Stats)
			dst.shards = r.bus.AppendShards(dst.shards[:0])
		})
	}
}

// lookAt is look for one stage. It has no other read.
func (r *readings) lookAt(s *bus.Stage, f func(*bus.StageStats)) {
	known, ok := r.stages.Load(s)
	if !ok {
		known, _ = r.stages.LoadOrStore(s, new(shared[bus.StageStats]))
	}
	own, _ := known.(*shared[bus.StageStats])
	// The newer of the two, or counters would go back from one answer to the next.
	for since := r.ago(readingLasts); !r.useOfWhole(s, own.orLater(since), f) && !own.use(since, f); {
		<-own.ask(r, s.ReadStats)
	}
}

func (r *readings) useOfWhole(s *bus.Stage, since moment, f func(*bus.StageStats)) (found bool) {
	r.whole.use(since, func(all *reading) {
		for i := 0; i < len(all.Stages) && !found; i++ {
			if found = all.Stages[i].Name == s.Name(); found {
				f(&all.Stages[i])
			}
		}
	})
	return found
}

// shared is the latest reading of one thing.
type shared[T any] struct {
	latest struct { // read by many, written by one
		sync.RWMutex
		reading T
		begun   moment
	}
	next struct {
		sync.Mutex
		done chan struct{} // closed when the reading that has been asked for is there; nil without one
	}
}

// orLater returns m, or when the reading was begun if that is later.
func (s *shared[T]) orLater(m moment) moment {
	s.latest.RLock()
	defer s.latest.RUnlock()
	m.at = max(m.at, s.latest.begun.at)
	return m
}

func (s *shared[T]) use(since moment, f func(*T)) bool {
	l := &s.latest
	l.RLock()
	defer l.RUnlock()
	if l.begun.at < since.at || l.begun.writes < since.writes {
		return false
	}
	f(&l.reading)
	return true
}

// ask has a reading made, or joins those who wait for one.
func (s *shared[T]) ask(r *readings, read func(*T)) (done <-chan struct{}) {
	s.next.Lock()
	defer s.next.Unlock()
	if s.next.done == nil {
		s.next.done = make(chan struct{})
		go s.take(r, read) // ends with the reading
	}
	return s.next.done
}

func (s *shared[T]) take(r *readings, read func(*T)) {
	l := &s.latest
	l.Lock()
	l.begun = r.ago(0)
	read(&l.reading)
	l.Unlock()
	s.next.Lock()
	defer s.next.Unlock()
	close(s.next.done)
	s.next.done = nil
}
