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
	turns  atomic.Uint64 // beginnings and ends of readings, whose order a coarse clock does not tell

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
	turn   uint64 // of readings.turns; 0 is before all
}

func (m moment) before(o moment) bool { return m.at < o.at || m.writes < o.writes || m.turn < o.turn }

func (r *readings) ago(d time.Duration) moment {
	return moment{at: max(1, r.clock.Now()-int64(d)), writes: r.writes.Load()}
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
	for since := r.ago(readingLasts); !r.useEither(s, own, since, f); {
		<-own.ask(r, s.ReadStats)
	}
}

// useEither keeps counters from going back from one answer to the next. The reading of the whole goes first, since
// lists are answered with it. The stage's own counts only between two of those: of readings that overlap, either may be the newer.
func (r *readings) useEither(s *bus.Stage, own *shared[bus.StageStats], since moment, f func(*bus.StageStats)) bool {
	all := &r.whole.latest
	all.RLock()
	defer all.RUnlock()
	if !all.begun.before(since) {
		for i := range all.reading.Stages {
			if st := &all.reading.Stages[i]; st.Name == s.Name() {
				f(st)
				return true
			}
		}
	}
	since.turn = all.ended
	return own.use(since, f)
}

// shared is the latest reading of one thing.
type shared[T any] struct {
	latest struct { // read by many, written by one
		sync.RWMutex
		reading T
		begun   moment
		ended   uint64 // of readings.turns
	}
	next struct {
		sync.Mutex
		done chan struct{} // closed when the reading that has been asked for is there; nil without one
	}
}

func (s *shared[T]) use(since moment, f func(*T)) bool {
	l := &s.latest
	l.RLock()
	defer l.RUnlock()
	if l.begun.before(since) {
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
	l.begun.turn = r.turns.Add(1)
	read(&l.reading)
	l.ended = r.turns.Add(1)
	l.Unlock()
	s.next.Lock()
	defer s.next.Unlock()
	close(s.next.done)
	s.next.done = nil
}
