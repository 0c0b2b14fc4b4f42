package shedhttp

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sedabus/seda/internal/clock"
	"github.com/sedabus/seda/internal/panics"
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/shedder"
)

// RuleWaitingBytes is the rule of a refusal because of [Config.MaxWaitingBytes]. Its value is the bytes
// that the request held, and its limit those that were still free.
const RuleWaitingBytes shedder.Rule = "waiting_bytes"

const (
	defaultWaitingBytes = 64 << 20
	// readAheadAfter spares the goroutine for a request that has a place at once, or nearly.
	readAheadAfter = time.Millisecond
	// smallBody is the size of one read. Such a body may always wait, so that large ones cannot shut it out.
	smallBody = 16 << 10
	// closeWait bounds the wait for a read that neither a deadline nor Close has ended.
	closeWait = 100 * time.Millisecond
)

// bodyRoom counts the bytes that were read ahead and that no handler has taken yet.
type bodyRoom struct {
	limit int64
	used  atomic.Int64
}

// pieces is a queue of bytes that lets go of what was read, unlike a bytes.Buffer.
type pieces struct {
	list [][]byte
	size int
}

func (q *pieces) write(p []byte) {
	q.size += len(p)
	if last := len(q.list) - 1; last >= 0 && len(q.list[last])+len(p) <= smallBody {
		q.list[last] = append(q.list[last], p...)
	} else if len(p) > 0 {
		q.list = append(q.list, bytes.Clone(p))
	}
}

func (q *pieces) read(p []byte) (n int) {
	for n < len(p) && len(q.list) > 0 {
		took := copy(p[n:], q.list[0])
		n += took
		if q.list[0] = q.list[0][took:]; len(q.list[0]) == 0 {
			q.list[0] = nil
			q.list = q.list[1:]
		}
	}
	q.size -= n
	return n
}

// readAhead is the body of an HTTP/2 request, which a goroutine reads while the request waits for a place.
//
// The streams of a connection share a flow control window, and the server opens it only as bodies are read.
// Left alone, those of waiting requests would fill it, and requests that have a place would wait forever for the
// rest of theirs. For the same reason a request whose body finds no room has to leave: merely to stop reading
// would fill the window again.
type readAhead struct {
	body io.ReadCloser
	w    http.ResponseWriter
	room *bodyRoom
	// The server fills the first at the end of the body, on whichever goroutine reads that.
	// The handler may look at any time, so it has the second.
	received, trailer http.Header

	over atomic.Bool   // the request waits no longer
	eof  atomic.Bool   // Read has reached the end; as with the server's own body, Close does not undo that
	done chan struct{} // closed when the goroutine has ended
	stop sync.Once     // of endRead: w must not be used after finish, and Close may come later

	mu struct {
		sync.Mutex

		buf    pieces
		err    error // what follows buf
		closed bool
	}
}

// acquireReading is Acquire for a request that has a body on a connection with a shared window. It returns a
// readAhead if the request has waited, and has then made that its body; the caller has to call finish.
func (m *Middleware) acquireReading(
	w http.ResponseWriter, r *http.Request, q shedder.Request,
) (shedder.Promise, *readAhead, error) {
	ctx, leave := context.WithCancelCause(r.Context())
	defer leave(nil)
	a := &readAhead{
		body: r.Body, w: w, room: &m.room, received: r.Trailer, trailer: r.Trailer.Clone(), done: make(chan struct{}),
	}
	start := clock.AfterFunc(readAheadAfter, func() { a.fill(leave) })
	p, err := m.cfg.Shedder.Acquire(ctx, q)
	if start.Stop() {
		return p, nil, err
	}
	a.over.Store(true)
	// In place: the server and the handlers around this one read what a handler leaves in the request.
	r.Body, r.Trailer = a, a.trailer
	if full, ok := errors.AsType[*noRoomError](err); ok {
		err = &shedder.RefusedError{
			Name: m.cfg.Shedder.Config().Name, Rule: RuleWaitingBytes, Reason: reason.Shed,
			Limit: float64(full.free), Value: float64(full.held), Cause: full,
		}
	}
	return p, a, err
}

// noRoomError is why a request leaves the queue if its body finds no room.
type noRoomError struct{ held, free int64 }

func (*noRoomError) Error() string {
	return "while it waits, its body takes more bytes than are left of MaxWaitingBytes"
}

// fill reads until the wait is over, the body ends or the room is used up.
func (a *readAhead) fill(leave context.CancelCauseFunc) {
	defer close(a.done)
	defer func() {
		if v := recover(); v != nil { // of a wrapper around the body; the server would have recovered it
			a.keep(nil, fmt.Errorf("shedhttp: reading the request's body panicked: %s", panics.Text(v)))
		}
	}()
	part := make([]byte, smallBody)
	for !a.over.Load() {
		n, err := a.body.Read(part)
		// As for the queues of a switch that share a buffer: Choudhury and Hahne, Dynamic Queue Length Thresholds, 1998.
		if held, free := a.keep(part[:n], err); held > max(smallBody, free) {
			leave(&noRoomError{held, free})
			return
		}
		if err != nil {
			return
		}
	}
}

// keep stores the result of a read. It returns the bytes held for this request, and those still free.
func (a *readAhead) keep(p []byte, err error) (held, free int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.mu.closed {
		return 0, 0
	}
	a.mu.buf.write(p)
	a.mu.err = err
	return int64(a.mu.buf.size), max(0, a.room.limit-a.room.used.Add(int64(len(p))))
}

// Read returns what was read ahead, and then goes on with the rest of the body.
func (a *readAhead) Read(p []byte) (int, error) {
	if a.eof.Load() {
		return 0, io.EOF
	}
	// What is there comes first: the client may send no more until it has had an answer.
	n, err := a.take(p)
	if n == 0 && err == nil && len(p) > 0 {
		<-a.done
		if n, err = a.take(p); n == 0 && err == nil {
			n, err = a.body.Read(p)
		}
	}
	if errors.Is(err, io.EOF) {
		maps.Copy(a.trailer, a.received)
		a.eof.Store(true)
	}
	return n, err
}

// take returns bytes that were read ahead or, if none are left, the error that followed them.
func (a *readAhead) take(p []byte) (int, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.mu.closed {
		return 0, http.ErrBodyReadAfterClose
	}
	if a.mu.buf.size == 0 {
		return 0, a.mu.err
	}
	n := a.mu.buf.read(p)
	a.room.used.Add(-int64(n))
	return n, nil
}

// Close discards what was read ahead, and closes the body.
func (a *readAhead) Close() error {
	a.finish()
	return a.body.Close()
}

func (a *readAhead) discard() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.room.used.Add(-int64(a.mu.buf.size))
	a.mu.buf, a.mu.closed = pieces{}, true
}

// finish frees the room and ends a read in progress, since handlers around this one may have
// wrapped the body in something that they look at afterwards.
func (a *readAhead) finish() {
	a.discard()
	a.stop.Do(a.endRead)
}

func (a *readAhead) endRead() {
	select {
	case <-a.done:
		return
	default:
	}
	// A deadline gets through any wrapper of the body. The Close of one, such as a gzip.Reader, may
	// end no read, or not be safe during one.
	if a.expire() != nil {
		_ = a.body.Close() // only to end the read
	}
	t := clock.NewTimer(closeWait)
	defer t.Stop()
	select {
	case <-a.done:
	case <-t.C:
	}
}

// expire puts the read deadline in the past.
func (a *readAhead) expire() error {
	// The server panics if a handler around this one has returned already. It then ends the read by itself.
	defer func() { _ = recover() }()
	return http.NewResponseController(a.w).SetReadDeadline(time.Unix(1, 0))
}
