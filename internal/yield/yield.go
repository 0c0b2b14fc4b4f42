// Package yield brings a backlog out of the Go scheduler's run queues, where no limit sees it.
//
// A server has a goroutine for each request. If handlers compute on all processors and never
// wait, a request gets a processor only when the one before it has ended. So each finds a free
// place and an empty queue, nothing is refused, and the run queues grow without bound. The remedy
// is that whoever holds a place lets the other goroutines run now and then. They come to the door
// while the place is taken, and wait or are refused there.
package yield

import (
	"runtime"
	"sync/atomic"
	"time"

	"github.com/sedabus/seda/internal/clock"
)

const (
	// turn is the least time between two yields. Processors that always find a goroutine to run
	// leave the network to the runtime's monitor, which takes only 128 events in 10 ms.
	turn = time.Millisecond

	// backlog is the least number of arrivals during a yield that show a backlog.
	backlog = 4
	// arrival is about what it takes a server to read a request and refuse it.
	arrival = 50 * time.Microsecond

	// A yield that has shown no backlog is made up for vainFactor times, and with vainTurns at least.
	vainFactor = 16
	vainTurns  = 10
	// mostTurns bounds what is made up for, as after the process was stopped.
	mostTurns = 256

	fewPlaces = 4 // for each processor, see Few
)

// Few reports whether so many places, all taken by work that computes, still let an arrival come to the door
// soon. A goroutine that is woken for a place inherits the time slice of the one that has freed it. So each
// place keeps a processor for 10 to 20 ms, and an arrival waits for all of them.
func Few(places int) bool { return places <= fewPlaces || places <= fewPlaces*runtime.GOMAXPROCS(0) }

// Pacer says when the holders of one set of places yield. The zero value is ready, and it is safe
// for concurrent use. All times are readings of one clock.
//
// Goroutines that compute for other reasons keep a processor for 10 ms or more each. So that the work
// keeps its share beside them, a turn is left out for each millisecond that a yield has given away.
// Turns pass only while there is work; a rest by the clock would be over before that runs again.
type Pacer struct {
	next atomic.Int64 // when the next turn begins
	skip atomic.Int64 // turns to leave out, if above 0
}

// Due reports whether it is the caller's turn to yield. A turn may be left unused.
func (p *Pacer) Due(now int64) bool {
	next := p.next.Load()
	return now >= next && p.next.CompareAndSwap(next, now+int64(turn)) && p.skip.Add(-1) < 0
}

// Yield lets other goroutines run. arrivals counts the work that has been offered so far.
func (p *Pacer) Yield(c *clock.Clock, arrivals func() uint64) {
	before, began := arrivals(), c.Now()
	runtime.Gosched()
	back := c.Now()
	p.rest(back, time.Duration(back-began), int64(arrivals()-before))
}

// rest is told of a yield that has ended at now, and of how much work has arrived during it.
func (p *Pacer) rest(now int64, took time.Duration, arrived int64) {
	turns := (took - time.Duration(arrived)*arrival) / turn
	if arrived < backlog {
		turns = max(vainTurns, vainFactor*took/turn)
	}
	p.skip.Store(min(int64(turns), mostTurns))
	p.next.Store(now + int64(turn))
}
