package tune

import (
	"crypto/sha256"
	"net/http"
	"strings"
	"time"

	"github.com/sedabus/seda/tune/api"
)

// answer is what a write with an Idempotency-Key is answered.
type answer struct {
	sum    [sha256.Size]byte // of the request
	done   chan struct{}     // closed when the rest is there
	status int
	kind   string
	body   []byte
	header [len(keptHeaders)]string
}

const (
	maxKey  = 256  // bytes of an Idempotency-Key
	maxPast = 1024 // answers that are remembered
)

// keptHeaders are those in which answers differ.
var keptHeaders = [...]string{"ETag", "Retry-After"} //nolint:gochecknoglobals // a constant

// serveWrite runs a write, or repeats the answer that the same request got before.
func (a *API) serveWrite(w http.ResponseWriter, c *call, r *route) {
	key := c.Header.Get("Idempotency-Key")
	if len(key) > maxKey {
		sendProblem(w, problem(http.StatusBadRequest, api.Invalid, "an Idempotency-Key has at most 256 bytes"))
		return
	}
	// The bus may wait for handlers longer than a server waits for an answer.
	out := http.NewResponseController(w)
	_, _ = out.SetReadDeadline(time.Time{}), out.SetWriteDeadline(time.Time{}) // where that can be set
	v := a.answerOnce(c, r, key)
	a.readings.writes.Add(1) // whoever has the answer sees what it did
	_ = out.SetWriteDeadline(a.now().Add(stallTimeout))
	sendBytes(w, v.status, v.kind, v.body)
}

// answerOnce waits if the same request is still being answered: its sender has lost
// patience, or the connection.
func (a *API) answerOnce(c *call, r *route, key string) *answer {
	v := &answer{done: make(chan struct{})}
	if key == "" {
		v.status, v.kind, v.body = answerOf(c, a.audited(r))
		return v
	}
	v.sum = sha256.Sum256([]byte(c.Method + "\n" + c.URL.RequestURI() + "\n" + strings.Join(c.Header.Values("If-Match"), ",") + "\n" + string(c.body)))
	key = c.id.name + "\n" + key
	a.mu.Lock()
	old := a.mu.past[key]
	if old == nil {
		a.mu.past[key] = v
	}
	a.mu.Unlock()
	if old == nil {
		defer a.keep(key, v)
		v.status, v.kind, v.body = answerOf(c, a.audited(r))
		for i, name := range keptHeaders {
			v.header[i] = c.header.Get(name)
		}
		return v
	}
	if old.sum != v.sum {
		return refused(v, "this Idempotency-Key was used for another request")
	}
	select {
	case <-old.done:
	case <-c.Context().Done():
	}
	select {
	case <-old.done:
	default:
		return refused(v, "this request is still being answered")
	}
	for i, name := range keptHeaders {
		if old.header[i] != "" {
			c.header.Set(name, old.header[i])
		}
	}
	return old
}

func refused(v *answer, why string) *answer {
	p := problem(http.StatusConflict, api.Conflict, why)
	v.status, v.kind, v.body = p.Status, api.TypeProblem, encode(p)
	return v
}

// keep ends the answering of a request. Only what was done is remembered: what was
// refused may be tried again.
func (a *API) keep(key string, v *answer) {
	if v.status == 0 { // it panicked
		refused(v, "this request came to no end")
	}
	close(v.done)
	a.mu.Lock()
	defer a.mu.Unlock()
	if v.status != http.StatusOK {
		delete(a.mu.past, key)
		return
	}
	if len(a.mu.order) == maxPast {
		delete(a.mu.past, a.mu.order[0])
		a.mu.order = a.mu.order[1:]
	}
	a.mu.order = append(a.mu.order, key)
}
