package tune

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/internal/clock"
	"github.com/sedabus/seda/tune/api"
)

const (
	keepIt, revertIt   = "keep", "revert"
	minLease, maxLease = time.Second, 24 * time.Hour
	leaseBound         = "must be a duration from 1s to 24h"
	maxHolds           = 100 // of the bus or a stage; a controller may come under a new name each time
	maxHeld            = 100 * 365 * 24 * time.Hour
	lastLook           = 100 * time.Millisecond // before the end of a hold, after which nothing tells who has ended it
	contestEvery       = 10 * time.Minute       // entries of the history about refused writes of one resource
)

// heldKey names a hold that was made here, and heldUntil when its time is over.
type (
	heldKey   struct{ label, by string }
	heldUntil struct {
		on    holder
		until int64         // not later than the bus ends it
		lasts time.Duration // as the bus was told
		since time.Time     // as the bus has told; zero while that waits for hooks
		keep  bool          // it stays then
		lease bool          // another lease renews it
	}
)

// next is when the hold is to be looked at.
func (h heldUntil) next(now int64) int64 {
	if last := h.until - int64(lastLook); now < last {
		return last
	}
	return h.until
}

// renewedBy says whether a request only prolongs h, and what the history adds to its reason if only its end is another.
func (h heldUntil) renewedBy(lease, keep bool) (renewal bool, otherEnd string) {
	if h.lease && lease && h.keep != keep {
		return false, newEnd(keep)
	}
	return h.lease && lease, ""
}

func holdBy(holds []bus.Hold, by string) (_ bus.Hold, found bool) {
	if i := slices.IndexFunc(holds, func(h bus.Hold) bool { return h.By == by }); i >= 0 {
		return holds[i], true
	}
	return bus.Hold{}, false
}

func hasHold(holds []bus.Hold, by string) bool {
	_, found := holdBy(holds, by)
	return found
}

// owner holds one setting; the zero owner is nobody.
type owner struct {
	actor  string
	kind   string
	until  int64
	revert bool
}

func ownerOf(t terms, actor string, now int64, revert bool) owner {
	if t.kind == "" {
		return owner{}
	}
	return owner{actor, t.kind, now + int64(t.length), revert}
}

func (o *owner) wire(now int64) *api.Owner {
	if o.kind == "" {
		return nil
	}
	end := keepIt
	if o.revert {
		end = revertIt
	}
	return &api.Owner{Actor: o.actor, Kind: o.kind, Left: time.Duration(max(0, o.until-now)).String(), OnExpiry: end}
}

// refuses says whether the owner stands against a write of actor. A hold
// outranks a lease, and nothing outranks a hold: a controller may well run under the name of the person.
func (o *owner) refuses(now int64, actor, kind string) *api.Problem {
	same := o.actor == actor && (o.kind != "hold" || kind != "lease")
	if o.kind == "" || now >= o.until || same || o.kind == "lease" && kind == "hold" {
		return nil
	}
	w := o.wire(now)
	p := problem(http.StatusConflict, api.Owned, fmt.Sprintf("is owned by %q by %s for another %v", w.Actor, w.Kind, time.Duration(o.until-now).Round(time.Second/10)))
	p.Owner, p.RetryWait = w, w.Left
	return p
}

// contest is what the history was told of writes to a resource that a lease stood against.
type contest struct {
	told int64 // when; 0 is never
	more int   // since then
}

// contestLocked counts a write that was refused because of another's lease, and puts it into the
// history: two controllers that fight would else be seen by one of them alone.
func (a *API) contestLocked(st *state, w *api.Write, id identity, p *api.Problem) {
	if p.Owner == nil || p.Owner.Kind != "lease" || w.DryRun { // a hold is meant to do that
		return
	}
	a.conflicts.Add(1)
	now := a.clock.Now()
	if c := &st.contest; c.told != 0 && now-c.told < int64(contestEvery) {
		c.more++
		return
	}
	why := p.Detail
	if n := st.contest.more; n > 0 {
		why += fmt.Sprintf("; %d more were refused before", n)
	}
	st.contest = contest{told: now}
	a.recordLocked(api.Entry{Actor: w.Actor, Identity: id.name, Action: "refused", Resource: st.label, Reason: w.Reason + " (" + why + ")"})
}

// armLocked sets the timer to the next end of a lease or hold; waits as for
// expireLocked.
func (a *API) armLocked(waits bool) {
	next := int64(0)
	for _, st := range a.mu.res {
		for i := range st.owners {
			if o := &st.owners[i]; o.kind != "" && (next == 0 || o.until < next) && (waits || !st.mayWait(i)) {
				next = o.until
			}
		}
	}
	for _, h := range a.mu.held {
		if at := h.next(a.clock.Now()); next == 0 || at < next {
			next = at
		}
	}
	if a.mu.timer != nil {
		a.mu.timer.Stop()
		a.mu.timer = nil
	}
	if next != 0 && !a.mu.closed {
		a.mu.timer = clock.AfterFunc(time.Duration(next-a.clock.Now()), a.expire)
	}
}

func (a *API) expire() {
	mine := false
	select {
	case a.turn <- struct{}{}:
		mine = true
		defer a.endTurn()
	default: // who has the turn sets the timer anew
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.expireLocked(mine)
	a.armLocked(mine || len(a.turn) == 0) // who had it may have done so already
}

// expireLocked ends what has run out. Settings of one resource and actor go
// back together; bounds on steps and intervals do not apply. Without waits it leaves
// alone what needs the turn, which the caller does not have.
func (a *API) expireLocked(waits bool) {
	if a.mu.closed {
		return
	}
	if waits { // the lock may be lent
		a.mu.ending = make(chan struct{})
		defer close(a.mu.ending)
	}
	now := a.clock.Now()
	for _, st := range a.mu.res {
		a.expireInLocked(st, now, waits)
	}
	for key, h := range a.mu.held {
		switch {
		case now >= h.until:
			a.endHoldLocked(key, h)
		case h.next(now) == h.until && !hasHold(h.on.Holds(), key.by) && a.clock.Now() < h.until:
			delete(a.mu.held, key) // the program has lifted it
		}
	}
}

// forgetLiftedLocked stops watching those of a resource that are not among its holds although their time
// is not over: the program has lifted them, and maxHolds does not count them.
func (a *API) forgetLiftedLocked(label string, holds []bus.Hold) {
	now := a.clock.Now()
	maps.DeleteFunc(a.mu.held, func(key heldKey, h heldUntil) bool {
		return key.label == label && now < h.until && !hasHold(holds, key.by)
	})
}

// expireInLocked is expireLocked for the settings of one resource.
func (a *API) expireInLocked(st *state, now int64, waits bool) {
	if a.mu.closed {
		return
	}
	for i := range st.owners {
		if o := st.owners[i]; o.kind != "" && now >= o.until && (waits || !st.mayWait(i)) {
			a.endLocked(st, o, now, st.mayWait(i))
		}
	}
}

// tellOwners says in words which leases and holds a write has ended or taken. A renewal is no news.
func tellOwners(changes []api.OwnerChange) string {
	var told []string
	on := map[string][]string{}
	add := func(what, setting string) {
		if on[what] == nil {
			told = append(told, what)
		}
		on[what] = append(on[what], setting)
	}
	for _, c := range changes {
		if c.From != nil && c.To != nil && c.From.Actor == c.To.Actor && c.From.Kind == c.To.Kind {
			continue
		}
		if c.From != nil {
			add("ends the "+c.From.Kind+" of "+c.From.Actor, c.Setting)
		}
		if c.To != nil {
			add(c.To.Kind+" for "+c.To.Left, c.Setting)
		}
	}
	for i, what := range told {
		told[i] += " on " + strings.Join(on[what], ", ")
	}
	return strings.Join(told, "; ")
}

// endHoldLocked notes that the time of a hold is over. The bus has ended it, or
// is about to, unless it stays.
func (a *API) endHoldLocked(key heldKey, h heldUntil) {
	delete(a.mu.held, key)
	a.expiries.Add(1)
	e := api.Entry{Actor: key.by, Action: "expired", Resource: key.label, Reason: "the hold ran out"}
	found, stays := holdBy(h.on.Holds(), key.by)
	switch _, stage := h.on.(*bus.Stage); {
	case stays && (found.For != h.lasts || !h.since.IsZero() && found.Since.After(h.since)):
		e.Reason += ", and stays: the program has replaced it"
	case h.keep:
		e.Reason = "the lease ran out, and the hold stays until somebody resumes"
	case stays && a.bus.Phase() == "closed":
		e.Reason += ", and stays: the bus is closed"
	case stage:
		e.Detail = "ends its suspension"
	default:
		e.Detail = "ends its pause"
	}
	a.recordLocked(e)
}

// endLocked ends what o holds in st and has run out, of that which may wait or of the rest.
func (a *API) endLocked(st *state, o owner, now int64, waits bool) {
	st.follow()
	var asks []ask
	var ended []string
	for i := range st.owners {
		v := &st.owners[i]
		if v.kind != o.kind || v.actor != o.actor || now < v.until || st.mayWait(i) != waits {
			continue
		}
		if v.revert {
			asks = append(asks, ask{i, st.baseline[i], true})
			st.origins[i] = owed
		}
		name, _, _ := st.r.row(i)
		*v, ended = owner{}, append(ended, name)
		a.expiries.Add(1)
	}
	e := api.Entry{Actor: o.actor, Action: "expired", Resource: st.label, Reason: "the " + o.kind + " ran out"}
	e.Detail = o.kind + " on " + strings.Join(ended, ", ")
	if asks = a.wholeWaitsLocked(st, asks, waits); len(asks) > 0 {
		if err := a.revertLocked(st, asks, waits, &e); err != nil && len(asks) > 1 {
			a.revertEachLocked(st, asks, waits, &e, err)
		} else if err != nil {
			e.Reason += ", and its settings stay: " + st.names().refusal(err).Detail
		}
	}
	a.recordLocked(e)
}

// revertLocked puts all of asks into force or none, and adds what has changed to e.
func (a *API) revertLocked(st *state, asks []ask, waits bool, e *api.Entry) error {
	next, err := a.checkLocked(st, asks, waits)
	changes := st.diff(next)
	if err != nil || len(changes) == 0 {
		return err
	}
	if a.mu.closed { // while the bus waited
		return errors.New("the API is closed")
	}
	if err = a.applyLocked(st, asks, next, waits); err == nil {
		e.Changes = append(e.Changes, changes...)
	}
	return err
}

// revertEachLocked is for asks that were refused together, with why: one that the bus does not take must not keep the others.
// One may make another valid, so the refused ones are tried again while any goes back.
func (a *API) revertEachLocked(st *state, asks []ask, waits bool, e *api.Entry, why error) {
	all, refused := slices.Clone(asks), map[int]*api.Problem{}
	for _, k := range asks {
		if name, _, _ := st.r.row(k.i); movesState(name) && k.v != st.seen[k.i] && errors.Is(why, bus.ErrConflict) {
			refused[k.i] = st.names().refusal(why) // alone it would bring its stages to a stand once more
		}
	}
	for left := -1; left != len(asks); {
		left = len(asks)
		asks = slices.DeleteFunc(asks, func(k ask) bool {
			if p := refused[k.i]; p != nil && p.Reason != api.Invalid { // it has waited for handlers in vain
				return false
			}
			err := a.revertLocked(st, st.together(k, all), waits, e)
			if err != nil {
				refused[k.i] = st.names().refusal(err)
			}
			return err == nil
		})
	}
	for _, k := range asks {
		name, _, _ := st.r.row(k.i)
		e.Reason += ", and " + name + " stays: " + refused[k.i].Detail
	}
}
