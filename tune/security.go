package tune

import (
	"bytes"
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/sedabus/seda/tune/api"
)

const minToken = 16

// credential is a token and what its file held last.
type credential struct {
	Token
	mu struct {
		sync.Mutex
		sum  [sha256.Size]byte
		ok   bool
		why  error       // it is not ok
		read int64       // when
		file os.FileInfo // as it was before sum was read
	}
}

// hash returns the hash of the token, at most a second old.
func (c *credential) hash(now int64) ([sha256.Size]byte, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.read == 0 || now-c.mu.read >= int64(time.Second) {
		c.mu.read = now
		c.readLocked()
	}
	if !c.mu.ok {
		return c.mu.sum, c.mu.why
	}
	return c.mu.sum, nil
}

// refresh reads the file ahead of time if it has changed.
func (c *credential) refresh() {
	file, _ := os.Stat(c.Path) // nil is like no other
	c.mu.Lock()
	defer c.mu.Unlock()
	if !unchanged(c.mu.file, file) {
		c.readLocked()
	}
}

// readLocked keeps the token while the program can open no more files, since that is when somebody
// has to look at it. Stat needs none, so that using them up keeps no token alive whose file was replaced or removed.
func (c *credential) readLocked() {
	file, _ := os.Stat(c.Path) // nil is like no other
	if file != nil && file.Mode()&os.ModeNamedPipe != 0 {
		c.mu.ok, c.mu.why = false, errors.New("it is a pipe, which cannot be read again")
		return
	}
	f, err := os.Open(c.Path)
	if err != nil {
		c.mu.ok = c.mu.ok && (errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)) && unchanged(c.mu.file, file)
		c.mu.why = err
		return
	}
	raw, err := io.ReadAll(io.LimitReader(f, 4096))
	_ = f.Close()
	raw = bytes.TrimSpace(raw)
	if err == nil {
		err = checkToken(raw)
	}
	c.mu.ok, c.mu.why = err == nil, err
	c.mu.sum, c.mu.file = sha256.Sum256(raw), file
}

func checkToken(token []byte) error {
	switch {
	case len(token) < minToken:
		return fmt.Errorf("it has %d", len(token))
	case bytes.ContainsAny(token, "\r\n"): // no header can carry it
		return errors.New("it has more than one line; give each token a file of its own")
	}
	return nil
}

func unchanged(was, is os.FileInfo) bool {
	return os.SameFile(was, is) && was.ModTime().Equal(is.ModTime()) && was.Size() == is.Size() && was.Mode() == is.Mode()
}

// identity is who asks.
type identity struct {
	name     string
	role     Role
	payloads bool
}

// who finds out who asks; a nil problem lets it pass with at least role need.
func (a *API) who(r *http.Request, need Role) (identity, *api.Problem) {
	id := identity{}
	switch {
	case a.opt.Open:
		id.role, id.payloads = Write, true
	case a.opt.credentials() == 0:
		id.role = Read
	default:
		id = a.known(r)
	}
	switch {
	case id.role >= need:
		return id, nil
	case id.role == None:
		return id, problem(http.StatusUnauthorized, api.Unauthorized, "this needs a valid bearer token, a client certificate or a user of the socket who has a role")
	case a.opt.credentials() == 0:
		return id, problem(http.StatusForbidden, api.Forbidden, "this needs the role write, which nobody has: the program must set Options.Tokens, other credentials, or Options.Open")
	}
	return id, problem(http.StatusForbidden, api.Forbidden, fmt.Sprintf("this needs the role write, and %q may only read", id.name))
}

// known looks at the user of a unix socket, certificates and tokens; the highest
// role counts, and the right to see payloads of any that has a role. All tokens are compared, each in
// constant time.
func (a *API) known(r *http.Request) (id identity) {
	add := func(name string, role Role) {
		if role > id.role {
			id.name, id.role = name, role
		}
		id.payloads = id.payloads || role != None && name != "" && slices.Contains(a.opt.Payloads, name)
	}
	user := a.ofPeer(r.Context())
	add(user.name, user.role)
	if r.TLS != nil && len(r.TLS.VerifiedChains) > 0 {
		name := r.TLS.VerifiedChains[0][0].Subject.CommonName
		add(name, a.opt.Certs[name])
	}
	scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if !strings.EqualFold(scheme, "Bearer") {
		return id
	}
	got := sha256.Sum256([]byte(strings.TrimSpace(token)))
	if !a.matchToken(got, add) { // its holder may have read the file later than we did
		for _, c := range a.creds {
			c.refresh()
		}
		a.matchToken(got, add)
	}
	return id
}

// matchToken calls add for each token that has the hash got, and says whether there was any.
func (a *API) matchToken(got [sha256.Size]byte, add func(string, Role)) (found bool) {
	now := a.clock.Now()
	for _, c := range a.creds {
		sum, err := c.hash(now)
		if subtle.ConstantTimeCompare(got[:], sum[:]) == 1 && err == nil {
			add(c.Name, c.Role)
			found = true
		}
	}
	return found
}

// checkSite refuses requests that a browser was made to send: by a name that
// leads here although it is not ours, and from pages of elsewhere.
func (a *API) checkSite(r *http.Request) *api.Problem {
	if !a.ourHost(r.Host) { // on a unix socket too: a proxy or a tunnel may lead a browser there
		return problem(http.StatusForbidden, api.Forbidden, fmt.Sprintf(
			"this server does not answer to the Host %q: use localhost, or the program has to list the name in Options.Hosts, and a proxy in front has to pass the Host on", clip(r.Host)))
	}
	if s := r.Header.Get("Sec-Fetch-Site"); s != "" && s != "same-origin" && s != "none" {
		return problem(http.StatusForbidden, api.Forbidden, "requests from pages of another site are refused")
	}
	for _, o := range r.Header.Values("Origin") {
		u, err := url.Parse(o)
		if err != nil || u.Host == "" || u.Host != r.Host {
			return problem(http.StatusForbidden, api.Forbidden, fmt.Sprintf(
				"requests from pages of another origin are refused: the Origin is %q, the Host %q; a proxy in front has to pass the Host on, with its port", clip(o), clip(r.Host)))
		}
	}
	return nil
}

// ourHost takes any address, since no name was made to lead here then: controllers and
// probes come by that of a pod, which nobody can list before.
func (a *API) ourHost(host string) bool {
	if h, _, err := net.SplitHostPort(host); err == nil {
		host = h
	}
	host = strings.Trim(host, "[]")
	is := func(name string) bool { return strings.EqualFold(name, host) }
	return is("localhost") || slices.ContainsFunc(a.opt.Hosts, is) || net.ParseIP(host) != nil
}
