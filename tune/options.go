// Package tune serves a bus's statistics and live settings over HTTP, so that operators and
// controllers can see every limit and change it safely while the bus runs. The wire types are
// in package api.
//
// Without tokens or client certificates, anyone who can reach the handler may read, and nobody
// may write unless [Options].Open is set.
package tune

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/internal/clock"
	"github.com/sedabus/seda/tune/api"
	"github.com/sedabus/seda/tune/ui"
)

// ErrInvalid is matched by errors of [New] and [Serve] about their arguments.
var ErrInvalid = errors.New("tune: invalid")

// Role is what an identity may do. Each role includes the ones before it.
type Role uint8

// Roles.
const (
	None  Role = iota
	Read       // sees everything that the API shows, and changes nothing
	Write      // changes settings, redrives, purges and cancels
)

// Token is a bearer token that is read from a file. The file is read again when it changes. If
// it is missing, empty, shorter than 16 bytes, of several lines or a pipe, the token admits nobody.
type Token struct {
	Name string // shown in the history and to the audit hook; required
	Path string
	Role Role
}

// Bound limits the values that the API may write to one setting. Durations are in seconds. A
// zero field is no bound.
//
// For some settings 0 means "no limit" or "chosen by the bus". A write of 0 then exceeds every
// Max and MaxStep; only the program's own value may be 0. The same applies to a concurrency of
// 0 that follows the shards, and to shards of -1.
//
// A change from "no limit" to a limit is not a step, so only Min and Max apply to it, even
// after a write of null has restored the program's "no limit". A step from a value that the bus
// chose is measured from 0.
type Bound struct {
	Min, Max float64
	MaxStep  float64       // largest change in one write
	Interval time.Duration // shortest time between two changes
}

// Options configures the API. With the zero value, anyone who addresses the server as localhost
// or by its IP address may read, and nobody may write.
type Options struct {
	// Tokens are the bearer tokens. If there are any, every request needs one, except those for
	// /healthz, /readyz, /openapi.json and the files of the web page.
	Tokens []Token
	// Certs assigns roles to verified client certificates by their common name; it needs a
	// server with mutual TLS, see [Listen].TLS. If there are any, requests need such a
	// certificate or a token.
	Certs map[string]Role
	// Users and Groups assign roles to clients on a unix socket, by their user id and primary
	// group id; the higher role applies. They need Linux. If there are any, requests need such
	// an identity or a token. These clients have names like "uid:1000".
	Users, Groups map[uint32]Role
	// Payloads names the tokens, certificates and users that may see the contents of dead
	// letters, as far as Reveal shows them. This right is separate from the role.
	Payloads []string
	// Reveal returns what may be shown of a dead letter: a payload that can be encoded as JSON
	// (nil for none), and headers. If Reveal is nil or panics, only the payload's type and size
	// are shown; a panic goes to the bus's Logger. It may be called concurrently.
	Reveal func(bus.Letter) (payload any, headers map[string]string)
	// Open lets everybody write, and see what Reveal shows. It is meant for a unix socket or a
	// single-user machine, and cannot be combined with any credentials.
	Open bool
	// Hosts lists the host names, without port, that requests may be addressed to in addition
	// to localhost. Requests to an IP address are always answered.
	Hosts []string
	// Bounds restricts settings. A key is either a setting's name, such as "concurrency" for
	// all stages, or a resource and a name, such as "stages/parse:concurrency", which takes
	// precedence.
	Bounds map[string]Bound
	// History is the number of changes remembered; default 1,000, at most 100,000.
	History int
	// WritesPerSecond limits the writes of each credential, so that one client cannot crowd out
	// the others; default 100, with bursts of twice as many.
	WritesPerSecond float64
	// Audit is called with each entry of the history, after the change that it describes. The
	// calls are made one at a time and in order, on a separate goroutine. Each panic is
	// recovered and goes to the bus's Logger with the entry's Seq; the call is not repeated.
	// A write is answered after Audit has returned, unless Audit is a second behind.
	// While 1,000 entries are waiting for it, all writes are refused except those of the kill
	// switch, renewals that change nothing, and resumptions.
	Audit func(api.Entry)
	// NoUI turns off the web page that shows the bus at ui/.
	NoUI bool
}

const (
	defaultHistory = 1000
	maxHistory     = 100_000
	defaultWrites  = 100
	maxBody        = 64 << 10
)

// API is the handler. All methods are safe for concurrent use.
type API struct {
	bus       *bus.Bus
	opt       Options
	clock     *clock.Clock
	mux       *http.ServeMux
	creds     []*credential
	readings  readings
	expiries  atomic.Uint64
	conflicts atomic.Uint64
	hub       hub       // of events
	flows     edgeRates // of the graph
	recent    *recorder
	hangs     hangWatch
	page      http.Handler
	auditor   auditor
	recorded  func(api.Entry) // is told of each entry under mu

	marks struct { // of advice
		sync.Mutex
		of  map[string]*look
		all time.Time // a stage that has none was added later
	}

	// turn is taken, before mu, by who changes settings for which the bus may wait until
	// handlers return. One does at a time; mu is free while the bus waits.
	turn chan struct{}
	// holding is taken, before mu, by who makes or lifts a hold; mu is free while the bus tells its hooks.
	holding chan struct{}

	mu struct { // no request for statistics takes it
		sync.Mutex
		res    map[string]*state
		held   map[heldKey]heldUntil
		writes map[string]*rate.Limiter // by credential
		log    history
		ahead  *api.Entry  // of the kill switch, while the rest of its write waits
		hold   *holdChange // that the history has not been told of yet
		past   map[string]*answer
		order  []string // of the keys of past
		timer  *time.Timer
		ending chan struct{} // closed when who had the turn last has ended what had run out
		closed bool
	}
}

// New returns the HTTP handler for b. It can be mounted below a prefix with [http.StripPrefix],
// which has to leave the slash: "/seda", not "/seda/". The maps and slices of o are copied.
// An error lists every problem with o and matches [ErrInvalid].
//
// Create only one API per bus, and serve it wherever it is needed. A second one would not know
// who owns which setting in the first.
func New(b *bus.Bus, o Options) (*API, error) {
	a := &API{bus: b, clock: clock.New()}
	a.readings.bus, a.readings.clock = b, a.clock
	if err := a.prepare(o); err != nil {
		return nil, err
	}
	a.auditor.audit, a.auditor.bus, a.auditor.clock, a.recorded = o.Audit, b, a.clock, a.auditor.add
	a.mu.res = map[string]*state{}
	a.mu.held = map[heldKey]heldUntil{}
	a.mu.writes = map[string]*rate.Limiter{}
	a.mu.past = map[string]*answer{}
	a.turn = make(chan struct{}, 1)
	a.holding = make(chan struct{}, 1)
	a.mu.log.ring = make([]api.Entry, 0, a.opt.History)
	a.marks.of = map[string]*look{}
	a.hub.init(a)
	begun := a.now()
	a.flows.since(begun, b.AppendEdges(nil))
	for _, s := range b.Stages() {
		var st bus.StageStats
		s.ReadStats(&st)
		a.lookBack(&st)
	}
	a.markedAll(begun)
	for _, s := range append([]string{""}, stageNames(b)...) {
		for _, part := range []string{"", "credit", "shedder"} { // the embedder's values
			if s != "" || part == "" {
				a.stateLocked(s, part)
			}
		}
	}
	a.recent = record(a)
	a.mux = a.routes()
	a.page = http.StripPrefix("/ui", ui.Handler())
	return a, nil
}

func (a *API) now() time.Time { return a.clock.Date(a.clock.Now()) }

// Close ends all event streams. From then on, an expiring lease no longer changes any setting.
// If you mount the API in your own server, call Close before that server's Shutdown, which
// would otherwise wait for the streams. A stream that is stuck in a write, because its reader
// has stopped reading, takes up to ten seconds to end; the server's Close ends it at once.
//
// Close waits up to five seconds for [Options].Audit to catch up, and so does the answer to
// each later write. Within the same five seconds it waits for a lease that is just ending: only
// if the bus takes longer over that, as for a handler that hangs, can its change come after Close.
func (a *API) Close() {
	a.hub.close()
	a.recent.close()
	a.auditor.closed.Store(true)
	a.mu.Lock()
	a.mu.closed = true
	if a.mu.timer != nil {
		a.mu.timer.Stop()
	}
	ending := a.mu.ending
	a.mu.Unlock()
	by := a.clock.Now() + int64(turnTimeout)
	if ending != nil {
		awaitFor(ending, turnTimeout)
	}
	a.auditor.flushBy(by)
}

// Expiries is how many leases and holds of settings have run out.
func (a *API) Expiries() uint64 { return a.expiries.Load() }

// Conflicts is how many writes were refused because a controller owns the setting through a
// lease. Refusals because of a person's hold are not counted, since a hold is meant to keep
// controllers out.
func (a *API) Conflicts() uint64 { return a.conflicts.Load() }

func (a *API) prepare(o Options) error {
	errs := a.checkCredentials(&o)
	fault := func(bad bool, field string, v any, bound string) {
		if bad {
			errs = append(errs, fmt.Errorf("%w: Options.%s is %v: %s", ErrInvalid, field, v, bound))
		}
	}
	if a.bus == nil {
		errs = append(errs, fmt.Errorf("%w: the bus is nil", ErrInvalid))
	}
	fault(o.History < 0 || o.History > maxHistory, "History", o.History, fmt.Sprintf("0 (default) to %d", maxHistory))
	fault(!(o.WritesPerSecond >= 0 && o.WritesPerSecond <= 1e6), "WritesPerSecond", o.WritesPerSecond, "0 (default) to 1,000,000")
	for _, name := range o.Hosts {
		fault(name == "" || strings.ContainsAny(name, ":/"), "Hosts", strconv.Quote(name), "must be a name without scheme and port")
	}
	for name, b := range o.Bounds {
		ok := !math.IsNaN(b.Min) && (b.Max == 0 || b.Min <= b.Max)
		fault(!ok || !(b.MaxStep >= 0) || b.Interval < 0, "Bounds["+name+"]", b, "needs Min <= Max, and nothing negative")
		fault(!isSetting(name), "Bounds", strconv.Quote(name), `must be a setting, such as "concurrency" or "stages/parse:concurrency"`)
	}
	if o.History == 0 {
		o.History = defaultHistory
	}
	if o.WritesPerSecond == 0 {
		o.WritesPerSecond = defaultWrites
	}
	o.Tokens, o.Payloads, o.Hosts = slices.Clone(o.Tokens), slices.Clone(o.Payloads), slices.Clone(o.Hosts)
	o.Certs, o.Users, o.Groups, o.Bounds = maps.Clone(o.Certs), maps.Clone(o.Users), maps.Clone(o.Groups), maps.Clone(o.Bounds)
	a.opt = o
	return errors.Join(errs...)
}

// checkCredentials takes the tokens in and returns what is wrong with who may
// do what.
func (a *API) checkCredentials(o *Options) (errs []error) {
	fault := func(bad bool, field string, v any, bound string) {
		if bad {
			errs = append(errs, fmt.Errorf("%w: Options.%s is %v: %s", ErrInvalid, field, v, bound))
		}
	}
	fault(o.Open && o.credentials() > 0, "Open", true, "cannot be combined with Tokens, Certs, Users or Groups")
	fault(!hasPeers && len(o.Users)+len(o.Groups) > 0, "Users", "set", "the users of unix sockets are known on Linux only")
	for i, t := range o.Tokens {
		field := fmt.Sprintf("Tokens[%d]", i)
		fault(t.Name == "", field+".Name", "empty", "must not be empty")
		fault(t.Role == None || t.Role > Write, field+".Role", t.Role, "must be Read or Write")
		c := &credential{Token: t}
		_, err := c.hash(a.clock.Now())
		fault(err != nil, field+".Path", strconv.Quote(t.Path), fmt.Sprintf("must be a readable file with at least %d bytes: %v", minToken, err))
		a.creds = append(a.creds, c)
	}
	errs = slices.Concat(errs, badRoles("Certs[%q]", o.Certs), badRoles("Users[%d]", o.Users), badRoles("Groups[%d]", o.Groups))
	for _, name := range o.Payloads {
		_, known := o.Certs[name]
		known = known || isUserName(name) || slices.ContainsFunc(o.Tokens, func(t Token) bool { return t.Name == name })
		fault(!known, "Payloads", strconv.Quote(name), `must be the name of a token, a certificate or a user, as in "uid:1000"`)
	}
	return errs
}

// badRoles returns a fault for each role that there is not; field has a verb for its key.
func badRoles[K cmp.Ordered](field string, roles map[K]Role) (errs []error) {
	for _, who := range slices.Sorted(maps.Keys(roles)) {
		if roles[who] > Write {
			errs = append(errs, fmt.Errorf("%w: Options.%s is %d: must be None, Read or Write", ErrInvalid, fmt.Sprintf(field, who), roles[who]))
		}
	}
	return errs
}

// credentials is how many there are of any kind.
func (o *Options) credentials() int {
	return len(o.Tokens) + len(o.Certs) + len(o.Users) + len(o.Groups)
}

func stageNames(b *bus.Bus) []string {
	var names []string
	for _, s := range b.Stages() {
		names = append(names, s.Name())
	}
	return names
}
