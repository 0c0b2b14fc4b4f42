package bus

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/sedabus/seda/credit"
	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/internal/invariant"
	"github.com/sedabus/seda/reason"
)

// CreditConfig says how a stage with the full policy Credit grants credits. A credit is the
// right to publish one envelope. The stage grants it in advance, so a producer knows that there
// is room before it publishes. The zero value is valid.
type CreditConfig struct {
	// Window is the total number of credits. It covers the credits that producers hold, and
	// each spent credit until its envelope has left the stage, so envelopes in handlers count.
	// Default 0 adapts the window to the stage's throughput, and CreditNone grants no credits.
	// Any other value, at most 1<<30, is fixed. A value above the Capacity is reduced to the
	// Capacity, which Stage.ReadCredit reports.
	//
	// An adaptive window does not grow for handlers that publish to their own stage, as in a
	// crawler: their publishes are refused after the HopTimeout, unless they are for later.
	// Give such a stage a fixed window that covers all it may have to hold.
	//
	// On each shard, one arriving hop or copy may exceed the window and be handled at once.
	// To limit calls strictly, use Concurrency.
	Window int
	// TargetFactor is the queueing time that an adaptive window aims at, as a multiple of the
	// mean service time. Default 2, from 0.1 to 1000.
	TargetFactor float64
	// Exclusive is how many unspent credits a producer may keep even while others wait for
	// credits. Default 2, at most 1<<20; -1 is none. It is reduced so that all producers
	// together keep at most half of the window, not counting the credits reserved for hops.
	// None are kept while an Acquire waits for more than half.
	Exclusive int
	// Lease is how long unspent credits stay valid; while handlers are fast, a millisecond or
	// two less. Default 1 s, at most 24 h.
	Lease time.Duration
	// HopReserve is how many credits are reserved for hops that arrive from other stages;
	// publishes cannot use them. Default 0 reserves none, except in a ring, where it reserves
	// enough to keep the ring at full speed. -1 reserves none even there. At most 1<<30.
	//
	// In sharded mode each shard has a share of the reserve, smaller than its share of the
	// window, and lends it only to hops.
	HopReserve int
}

// CreditNone is the CreditConfig.Window of a stage that grants no credits.
const CreditNone = -1

const (
	defaultTargetFactor = 2
	defaultExclusive    = 2
	defaultCreditLease  = time.Second
	leastTargetFactor   = 0.1
	mostTargetFactor    = 1000
	maxExclusive        = 1 << 20
	maxCreditLease      = 24 * time.Hour
)

func (c *CreditConfig) setDefaults() {
	setDefault(&c.TargetFactor, defaultTargetFactor)
	setDefault(&c.Exclusive, defaultExclusive)
	setDefault(&c.Lease, defaultCreditLease)
}

func (c *CreditConfig) validate(where string) []error {
	var errs []error
	if c.Lease < 0 || c.Lease > maxCreditLease {
		errs = append(errs, fault(where, "Credit.Lease", c.Lease, "must be from 0 (default) to "+maxCreditLease.String()))
	}
	if c.Window < CreditNone || c.Window > maxCapacity {
		errs = append(errs, fault(where, "Credit.Window", c.Window,
			fmt.Sprintf("must be CreditNone (%d), 0 (adaptive) or up to %d", CreditNone, maxCapacity)))
	}
	if c.Exclusive < -1 || c.Exclusive > maxExclusive {
		errs = append(errs, fault(where, "Credit.Exclusive", c.Exclusive,
			fmt.Sprintf("must be -1 (none), 0 (default %d) or up to %d", defaultExclusive, maxExclusive)))
	}
	if c.HopReserve < -1 || c.HopReserve > maxCapacity {
		errs = append(errs, fault(where, "Credit.HopReserve", c.HopReserve,
			fmt.Sprintf("must be -1 (none), 0 (as a ring needs it) or up to %d", maxCapacity)))
	}
	if f := c.TargetFactor; f != 0 && !(f >= leastTargetFactor && f <= mostTargetFactor) { // NaN, too
		errs = append(errs, fault(where, "Credit.TargetFactor", f,
			fmt.Sprintf("must be 0 (default %d) or from %v to %v", defaultTargetFactor, leastTargetFactor, mostTargetFactor)))
	}
	return errs
}

// tuneCreditLocked opens the desk, puts its settings into force, or closes it,
// as the settings of the stage say.
func (s *Stage) tuneCreditLocked() {
	m := &s.mu
	if m.cfg.Full != Credit {
		s.closeDeskLocked()
		return
	}
	if m.desk == nil {
		s.revokeLanesLocked() // leased as places: nobody would call them back any more
		s.keepPlacesLocked()
		m.desk = newDesk(s)
		now := s.bus.clock.Tick()
		for w := m.waiters.Front(); w != nil; w = w.link.Next() {
			w.acct = s.payerLocked(&w.env, w.par)
			w.since = now
			w.acct.waits.begin(now)
			s.takeTurnLocked(w)
		}
	} else {
		c := &m.cfg.Credit
		m.desk.ledger.Tune(c.Exclusive, c.Lease)
		if d := m.desk; d.lapsing != nil { // the lease may be shorter
			s.bus.timers.remove(d.lapsing)
			d.lapsing = s.bus.timers.push(s.bus.clock.Now(), (*lapse)(d))
		}
	}
	m.desk.sizer.tune(&m.cfg.Credit)
	if s.whole != nil { // which of the two is used changes with the concurrency
		s.whole.sizer.tune(&m.cfg.Credit)
	}
	s.setWindowLocked()
	s.watchForStuckLocked()
}

// keepPlacesLocked has what is in handlers, or with consumers, take back the place that it gave up under
// another policy, even if none is free: a credit is spent until its work has left.
func (s *Stage) keepPlacesLocked() {
	m := &s.mu
	for _, ex := range m.execs {
		if !ex.working || ex.keeps || m.topic != nil {
			continue
		}
		if ex.keeps = true; ex.released > 0 {
			ex.released--
			s.overdrawLocked()
		}
	}
	if m.pull == nil {
		return
	}
	for _, l := range m.pull.out {
		if !l.keeps {
			l.keeps = true
			s.overdrawLocked()
		}
	}
}

// givePlacesUpLocked is the reverse: under another policy what has started holds no place.
func (s *Stage) givePlacesUpLocked() {
	m, n := &s.mu, 0
	for _, ex := range m.execs {
		if !ex.working || !ex.keeps {
			continue
		}
		started := ex.size
		if w := ex.claim.Load(); !ex.single {
			started -= claimLim(w) - claimCur(w)
		}
		n += max(0, started-ex.released)
		ex.keeps, ex.released = false, max(started, ex.released)
	}
	if m.pull != nil {
		for _, l := range m.pull.out {
			if l.keeps {
				l.keeps = false
				n++
			}
		}
	}
	s.releaseLocked(n)
}

// closeDeskLocked ends the use of credits. Publishes that wait go on waiting;
// who waits for credits in hand is refused.
func (s *Stage) closeDeskLocked() {
	m := &s.mu
	d := m.desk
	if d == nil {
		return
	}
	for w := m.waiters.Front(); w != nil; {
		next := w.link.Next()
		if w.want > 0 {
			s.leaveLineLocked(w)
			w.ready <- reason.NoCredit
		} else {
			s.leaveTurnLocked(w)
			w.acct.waits.end(s.bus.clock.Tick())
			w.acct = nil
		}
		w = next
	}
	for len(d.accounts) > 0 {
		d.drop(d.accounts[len(d.accounts)-1])
	}
	d.cutOverdueLocked(maxCapacity)
	d.resetPausedRoomLocked()
	s.bus.timers.remove(d.lapsing) // which would keep the desk for as long as a lease
	m.desk, m.shut = nil, 0
	for _, e := range m.edges {
		e.feelLocked()
		e.clog.letAll()
	}
	d.shareWindowLocked(0)
	s.most.Store(0)
	s.mostEver.Store(0)
	s.hopReserve.Store(0)
	s.barred.Store(0)
	s.beyond.Store(0)
	s.slack.Store(0) // or to the shedder's bound, when the lock is released
	s.givePlacesUpLocked()
	s.feedArrivalsLocked()
	s.tellRoomLocked()
}

// setWindowLocked puts the window into force that the settings and the sizer
// say.
func (s *Stage) setWindowLocked() {
	m := &s.mu
	d, c := m.desk, &m.cfg
	asked := c.Credit.Window
	d.aside = 0
	onTop := 0 // neither an Acquire, nor hops, nor an edge can have any of these
	switch asked {
	case CreditNone:
		asked = 0
	case 0:
		asked = s.adaptiveWindowLocked()
		usual := asked
		asked = max(asked, s.stretchLocked(asked))
		d.stretched = asked > usual
		d.onTop = s.shareOfRoomOnTop()
		onTop = min(d.onTop, max(0, c.Capacity-asked))
	}
	if faults.On(faults.CreditWindowStays) && d.window >= 0 {
		return
	}
	d.clamped = asked > c.Capacity
	window := min(asked+onTop, c.Capacity)
	d.shareWindowLocked(window - d.aside - onTop)
	s.mostEver.Store(int32(c.Capacity - s.reserveForHopsLocked(c.Capacity)))
	beyond := int64(c.Capacity - window)
	shut := beyond + int64(s.reserveForHopsLocked(window-onTop))
	storeChanged(&s.hopReserve, min(max(0, c.Credit.HopReserve), int(shut-beyond)))
	storeChanged(&s.barred, int(beyond)+int(s.hopReserve.Load()))
	if window == d.window && beyond == s.beyond.Load() && shut == m.shut {
		return
	}
	d.tellLocked() // what was granted from the window that there was
	shrunk, same, narrower := window < d.window, window == d.window, c.Capacity-int(shut) < int(s.most.Load())
	d.window, m.shut = window, shut
	s.most.Store(int32(c.Capacity - int(shut)))
	s.beyond.Store(beyond)
	d.ledger.SetWindow(window)
	if s.shed == nil {
		s.slack.Store(beyond)
	} else {
		s.boundHopsLocked()
	}
	s.refuseTooManyLocked(same)
	if shrunk {
		if faults.On(faults.CreditShrinkKeeps) {
			s.free.Add(-1)
		}
		d.recallLocked()
		return
	}
	if narrower { // more is left to hops, so fewer are exclusive
		d.recallLocked()
	}
	for _, e := range m.edges { // their shares have grown, and where a next stage stands nothing else tells them
		e.feelLocked()
	}
	s.feedArrivalsLocked()
	s.tellRoomLocked()
}

// claimsRoomLocked is the least window in which a stage of fast handlers moves in
// full claims: one for each of its handlers, and as many that wait as are worked off
// in the target, two to eight. In a smaller one claims are small; each then takes long
// for what it brings, by which the stage looks slow, and the window would stay small.
func (s *Stage) claimsRoomLocked(st *credit.SizerState) int {
	c := &s.mu.cfg
	if !st.Warm || st.Service >= slowHandler {
		return 0
	}
	lot := largestClaim(st.Service)
	if c.Batch > 0 {
		lot = min(c.Batch, lot)
	}
	wait := int(st.Target / (max(1, st.Service) * time.Duration(lot)))
	room := (min(s.workersLocked(), mostClaims) + min(max(wait, 2), mostClaims)) * lot
	if !s.pacedByNextLocked() {
		return room
	}
	drained := math.Ceil(st.Rate * claimsTargets * st.Target.Seconds())
	return min(room, s.shareOfLocked(int(min(drained, maxCapacity))))
}

// claimsTargets is the longest wait, in targets, that room for full claims may cause in a stage whose next
// stage sets the pace: there they gain nothing. At its own pace a stage works that room off in less.
const claimsTargets = 10

// paceKept is how long a next stage is taken to set the pace after the last hop has had to wait for it.
const paceKept = int64(10 * time.Millisecond)

// pacedByNextLocked says whether all work goes to one next stage, and has waited for it within paceKept.
// Later the rate says little: it is that of a source which pauses, and a window that followed it would hold no burst.
func (s *Stage) pacedByNextLocked() bool {
	if !s.hasOneWayLocked() {
		return false
	}
	if s.parksAnywhereLocked() {
		return true
	}
	until := cmp.Or(s.whole, s).pacedUntil.Load() // only now: a sibling's last hop may have left during that look
	return until != 0 && s.bus.clock.Now() < until
}

// hasOneWayLocked says whether all work goes to one next stage, outside a ring. Branches are left to their
// clogged edges: with a small window they would hold each other up.
func (s *Stage) hasOneWayLocked() bool {
	w := s.waysOfAll()
	return w.allLeadTo(w.next.Load()) && len(s.mu.desk.ring) == 0
}

// parksAnywhereLocked says whether hops of any part are parked. A part without work goes by its siblings,
// to which it would lend its window.
func (s *Stage) parksAnywhereLocked() bool {
	if s.whole == nil {
		return s.mu.parked > 0
	}
	return slices.ContainsFunc(s.whole.parts(), func(p *Stage) bool { return p.mu.parkedNow.Load() > 0 })
}

// heldByNextLocked says whether hops of fast handlers wait for that next stage now. An empty queue is then
// no lack of work: a sizer that took it for one would forget the pace, and size the window for that of the handlers.
func (s *Stage) heldByNextLocked() bool {
	return !s.slow.Load() && s.hasOneWayLocked() && s.parksAnywhereLocked()
}

// noteUnparkedLocked has the window renewed paceKept after the last parked hop has left: there may be no claim to do that.
func (s *Stage) noteUnparkedLocked() {
	m := &s.mu
	if m.desk == nil || m.parked > 0 || m.cfg.Credit.Window != 0 || s.slowOnAverage.Load() || !s.hasOneWayLocked() {
		return
	}
	until := s.bus.clock.Now() + paceKept
	if cmp.Or(s.whole, s).pacedUntil.Swap(until) == 0 {
		s.bus.timers.push(until, (*paceLapse)(cmp.Or(s.whole, s)))
	}
}

// paceLapse is the timer for that, of a stage that is no part.
type paceLapse Stage

func (t *paceLapse) fire(now int64) {
	s := (*Stage)(t)
	if until := s.pacedUntil.Load(); until > now || !s.pacedUntil.CompareAndSwap(until, 0) {
		s.bus.timers.push(s.pacedUntil.Load(), t)
		return
	}
	if s.parts() == nil {
		s.fitOnce()
	} else {
		s.refuseTooMany()
	}
}

// mostClaims bounds how many claims of fast handlers, and how many that wait, a window
// is sure to have room for.
const mostClaims = 8

// mostLocked is how many credits one producer can have: the window but for what
// is left to hops.
func (s *Stage) mostLocked() int {
	if s.whole != nil {
		return s.whole.mostOfParts()
	}
	return s.mu.cfg.Capacity - int(s.mu.shut)
}

// mostSoonLocked is mostLocked without the roomOnTop.
func (s *Stage) mostSoonLocked() int {
	return max(0, s.mostLocked()-s.roomOnTop())
}

// mostEverLocked is mostLocked for an adaptive window at its largest.
func (s *Stage) mostEverLocked() int {
	switch {
	case s.mu.cfg.Credit.Window != 0:
		return s.mostLocked()
	case s.whole != nil:
		return s.whole.mostEverOfParts()
	}
	return s.mu.cfg.Capacity - s.reserveForHopsLocked(s.mu.cfg.Capacity)
}

// stretchLocked is the window that the largest Acquire which waits needs, 0 if it is
// not larger than the usual one.
func (s *Stage) stretchLocked(usual int) int {
	most := int(max(s.acquires.Load(), s.tried.Load()))
	if s.whole != nil {
		most = s.shareOfAcquire()
	}
	if most == 0 || most+s.reserveForHopsLocked(usual) <= usual {
		return 0
	}
	return s.windowForLocked(most)
}

// unstretchLocked takes the room back that was made for an Acquire which has left without its credits: those
// behind it would get all of them at once. Parts do that together, see leftLargestLocked.
func (s *Stage) unstretchLocked() {
	if d := s.mu.desk; d != nil && d.stretched && s.whole == nil {
		s.setWindowLocked()
	}
}

// windowForLocked is the window for that many credits and what is left to hops.
func (s *Stage) windowForLocked(most int) int {
	window := s.mu.cfg.Capacity
	for range 64 { // what is left to hops may fall with the window; from above each step has room
		next := min(most+s.reserveForHopsLocked(window), s.mu.cfg.Capacity)
		if next == window {
			break
		}
		window = next
	}
	return window
}

// refuseTooManyLocked answers those who wait for more credits than they can get; same says
// that only what is left to hops has changed.
func (s *Stage) refuseTooManyLocked(same bool) {
	switch {
	case s.whole != nil: // it depends on all parts; who sets a window looks when all have it
		if (s.mu.cfg.Credit.Window == 0 || same) && s.whole.largestAcquire() > s.mostSoonLocked() {
			s.fitLaterLocked()
		}
	case s.mu.cfg.Credit.Window == 0: // it is stretched for them, as far as it can be
		s.refuseAboveLocked(s.mostEverLocked())
	case s.mu.desk.window > 0: // with 0 they wait for better times
		s.refuseAboveLocked(s.mostLocked())
	}
}

func (s *Stage) refuseAboveLocked(most int) {
	before := s.mu.waiters.Len()
	for w := s.mu.waiters.Front(); w != nil; {
		next := w.link.Next()
		if w.want > most {
			s.leaveLineLocked(w)
			w.ready <- reason.NoCredit
		}
		w = next
	}
	if s.mu.waiters.Len() < before {
		s.unstretchLocked()
	}
}

// check verifies, in the assertion build, that every credit in hand is a place
// that is taken.
func (d *desk) check() {
	if d.stage.mu.waiters.Len() == 0 && d.kinds != (kinds{}) {
		invariant.Violated("stage %q: nobody waits, but some of these kinds do: %v", d.stage.name, d.kinds)
	}
	invariant.Check(len(d.overdue.ids) <= d.stage.inLineLocked(), "stage %q: %d are overdue, but fewer wait", d.stage.name, len(d.overdue.ids))
	inHand, fresh := 0, 0
	for _, a := range d.accounts {
		if a.lane != nil && a.lane.c != nil {
			return // its producer may be spending
		}
		if a.held != 0 && a.ahead <= 0 && !faults.On(faults.CreditInParts) {
			invariant.Violated("stage %q: nobody would look for a producer's credits", d.stage.name)
		}
		inHand += a.held
		fresh += a.fresh
	}
	unspent := d.ledger.Unspent() + fresh
	invariant.Check(inHand == unspent, "stage %q: %d credits in hand, but the books say %d", d.stage.name, inHand, unspent)
	s := d.stage
	if s.mu.emptied {
		return // its share is being changed
	}
	places, free := s.capacityNow(), s.free.Load()
	out := int64(max(places, s.capacityNow())) - free // others lend and borrow meanwhile
	if s.mu.escape {                                  // the hop may have left, and paid with its place for a lower capacity
		out++
	}
	invariant.Check(int64(inHand) <= max(0, out), "stage %q: %d credits in hand, but only %d places are taken", d.stage.name, inHand, out)
}
