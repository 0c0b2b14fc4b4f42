package tune

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"net/http"
	"slices"
	"sort"
	"strconv"
	"time"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/tune/api"
)

// state is what the API knows of a resource.
type state struct {
	label    string
	r        resource
	version  uint64
	seen     []value
	baseline []value
	owners   []owner
	origins  []origin
	changed  []int64  // when, by this API; 0 is never
	writes   []uint64 // how often somebody has set it, also to the value in force
	part     string
	busy     bool // the bus is being asked or changed without the lock
	contest  contest
}

type fieldError struct {
	field, value string
	err          error
}

func (e fieldError) Error() string { return e.field + ": " + e.err.Error() }
func (e fieldError) Unwrap() error { return e.err }

// stateLocked returns the resource up to date, or nil.
func (a *API) stateLocked(stage, part string) *state {
	label := "bus"
	if stage != "" {
		label = "stages/" + stage
		if part != "" {
			label += "/" + part
		}
	}
	st := a.mu.res[label]
	if st == nil {
		r := a.find(stage, part)
		if r == nil {
			return nil
		}
		now := r.read()
		st = &state{
			label: label, part: part, r: r, version: 1, seen: now, baseline: slices.Clone(now),
			owners: make([]owner, r.len()), origins: make([]origin, r.len()),
			changed: make([]int64, r.len()), writes: make([]uint64, r.len()),
		}
		a.mu.res[label] = st
	}
	if st.part != part { // the name has a slash, which was escaped in the path
		return nil
	}
	st.follow()
	a.followShards(st, stage)
	return st
}

// followShards keeps a baseline that follows the shards at their number, whatever was in force when that changed.
func (a *API) followShards(st *state, stage string) {
	i, shards := st.index("concurrency"), a.bus.Shards()
	if i < 0 || st.baseline[i].s != follows || shards == 0 {
		return
	}
	if st.seen[i].s == follows { // it is in force, and that of a pull stage does not move with the shards
		st.baseline[i] = st.seen[i]
		return
	}
	if s, ok := a.bus.Lookup(stage); ok {
		if c := s.Config(); c.Delivery != bus.PubSub && c.Order != bus.InOrder { // these have one
			st.baseline[i].n = int64(shards)
		}
	}
}

// follow takes up what the embedder has changed in Go.
func (st *state) follow() {
	now := st.r.read()
	for i := range now {
		if st.busy && st.mayWait(i) {
			now[i] = st.seen[i] // what changes now is not the embedder's doing
		}
	}
	if slices.Equal(now, st.seen) {
		return
	}
	for i := range now {
		// A number that was told here to follow another moves by itself.
		if told := now[i].s == follows && st.seen[i].s == follows && st.baseline[i].s != follows; now[i] != st.seen[i] && !told {
			st.baseline[i] = now[i]
			st.writes[i]++
		}
	}
	st.seen = now
	st.version++
}

func (st *state) etag() string { return strconv.Quote(strconv.FormatUint(st.version, 10)) }

// stale refuses a write that is meant for another version.
func (st *state) stale(ifMatch []string) *api.Problem {
	if matches(ifMatch, st.etag()) {
		return nil
	}
	return problem(http.StatusPreconditionFailed, api.Stale, "the settings are at version "+st.etag()+"; read them again")
}

func (st *state) index(name string) int {
	for i := range st.r.len() {
		if n, _, _ := st.r.row(i); n == name && !st.r.absent(i) {
			return i
		}
	}
	return -1
}

// terms are what a write says of ownership.
type terms struct {
	kind   string // "", "lease" or "hold"
	length time.Duration
	expiry string
}

func termsOf(w *api.Write) (t terms, faults []api.Fault) {
	bad := func(field, v, bound string) {
		faults = append(faults, api.Fault{Field: field, Value: clip(v), Bound: bound})
	}
	faults = append(faults, signed(w.Actor, w.Reason)...)
	for _, l := range []struct{ kind, v string }{{"lease", w.Lease}, {"hold", w.Hold}} {
		if l.v == "" {
			continue
		}
		d, err := time.ParseDuration(l.v)
		if err != nil || d < minLease || d > maxLease {
			bad(l.kind, l.v, leaseBound)
		}
		if t.kind != "" {
			bad(l.kind, l.v, "a write has a lease or a hold, not both")
		}
		t.kind, t.length = l.kind, d
	}
	t.expiry = w.OnExpiry
	if t.expiry != "" && t.expiry != keepIt && t.expiry != revertIt {
		bad("on_expiry", t.expiry, "must be keep or revert")
	}
	if t.expiry != "" && t.kind == "" {
		bad("on_expiry", t.expiry, "needs a lease or a hold")
	}
	if len(w.Settings) == 0 {
		bad("settings", "", "must name at least one setting")
	}
	return t, faults
}

func signed(actor, why string) (faults []api.Fault) {
	if actor == "" || len(actor) > 128 {
		faults = append(faults, api.Fault{Field: "actor", Value: clip(actor), Bound: "required, at most 128 bytes"})
	}
	if why == "" || len(why) > 512 {
		faults = append(faults, api.Fault{Field: "reason", Value: clip(why), Bound: "required, at most 512 bytes"})
	}
	return faults
}

func clip(s string) string { return s[:min(len(s), 64)] }

// writeLocked checks w whole and then puts it into force. With waits the caller has the
// turn, and the lock is free while the bus waits.
func (a *API) writeLocked(st *state, w *api.Write, ifMatch []string, id identity, waits bool) (*api.Written, *api.Problem) {
	t, faults := termsOf(w)
	asks, more := st.asks(w)
	if faults = append(faults, more...); len(faults) > 0 {
		return nil, malformed(faults)
	}
	overtaken := func(asks []ask) *api.Problem {
		if p := st.stale(ifMatch); p != nil {
			return p
		}
		return st.refusedOwner(asks, w.Actor, t.kind, a.clock.Now())
	}
	if p := overtaken(asks); p != nil {
		a.contestLocked(st, w, id, p)
		return nil, p
	}
	next, err := a.checkLocked(st, asks, waits)
	if err != nil {
		return nil, st.names().refusal(err)
	}
	if p := overtaken(st.withDefaults(asks, next)); p != nil { // also while the bus waited
		a.contestLocked(st, w, id, p)
		return nil, p
	}
	if p := a.withinBounds(st, asks, next, a.clock.Now()); p != nil {
		return nil, p
	}
	out := &api.Written{Resource: st.label, Version: st.version, DryRun: w.DryRun, Changes: st.diff(next), Owners: st.ownerDiff(asks, &t, w.Actor, a.clock.Now())}
	if w.DryRun {
		for k := range asks {
			asks[k].v = next[asks[k].i] // as the bus would take it
		}
		st.remark(out.Changes, asks)
		return out, nil
	}
	otherEnd := st.otherEnd(asks, &t, w.Actor)
	e := api.Entry{Actor: w.Actor, Identity: id.name, Action: "set", Resource: st.label, Reason: w.Reason + otherEnd, Changes: out.Changes}
	e.Detail = tellOwners(out.Owners)
	ended := a.aheadLocked(&e, out.Owners, waits)
	renewal, err := a.enforceLocked(st, asks, next, &t, w, id)
	ended(err)
	if err != nil {
		return nil, st.names().refusal(err)
	}
	a.armLocked(true)
	out.Version = st.version
	st.remark(out.Changes, nil)
	if !renewal || len(out.Changes) > 0 || otherEnd != "" { // controllers renew every few seconds
		a.recordLocked(e)
	}
	return out, nil
}

// remark adds to changes what is to be said of them: to those in force, or to what
// asks would make.
func (st *state) remark(changes []api.Change, asks []ask) {
	for i := range st.r.len() {
		name, _, _ := st.r.row(i)
		for j := range changes {
			if changes[j].Setting == name && changes[j].Note == "" {
				_, _, changes[j].Note = st.r.values(i, asks)
			}
		}
	}
}

// ownLocked gives the settings to actor under its terms, or free, and says
// whether it had them under such terms before.
func (st *state) ownLocked(asks []ask, t *terms, actor string, now int64) (renewal bool) {
	renewal = t.kind != ""
	for _, k := range asks {
		renewal = renewal && st.owners[k.i].kind == t.kind && st.owners[k.i].actor == actor
		st.writes[k.i]++
		st.origins[k.i] = k.origin()
		st.owners[k.i] = ownerOf(*t, actor, now, st.reverts(k.i, t))
	}
	return renewal
}

// ownerDiff is what ownLocked is going to do, but for settings that are free and stay so.
func (st *state) ownerDiff(asks []ask, t *terms, actor string, now int64) (changes []api.OwnerChange) {
	for _, k := range asks {
		next := ownerOf(*t, actor, now, st.reverts(k.i, t))
		if from, to := st.owners[k.i].wire(now), next.wire(now); from != nil || to != nil {
			name, _, _ := st.r.row(k.i)
			changes = append(changes, api.OwnerChange{Setting: name, From: from, To: to})
		}
	}
	return changes
}

// reverts says whether setting i goes back to the embedder's value at the end of t.
func (st *state) reverts(i int, t *terms) bool {
	name, _, _ := st.r.row(i)
	return t.expiry == revertIt || t.expiry == "" && (name == modeSetting || name == killSwitch)
}

// otherEnd returns what the history adds to a reason if actor renews one of asks under terms that end otherwise, else "".
func (st *state) otherEnd(asks []ask, t *terms, actor string) string {
	for _, k := range asks {
		if o := &st.owners[k.i]; t.kind != "" && o.kind == t.kind && o.actor == actor && o.revert != st.reverts(k.i, t) {
			return newEnd(o.revert)
		}
	}
	return ""
}

func newEnd(keep bool) string {
	if keep {
		return " (on_expiry is " + keepIt + " now)"
	}
	return " (on_expiry is " + revertIt + " now)"
}

// refusedOwner returns why actor may not write one of the settings, or nil.
func (st *state) refusedOwner(asks []ask, actor, kind string, now int64) *api.Problem {
	for _, k := range asks {
		if p := st.owners[k.i].refuses(now, actor, kind); p != nil {
			name, _, _ := st.r.row(k.i)
			p.Detail = name + " " + p.Detail
			return p
		}
	}
	return nil
}

func (st *state) asks(w *api.Write) (asks []ask, faults []api.Fault) {
	for name, raw := range w.Settings {
		i := st.index(name)
		if i < 0 {
			faults = append(faults, api.Fault{Field: "settings." + clip(name), Bound: "is no setting of " + st.label})
			continue
		}
		if raw == nil || string(raw) == "null" {
			asks = append(asks, ask{i, st.baseline[i], true})
			continue
		}
		_, _, k := st.r.row(i)
		v, err := decode(k, raw)
		if err != nil && bytes.Equal(raw, st.baseline[i].encode()) { // such as the largest integer: what is shown can be written
			v, err = st.baseline[i], nil
		}
		if err != nil {
			faults = append(faults, api.Fault{Field: "settings." + name, Value: clip(string(raw)), Bound: err.Error()})
			continue
		}
		asks = append(asks, ask{i, v, false})
	}
	sort.Slice(asks, func(x, y int) bool { return asks[x].i < asks[y].i })
	sort.Slice(faults, func(x, y int) bool { return faults[x].Field < faults[y].Field })
	return asks, faults
}

func (st *state) diff(next []value) []api.Change {
	changes := []api.Change{}
	for i := range next {
		if name, _, _ := st.r.row(i); next[i] != st.seen[i] {
			note := cmp.Or(sameNumber(st.seen[i], next[i]), evicts(name, st.seen[i], next[i]))
			changes = append(changes, api.Change{Setting: name, From: st.seen[i].encode(), To: next[i].encode(), Note: note})
		}
	}
	return changes
}

func (a *API) bound(st *state, name string) Bound {
	if b, ok := a.opt.Bounds[st.label+":"+name]; ok {
		return b
	}
	return a.opt.Bounds[name]
}

// endless returns what a change of setting i stands for if that may be more than any number, other
// than as the embedder's own value, else "". With that comes the value as it was written.
func (st *state) endless(asks []ask, i int, to value) (what string, written value) {
	k := slices.IndexFunc(asks, func(k ask) bool { return k.i == i })
	if to == st.seen[i] || k >= 0 && asks[k].own {
		return "", to
	}
	if k >= 0 && to.s == follows {
		return "a number that follows another", asks[k].v
	}
	_, zero, _ := st.r.values(i, nil)
	if size, _ := to.size(); size != 0 || !slices.Contains(unbounded, zero) {
		return "", to
	}
	return zero, to
}

// ownZero says that setting i goes back to a 0 of the embedder which stands for something else than a number:
// by null, or along with another setting.
func (st *state) ownZero(asks []ask, i int, to value) bool {
	_, zero, _ := st.r.values(i, nil)
	size, _ := to.size()
	return size == 0 && zero != "" && to == st.baseline[i] && !slices.ContainsFunc(asks, func(k ask) bool { return k.i == i && !k.own })
}

// stepsFrom returns the size from which a step of setting i is counted. There is none from no limit to a
// limit: counted from 0, only the harshest would be allowed.
func (st *state) stepsFrom(i int, to float64) float64 {
	from, _ := st.seen[i].size()
	if _, zero, _ := st.r.values(i, nil); from == 0 && zero == noLimit {
		return to
	}
	return from
}

// broken names the bound that a change breaks, or "".
func (b *Bound) broken(from, to float64, endless string) (bound string, v float64) {
	switch {
	case b.Min != 0 && to < b.Min:
		return "must be at least", b.Min
	case b.Max != 0 && endless != "":
		return "stands for \"" + endless + "\", and must be at most", b.Max
	case b.Max != 0 && to > b.Max:
		return "must be at most", b.Max
	case b.MaxStep != 0 && (endless != "" || math.Abs(to-from) > b.MaxStep):
		return "must not differ from the value in force by more than", b.MaxStep
	}
	return "", 0
}

// withinBounds holds what would change to the embedder's bounds.
func (a *API) withinBounds(st *state, asks []ask, next []value, now int64) *api.Problem {
	var faults []api.Fault
	wait := time.Duration(0)
	for i := range next {
		name, _, _ := st.r.row(i)
		b := a.bound(st, name)
		endless, written := st.endless(asks, i, next[i])
		moves := next[i].moves(st.seen[i])
		if !moves && endless == "" || b == (Bound{}) {
			continue
		}
		if since := now - st.changed[i]; moves && st.changed[i] != 0 && since < int64(b.Interval) {
			wait = max(wait, b.Interval-time.Duration(since))
		}
		to, ok := next[i].size()
		if !ok || st.ownZero(asks, i, next[i]) {
			continue
		}
		from := st.stepsFrom(i, to)
		if bound, v := b.broken(from, to, endless); bound != "" {
			faults = append(faults, api.Fault{Field: "settings." + name, Value: string(written.encode()), Bound: fmt.Sprintf("%s %v", bound, v)})
		}
	}
	if len(faults) > 0 {
		return withFaults(http.StatusUnprocessableEntity, api.OutOfBounds, "outside the bounds that the program allows", faults)
	}
	if wait > 0 {
		p := problem(http.StatusTooManyRequests, api.TooSoon, "the setting was changed a short time ago")
		p.RetryWait = wait.String()
		return p
	}
	return nil
}

func (a *API) describeLocked(st *state) api.Resource {
	out := api.Resource{Resource: st.label, Version: st.version, Settings: map[string]api.Setting{}}
	now := a.clock.Now()
	for i := range st.r.len() {
		if st.r.absent(i) {
			continue
		}
		name, unit, _ := st.r.row(i)
		words, zero, note := st.r.values(i, nil)
		b := a.bound(st, name)
		s := api.Setting{Value: st.seen[i].encode(), Baseline: st.baseline[i].encode(), Unit: unit, Zero: zero, Options: words, Note: note, Owner: st.owners[i].wire(now)}
		for _, f := range []struct {
			v  float64
			to **float64
		}{{b.Min, &s.Min}, {b.Max, &s.Max}, {b.MaxStep, &s.MaxStep}} {
			if v := f.v; v != 0 && !math.IsInf(v, 0) {
				*f.to = &v
			}
		}
		if b.Interval > 0 {
			s.Interval = b.Interval.String()
		}
		out.Settings[name] = s
	}
	return out
}
