package client

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/sedabus/seda/tune/api"
)

// Event is one event of the stream. Only the pointer that matches Kind is set. An event of a
// kind that this release does not know has none.
type Event struct {
	Kind   string // api.EventStats, api.EventChange, api.EventState, api.EventLost
	ID     string // of a change, or of the last lost one: the position from which to resume
	Start  string // the run of the program that has sent it, see [OnlyAt]; "" from older servers
	Data   json.RawMessage
	Stats  *api.Stages
	Change *api.Entry
	State  *api.State
	Lost   *api.Lost
}

const (
	streamSilence = 30 * time.Second // the server sends something each second
	maxEvent      = 16 << 20
	readSize      = 64 << 10
	maxPause      = 10 * time.Second
)

// Events streams statistics once per second, and changes as they happen. after is the ID of the
// last change that the caller knows: "" starts now, and "0" starts with the whole history.
// An ID holds for one run of the program, so keep [Event.Start] with it. If the first event of a later
// call has another Start, call again with "0": the stream may have passed over changes of that run.
//
// If the stream breaks, the loop gets the error. If the loop continues, Events reconnects
// without repeating a change or missing one that the server remembers. That works even if the
// server's program was restarted, so it also continues after [api.Closed], as it does after
// [api.TooMany]. Once there has been a stream, a proxy's page in its place matches [ErrUnreachable]
// too, unless it refuses the credentials. An error that reconnecting cannot fix ends the loop. So
// does the end of ctx, for which no error is yielded.
//
// Events of the kind [api.EventState] are not remembered: those during a break are missed.
func (c *Client) Events(ctx context.Context, after string) iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		at := place{after: after}
		for wait := firstWait; ctx.Err() == nil; wait = min(2*wait, maxPause) {
			got, err := c.stream(ctx, &at, yield)
			if got {
				wait = firstWait
			}
			if errors.Is(err, errEnough) || ctx.Err() != nil {
				return
			}
			pause, again := comeAgain(err, wait)
			if p, ok := errors.AsType[*api.Problem](err); ok && (p.Reason == api.Closed || p.Reason == api.TooMany) {
				again = true // another program may follow, another stream may end
			}
			if !yield(Event{}, err) || !again || !sleep(ctx, pause) {
				return
			}
		}
	}
}

// place is where a reader is: behind a change of one start of the program.
type place struct {
	start, after string
	found        bool // the address has led to a stream before
}

func (p *place) header() http.Header {
	// Nothing may follow on this connection of HTTP/2: on a slow line it would wait behind the readings on their way.
	h := http.Header{"Accept": {api.TypeEvents}, "Connection": {"close"}}
	if p.after != "" {
		h.Set("Last-Event-ID", p.after)
	}
	if p.start != "" {
		h.Set(api.HeaderStart, p.start)
	}
	return h
}

// passing marks an answer that is not the API's as an outage if the address is known to be right: while
// the program restarts, a proxy may have no route to it, or show a page of its own with any status.
func (p *place) passing(status int, err error) error {
	refused := status == http.StatusUnauthorized || status == http.StatusForbidden || status == http.StatusProxyAuthRequired
	if !p.found || refused || !errors.Is(err, ErrNotAPI) {
		return err
	}
	return outageError{err}
}

// outageError is an error that also matches ErrUnreachable.
type outageError struct{ error }

func (e outageError) Unwrap() []error { return []error{e.error, ErrUnreachable} }

// errEnough means that the loop over the events was left.
var errEnough = errors.New("client: enough")

// errSilent means that a stream is open and brings nothing.
var errSilent = errors.New("its events stopped")

// errNoEvents means that a stream has not even begun.
var errNoEvents = errors.New("no event has come; if other requests are answered, a proxy before it may buffer them")

// stream reads one stream to its end and moves at on. got says whether it
// brought anything.
func (c *Client) stream(ctx context.Context, at *place, yield func(Event, error) bool) (got bool, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var begun atomic.Bool
	silence := time.AfterFunc(c.cfg.Timeout, func() {
		if begun.Load() {
			cancel(errSilent)
		} else {
			cancel(errNoEvents)
		}
	})
	defer silence.Stop()

	r := &request{name: "stream of events", method: http.MethodGet, path: []string{"v1", "events"}, plain: true, streams: true}
	res, err := c.send(ctx, r, at.header(), nil)
	if err != nil {
		return false, err
	}
	defer res.Body.Close() //nolint:errcheck // it was only read

	// A page that is served for any path comes with 200, too.
	if res.StatusCode != http.StatusOK || c.verdict(r, res, nil) != nil {
		body, err := io.ReadAll(io.LimitReader(res.Body, maxBody))
		if err != nil {
			return false, c.unreachable(ctx, err)
		}
		if err := c.verdict(r, res, body); err != nil {
			return false, at.passing(res.StatusCode, err)
		}
	}
	*at = place{res.Header.Get(api.HeaderStart), cmp.Or(res.Header.Get(api.HeaderAfter), at.after), true} // older servers send neither
	events := &eventReader{lines: bufio.NewReaderSize(res.Body, readSize), alive: func() {
		begun.Store(true)
		silence.Reset(max(streamSilence, c.cfg.Timeout))
	}}
	for {
		e, err := events.next()
		if errors.Is(err, ErrNotAPI) {
			return got, err
		}
		if err = cmp.Or(err, ctx.Err()); err != nil { // the buffer may hold hundreds of events more
			return got, c.unreachable(ctx, err)
		}
		got, e.Start = true, at.start
		if e.ID != "" {
			at.after = e.ID
		}
		silence.Stop() // the caller's time is not the server's
		if !yield(e, nil) {
			return got, errEnough
		}
		events.alive()
	}
}

// eventReader reads a text/event-stream.
type eventReader struct {
	lines *bufio.Reader
	alive func() // is called for each line
	size  int    // of the event so far
}

// next returns the next event that has data.
func (r *eventReader) next() (e Event, err error) {
	r.size = 0
	for {
		line, err := r.line()
		if err != nil {
			return e, err
		}
		field, value, _ := bytes.Cut(line, []byte(":"))
		value = bytes.TrimPrefix(value, []byte(" "))
		switch string(field) {
		case "":
			if len(line) == 0 && e.Data != nil {
				return e, e.decode()
			}
		case "event":
			e.Kind = string(value)
		case "id":
			e.ID = string(value)
		case "data":
			if e.Data != nil {
				e.Data = append(e.Data, '\n')
			}
			e.Data = append(e.Data, value...)
		}
	}
}

// line returns the next line without its end.
func (r *eventReader) line() ([]byte, error) {
	var line []byte
	for {
		part, err := r.lines.ReadSlice('\n')
		line = append(line, part...)
		if r.size += len(part); r.size > maxEvent {
			return nil, fmt.Errorf("%w: an event has more than %d bytes", ErrNotAPI, maxEvent)
		}
		if err == nil {
			r.alive()
			return bytes.TrimRight(line, "\r\n"), nil
		}
		if !errors.Is(err, bufio.ErrBufferFull) {
			return nil, err
		}
	}
}

// decode reads the data of the kinds that this release knows.
func (e *Event) decode() error {
	var into any
	switch e.Kind {
	case api.EventStats:
		e.Stats = new(api.Stages)
		into = e.Stats
	case api.EventChange:
		e.Change = new(api.Entry)
		into = e.Change
	case api.EventState:
		e.State = new(api.State)
		into = e.State
	case api.EventLost:
		e.Lost = new(api.Lost)
		into = e.Lost
	default:
		return nil
	}
	if err := json.Unmarshal(e.Data, into); err != nil {
		return fmt.Errorf("%w: the data of event %q cannot be read: %w", ErrNotAPI, e.Kind, err)
	}
	return nil
}
