package tune

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"math"
	"mime"
	"net/http"
	"path"
	"strconv"
	"strings"
	"time"

	"golang.org/x/time/rate"

	"github.com/sedabus/seda/tune/api"
)

// route is one operation. Everything the server does stands in this table.
type route struct {
	method, path string
	role         Role // None: without credentials
	serve        func(*call) (any, *api.Problem)
	stream       func(http.ResponseWriter, *call) // in place of serve
	payloads     bool                             // needs the right to see payloads
	vital        bool                             // serve is called although Audit is far behind, see call.backlog
}

func (a *API) table() []route {
	return []route{
		{method: http.MethodGet, path: "/healthz", role: None, serve: a.healthz},
		{method: http.MethodGet, path: "/readyz", role: None, serve: a.readyz},
		{method: http.MethodGet, path: "/openapi.json", role: None, serve: a.getOpenAPI},
		{method: http.MethodGet, path: "/v1/me", role: Read, serve: a.getMe},
		{method: http.MethodGet, path: "/v1/events", role: Read, stream: a.getEvents},
		{method: http.MethodGet, path: "/v1/graph", role: Read, serve: a.getGraph},
		{method: http.MethodGet, path: "/v1/stages", role: Read, serve: a.getStages},
		{method: http.MethodGet, path: "/v1/bus", role: Read, serve: a.getBus},
		{method: http.MethodPatch, path: "/v1/bus", role: Write, serve: a.patch(""), vital: true},
		{method: http.MethodPost, path: "/v1/bus/pause", role: Write, serve: a.pause, vital: true},
		{method: http.MethodPost, path: "/v1/bus/resume", role: Write, serve: a.resume, vital: true},
		{method: http.MethodGet, path: "/v1/stages/{name}", role: Read, serve: a.getStage},
		{method: http.MethodPatch, path: "/v1/stages/{name}", role: Write, serve: a.patch(""), vital: true},
		{method: http.MethodGet, path: "/v1/stages/{name}/credit", role: Read, serve: a.getPart("credit")},
		{method: http.MethodPatch, path: "/v1/stages/{name}/credit", role: Write, serve: a.patch("credit"), vital: true},
		{method: http.MethodGet, path: "/v1/stages/{name}/shedder", role: Read, serve: a.getPart("shedder")},
		{method: http.MethodPatch, path: "/v1/stages/{name}/shedder", role: Write, serve: a.patch("shedder"), vital: true},
		{method: http.MethodPost, path: "/v1/stages/{name}/suspend", role: Write, serve: a.pause, vital: true},
		{method: http.MethodPost, path: "/v1/stages/{name}/resume", role: Write, serve: a.resume, vital: true},
		{method: http.MethodGet, path: "/v1/stages/{name}/advice", role: Read, serve: a.getAdvice},
		{method: http.MethodGet, path: "/v1/stages/{name}/inflight", role: Read, serve: a.getInFlight},
		{method: http.MethodDelete, path: "/v1/stages/{name}/inflight/{id}", role: Write, serve: a.cancel},
		{method: http.MethodGet, path: "/v1/letters", role: Read, serve: a.getLetters},
		{method: http.MethodGet, path: "/v1/letters/{id}", role: Read, serve: a.getLetter},
		{method: http.MethodGet, path: "/v1/letters/{id}/content", role: Read, serve: a.getContent, payloads: true},
		{method: http.MethodPost, path: "/v1/letters/redrive", role: Write, serve: a.redrive},
		{method: http.MethodPost, path: "/v1/letters/purge", role: Write, serve: a.purge},
		{method: http.MethodGet, path: "/v1/history", role: Read, serve: a.getHistory},
		{method: http.MethodGet, path: "/v1/recent", role: Read, serve: a.getRecent},
		{method: http.MethodGet, path: "/v1/stages/{name}/recent", role: Read, serve: a.getRecent},
	}
}

// call is one request under way.
type call struct {
	*http.Request
	id     identity
	body   []byte
	header http.Header // of the answer
	// backlog is the answer while Audit is far behind, but to renewals, which make no entry, and to
	// resumptions, of which there are no more than holds.
	backlog *api.Problem
}

func (a *API) routes() *http.ServeMux {
	mux := http.NewServeMux()
	for _, r := range a.table() {
		mux.HandleFunc(r.method+" "+r.path, func(w http.ResponseWriter, q *http.Request) { a.run(w, q, &r) })
	}
	mux.HandleFunc("/", func(w http.ResponseWriter, q *http.Request) { sendProblem(w, unrouted(mux, q, w.Header())) })
	return mux
}

// unrouted tells a wrong method from a wrong path.
func unrouted(mux *http.ServeMux, q *http.Request, h http.Header) *api.Problem {
	var allow []string
	for _, m := range []string{http.MethodGet, http.MethodPatch, http.MethodPost, http.MethodDelete} {
		other := *q
		other.Method = m
		if _, pattern := mux.Handler(&other); pattern != "/" && pattern != "" {
			allow = append(allow, m)
		}
	}
	if len(allow) == 0 {
		return problem(http.StatusNotFound, api.NotFound, "there is no such path")
	}
	h.Set("Allow", strings.Join(allow, ", "))
	return problem(http.StatusMethodNotAllowed, api.Method, "this path takes "+strings.Join(allow, " and "))
}

// ServeHTTP answers one request.
func (a *API) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Cache-Control", "no-store")
	h.Set("X-Content-Type-Options", "nosniff")
	if a.servePage(w, r) {
		return
	}
	switch p := a.checkSite(r); {
	case p != nil:
		sendProblem(w, p)
	case lostSlash(r): // not added: /opsv1/me would pass a proxy that guards /ops/
		sendProblem(w, problem(http.StatusNotFound, api.NotFound,
			"the path does not begin with a slash here: the program has to give http.StripPrefix the prefix without its last slash"))
	case r.URL == nil || path.Clean(r.URL.Path) != r.URL.Path:
		sendProblem(w, problem(http.StatusNotFound, api.NotFound, "there is no such path"))
	default:
		a.mux.ServeHTTP(w, r)
	}
}

// lostSlash says that the prefix was stripped together with the slash after it.
func lostSlash(r *http.Request) bool {
	return r.URL != nil && !strings.HasPrefix(r.URL.Path, "/") && !barePrefix(r)
}

func (a *API) run(w http.ResponseWriter, q *http.Request, r *route) {
	c := &call{Request: q, header: w.Header()}
	var p *api.Problem
	if r.role != None {
		if c.id, p = a.who(q, r.role); p != nil {
			if p.Status == http.StatusUnauthorized {
				w.Header().Set("WWW-Authenticate", "Bearer")
			}
			sendProblem(w, p)
			return
		}
	}
	if r.role == Read {
		c.header.Set(api.HeaderStart, a.hub.start)
	}
	if r.payloads && !c.id.payloads {
		sendProblem(w, problem(http.StatusForbidden, api.Forbidden, "this needs the right to see payloads, which Options.Payloads gives"))
		return
	}
	// A balancer of connections would lead the next attempt here, too. But an HTTP/2 connection may carry the
	// program's own requests as well, and those that are on their way would fail.
	if r.role != None && a.astray(c) && q.ProtoMajor == 1 {
		c.header.Set("Connection", "close")
	}
	if r.role == Write {
		if p = a.admit(w, c); p != nil {
			sendProblem(w, p)
			return
		}
		a.serveWrite(w, c, r)
		return
	}
	if r.stream != nil {
		r.stream(w, c)
		return
	}
	send(w, c, r.serve)
}

// astray says that a request is meant for another run of the program.
func (a *API) astray(c *call) bool {
	run := c.Header.Get(api.HeaderStart)
	return run != "" && run != a.hub.start
}

// writeWait is 0 if the holder of a credential is within the rate of writes, and else the time until it is, in whole seconds.
func (a *API) writeWait(name string) time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	l := a.mu.writes[name]
	if l == nil {
		l = rate.NewLimiter(rate.Limit(a.opt.WritesPerSecond), max(1, int(2*a.opt.WritesPerSecond)))
		a.mu.writes[name] = l
	}
	if l.Allow() {
		return 0
	}
	seconds := math.Ceil((1 - l.Tokens()) / a.opt.WritesPerSecond)
	return time.Duration(min(max(1, seconds), math.MaxInt32)) * time.Second
}

// admit takes the body of a write in, within the limits.
func (a *API) admit(w http.ResponseWriter, c *call) *api.Problem {
	if a.astray(c) {
		c.header.Set(api.HeaderStart, a.hub.start) // tells this conflict from others
		return problem(http.StatusConflict, api.Conflict,
			"this write is for another "+api.HeaderStart+": the program has restarted, or this is another replica")
	}
	if wait := a.writeWait(c.id.name); wait > 0 {
		p := problem(http.StatusTooManyRequests, api.TooMany, "too many writes")
		p.RetryWait = wait.String()
		return p
	}
	if c.Method != http.MethodDelete {
		if c.URL.RawQuery != "" { // it may be meant to narrow the write, or to make it a dry run
			return problem(http.StatusBadRequest, api.Invalid, "this write takes no query: put its fields into the body")
		}
		switch t, _, err := mime.ParseMediaType(c.Header.Get("Content-Type")); {
		case err == nil && t == api.TypeJSON, err == nil && t == api.TypePatch && c.Method == http.MethodPatch:
		default:
			return problem(http.StatusUnsupportedMediaType, api.MediaType, "send "+api.TypeJSON+", or with PATCH "+api.TypePatch)
		}
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, c.Body, maxBody))
	if tooLarge := (*http.MaxBytesError)(nil); errors.As(err, &tooLarge) {
		return problem(http.StatusRequestEntityTooLarge, api.TooLarge, "a body has at most 65536 bytes")
	}
	if err != nil {
		return problem(http.StatusBadRequest, api.Invalid, "the body could not be read") // the client knows these words
	}
	c.body = body
	return nil
}

func send(w http.ResponseWriter, c *call, serve func(*call) (any, *api.Problem)) {
	status, kind, body := answerOf(c, serve)
	sendBytes(w, status, kind, body)
}

func answerOf(c *call, serve func(*call) (any, *api.Problem)) (status int, kind string, body []byte) {
	out, p := serve(c)
	if p != nil {
		setRetry(c.header, p)
		return p.Status, api.TypeProblem, encode(p)
	}
	return http.StatusOK, api.TypeJSON, encode(out)
}

func encode(v any) []byte {
	var buf bytes.Buffer
	if err := json.NewEncoder(&buf).Encode(v); err != nil { // the types have nothing that fails
		return []byte("{}\n")
	}
	return buf.Bytes()
}

func sendBytes(w http.ResponseWriter, status int, kind string, body []byte) {
	w.Header().Set("Content-Type", kind)
	w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	w.WriteHeader(status)
	_, _ = w.Write(body) // the reader may be gone
}

func setRetry(h http.Header, p *api.Problem) {
	if d, err := time.ParseDuration(p.RetryWait); err == nil && p.RetryWait != "" {
		h.Set("Retry-After", strconv.Itoa(int(math.Ceil(d.Seconds()))))
	}
}

func sendProblem(w http.ResponseWriter, p *api.Problem) {
	setRetry(w.Header(), p)
	sendBytes(w, p.Status, api.TypeProblem, encode(p))
}

func problem(status int, why api.Reason, detail string) *api.Problem {
	return &api.Problem{Type: "about:blank", Title: http.StatusText(status), Status: status, Detail: detail, Reason: why}
}

func withFaults(status int, why api.Reason, detail string, faults []api.Fault) *api.Problem {
	p := problem(status, why, detail)
	p.Faults = faults
	return p
}

func malformed(faults []api.Fault) *api.Problem {
	return withFaults(http.StatusBadRequest, api.Invalid, "the request is malformed", faults)
}

// matches says whether If-Match, if any, names the version in force. A proxy that compresses
// marks a tag as weak, but it stands for the same version, not for the bytes of an answer.
func matches(ifMatch []string, etag string) bool {
	if len(ifMatch) == 0 {
		return true
	}
	for _, line := range ifMatch {
		for tag := range strings.SplitSeq(line, ",") {
			if tag = strings.TrimSpace(tag); tag == "*" || strings.TrimPrefix(tag, "W/") == etag {
				return true
			}
		}
	}
	return false
}
