package tune

import (
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/internal/clock"
	"github.com/sedabus/seda/tune/api"
)

func (a *API) patch(part string) func(*call) (any, *api.Problem) {
	return func(c *call) (any, *api.Problem) {
		var w api.Write
		if p := decodeBody(c.body, &w); p != nil {
			return nil, p
		}
		if faults := emptyDurations(c.body); len(faults) > 0 {
			return nil, malformed(faults)
		}
		waits := false
		for name := range w.Settings {
			waits = waits || mayWait(part, name)
		}
		if waits && len(a.turn) > 0 || c.backlog != nil {
			if out, p := a.renew(c, part, &w); out != nil || p != nil {
				return out, p
			}
		}
		if c.backlog != nil {
			return nil, c.backlog
		}
		if waits {
			if p := a.takeTurn(); p != nil {
				return nil, p
			}
			defer a.endTurn()
		}
		a.mu.Lock()
		defer a.mu.Unlock()
		a.expireLocked(waits)
		st := a.stateLocked(c.PathValue("name"), part)
		if st == nil {
			return nil, a.noResource(c.PathValue("name"), part)
		}
		out, p := a.writeLocked(st, &w, c.Header.Values("If-Match"), c.id, waits)
		if p == nil {
			c.header.Set("ETag", st.etag())
		}
		return out, p
	}
}

// holder is what the bus and a stage have in common.
type holder interface {
	Resume(by string) bool
	Holds() []bus.Hold
}

// heldBy returns what the request holds or lets go.
func (a *API) heldBy(c *call) (h api.HoldRequest, on holder, label string, p *api.Problem) {
	if p = decodeBody(c.body, &h); p != nil {
		return h, nil, "", p
	}
	faults := append(signed(h.Actor, h.Reason), emptyDurations(c.body)...)
	if len(h.Holder) > 128 {
		faults = append(faults, api.Fault{Field: "holder", Value: clip(h.Holder), Bound: "at most 128 bytes"})
	}
	if len(faults) > 0 {
		return h, nil, "", malformed(faults)
	}
	if c.PathValue("name") == "" {
		return h, a.bus, "bus", nil
	}
	s, p := a.stage(c)
	if p != nil {
		return h, nil, "", p
	}
	return h, s, "stages/" + s.Name(), nil
}

// holdTime is how long a hold lasts, 0 without an end, and whether it stays then.
func holdTime(q *api.HoldRequest) (d time.Duration, keep bool, faults []api.Fault) {
	bad := func(field, v, bound string) {
		faults = append(faults, api.Fault{Field: field, Value: clip(v), Bound: bound})
	}
	var err error
	switch {
	case q.For != "" && q.Lease != "":
		bad("lease", q.Lease, "a hold has a lease or a time, not both")
	case q.For != "":
		if d, err = time.ParseDuration(q.For); err != nil || d <= 0 {
			bad("for", q.For, "must be a duration above 0")
		}
	case q.Lease != "":
		if d, err = time.ParseDuration(q.Lease); err != nil || d < minLease || d > maxLease {
			bad("lease", q.Lease, leaseBound)
		}
	}
	if q.OnExpiry != "" && (q.Lease == "" || !slices.Contains([]string{keepIt, revertIt}, q.OnExpiry)) {
		bad("on_expiry", q.OnExpiry, "must be keep or revert, with a lease")
	}
	if q.Holder != "" {
		bad("holder", q.Holder, "is for resume; everybody holds in their own name")
	}
	return d, q.OnExpiry == keepIt, faults
}

// tellEnd says in words what ends a hold whose time is d, 0 without one.
func tellEnd(d time.Duration, lease, keep bool) string {
	const open = "until somebody resumes"
	switch {
	case d == 0:
		return open
	case keep:
		return "lease for " + d.String() + ", then " + open
	case lease:
		return "lease for " + d.String()
	}
	return "for " + d.String()
}

// lockHolds takes the lock for a change of holds. It gives up, or the change would be made
// whenever a hook comes back, long after its sender has gone.
func (a *API) lockHolds(c *call) *api.Problem {
	t := clock.NewTimer(turnTimeout)
	defer t.Stop()
	gone := c.Context().Done()
	if len(a.holding) == 0 { // only a wait is given up, and not by chance
		gone = nil
	}
	select {
	case a.holding <- struct{}{}:
		a.mu.Lock()
		return nil
	case <-t.C:
	case <-gone:
	}
	p := problem(http.StatusConflict, api.Conflict, "another hold is being made or lifted, and waits for the State hook or the log of the program; nothing was changed")
	p.RetryWait = time.Second.String()
	return p
}

func (a *API) unlockHolds() {
	a.mu.Unlock()
	<-a.holding
}

// holdChange is a hold that is being made or lifted.
type holdChange struct {
	shows func() bool // it is in force
	note  func()      // tells the history, under the lock
}

// changeHoldLocked frees the lock while f makes that change: the bus waits for its hooks, and the kill switch must not.
// The change is in force before they are told, so it is noted ahead of whatever follows, and if they take long.
// It says whether it was made.
func (a *API) changeHoldLocked(h holdChange, f func() bool) (made bool) {
	a.mu.hold = &h
	late := clock.AfterFunc(hookTimeout, func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.noteHoldLocked()
	})
	a.mu.Unlock()
	defer func() {
		late.Stop()
		a.mu.Lock()
		noted := a.mu.hold == nil
		a.mu.hold = nil
		if made && !noted {
			h.note()
		}
		made = made || noted
	}()
	return f()
}

// noteHoldLocked notes a change of holds that is in force and still waits for hooks.
func (a *API) noteHoldLocked() {
	if h := a.mu.hold; h != nil && h.shows() {
		a.mu.hold = nil
		h.note()
	}
}

// holdOf returns how on is held, and what the history calls that.
func (a *API) holdOf(on holder) (action string, hold func(bus.Hold)) {
	if s, ok := on.(*bus.Stage); ok {
		return "suspend", s.Suspend
	}
	return "pause", a.bus.Pause
}

func (a *API) pause(c *call) (any, *api.Problem) {
	q, on, label, p := a.heldBy(c)
	if p != nil {
		return nil, p
	}
	d, keep, faults := holdTime(&q)
	if len(faults) > 0 {
		return nil, malformed(faults)
	}
	h := bus.Hold{By: q.Actor, Why: q.Reason}
	if !keep {
		h.For = d // the bus ends it, with or without this API
	}
	if p := a.lockHolds(c); p != nil {
		return nil, p
	}
	defer a.unlockHolds()
	a.expireLocked(false)
	holds := on.Holds()
	a.forgetLiftedLocked(label, holds)
	has := hasHold(holds, q.Actor) // the program may have lifted it
	if len(holds) >= maxHolds && !has {
		return nil, problem(http.StatusConflict, api.Conflict, fmt.Sprintf("%d others hold it already; resume it for those who are gone", len(holds)))
	}
	action, hold := a.holdOf(on)
	since := a.clock.Now()
	key := heldKey{label, q.Actor}
	renewal, otherEnd := a.mu.held[key].renewedBy(has && q.Lease != "", keep)
	if !renewal && c.backlog != nil {
		return nil, c.backlog
	}
	delete(a.mu.held, key) // first, or it could be told to have run out meanwhile
	until := since + int64(min(d, maxHeld))
	a.changeHoldLocked(holdChange{
		shows: func() bool { return hasHold(on.Holds(), q.Actor) || d > 0 && a.clock.Now() >= until },
		note: func() {
			if d > 0 {
				a.mu.held[key] = heldUntil{on: on, until: until, lasts: h.For, keep: keep, lease: q.Lease != ""}
			}
			a.armLocked(true)
			if !renewal {
				a.recordLocked(api.Entry{
					Actor: q.Actor, Identity: c.id.name, Action: action, Resource: label,
					Reason: q.Reason + otherEnd, Detail: tellEnd(d, q.Lease != "", keep),
				})
			}
		},
	}, func() bool { hold(h); return true })
	return wireHolds(a.dateHoldLocked(key, on.Holds())), nil
}

// dateHoldLocked notes when the hold of key has begun, to tell it from a later one, and returns holds.
func (a *API) dateHoldLocked(key heldKey, holds []bus.Hold) []bus.Hold {
	if h, timed := a.mu.held[key]; timed {
		made, _ := holdBy(holds, key.by)
		h.since = made.Since
		a.mu.held[key] = h
	}
	return holds
}

// resume lifts one hold; the others stay and are listed.
func (a *API) resume(c *call) (any, *api.Problem) {
	q, on, label, p := a.heldBy(c)
	if p != nil {
		return nil, p
	}
	if q.For+q.Lease+q.OnExpiry != "" {
		return nil, malformed([]api.Fault{{Field: "for", Value: clip(q.For + q.Lease + q.OnExpiry), Bound: "is for pause and suspend"}})
	}
	holder := q.Holder
	if holder == "" {
		holder = q.Actor
	}
	if p := a.lockHolds(c); p != nil {
		return nil, p
	}
	defer a.unlockHolds()
	a.expireLocked(false)
	e := api.Entry{Actor: q.Actor, Identity: c.id.name, Action: "resume", Resource: label, Reason: q.Reason}
	if holder != q.Actor {
		e.Reason += fmt.Sprintf(" (the hold of %q)", holder)
	}
	key, had := heldKey{label, holder}, hasHold(on.Holds(), holder)
	was, timed := a.mu.held[key]
	delete(a.mu.held, key) // first, or it could be told to have run out meanwhile
	lifted := a.changeHoldLocked(holdChange{
		shows: func() bool { return had && !hasHold(on.Holds(), holder) },
		note:  func() { a.recordLocked(e) },
	}, func() bool { return on.Resume(holder) })
	if !lifted {
		if timed { // it may have done just that
			a.mu.held[key] = was
			a.armLocked(true)
		}
		return nil, problem(http.StatusConflict, api.Conflict, holdsNothing(holder, on.Holds()))
	}
	return wireHolds(on.Holds()), nil
}

func holdsNothing(who string, holds []bus.Hold) string {
	var others []string
	for _, h := range holds {
		others = append(others, strconv.Quote(clip(h.By)))
	}
	if len(others) == 0 {
		return "nobody holds anything there"
	}
	return fmt.Sprintf("%q holds nothing there; to lift a hold of %s name it as holder", clip(who), strings.Join(others, " or "))
}

func (a *API) cancel(c *call) (any, *api.Problem) {
	s, p := a.stage(c)
	if p != nil {
		return nil, p
	}
	q, err := url.ParseQuery(c.URL.RawQuery)
	if faults := signed(q.Get("actor"), q.Get("reason")); len(faults) > 0 {
		return nil, withFaults(http.StatusBadRequest, api.Invalid, "give actor and reason in the query", faults)
	}
	if err != nil || len(q) > 2 || len(q["actor"])+len(q["reason"]) > 2 || len(c.body) > 0 { // it may be meant to make it a dry run
		return nil, problem(http.StatusBadRequest, api.Invalid, "this write takes one actor and one reason in the query, nothing else, and no body")
	}
	id, err := strconv.ParseUint(c.PathValue("id"), 10, 64)
	if err != nil || !s.Cancel(id) {
		return nil, problem(http.StatusNotFound, api.NotFound, "no envelope of that id is in flight there")
	}
	a.record(api.Entry{ // with no part of the request line, which may have a megabyte
		Actor: strings.Clone(q.Get("actor")), Identity: c.id.name, Action: "cancel", Reason: strings.Clone(q.Get("reason")),
		Resource: "stages/" + s.Name() + "/inflight/" + strconv.FormatUint(id, 10),
	})
	return struct{}{}, nil
}
