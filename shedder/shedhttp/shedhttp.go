// Package shedhttp puts a shedder.Shedder in front of an http.Handler, so that an HTTP server
// stays useful under overload.
//
//	s, err := shedder.New(shedder.Config{Concurrency: 32})
//	...
//	m, err := shedhttp.New(shedhttp.Config{Shedder: s})
//	...
//	http.ListenAndServe(addr, m.Wrap(mux))
//
// Concurrency is how many requests are served at once. Set it to the number of database
// connections, or of whatever else the handlers share, or to GOMAXPROCS for handlers that only
// compute. An admitted request waits for one of these places, so the number is enforced; see
// [Config.NoWait] for handlers that have their own limit. Refused requests are answered at
// once:
//
//	| what happened                                | reason        | answer                |
//	|----------------------------------------------|---------------|-----------------------|
//	| shed: too much work in progress              | shed          | Config.Status, or 503 |
//	| shed: its deadline cannot be met             | shed_deadline | Config.Status, or 503 |
//	| pushed out by a request of a higher class    | pushed_out    | Config.Status, or 503 |
//	| no room for its body while it waits (HTTP/2) | shed          | Config.Status, or 503 |
//	| above a rate limit                           | shed_rate     | 429                   |
//	| its deadline passed while it waited          | expired       | 504                   |
//	| the client went away, or the server ends     | canceled      | 503, if anybody reads |
//
// Answers 429 and 503 carry Retry-After in whole seconds, rounded up and at least 1. All have a
// body of the type application/problem+json (RFC 9457) with the members of [Problem]: the
// deciding rule, its limit, and the value compared with it.
//
// Over HTTP/1, net/http may read up to 256 KiB of the body before it sends a refusal. A client that
// sends its body slowly then gets the answer late, but holds no place meanwhile.
//
// Clients should add a random time of up to a second or more to Retry-After. Otherwise those that
// are refused together come back together, and each time only a queue or a burst of them gets in.
// With a rate of 100 a second and a burst of 10, 200 workers that started together got 10 a second
// done, and about 100 with the random time (virtual time). Where clients cannot be changed, leave the
// burst at what one second brings.
//
// If the server terminates TLS itself, see [Listener] too. Handshakes come before the
// Middleware, and under overload they can take all the processor time.
//
// If the handler panics or hijacks the connection, the request's place is given back and the
// shedder learns nothing from it. The panic is not recovered. A hijack frees the place at once,
// because the server no longer serves that connection.
//
// A client that goes away at its deadline counts as a failure. If it goes away earlier, no
// service time is learnt, but the queue is shortened while most clients do that; see
// [shedder.Promise.Done]. As always in net/http, a client's departure is noticed only after the
// request body has been read. A client that leaves with its whole answer while the handler goes on
// has not gone away, provided that the answer has a Content-Length or no body.
//
// Put an http.TimeoutHandler around the Middleware, not inside it. It returns while its handler
// is still running, so the place would be given back too early.
//
// Handlers get a wrapped ResponseWriter, which is no http.Pusher. Nor can http.MaxBytesReader close an
// HTTP/1 connection through it: the server reads up to 256 KiB more of a body that is too large before it
// answers. An http.MaxBytesHandler around the Middleware avoids that.
//
// A client that sends its body or reads its answer slowly holds a place for as long as it
// likes, even beyond [Config.Timeout], and Concurrency such clients shut out all others. Set
// ReadTimeout and WriteTimeout of the http.Server, or put a buffering proxy in front.
//
// The body of an HTTP/2 request is read into memory while the request waits for a place; see
// [Config.MaxWaitingBytes] and [Config.NoReadAhead]. Unread bodies would use up their connection's
// flow control window, and requests that have a place would never get the rest of theirs. Handlers that
// wait by themselves, as with [Config.NoWait], should read their body first for the same reason.
//
// Handlers around the Middleware cannot read such a body afterwards: it may seem empty. If they wrap
// it, as to decompress it, they have to pass on a ResponseWriter on which
// [http.ResponseController.SetReadDeadline] works; that of an http.TimeoutHandler is not one. Otherwise
// their wrapper may be closed during a Read, and that Read may outlast the Middleware. A handler that can
// return before the Middleware does, as at a timeout, must guard SetReadDeadline as it guards Write, and
// have no Unwrap that leads past the guard: a late call races with the server.
//
// If an HTTP/2 request is refused while its trailers are on their way, net/http may close the connection
// and fail all requests on it, as after any early answer. Let clients that send trailers use HTTP/1.
//
// The bodies of HTTP/3 requests are not read ahead, so uploads that share a connection can deadlock the server.
// Give a connection room for all of its streams: with quic-go, set InitialConnectionReceiveWindow and
// MaxConnectionReceiveWindow to MaxIncomingStreams times InitialStreamReceiveWindow or more.
//
// Do not let a request pass the same Shedder twice, as with a Wrap inside a Wrap. It would take
// two places, and once all places are held by requests that wait for their second, the server
// is deadlocked.
//
// Exclude long polls and streams with [Config.Skip], or give them a Middleware with its own
// Shedder. Each one holds a place, and the time that it waits counts as service time. If they
// share a Shedder with other requests, those with a short deadline are refused for up to about
// 10 s after an outage has ended, instead of about 1 s.
//
// This is the only package of the shedder that imports net/http.
package shedhttp

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/sedabus/seda/internal/clock"
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/shedder"
)

// maxClasses is that of a shedder.Request.
const maxClasses = 8

// Config configures a Middleware. Shedder is required; every other zero field means its
// documented default. The functions are called for each request before it is admitted, on the
// goroutine that serves it, so they must be fast.
type Config struct {
	// Shedder decides which requests are admitted. Its Concurrency must be set. It may serve
	// several Middlewares, which then share its places, but must not also serve a stage of a
	// bus.
	Shedder *shedder.Shedder
	// NoWait passes admitted requests on at once, instead of waiting until one of Concurrency
	// places is free. Use it for handlers that do their own waiting, for example for a
	// connection from a pool. Concurrency must then equal that limit, and higher classes push
	// nothing out. It does not protect handlers that only compute; see [shedder.Shedder.Allow].
	NoWait bool
	// MaxWaitingBytes limits how much of the bodies of this Middleware's waiting HTTP/2 requests is kept
	// in memory: 0 or more; 0 is 64 MiB. The buffers take up to twice that, plus 32 KiB for each waiting
	// request. A waiting request is refused with [RuleWaitingBytes] once it holds more than 16 KiB, and more
	// than is still free. So one body gets at most half, and large ones leave room for smaller ones.
	// The shedder counts the request as canceled, not as shed, and does not take it for a sign of overload.
	// A client that asked for "100 Continue" gets that as soon as its request waits.
	//
	// Like the capacity of a queue, the limit guards memory and is not the shedder's. It is the same
	// for all classes, exempt ones too, and also holds in the modes Observe and Off, and after Kill.
	MaxWaitingBytes int64
	// NoReadAhead leaves the bodies of waiting HTTP/2 requests unread. Set it for large uploads that each
	// come on a connection of their own: those that wait would take bandwidth from those that are served,
	// and be refused if they outgrow MaxWaitingBytes. If uploads share a connection, as behind a proxy, the
	// server can then deadlock, unless [http.HTTP2Config] gives a connection room for all of its streams.
	NoReadAhead bool
	// Status is the HTTP status for shed requests: from 400 to 599; 0 is 503. Many clients take
	// 503 to mean that the server is down and try another one, and 429 to mean that they are at
	// fault themselves.
	Status int
	// Skip selects requests that bypass the shedder, such as those for health and metrics,
	// which an overloaded server should not refuse, and long polls, which mostly wait. Default
	// none.
	Skip func(*http.Request) bool
	// Class returns the priority class of a request, with 0 the highest. The result is clamped
	// to the range 0 to Classes-1. Default 0.
	Class func(*http.Request) int
	// Classes is the number of classes, 0 to 8. If Class is set, it must be at least 1.
	Classes int
	// Sender and Key return who sent the request and what it is about, for policies that are
	// fair to each sender or key, or limit each. Default none. Do not trust values that the
	// client can choose freely.
	Sender func(*http.Request) string
	Key    func(*http.Request) string
	// Timeout returns how much longer the client will wait; 0 or less means unknown. A request
	// that cannot be finished by then is refused. A deadline of the request's context also
	// applies. The context that the handler gets is not changed. See [HeaderTimeout].
	Timeout func(*http.Request) time.Duration
	// ServerErrorsPass counts answers with status 500 and above as successful work. By default
	// they count as failed.
	ServerErrorsPass bool
	// Refuse answers refused requests, instead of [Problem.ServeHTTP]. It must not change p.
	Refuse func(w http.ResponseWriter, r *http.Request, p *Problem)
	// OnError is called when the shedder cannot decide, because its Concurrency was set to 0 or
	// it was attached to a stage. That is not a refusal: the request is served without the
	// shedder. By default this is not reported.
	OnError func(r *http.Request, err error)
}

func (c *Config) validate() error {
	var errs []error
	fault := func(bad bool, format string, v ...any) {
		if bad {
			errs = append(errs, fmt.Errorf("shedhttp: "+format, v...))
		}
	}
	fault(c.Shedder == nil, "Shedder is nil: it must be set")
	attached := c.Shedder != nil && c.Shedder.Attached()
	fault(attached, "Shedder serves a stage of a bus: make another one with shedder.New")
	fault(c.Shedder != nil && !attached && c.Shedder.Config().Concurrency == 0,
		"Shedder has a Concurrency of 0: set it to the number of requests to be served at once")
	fault(c.Status != 0 && (c.Status < 400 || c.Status > 599), "Status %d: must be from 400 to 599, or 0 (503)", c.Status)
	fault(c.MaxWaitingBytes < 0, "MaxWaitingBytes %d: must be 1 or more, or 0 (64 MiB)", c.MaxWaitingBytes)
	fault(c.Classes < 0 || c.Classes > maxClasses, "Classes %d: must be from 0 to %d", c.Classes, maxClasses)
	fault(c.Class != nil && c.Classes == 0, "Classes 0: must be 1 or more where Class is set")
	return errors.Join(errs...)
}

// Middleware puts a shedder in front of handlers. It is safe for concurrent use.
type Middleware struct {
	cfg   Config
	clock *clock.Clock
	cache problemCache
	room  bodyRoom
}

// New returns a Middleware. An error lists every problem with the Config.
func New(c Config) (*Middleware, error) {
	if err := c.validate(); err != nil {
		return nil, err
	}
	if c.Status == 0 {
		c.Status = http.StatusServiceUnavailable
	}
	return &Middleware{cfg: c, clock: clock.New(), room: bodyRoom{limit: cmp.Or(c.MaxWaitingBytes, defaultWaitingBytes)}}, nil
}

// Wrap returns a handler that asks the shedder and then calls h. A nil h
// answers 404.
func (m *Middleware) Wrap(h http.Handler) http.Handler {
	if h == nil {
		h = http.NotFoundHandler()
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if m.cfg.Skip != nil && m.cfg.Skip(r) {
			h.ServeHTTP(w, r)
			return
		}
		p, body, err := m.ask(w, r)
		if body != nil {
			defer body.finish()
		}
		if err == nil {
			m.serve(h, w, r, p)
			return
		}
		if refused, ok := errors.AsType[*shedder.RefusedError](err); ok {
			m.refuse(w, r, refused)
			return
		}
		if m.cfg.OnError != nil {
			m.cfg.OnError(r, err)
		}
		h.ServeHTTP(w, r)
	})
}

// ask gets a place for the request. It also returns the body, if that was read during the wait.
func (m *Middleware) ask(w http.ResponseWriter, r *http.Request) (p shedder.Promise, body *readAhead, err error) {
	q := m.cfg.describe(r)
	switch {
	case m.cfg.NoWait && r.Context().Err() == nil: // else it is refused at once, and for what has ended it
		p, err = m.allow(r, q)
	case r.ProtoMajor == 2 && r.ContentLength != 0 && r.Body != nil && !m.cfg.NoReadAhead:
		return m.acquireReading(w, r, q)
	default:
		p, err = m.cfg.Shedder.Acquire(r.Context(), q)
	}
	return p, nil, err
}

// describe puts the request in the shedder's terms.
func (c *Config) describe(r *http.Request) shedder.Request {
	q := shedder.Request{Classes: c.Classes}
	if c.Class != nil {
		q.Class = min(max(0, c.Class(r)), c.Classes-1)
	}
	if c.Sender != nil {
		q.Sender = c.Sender(r)
	}
	if c.Key != nil {
		q.Key = c.Key(r)
	}
	if c.Timeout != nil {
		q.Deadline = c.deadline(c.Timeout(r))
	}
	return q
}

// allow asks without waiting for a place.
func (m *Middleware) allow(r *http.Request, q shedder.Request) (shedder.Promise, error) {
	c := &m.cfg
	if t, ok := r.Context().Deadline(); ok {
		left := time.Duration(m.clock.FromWall(t) - m.clock.Now())
		if d := c.deadline(max(1, left)); q.Deadline == 0 || d < q.Deadline {
			q.Deadline = d
		}
	}
	return c.Shedder.AllowRequest(q)
}

// maxTimeout is beyond what anybody waits, and can be added to a clock.
const maxTimeout = 365 * 24 * time.Hour

// deadline is when timeout is over, on the clock of the shedder; 0 is never.
func (c *Config) deadline(timeout time.Duration) time.Duration {
	if timeout <= 0 {
		return 0
	}
	return c.Shedder.Now() + min(timeout, maxTimeout)
}

// serve calls the handler and settles p by what becomes of it.
func (m *Middleware) serve(h http.Handler, w http.ResponseWriter, r *http.Request, p shedder.Promise) {
	rec := &recorder{ResponseWriter: w, request: r, promise: p}
	returned := false
	defer func() {
		if !returned { // a panic, or runtime.Goexit: it goes on
			rec.release()
		}
	}()
	h.ServeHTTP(rec.as(), r)
	returned = true
	ended := r.Context().Err()
	gone := errors.Is(ended, context.Canceled)
	switch {
	case rec.released.Load():
	case gone && !rec.answered:
		p.Done(context.Canceled)
	case rec.status >= http.StatusInternalServerError && !m.cfg.ServerErrorsPass,
		ended != nil && !gone: // its time was over
		p.Fail()
	default:
		p.Pass()
	}
}

func (m *Middleware) refuse(w http.ResponseWriter, r *http.Request, e *shedder.RefusedError) {
	p := m.cache.get(e, m.status(e.Reason))
	if m.cfg.Refuse != nil {
		m.cfg.Refuse(w, r, &p.Problem)
		return
	}
	p.ServeHTTP(w, r)
}

// status is the table in the documentation of the package.
func (m *Middleware) status(why reason.Reason) int {
	switch why {
	case reason.Rate:
		return http.StatusTooManyRequests
	case reason.Expired:
		return http.StatusGatewayTimeout
	case reason.Canceled:
		return http.StatusServiceUnavailable
	default:
		return m.cfg.Status
	}
}
