package tune

import (
	"net/http"
	"slices"
	"time"

	"github.com/sedabus/seda/internal/clock"
	"github.com/sedabus/seda/tune/api"
)

// Most changes are in force at once. But the bus makes one after the other, and some
// wait for handlers: state without locks moves to other shards only while nobody uses
// it. So that a handler that hangs holds up nothing else, such changes are made by who
// has the turn, without the lock of the API.

const (
	turnTimeout = 5 * time.Second
	maxChecks   = 3 // of one write; the embedder may never stop changing its value
)

const (
	creditPart  = "credit"
	shedderPart = "shedder"
)

// mayWait says whether the bus may have to wait until it can change a setting.
func mayWait(part, name string) bool { return part != shedderPart && name != killSwitch }

// movesState says whether it is the change of that setting itself that waits for handlers.
func movesState(name string) bool { return name == "shards" || name == "concurrency" }

func (st *state) mayWait(i int) bool {
	name, _, _ := st.r.row(i)
	return mayWait(st.part, name)
}

func (a *API) takeTurn() *api.Problem {
	t := clock.NewTimer(turnTimeout)
	defer t.Stop()
	select {
	case a.turn <- struct{}{}:
		return nil
	case <-t.C:
	}
	p := problem(http.StatusConflict, api.Conflict,
		"another change is under way and waits until handlers return, which inflight lists, or for a function of the program, such as its State hook or its log; nothing was changed")
	p.RetryWait = time.Second.String()
	return p
}

func (a *API) endTurn() {
	<-a.turn
	a.mu.Lock()
	defer a.mu.Unlock()
	a.armLocked(true)
}

// renew answers a write that only prolongs what its actor owns while another has the turn, or Audit is far behind: else
// the lease of a controller that is alive would run out. For all other writes it returns nothing.
func (a *API) renew(c *call, part string, w *api.Write) (*api.Written, *api.Problem) {
	if w.DryRun {
		return nil, nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	st := a.stateLocked(c.PathValue("name"), part)
	if st == nil {
		return nil, nil
	}
	t, faults := termsOf(w)
	asks, more := st.asks(w)
	now := a.clock.Now()
	if len(faults)+len(more) > 0 || st.otherEnd(asks, &t, w.Actor) != "" || slices.ContainsFunc(asks, func(k ask) bool {
		o := &st.owners[k.i]
		return k.v != st.seen[k.i] || o.actor != w.Actor || o.kind != t.kind || now >= o.until
	}) {
		return nil, nil
	}
	if p := st.stale(c.Header.Values("If-Match")); p != nil {
		return nil, p
	}
	owners := st.ownerDiff(asks, &t, w.Actor, now)
	st.ownLocked(asks, &t, w.Actor, now)
	a.armLocked(true)
	c.header.Set("ETag", st.etag())
	return &api.Written{Resource: st.label, Version: st.version, Changes: []api.Change{}, Owners: owners}, nil
}

// lendLocked calls f, which asks or changes st, without the lock if it may wait. Nobody
// else changes st meanwhile, but for what is done at once.
func (a *API) lendLocked(st *state, waits bool, f func() error) error {
	if waits {
		st.busy = true
		a.armLocked(false) // what needs no turn ends in time; the caller may be the timer's, or have given a lease
		a.mu.Unlock()
		defer func() {
			a.mu.Lock()
			st.busy = false
		}()
	}
	return f()
}

// checkLocked returns all values of st as they would be in force. With waits the
// caller looks again at what others may have changed meanwhile.
func (a *API) checkLocked(st *state, asks []ask, waits bool) (next []value, err error) {
	var was []value
	for tries := 1; ; tries++ {
		was = slices.Clone(st.seen)
		err = a.lendLocked(st, waits, func() (err error) {
			next, err = st.r.check(asks)
			return err
		})
		st.follow()
		if tries == maxChecks || !st.rebase(asks) {
			break
		}
	}
	for i := range next { // what others change at the same time is not of this write
		if (st.busy || waits && !st.mayWait(i) || st.seen[i] != was[i]) && !slices.ContainsFunc(asks, func(k ask) bool { return k.i == i }) {
			next[i] = st.seen[i]
		}
	}
	return next, err
}

// rebase has asks for the embedder's value take a new one, and says whether there was any: the
// change that a check has waited for may have been the embedder's.
func (st *state) rebase(asks []ask) (moved bool) {
	for j, k := range asks {
		if k.own && k.v != st.baseline[k.i] {
			asks[j].v, moved = st.baseline[k.i], true
		}
	}
	return moved
}

// enforceLocked makes next of asks and gives them their owner. What waits for nothing comes
// first, so that who takes it over while the rest waits keeps it; it goes back if the rest
// is refused and nobody has. It says whether the actor had all of them before.
func (a *API) enforceLocked(st *state, asks []ask, next []value, t *terms, w *api.Write, id identity) (renewal bool, err error) {
	was, owners := slices.Clone(st.seen), slices.Clone(st.owners)
	var given []uint64
	renewal = true
	for _, waits := range []bool{false, true} {
		part := slices.DeleteFunc(slices.Clone(asks), func(k ask) bool { return st.mayWait(k.i) != waits })
		to := slices.Clone(st.seen)
		for i := range to {
			if st.mayWait(i) == waits {
				to[i] = next[i]
			}
		}
		if !slices.Equal(to, st.seen) {
			err = a.applyLocked(st, part, to, waits)
		}
		if err != nil {
			break
		}
		renewal = st.ownLocked(part, t, w.Actor, a.clock.Now()) && renewal
		if !waits {
			given = slices.Clone(st.writes)
		}
	}
	if err != nil && given != nil {
		a.takeBackLocked(st, asks, was, owners, given, w, id)
	}
	return renewal && err == nil, err
}

// takeBackLocked undoes what of asks was in force at once, unless somebody has set it since it was given.
func (a *API) takeBackLocked(st *state, asks []ask, was []value, owners []owner, given []uint64, w *api.Write, id identity) {
	st.follow()
	to := slices.Clone(st.seen)
	var undo []ask
	var back []api.OwnerChange
	now := a.clock.Now()
	for _, k := range asks {
		if !st.mayWait(k.i) && st.writes[k.i] == given[k.i] {
			name, _, _ := st.r.row(k.i)
			back = append(back, api.OwnerChange{Setting: name, From: st.owners[k.i].wire(now), To: owners[k.i].wire(now)})
			st.owners[k.i], to[k.i] = owners[k.i], was[k.i]
			undo = append(undo, ask{k.i, was[k.i], false})
		}
	}
	if changes := st.diff(to); len(changes) > 0 && a.applyLocked(st, undo, to, false) == nil {
		a.recordLocked(api.Entry{
			Actor: w.Actor, Identity: id.name, Action: "set", Resource: st.label, Changes: changes,
			Reason: w.Reason + " (taken back, since the rest was refused)", Detail: tellOwners(back),
		})
	}
}

// applyLocked puts into force what checkLocked has made next of.
func (a *API) applyLocked(st *state, asks []ask, next []value, waits bool) error {
	was := slices.Clone(st.seen)
	if err := a.lendLocked(st, waits, func() error { return st.r.apply(asks, was) }); err != nil {
		return err
	}
	now := a.clock.Now()
	for i := range next {
		if next[i] != was[i] {
			st.seen[i] = next[i]
			if !slices.ContainsFunc(asks, func(k ask) bool { return k.i == i }) {
				st.origins[i] = unnamed
			}
		}
		if next[i].moves(was[i]) {
			st.changed[i] = now
		}
	}
	st.version++
	return nil
}
