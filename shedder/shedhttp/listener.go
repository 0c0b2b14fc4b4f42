package shedhttp

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"os"
	"runtime"
	"sync"
	"time"

	"github.com/sedabus/seda/internal/clock"
)

const (
	defaultMaxWait = 5 * time.Second

	// A yield earns one connection, and one more for each perConnection of processor time that others have had.
	// So work that never waits cannot shut new connections out, and handshakes of 1 ms take a quarter of the time.
	perConnection = 4 * time.Millisecond
	// longestYield bounds what is earned, since handshakes longer than perConnection lengthen the next yield.
	longestYield = 64 * time.Millisecond
)

// ListenerConfig configures a [Listener]. The zero value is ready for use.
type ListenerConfig struct {
	// MaxWait is how long a burst of connections may take to be worked off: at least 100 ms; 0 is 5 s.
	// Set it to about what clients wait for a connection. A queue that lasts longer is an overload: from
	// then on connections are refused after 100 ms, until MaxWait after that queue's last refusal.
	//
	// Each waiting connection holds a file descriptor. If the inner listener fails while connections wait,
	// as for lack of those, that is an overload too, for at most 5 s after each failure, unless it was closed
	// or its deadline has passed. A server needs at least as many descriptors as connections arrive in 100 ms.
	MaxWait time.Duration
}

// ListenerStats counts what has become of the connections that a [Listener] has taken from the system.
// Each of them is in exactly one field.
type ListenerStats struct {
	Passed  uint64 // returned by Accept
	Refused uint64 // closed unread, for their wait or by Close
	Waiting int
}

// Listener keeps new connections from crowding out the requests on those that a server already has.
// Use it, besides a [Middleware], in a server that terminates TLS itself.
//
// A handshake comes before any Middleware, and an HTTP/1 client opens another connection whenever its
// others are busy. So late answers cause handshakes, which make the answers later, until nothing is
// served in time. A Listener lets the other goroutines run between two connections. That costs little
// while a processor is idle. While none is, connections wait: in the order of their arrival for 100 ms,
// and then the newest goes first. Those that wait too long ([ListenerConfig.MaxWait]) are closed unread,
// which clients see as a reset or as EOF. That is controlled delay with adaptive LIFO (B. Maurer, "Fail at
// Scale", 2015).
//
// Do not use it if other goroutines compute on all processors for long and clients often connect anew. It then
// passes on only some 250 connections a second for each processor, and fewer with more than four such
// goroutines for each, even if the server could bear more.
//
// It knows no classes and no [Config.Skip], so serve health checks on another port. A listener that limits
// the number of connections belongs inside this one, which takes in all that it is given. While Accept is not
// called and nothing arrives, connections may wait for longer than MaxWait; they are never passed on after it.
//
// Make one with [NewListener]. It is safe for concurrent use.
type Listener struct {
	inner net.Listener
	clock *clock.Clock

	mu      sync.Mutex
	changed sync.Cond // of queue, fault or closed
	queue   connQueue
	earned  int  // connections that may pass before the next yield
	taking  bool // takeIn runs, or has left a fault that Accept has not returned yet
	fault   error
	closed  bool
	stats   ListenerStats // without Waiting
}

// NewListener returns a Listener that owns inner. The connections are those of inner, unwrapped.
// From the first Accept until Close, a goroutine takes them from inner as they arrive.
func NewListener(inner net.Listener, c ListenerConfig) (*Listener, error) {
	var errs []error
	if inner == nil {
		errs = append(errs, errors.New("shedhttp: the inner listener is nil: make one with net.Listen"))
	}
	if c.MaxWait != 0 && int64(c.MaxWait) < shortWait {
		errs = append(errs, fmt.Errorf("shedhttp: MaxWait %v: must be at least 100ms, or 0 (5s)", c.MaxWait))
	}
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	l := &Listener{inner: inner, clock: clock.New(), queue: connQueue{maxWait: int64(cmp.Or(c.MaxWait, defaultMaxWait))}}
	l.changed.L = &l.mu
	return l, nil
}

// Accept implements net.Listener. An error of the inner listener is returned as it is, when no connection
// waits any more; the next call tries again.
func (l *Listener) Accept() (net.Conn, error) {
	l.pace()
	for {
		l.refuseLate()
		if conn, err := l.next(); conn != nil || err != nil {
			return conn, err
		}
	}
}

// pace lets the goroutines run that the server has started for the last connections, and all others.
func (l *Listener) pace() {
	l.mu.Lock()
	due := len(l.queue.waiting) > 0 && l.earned == 0
	l.mu.Unlock()
	if !due {
		return
	}
	began := l.clock.Now()
	runtime.Gosched()
	took := min(time.Duration(l.clock.Now()-began), longestYield)
	earned := 1 + int(took*time.Duration(runtime.GOMAXPROCS(0))/perConnection)
	l.mu.Lock()
	l.earned = earned
	l.mu.Unlock()
}

// next returns a connection or an error, or else neither after waiting for a change.
func (l *Listener) next() (net.Conn, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.closed:
		return nil, fmt.Errorf("shedhttp: accept: %w", net.ErrClosed)
	case len(l.queue.waiting) > 0:
		l.earned = max(0, l.earned-1)
		l.stats.Passed++
		return l.queue.pop(l.clock.Now()), nil
	case l.fault != nil:
		err := l.fault
		l.fault, l.taking = nil, false
		return nil, err
	case !l.taking:
		l.taking = true
		go l.takeIn()
	}
	l.changed.Wait()
	return nil, nil
}

// takeIn empties the system's backlog, which would hand out the oldest connection first, and tell no age.
func (l *Listener) takeIn() {
	for l.put(l.inner.Accept()) {
		l.refuseLate()
	}
}

// put takes in what the inner listener has returned, and says whether to go on.
func (l *Listener) put(conn net.Conn, err error) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	defer l.changed.Broadcast()
	if err != nil {
		l.fault = err
		if len(l.queue.waiting) > 0 && !errors.Is(err, net.ErrClosed) && !errors.Is(err, os.ErrDeadlineExceeded) {
			l.queue.interrupted(l.clock.Now())
			// No arrival will refuse them now, and the server may not call Accept.
			clock.AfterFunc(time.Duration(shortWait+1), l.refuseLate)
		}
		return false
	}
	l.queue.push(conn, l.clock.Now())
	return true
}

// refuseLate closes the connections that have waited for too long, or all if l is closed.
func (l *Listener) refuseLate() {
	l.mu.Lock()
	late := l.queue.popLate(l.clock.Now())
	if l.closed {
		late = append(late, l.queue.popAll()...)
	}
	l.stats.Refused += uint64(len(late))
	l.mu.Unlock()
	for _, conn := range late {
		_ = conn.Close()
	}
}

// Close closes the inner listener and returns its error. It refuses the connections that wait, as the
// system does with its backlog, and ends all calls of Accept. A graceful stop, such as
// [net/http.Server.Shutdown], begins with Close, and so refuses them too.
func (l *Listener) Close() error {
	l.mu.Lock()
	l.closed = true
	l.changed.Broadcast()
	l.mu.Unlock()
	err := l.inner.Close()
	l.refuseLate()
	return err
}

// Addr is that of the inner listener.
func (l *Listener) Addr() net.Addr { return l.inner.Addr() }

// Stats returns the counts since NewListener. The server never sees a refused connection, so that only
// these tell of it.
func (l *Listener) Stats() ListenerStats {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.stats
	s.Waiting = len(l.queue.waiting)
	return s
}
