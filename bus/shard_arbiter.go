package bus

import (
	"slices"
	"sync/atomic"
	"weak"

	"github.com/sedabus/seda/credit"
	"github.com/sedabus/seda/internal/spin"
)

// arbiter says whose turn it is among those who wait for a credit in all parts of a stage. The
// ledger of a part knows only who waits there, and forgets a producer whose next key leads elsewhere.
// The arbiter's own ledger grants nothing: it keeps the order. It is not told of those who are served out
// of turn, which would move its virtual time on and cost the one whose turn it was the rest of its share.
// Its lock is a leaf.
type arbiter struct {
	unequal atomic.Bool // those who wait differ in weight or class
	mu      struct {
		spin.Mutex
		ledger  *credit.Ledger // nil until somebody waits
		parties map[partyKey]*party
		kinds   kinds
	}
}

// party is a Producer, or the publishes of one class without any, over all parts.
type party struct {
	key      partyKey
	led      *credit.Account
	accounts int        // in the parts
	waiting  []*account // those of them at which somebody waits, and no credit is under way
}

type partyKey struct {
	producer weak.Pointer[siblings]
	class    int
}

// noteLocked is told whenever another one may be the first in a's line.
func (r *arbiter) noteLocked(a *account) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch waits := a.turns.Len() > 0; {
	case waits && !a.listed:
		r.list(a)
	case !waits && a.listed:
		r.unlist(a)
	}
}

func (r *arbiter) list(a *account) {
	if a.party == nil {
		r.join(a)
	}
	a.listed, a.party.waiting = true, append(a.party.waiting, a)
	a.confined = a.stage.confinesLocked(a.turns.Front())
	r.mu.ledger.Want(a.party.led, 1)
	r.count(a, 1)
}

func (r *arbiter) unlist(a *account) {
	p := a.party
	i := slices.Index(p.waiting, a)
	a.listed, p.waiting = false, slices.Delete(p.waiting, i, i+1)
	r.mu.ledger.Want(p.led, min(1, len(p.waiting)))
	r.count(a, -1)
}

func (r *arbiter) count(a *account, d int64) {
	r.mu.kinds.add(a, false, d)
	if u := r.mu.kinds.unequal(); u != r.unequal.Load() {
		r.unequal.Store(u)
	}
}

func (r *arbiter) join(a *account) {
	m := &r.mu
	if m.ledger == nil {
		m.ledger = made(credit.NewLedger(credit.Config{Classes: ledgerClasses(a.stage.mu.cfg.Classes)}))
		m.parties = map[partyKey]*party{}
	}
	key := partyKey{a.siblings, a.class}
	if m.parties[key] == nil {
		m.parties[key] = &party{key: key, led: made(m.ledger.Open(a.config(len(m.parties))))}
		m.parties[key].led.Tag = m.parties[key]
	}
	a.party = m.parties[key]
	a.party.accounts++
}

// dropLocked forgets an account at which nobody waits.
func (r *arbiter) dropLocked(a *account) {
	r.mu.Lock()
	defer r.mu.Unlock()
	p := a.party
	a.party = nil
	if p.accounts--; p.accounts == 0 {
		r.mu.ledger.Close(p.led)
		delete(r.mu.parties, p.key)
	}
}

// next takes a free credit of from, whose lock is held, and returns the account whose turn it is; that one is in no line until
// it is noted again. It is nil if there is no credit, or the parts may go by themselves.
func (r *arbiter) next(from *Stage) *account {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.unequal.Load() {
		return nil
	}
	led := r.mu.ledger.Next()
	p, _ := led.Tag.(*party)
	a := p.waiting[0]
	if (a.confined && from.leavesIdleLocked(a.stage)) || from.takeLeaving(from.mu.shut, 1, 1) == 0 {
		return nil
	}
	r.mu.ledger.Pass(led, 1)
	r.unlist(a)
	return a
}

// arbitrateLocked gives the free credits of a part to those whose turn it is, wherever they wait.
// It leaves them to an Acquire of many, which has turns of its own.
func (s *Stage) arbitrateLocked() {
	r := s.whole.arbiter
	if !r.unequal.Load() || !s.grantsSingly() || s.whole.gathering.at.Load() != nil {
		return
	}
	for a := r.next(s); a != nil; a = r.next(s) {
		s.sendLocked(a.stage, 1)
		s.mu.notes[len(s.mu.notes)-1].acct = a
	}
}

// receiveForLocked takes a place that was sent for a.
func (s *Stage) receiveForLocked(a *account) {
	if d := s.mu.desk; d != nil {
		d.called = a
		if s.mu.pull != nil { // producers differ, though the arbiter may list only one by now
			d.handoffs = handoffLasts
		}
		defer func() { d.called = nil }()
	}
	s.receiveLocked(1)
	s.whole.arbiter.noteLocked(a)
}

// noteFirstLocked notes that another one is the first in a's line, or none.
func (s *Stage) noteFirstLocked(a *account) {
	if s.whole != nil {
		s.whole.arbiter.noteLocked(a)
	}
}

// confinesLocked says whether the work of w would wait in the part although handlers of others are idle.
// An Acquire has none yet, and is judged by the publish before it.
func (s *Stage) confinesLocked(w *waiter) bool {
	switch {
	case s.mu.cfg.Pull:
		return s.ordered
	case s.whole.place.Load().keyed(w.env.Key), w.want > 0 && w.acct.keyed.Load():
		return true
	}
	return !s.pooledLocked() && (!s.stealableLocked() || s.inTurnLocked())
}

// leavesIdleLocked says whether a credit that went from s to that part would leave handlers idle: it has
// half as many again as its own, and another one at which somebody waits would have fewer than half.
func (s *Stage) leavesIdleLocked(to *Stage) bool {
	return 2*to.usable() > 3*int(to.most.Load()) && slices.ContainsFunc(s.whole.parts(), func(o *Stage) bool {
		has := o.usable()
		if o == s {
			has--
		}
		return o != to && o.starves.Load() && 2*has < max(1, int(o.most.Load()))
	})
}
