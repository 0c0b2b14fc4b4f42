// Package tune serves a bus's readings and live settings over HTTP, so that
// operators and controllers see every limit and change it safely while the bus
// runs. The wire types are in package api.
//
// Without tokens or client certificates everybody who reaches the handler may
// read, and nobody may write unless [Options].Open says so.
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

// Token is a bearer token that is read from a file. The file is read again when
// it changes; one that is gone, empty, below 16 bytes or a pipe lets nobody in.
type Token struct {
	Name string // shown in the history and to the audit hook; required
	Path string
	Role Role
}

// Bound is what the embedder allows for one setting. Durations count in
// seconds. A zero field is no bound. Where a setting of 0 means no limit, or a value that the
// bus finds by itself, a write of 0 is above every Max and MaxStep; only the program's own value may be 0.
// So it is with a concurrency of 0 that follows the shards, and with shards of -1. From no limit to a limit
// is no step, so that Min and Max alone bound it, also after null has brought the program's "no limit" back.
// From a value that the bus finds, the step counts from 0.
type Bound struct {
	Min, Max float64
	MaxStep  float64       // largest change in one write
	Interval time.Duration // shortest time between two changes
}

// Options configures the API. The zero value lets everybody read who reaches it
// as localhost or by its address, and nobody write.
type Options struct {
	// Tokens are the bearer tokens. With any, every request needs one but those for
	// /healthz, /readyz, /openapi.json and the files of the page.
	Tokens []Token
	// Certs gives roles to verified client certificates by their common name;
	// it needs a server with mutual TLS. With any, requests need one, or a token.
	Certs map[string]Role
	// Users and Groups give roles to those who come over a unix socket, by the
	// numbers of their user and of its primary group; the higher role counts. They
	// need Linux. With any, requests need one, or a token. Their name is "uid:1000".
	Users, Groups map[uint32]Role
	// Payloads are the names of tokens, certificates and users whose holders may see what
	// dead letters hold, as far as Reveal shows it. It is a right apart from the role.
	Payloads []string
	// Reveal returns what may be shown of a dead letter: something that can be JSON,
	// nil for nothing, and headers. Without it, or if it panics, the type and size of
	// the payload are all that is shown. It may be called concurrently.
	Reveal func(bus.Letter) (payload any, headers map[string]string)
	// Open lets everybody write and see what Reveal shows; for a unix socket or a
	// machine of one user. It excludes all credentials.
	Open bool
	// Hosts are the host names, without port, that requests may be addressed to
	// besides localhost. Those to an IP address are always answered.
	Hosts []string
	// Bounds restricts settings: by name, such as "concurrency" for all stages, or
	// by resource and name, such as "stages/parse:concurrency", which goes first.
	Bounds map[string]Bound
	// History is the number of changes remembered; default 1,000, at most 100,000.
	History int
	// WritesPerSecond limits the writes of each credential, so that none keeps others
	// from theirs; default 100, with bursts of twice as many.
	WritesPerSecond float64
	// Audit is called with each entry of the history, after what it tells of, one at a time and in
	// their order, on a goroutine of its own. A write is answered when it has returned, unless it is
	// a second behind. While 1,000 entries wait for it, all writes are refused but those of the kill switch,
	// renewals that change nothing, and resumptions. Its panics are contained.
	Audit func(api.Entry)
	// NoUI leaves the page out that is served at ui/ and shows the bus to people.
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
		timer  *clock.Timer
		closed bool
	}
}

// New returns the handler for b, which can be mounted below a prefix with
// [http.StripPrefix]. All faults of o come at once and match [ErrInvalid].
// The maps and slices of o are copied.
//
// Make one for each bus, and serve it wherever it is wanted: another one would not know
// who owns which setting here.
func New(b *bus.Bus, o Options) (*API, error) {
	a := &API{bus: b, clock: clock.New()}
	a.readings.bus, a.readings.clock = b, a.clock
	if err := a.prepare(o); err != nil {
		return nil, err
	}
	a.auditor.audit, a.auditor.clock, a.recorded = o.Audit, a.clock, a.auditor.add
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

// Close ends all streams of events. No lease changes anything by running out from then on: settings
// stay. A program that mounts the API in a server of its own calls it before that
// server's Shutdown, which would wait for the streams. It waits up to five seconds for [Options].Audit to catch up,
// and so does the answer to each later write.
func (a *API) Close() {
	a.hub.close()
	a.recent.close()
	a.auditor.closed.Store(true)
	defer a.auditor.flush()
	a.mu.Lock()
	defer a.mu.Unlock()
	a.mu.closed = true
	if a.mu.timer != nil {
		a.mu.timer.Stop()
	}
}

// Expiries is how many leases and holds of settings have run out.
func (a *API) Expiries() uint64 { return a.expiries.Load() }

// Conflicts is how many writes were refused because a controller owns the setting by
// a lease. A person's hold is not counted: it is meant to keep controllers off.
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
		known = known || strings.HasPrefix(name, "uid:") || slices.ContainsFunc(o.Tokens, func(t Token) bool { return t.Name == name })
		fault(!known, "Payloads", strconv.Quote(name), "must be the name of a token, a certificate or a user")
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
