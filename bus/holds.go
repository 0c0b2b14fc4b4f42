package bus

import (
	"slices"
	"sync"
	"time"

	"github.com/sedabus/seda/internal/timer"
	"github.com/sedabus/seda/reason"
)

// Hold keeps a bus paused or a stage suspended. Each holder has its own hold, and the pause or
// suspension lasts until all of them are lifted.
type Hold struct {
	// By names the holder; default "operator". A second hold by the same holder replaces the
	// first.
	By string
	// Why is shown to people.
	Why string
	// For lifts the hold automatically after that time; 0 keeps it until Resume. With a
	// negative value, such as a remaining time that has run out, the hold is set and then ends
	// as if For were a nanosecond.
	//
	// Holds of a closed bus do not expire. They stay listed and can still be set and lifted,
	// but the only effect is a call of the State hook.
	For time.Duration
	// Since and Until are set by the bus; Until is zero without For.
	Since, Until time.Time
}

const defaultHolder = "operator"

type holds struct {
	list   []hold
	latest *holdChange // nil is none
}

// holdChange is the beginning or the end of a pause or a suspension.
type holdChange struct {
	info StateInfo
	told chan struct{} // of a beginning: closed when the hooks know of it
}

type hold struct {
	Hold
	end *timer.Item[task]
}

func (h *holds) any() bool { return len(h.list) > 0 }

// set adds or replaces a hold. If it is the first, begun is not nil: the caller tells the hooks of it.
func (h *holds) set(b *Bus, v Hold, as StateInfo, lift func(*holdEnd)) (begun *holdChange) {
	v.By = holderOf(v.By)
	if !h.any() {
		as.By, as.Why = v.By, v.Why
		begun = &holdChange{info: as, told: make(chan struct{})}
		h.latest = begun
	}
	h.lift(b, v.By)
	now := b.clock.Now()
	v.Since, v.Until = b.clock.Date(now), time.Time{}
	entry := hold{Hold: v}
	if v.For != 0 {
		until := now + int64(min(max(1, v.For), maxDuration))
		entry.Until = b.clock.Date(until)
		entry.end = b.timers.push(until, &holdEnd{by: v.By, lift: lift, until: entry.Until})
	}
	h.list = append(h.list, entry)
	return begun
}

// tell tells the hooks of c. A later change may overtake a slow hook: that one is told once more then, so
// that the last call shows what holds. mu guards h, and is not held.
func (h *holds) tell(b *Bus, mu sync.Locker, c *holdChange) {
	if c.told != nil {
		defer close(c.told)
	}
	for state := ""; state != c.info.State; {
		state = c.info.State
		b.fireState(c.info)
		mu.Lock()
		c = h.latest
		mu.Unlock()
	}
}

// tellEnd tells the hooks that the last hold has gone. The end t of a timed hold waits until they know of the
// beginning, which a short hold is quicker than, and is left out if there is a new hold by then. Resume, for
// which t is nil, does not wait: such a hook may be who calls it.
func (h *holds) tellEnd(b *Bus, mu sync.Locker, t *holdEnd, stage, by string) {
	if t != nil && t.after != nil {
		<-t.after.told
	}
	c := &holdChange{info: StateInfo{Stage: stage, State: "resumed", By: by}}
	mu.Lock()
	open := !h.any()
	if open {
		h.latest = c
	}
	mu.Unlock()
	if open || t == nil {
		h.tell(b, mu, c)
	}
}

// lift removes by's hold and reports whether there was one.
func (h *holds) lift(b *Bus, by string) bool {
	for i := range h.list {
		if h.list[i].By == by {
			b.timers.remove(h.list[i].end)
			h.list = slices.Delete(h.list, i, i+1)
			return true
		}
	}
	return false
}

func (h *holds) all() []Hold {
	out := make([]Hold, 0, len(h.list))
	for i := range h.list {
		out = append(out, h.list[i].Hold)
	}
	return out
}

// ends removes the hold that t belongs to, if it is still that one.
func (h *holds) ends(t *holdEnd) bool {
	for i := range h.list {
		if h.list[i].By == t.by && h.list[i].Until.Equal(t.until) {
			h.list, t.after = slices.Delete(h.list, i, i+1), h.latest
			return true
		}
	}
	return false
}

// holdEnd lifts a hold when its time is over.
type holdEnd struct {
	by    string
	until time.Time
	lift  func(*holdEnd)
	after *holdChange // the latest beginning when it was lifted
}

func (t *holdEnd) fire(int64) { t.lift(t) }

func holderOf(by string) string {
	if by == "" {
		return defaultHolder
	}
	return by
}

// Pause makes the bus refuse publishes from outside with ErrPaused. That includes publishes
// that are waiting for room, or for another publish of their idempotency key. Accepted work
// continues.
func (b *Bus) Pause(h Hold) {
	b.mu.Lock()
	begun := b.mu.holds.set(b, h, StateInfo{State: "paused"}, b.endHold)
	b.setGates(gatePaused, true)
	b.mu.Unlock()
	b.wakeKeyWaiters()
	for _, s := range b.stagesNow() {
		s.mu.Lock()
		s.answerOutsideLocked(reason.Paused)
		s.answerPathsLocked(reason.Paused, true)
		s.wakeForRoomLocked()
		s.handBackLocked()
		s.unlockAndStart()
	}
	if begun != nil {
		b.mu.holds.tell(b, &b.mu, begun)
	}
}

// Resume lifts the hold of that holder ("" is "operator") and reports whether there was one.
// The bus accepts publishes again when no hold is left.
func (b *Bus) Resume(by string) bool {
	return b.liftPause(holderOf(by), nil, func(h *holds) bool { return h.lift(b, holderOf(by)) })
}

func (b *Bus) endHold(t *holdEnd) {
	b.changeByTimer(func() { b.liftPause(t.by, t, func(h *holds) bool { return h.ends(t) }) })
}

func (b *Bus) liftPause(by string, t *holdEnd, lift func(*holds) bool) bool {
	b.mu.Lock()
	ok := lift(&b.mu.holds)
	open := ok && !b.mu.holds.any()
	if open {
		b.setGates(gatePaused, false)
	}
	b.mu.Unlock()
	if open {
		b.mu.holds.tellEnd(b, &b.mu, t, "", by)
	}
	return ok
}

// Holds lists who keeps the bus paused, and until when.
func (b *Bus) Holds() []Hold {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.mu.holds.all()
}

// Suspend stops the stage from starting handlers. Running handlers continue, the queue is kept,
// and publishes are accepted as long as there is room. A stage with Credit takes back its
// producers' unspent credits, and grants none until Resume. To know that no handler is running
// any more, wait until [Stage.InFlight] is empty.
//
// The HopTimeout keeps running. Once the stage is full, hops to it become dead letters after that
// time, and so do hops to the stages that fill up before it. To keep that work through a longer
// suspension, raise the HopTimeout of all these stages, and leave it so until the backlog is gone.
// That does not help with ShedInside: hops that a shedder refuses become dead letters at once. See
// also [Stage.Resume].
func (s *Stage) Suspend(h Hold) {
	_ = s.together(func(p *Stage) (func(), error) {
		then := p.suspend(h)
		if all := s.workers(); p == all[len(all)-1] {
			handBackAll(all)
		}
		return then, nil
	})
}

// handBackAll takes the unspent credits back once all parts are suspended: one that was not yet would grant them.
func handBackAll(parts []*Stage) {
	for _, p := range parts {
		p.mu.Lock()
		p.handBackLocked()
		p.mu.Unlock() // whoever has suspended it goes on from there
	}
}

func (s *Stage) suspend(h Hold) (then func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	begun := s.mu.holds.set(s.bus, h, StateInfo{Stage: s.name, State: "suspended"}, s.endHold)
	s.noteStoppageLocked()
	jobs := s.stopLocked()
	return func() {
		s.goOn(jobs)
		if begun != nil && s.leads() {
			s.mu.holds.tell(s.bus, &s.mu, begun)
		}
	}
}

// Resume lifts the hold of that holder ("" is "operator") and reports whether
// there was one. Handlers start again when no holder is left.
//
// A shedder, here or further on, takes a backlog for overload, and that can cost accepted work:
// see [Bus.SetShedding]. To keep all of it, switch shedding off until the backlog is gone. Give
// later stages a HopTimeout that covers it, too.
func (s *Stage) Resume(by string) (lifted bool) {
	by = holderOf(by)
	_ = s.together(func(p *Stage) (func(), error) {
		ok, then := p.liftHold(by, nil, func(h *holds) bool { return h.lift(s.bus, by) })
		lifted = ok || lifted
		return then, nil
	})
	return lifted
}

func (s *Stage) endHold(t *holdEnd) {
	s.bus.changeByTimer(func() {
		_, then := s.liftHold(t.by, t, func(h *holds) bool { return h.ends(t) })
		then()
	})
}

func (s *Stage) liftHold(by string, t *holdEnd, lift func(*holds) bool) (ok bool, then func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	ok = lift(&s.mu.holds)
	s.noteStoppageLocked()
	open := ok && !s.mu.holds.any()
	return ok, func() {
		s.goOn(nil)
		if open && s.leads() {
			s.mu.holds.tellEnd(s.bus, &s.mu, t, s.name, by)
		}
	}
}

// Holds lists who keeps the stage suspended, and until when.
func (s *Stage) Holds() []Hold {
	if s.parts() != nil {
		return s.parts()[0].Holds()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.holds.all()
}

// stoppage is why a stage starts nothing, for refusals, which are made without its lock.
type stoppage uint32

const (
	notStopped stoppage = iota
	stoppedByHold
	stoppedUnhandled
)

// noteStoppageLocked is called after each change of the holds and the handler.
func (s *Stage) noteStoppageLocked() {
	why := notStopped
	switch m := &s.mu; {
	case m.holds.any():
		why = stoppedByHold
	case m.handler == nil && !m.cfg.Pull && m.cfg.Delivery != PubSub:
		why = stoppedUnhandled
	}
	s.stopped.Store(uint32(why))
}
