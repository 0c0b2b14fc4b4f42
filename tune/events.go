package tune

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/internal/clock"
	"github.com/sedabus/seda/tune/api"
)

const (
	maxStreams   = 64
	statsEvery   = time.Second
	aliveEvery   = 15 * time.Second
	stallTimeout = 10 * time.Second // of one write
	keptStates   = 256
	eventPage    = 100 // changes sent in one write
)

// hub gathers for all readers of events: one reading of the statistics a second,
// encoded once. Without readers it does nothing.
type hub struct {
	api   *API
	start string        // tells this start of the program from others
	done  chan struct{} // closed when no stream may go on

	mu struct {
		sync.Mutex
		closed  bool
		readers map[*reader]struct{}
		timer   *time.Timer // of the next reading
		reads   bool        // one is under way, or its timer runs
		latest  []byte      // the frame of the last one; nil without readers
		shows   uint64      // era when that began
		era     uint64      // counts the times that states may have changed
		states  []api.State // a ring
		seq     uint64      // of the last state
		unwatch func()
	}
}

// reader is one stream. Hub.mu guards stats and rests; the rest belongs to its request.
type reader struct {
	wake   chan struct{} // holds one: there is something new
	stats  []byte        // the newest frame that was not sent
	rests  int64         // until then it needs no frame, since it has had one of its own
	change uint64        // seq of the last change sent
	state  uint64        // seq of the last state sent
}

func (h *hub) init(a *API) {
	h.api, h.start, h.done = a, rand.Text(), make(chan struct{})
	h.mu.readers = map[*reader]struct{}{}
}

// close ends all streams.
func (h *hub) close() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.mu.closed {
		h.mu.closed = true
		close(h.done)
	}
}

// join adds a reader that has seen all changes up to change.
func (h *hub) join(change uint64) (*reader, *api.Problem) {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case h.mu.closed:
		return nil, problem(http.StatusServiceUnavailable, api.Closed, "the API is closed")
	case len(h.mu.readers) == maxStreams:
		return nil, problem(http.StatusTooManyRequests, api.TooMany, fmt.Sprintf("at most %d streams of events at a time", maxStreams))
	}
	r := &reader{wake: make(chan struct{}, 1), change: change, state: h.mu.seq, stats: h.mu.latest}
	if len(h.mu.readers) == 0 {
		h.mu.unwatch = h.api.bus.WatchStates(h.onState)
		h.outdateLocked() // nobody has watched until now
	}
	if !h.mu.reads {
		h.mu.reads = true
		h.mu.timer = clock.AfterFunc(0, h.gather)
	}
	h.mu.readers[r] = struct{}{}
	r.wake <- struct{}{}
	return r, nil
}

func (h *hub) leave(r *reader) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.mu.readers, r)
	if len(h.mu.readers) == 0 {
		if h.mu.timer.Stop() {
			h.mu.reads = false
		}
		h.mu.unwatch()
		h.mu.latest = nil
	}
}

// outdateLocked notes that the statistics read so far may show states that are over.
func (h *hub) outdateLocked() {
	h.mu.era++
	h.api.readings.writes.Add(1)
}

func (h *hub) statsFrame() []byte { return eventFrame(api.EventStats, "", h.api.readStages()) }

// gather reads the statistics for all readers and comes again in a second.
func (h *hub) gather() {
	h.mu.Lock()
	era, begun := h.mu.era, h.api.clock.Now()
	h.mu.Unlock()
	frame := h.statsFrame()
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.mu.readers) == 0 || h.mu.closed {
		h.mu.reads = false
		return
	}
	h.mu.latest, h.mu.shows = frame, era
	for r := range h.mu.readers {
		if begun >= r.rests {
			r.stats = frame
		}
	}
	h.tellLocked()
	h.mu.timer = clock.AfterFunc(statsEvery, h.gather)
}

func (h *hub) onState(s bus.StateInfo) {
	v := api.State{At: h.api.now().UTC(), Resource: "bus", State: s.State, Reason: s.Why, By: s.By}
	if s.Stage != "" {
		v.Resource = "stages/" + s.Stage
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.outdateLocked()
	h.mu.seq++
	if len(h.mu.states) < keptStates {
		h.mu.states = append(h.mu.states, v)
	} else {
		h.mu.states[(h.mu.seq-1)%keptStates] = v
	}
	h.tellLocked()
}

// changed tells the readers that the history has an entry more.
func (h *hub) changed() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.tellLocked()
}

func (h *hub) tellLocked() {
	for r := range h.mu.readers {
		select {
		case r.wake <- struct{}{}:
		default:
		}
	}
}

// next returns what r has not been sent; more says that there is still more.
func (h *hub) next(r *reader) (out []byte, more bool) {
	h.api.mu.Lock()
	entries, lost := h.api.mu.log.from(r.change, eventPage)
	h.api.mu.Unlock()
	more = len(entries) == eventPage
	lastLost := ""
	if lost > 0 { // who resumes from there is not told again
		lastLost = strconv.FormatUint(r.change+lost, 10)
	}
	h.mu.Lock()
	stats := r.stats
	r.stats = nil
	outdated := stats != nil && h.mu.shows != h.mu.era // it would contradict a state, or hide one from before the stream
	if outdated {
		r.rests = h.api.clock.Now() + int64(statsEvery/2)
	}
	first := h.mu.seq - min(uint64(len(h.mu.states)), h.mu.seq-r.state)
	lost += first - r.state
	var states []api.State
	for seq := first; seq < h.mu.seq; seq++ {
		states = append(states, h.mu.states[seq%keptStates])
	}
	r.state = h.mu.seq
	h.mu.Unlock()

	if outdated {
		stats = h.statsFrame()
	}
	if lost > 0 {
		out = append(out, eventFrame(api.EventLost, lastLost, api.Lost{Lost: lost})...)
	}
	for len(entries)+len(states) > 0 { // in the order of time
		if len(states) == 0 || len(entries) > 0 && entries[0].At.Before(states[0].At) {
			r.change = entries[0].Seq
			out = append(out, eventFrame(api.EventChange, strconv.FormatUint(r.change, 10), entries[0])...)
			entries = entries[1:]
			continue
		}
		out = append(out, eventFrame(api.EventState, "", states[0])...)
		states = states[1:]
	}
	return append(out, stats...), more
}

// eventFrame is one event. JSON has no line breaks outside its texts, and
// escapes them there.
func eventFrame(name, id string, data any) []byte {
	var buf bytes.Buffer
	buf.WriteString("event: " + name + "\n")
	if id != "" {
		buf.WriteString("id: " + id + "\n")
	}
	buf.WriteString("data: ")
	if err := json.NewEncoder(&buf).Encode(data); err != nil { // the types have nothing that fails
		return nil
	}
	buf.WriteByte('\n')
	return buf.Bytes()
}

// getEvents streams until the reader goes, stalls or loses its right, or the
// API closes.
func (a *API) getEvents(w http.ResponseWriter, c *call) {
	a.mu.Lock()
	change := a.mu.log.seq
	a.mu.Unlock()
	if v := c.Header.Get("Last-Event-ID"); v != "" {
		n, err := strconv.ParseUint(v, 10, 64)
		if err != nil {
			sendProblem(w, withFaults(http.StatusBadRequest, api.Invalid, "bad header", []api.Fault{{Field: "Last-Event-ID", Value: clip(v), Bound: "must be the id of an event"}}))
			return
		}
		if n > change || a.astray(c) {
			n = 0 // an earlier server's: this one's history is new to the reader
		}
		change = n
	}
	if c.Method == http.MethodHead {
		w.Header().Set("Content-Type", api.TypeEvents)
		return // it would stream nothing, and never end
	}
	r, p := a.hub.join(change)
	if p != nil {
		sendProblem(w, p)
		return
	}
	defer a.hub.leave(r)
	out := http.NewResponseController(w)
	if err := out.SetReadDeadline(time.Time{}); err != nil && !errors.Is(err, http.ErrNotSupported) {
		return
	}
	w.Header().Set("Content-Type", api.TypeEvents)
	w.Header().Set(api.HeaderAfter, strconv.FormatUint(change, 10))
	w.Header().Set("X-Accel-Buffering", "no")
	a.stream(w, out, c, r)
}

func (a *API) stream(w http.ResponseWriter, out *http.ResponseController, c *call, r *reader) {
	alive := clock.NewTimer(aliveEvery)
	defer alive.Stop()
	for more, last := false, false; more || !last; {
		if !more {
			select {
			case <-r.wake:
			case <-alive.C:
			case <-a.hub.done:
				last = true // what is left, such as the end of the bus, cannot be asked for again
			case <-c.Context().Done():
				return
			}
		}
		if _, p := a.who(c.Request, Read); p != nil {
			return // the token was revoked
		}
		var frame []byte
		if frame, more = a.hub.next(r); len(frame) == 0 {
			frame = []byte(": alive\n\n")
		}
		if err := out.SetWriteDeadline(a.now().Add(stallTimeout)); err != nil && !errors.Is(err, http.ErrNotSupported) {
			return
		}
		if _, err := w.Write(frame); err != nil {
			return
		}
		if err := out.Flush(); err != nil {
			return
		}
		alive.Reset(aliveEvery)
	}
}
