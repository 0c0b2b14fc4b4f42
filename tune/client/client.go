// Package client talks to the tuning API that package tune serves, over TCP, TLS or a unix
// socket.
//
// It works with servers of other releases within version 1 of the API. Fields that package api
// does not know can be kept, see [Keep]. An operation that an older server lacks fails with an
// error that names it and matches [errors.ErrUnsupported].
package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"path"
	"strings"
	"sync"
	"time"
)

// Sentinels for errors.Is, in addition to [errors.ErrUnsupported]. If the server itself refuses
// a request, the error is a [*api.Problem].
var (
	// ErrInvalid means that an argument of [New] or of an operation is invalid.
	ErrInvalid = errors.New("client: invalid")
	// ErrUnreachable means that no answer came. A write may still have been applied, unless
	// the error also matches ErrNotSent.
	ErrUnreachable = errors.New("client: no answer")
	// ErrNotSent means that a write was never sent, because the server had not answered before it.
	ErrNotSent = errors.New("client: the write was not sent")
	// ErrOtherRun means that a request under [OnlyAt] has reached only other runs of the program. A write was not applied.
	ErrOtherRun = errors.New("client: nothing was changed: " + otherRun)
	// ErrNotAPI means that the server that answered is not a tuning API.
	ErrNotAPI = errors.New("client: not a tuning API")
)

// Config says how to reach a server. The zero value is http://127.0.0.1:7030,
// where tune.Serve listens by default, without a token.
type Config struct {
	// Server is http://host:port or https://host:port, followed by the prefix below which the
	// API is mounted, if any. For a unix socket it is unix:/path/of/socket, or
	// unix:/path/of/socket:/prefix. The path of a socket may be relative.
	Server string
	// TokenFile is the file that holds the bearer token; "" sends none. It is read for each
	// request, so the token can be replaced while the client is in use. A pipe is read only
	// once, and the wait for its writer counts against Timeout and Attempts.
	TokenFile string
	// TLS is for https; nil trusts the roots of the system. New copies it.
	TLS *tls.Config
	// Timeout bounds each attempt of a request; default 10 s. The read before a write has as long again.
	Timeout time.Duration
	// Dial, if not nil, makes the connections instead of dialling the address in Server, for
	// example through a tunnel. A call may outlast its request, for use by a later one. Its
	// context ends if it has not returned 30 s after Timeout.
	Dial func(context.Context) (net.Conn, error)
	// Attempts is the most times that a request is sent if no answer comes or the server asks
	// for a retry; default 3, and 1 never repeats. The pauses double from 100 ms up to 5 s.
	// Writes carry an Idempotency-Key, so a repeated write is applied only once. Each attempt of a
	// write begins with a read. The write is held back if that gets no answer, or if an earlier
	// attempt may have reached the program before a restart. Behind one address for several replicas,
	// it is applied by at most one of them. But a second run or replica may apply it again if a proxy
	// refuses or garbles that read, or repeats requests by itself. A request that another replica
	// turns away does not count as an attempt.
	Attempts int
}

const (
	defaultServer   = "http://127.0.0.1:7030"
	defaultTimeout  = 10 * time.Second
	defaultAttempts = 3
	idleConn        = 90 * time.Second
	dialGrace       = 30 * time.Second
)

// Client calls one server. It is safe for concurrent use.
type Client struct {
	cfg  Config
	base *url.URL
	http *http.Client

	mu struct {
		sync.Mutex
		piped *pipedToken // if the token's file cannot be read again
	}
}

// New returns a client, without contacting the server. An error lists every problem with cfg
// and matches [ErrInvalid].
func New(cfg Config) (*Client, error) {
	base, socket, err := parseServer(cmp.Or(cfg.Server, defaultServer))
	errs := []error{err}
	if cfg.Timeout < 0 {
		errs = append(errs, fmt.Errorf("%w: Config.Timeout is %v: must be 0 (10s) or more", ErrInvalid, cfg.Timeout))
	}
	if cfg.Attempts < 0 {
		errs = append(errs, fmt.Errorf("%w: Config.Attempts is %d: must be 0 (3) or more", ErrInvalid, cfg.Attempts))
	}
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	cfg.Timeout = cmp.Or(cfg.Timeout, defaultTimeout)
	cfg.Attempts = cmp.Or(cfg.Attempts, defaultAttempts)
	transport := &http.Transport{
		Proxy: http.ProxyFromEnvironment, TLSClientConfig: cfg.TLS.Clone(), ForceAttemptHTTP2: true,
		IdleConnTimeout: idleConn, TLSHandshakeTimeout: cfg.Timeout,
		// With HTTP/2 a request that is given up leaves its connection in use, also one to a machine that is gone.
		HTTP2: &http.HTTP2Config{SendPingTimeout: streamSilence / 2, PingTimeout: max(streamSilence/2, cfg.Timeout)},
	}
	dial := cfg.Dial
	if dial != nil {
		dial = bounded(dial, max(cfg.Timeout, cfg.Timeout+dialGrace)) // the sum may overflow
	} else if socket != "" {
		dial = func(ctx context.Context) (net.Conn, error) {
			var d net.Dialer
			return d.DialContext(ctx, "unix", socket)
		}
	}
	if dial != nil {
		transport.Proxy = nil
		transport.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) { return dial(ctx) }
	}
	return &Client{cfg: cfg, base: base, http: &http.Client{
		Transport: transport,
		// A redirect would lead the token elsewhere; the API has none.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}, nil
}

// bounded gives a dial up after d: net/http does not end it with its request. The context of
// one that has succeeded goes on, since a tunnel may live by it.
func bounded(dial func(context.Context) (net.Conn, error), d time.Duration) func(context.Context) (net.Conn, error) {
	return func(ctx context.Context) (net.Conn, error) {
		ctx, cancel := context.WithCancel(ctx)
		defer time.AfterFunc(d, cancel).Stop()
		return dial(ctx)
	}
}

// Server returns where the client sends its requests, as given to [New].
func (c *Client) Server() string { return cmp.Or(c.cfg.Server, defaultServer) }

// Close closes connections that are not in use. The client can be used again.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// parseServer returns the URL that paths are added to, and the socket if any.
func parseServer(server string) (base *url.URL, socket string, err error) {
	fault := func(bound string) error {
		return fmt.Errorf("%w: Config.Server is %q: %s", ErrInvalid, redacted(server), bound)
	}
	if rest, ok := strings.CutPrefix(server, "unix:"); ok {
		if strings.HasPrefix(rest, "/") { // unix:///path, too
			rest = "/" + strings.TrimLeft(rest, "/")
		}
		file, prefix, _ := strings.Cut(rest, ":/")
		if file == "" || file == "/" {
			return nil, "", fault("needs the path of a socket, such as unix:/run/app/seda.sock")
		}
		return &url.URL{Scheme: "http", Host: "localhost", Path: path.Join("/", prefix)}, file, nil
	}
	u, err := url.Parse(server)
	switch {
	case err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "":
		return nil, "", fault("must begin with http://host, https://host or unix:/path")
	case u.User != nil:
		return nil, "", fault("must not hold a password; use TokenFile")
	case u.RawQuery != "" || u.Fragment != "":
		return nil, "", fault("must not have a query or fragment")
	}
	return &url.URL{Scheme: u.Scheme, Host: u.Host, Path: path.Join("/", u.Path)}, "", nil
}

// belowPrefix says whether u is within the part of the server that Config.Server names.
func (c *Client) belowPrefix(u *url.URL) bool {
	return strings.HasPrefix(path.Clean(u.Path)+"/", strings.TrimSuffix(c.base.Path, "/")+"/")
}

// redacted leaves what may be a password out of an error.
func redacted(server string) string {
	if scheme, rest, ok := strings.Cut(server, "://"); ok {
		if _, host, ok := strings.Cut(rest, "@"); ok {
			return scheme + "://...@" + host
		}
	}
	return server
}
