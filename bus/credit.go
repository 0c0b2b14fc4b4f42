package bus

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/sedabus/seda/credit"
	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/internal/invariant"
	"github.com/sedabus/seda/internal/timer"
	"github.com/sedabus/seda/reason"
)

// desk is where a stage with Full Credit keeps who holds its credits. A credit
// is a place of the stage, taken before there is an envelope for it: so what
// producers hold, what waits and what is in handlers share one count, Stage.free,
// and the window cannot be exceeded. The desk adds whose they are, who comes
// next, and when they lapse. Stage.mu guards it.
type desk struct {
	stage     *Stage
	ledger    *credit.Ledger
	sizer     *sizer
	window    int               // in force
	aside     int               // of an adaptive one: so much is for what waits at clogged edges
	onTop     int               // of an adaptive one: for so many publishes for later and unspent credits it was made
	overdue   overdue           // among those publishes
	paused    pausedRoom        // and for the lines of paused keys
	lumps     int               // and for so much of the lumps at clogged edges
	turn      int               // and for a turnSize of so many
	shared    int               // of it: what the edges have their shares of
	plain     []*account        // of publishes without a Producer, one a class
	accounts  []*account        // all that have an entry in the ledger
	lapsing   *timer.Item[task] // looks for leases that are over, or nil
	watching  bool              // a look at those who have acquired credits is due, see holdersTimer
	clamped   bool              // the window that was asked for is above the capacity
	stretched bool              // the window is larger than usual for an Acquire that waits
	keptUp    bool              // of a topic's part: its last copies went to fast subscribers only
	late      []*account        // of which the ledger has not heard all
	ahead     []*account        // that may have credits in hand that can be called back
	keeping   int               // so many at its front have only what they may keep,
	kept      int               // as long as so many are exclusive
	blocked   float64           // ns for which publishes have waited, added up: more than a Duration holds
	waited    time.Duration     // likewise, and not in blocked yet, where short waits would be rounded away one by one
	overtaken int               // so many waited here when a credit was last brought from another part
	turnsOwed uint32            // counts the places that have stayed here for them, see relieveLocked
	ring      []*Stage          // the rings that the stage is part of
	edgesMade uint32            // Bus.edgesMade when that was found out
	next      *Stage            // where its work went last
	kinds     kinds             // of those who wait
	handoffs  int               // see handOffLocked
	lastKind  int64             // of who was served last there
	tookBack  uint64            // Stage.handBacks when all credits in hand were last taken back here
	called    *account          // the credit that is being released has been sent for this one, or nil
}

// newDesk returns the desk of a stage that becomes one with Credit.
func newDesk(s *Stage) *desk {
	c := &s.mu.cfg
	d := &desk{stage: s, window: -1, edgesMade: s.bus.edgesMade.Load() - 1}
	s.mu.passed = 0
	d.unboundPausedRoom()
	classes := ledgerClasses(c.Classes)
	d.ledger = made(credit.NewLedger(credit.Config{
		Exclusive: c.Credit.Exclusive, Lease: c.Credit.Lease, Classes: classes,
	}))
	d.sizer = newSizer(&c.Credit)
	for i := range max(1, len(classes)) {
		a := newAccount(s)
		a.class, a.plain = i, true
		d.open(a)
		d.plain = append(d.plain, a)
	}
	return d
}

func ledgerClasses(of []Class) (classes []credit.Class) {
	for i := range of {
		classes = append(classes, credit.Class{MinShare: of[i].MinShare})
	}
	return classes
}

// made returns what was made of settings that have been validated.
func made[T any](v *T, err error) *T {
	if err != nil {
		invariant.Violated("bus: settings of credits were not validated: %v", err)
	}
	return v
}

// open gives a an entry in the ledger.
func (d *desk) open(a *account) {
	a.led = made(d.ledger.Open(a.config(len(d.accounts))))
	a.led.Tag = a
	if l := a.lane; l != nil && l.c != nil { // leased before there were credits
		w := l.c.Mark.Load()
		for !l.c.Mark.CompareAndSwap(w, laneMark(int(w&laneCountMask), int(w&laneCountMask))) {
			w = l.c.Mark.Load()
		}
		a.booked = int(w & laneCountMask)
		d.stage.free.Add(int64(w>>laneLimShift) - int64(a.booked))
	}
	a.index = len(d.accounts)
	d.accounts = append(d.accounts, a)
	if m := &d.stage.mu; m.waiters.Len() > 0 || m.arrivals.Len() > 0 {
		d.recallLocked() // with one more each may keep fewer
	}
}

// drop takes a's entry out of the ledger; its credits go back.
func (d *desk) drop(a *account) {
	d.tellLocked()
	a.foldLocked()
	d.ledger.Close(a.led)
	d.dropAheadLocked(a)
	if a.party != nil {
		d.stage.whole.arbiter.dropLocked(a)
	}
	if !faults.On(faults.CreditCloseKeeps) {
		d.stage.handInLocked(a.held)
	}
	a.held, a.led = 0, nil
	if a.lane != nil {
		a.lane.told = false
	}
	last := d.accounts[len(d.accounts)-1]
	d.accounts[a.index], last.index = last, a.index
	d.accounts[len(d.accounts)-1] = nil
	d.accounts = d.accounts[:len(d.accounts)-1]
}

// payerLocked is the account that pays for a publish of e.
func (s *Stage) payerLocked(e *Envelope, par *parent) *account {
	if par != nil && par.acct != nil && !par.acct.closed {
		if a := par.acct; a.led == nil {
			s.mu.desk.open(a)
		}
		return par.acct
	}
	if s.mu.classes != nil {
		return s.mu.desk.plain[s.mu.classes.classOf(e)]
	}
	return s.mu.desk.plain[0]
}

// grantsLocked says whether the stage grants credits at all now.
func (s *Stage) grantsLocked() bool {
	d := s.mu.desk
	return d == nil || (d.windowNow() > 0 && !s.mu.closed && !s.mu.holds.any())
}

// paused says that admission is. Nothing is granted ahead then: the pause may have taken all back since a
// publish has passed the gates, and does not come again.
func (s *Stage) paused() bool { return gates(s.gates.Load())&gatePaused != 0 }

// spendLocked takes the place of one publish: a credit that its producer holds,
// or a free one for which nobody waits.
func (s *Stage) spendLocked(e *Envelope, par *parent) bool {
	a := s.payerLocked(e, par)
	if a.plain {
		if !s.passLocked() {
			return false
		}
		a.untold++
		s.mu.desk.tellLaterLocked(a)
		return true
	}
	return s.spendManyLocked(a, 1, 1) == 1
}

// passLocked takes the place of a publish without a Producer, which never holds
// credits: the ledger hears of it by and by, see tellLocked.
func (s *Stage) passLocked() bool {
	return !s.mu.holds.any() && !s.mu.closed && s.takeFreeLocked()
}

// aheadLocked grants a, for its lane, up to n credits, which nobody waits for. The
// ledger hears of that by and by, too: it is as often as a lane's chunk is used up,
// and with several producers at work the ledger is what they contend for.
func (d *desk) aheadLocked(a *account, n int) int {
	s := d.stage
	if s.paused() {
		n = 1
	}
	if s.whole != nil {
		return d.grantLocked(a, 1, n)
	}
	if !s.grantsLocked() {
		return 0
	}
	got := s.takeLeaving(s.mu.shut, 1, n)
	if got == 0 {
		return 0
	}
	s.noteDepthLocked(0)
	a.held += got
	a.fresh += got
	a.since = d.now()
	d.tellLaterLocked(a)
	d.noteAheadLocked(a)
	d.awaitLapseLocked()
	return got
}

func (d *desk) tellLaterLocked(a *account) {
	if !a.late {
		a.late = true
		d.late = append(d.late, a)
	}
}

// tellSpentLocked tells the ledger of the credits that were spent without it: whose
// turn it is depends on that.
func (d *desk) tellSpentLocked() {
	d.tellOfLocked(d.plain[0], &d.stage.mu.passed)
	rest := d.late[:0]
	for _, a := range d.late {
		d.tellOfLocked(a, &a.untold)
		if a.late = a.fresh > 0; a.late {
			rest = append(rest, a)
		}
	}
	clear(d.late[len(rest):])
	d.late = rest
}

// tellOfLocked tells the ledger that a has spent so many. While nobody waits or reads they
// add up, to more than an int may hold.
func (d *desk) tellOfLocked(a *account, spent *int64) {
	for *spent > 0 {
		n := min(*spent, math.MaxInt)
		d.ledger.Pass(a.led, int(n))
		*spent -= n
	}
}

// tellLocked tells the ledger all that was done without it: before credits that it
// knows of are granted or taken back, and before anybody reads the books.
func (d *desk) tellLocked() {
	if d.stage.mu.passed == 0 && len(d.late) == 0 {
		return
	}
	for _, a := range d.late {
		a.bookOpenLocked()
	}
	d.tellSpentLocked()
	if len(d.late) == 0 {
		return
	}
	fresh := 0
	for _, a := range d.late {
		fresh += a.fresh
	}
	// In the order in which they were granted, which is that of their leases.
	slices.SortFunc(d.late, func(a, b *account) int { return cmp.Compare(a.since, b.since) })
	d.fitLocked(fresh)
	for _, a := range d.late {
		invariant.Check(a.led.Wanted() == 0, "stage %q: a lane that waits for credits was granted %d that the ledger has not heard of", d.stage.name, a.fresh)
		granted := d.ledger.Grant(a.led, a.fresh, a.since)
		invariant.Check(granted == a.fresh, "stage %q: a lane has %d credits, but the ledger granted %d", d.stage.name, a.fresh, granted)
		a.fresh, a.late = 0, false
		a.toldLocked()
	}
	clear(d.late)
	d.late = d.late[:0]
}

// fitLocked tells the ledger how much room there is, so that it can grant n credits
// whose places are taken.
func (d *desk) fitLocked(n int) {
	s := d.stage
	window := d.windowNow()
	if s.whole != nil { // what siblings borrow meanwhile is not taken from what has just been got
		window = max(window, d.ledger.Unspent()+n)
	}
	if window != d.ledger.Window() {
		d.ledger.SetWindow(window)
	}
	used := s.capacityNow() - int(s.free.Load()) - n - d.ledger.Unspent()
	d.ledger.SetUsed(min(used, window-d.ledger.Unspent()-n)) // a hop may just have taken some
}

// spendManyLocked is spendLocked for up to n publishes of one producer. Free credits
// it takes only if there are least of them, or all that are missing.
func (s *Stage) spendManyLocked(a *account, least, n int) int {
	d := s.mu.desk
	if a.led == nil {
		if a.closed {
			a = d.plain[len(d.plain)-1]
		} else {
			d.open(a)
		}
	}
	if a.held < n {
		a.foldLocked()
	}
	more := n - a.held
	switch {
	case more <= 0 || s.mu.waiters.Len() > 0 || s.mu.arrivals.Len() > 0:
		more = 0
	case s.whole == nil:
		more = s.passManyLocked(a, min(least, more), more)
	default:
		d.grantLocked(a, 1, more) // into hand, and maybe some ahead
		more = 0
	}
	n = min(n, a.held)
	a.held -= n
	a.spentLocked(n)
	return n + more
}

// passManyLocked takes up to n free credits for publishes of a, or none if there are
// fewer than least. The ledger hears of it by and by.
func (s *Stage) passManyLocked(a *account, least, n int) int {
	if !s.grantsLocked() {
		return 0
	}
	n = s.takeLeaving(s.mu.shut, least, n)
	a.untold += int64(n)
	s.mu.desk.tellLaterLocked(a)
	return n
}

// grantLocked grants a about n of the free credits, and not fewer than least of
// them or none. It returns how many.
func (d *desk) grantLocked(a *account, least, n int) int {
	s := d.stage
	d.tellLocked()
	free := s.free.Load() - s.mu.shut
	if free < int64(least) && s.whole != nil {
		s.borrow(forPublishes, max(least, lendLot)-int(free))
		free = s.free.Load() - s.mu.shut
	}
	if free < int64(least) || !s.grantsLocked() {
		return 0
	}
	if !a.plain && a.lane == nil && !s.othersWaitLocked() && !s.paused() {
		n += d.ledger.Ahead(a.led, int(free)-least)
	}
	got := s.takeLeaving(s.mu.shut, least, n)
	if got == 0 {
		return 0
	}
	s.noteDepthLocked(0)
	d.fitLocked(got)
	granted := d.ledger.Grant(a.led, got, d.now())
	invariant.Check(granted == got, "stage %q: took %d places for credits, but the ledger granted %d", s.name, got, granted)
	a.held += got
	if !a.plain {
		a.granted = cmp.Or(s.whole, s).handBacks.Load()
		a.toldLocked()
		d.noteAheadLocked(a)
		d.awaitLapseLocked()
		s.watchAheadLocked(got - least)
	}
	return got
}

// awaitLapseLocked has somebody look when the lease of what was just granted ends.
func (d *desk) awaitLapseLocked() {
	if d.lapsing == nil {
		s := d.stage
		d.lapsing = s.bus.timers.push(s.bus.clock.Now()+int64(s.mu.cfg.Credit.Lease), (*lapse)(d))
	}
}

// windowNow is the window with what the siblings of a part have lent, or have of
// it.
func (d *desk) windowNow() int { return d.window + int(d.stage.lent.Load()) }

// now is the time by which leases are counted.
func (d *desk) now() time.Duration {
	if d.stage.unwatchedLocked() {
		return time.Duration(d.stage.bus.clock.Tick())
	}
	return time.Duration(d.stage.stamp())
}

// serveLocked serves those who wait for credits, in the order of the ledger,
// while there are some. Not while the parts get new settings: what looks free here
// may be what a sibling has to withhold. serveParts comes afterwards.
func (s *Stage) serveLocked() {
	m := &s.mu
	d := m.desk
	if s.whole != nil && s.whole.retuning.Load() {
		return
	}
	for m.waiters.Len() > 0 && m.arrivals.Len() == 0 && !m.emptied && (m.active == 0 || !faults.On(faults.CreditWaits)) {
		a := d.nextLocked()
		if a == nil {
			return
		}
		if s.whole != nil {
			s.noteNeedLocked()
		}
		w := a.turns.Front()
		if why := s.dueRefusal(w); why != reason.None {
			s.leaveLineLocked(w)
			w.ready <- why
			s.unstretchLocked()
			continue
		}
		got, all := s.serveNextLocked(a, w)
		if !got {
			return
		}
		if all {
			s.handOffLocked(w)
			s.leaveLineLocked(w)
			w.ready <- reason.None
		}
	}
}

// dueRefusal is why w is about to be refused, or None. A pause, a shutdown and another policy reach the parts one
// after the other, and what they have taken back from one must not serve those who wait at the next.
func (s *Stage) dueRefusal(w *waiter) reason.Reason {
	switch g := gates(s.gates.Load()); {
	case g&gateClosed != 0 && !w.inside:
		return reason.Closed
	case g&gatePaused != 0 && !w.inside:
		return reason.Paused
	case w.want > 0 && s.whole != nil && s.whole.info.Load().Full != Credit:
		return reason.NoCredit
	}
	return reason.None
}

// nextLocked returns the account whose turn it is, or nil.
func (d *desk) nextLocked() *account {
	if a := d.called; a != nil && a.turns.Len() > 0 {
		d.called = nil
		return a
	}
	next := d.ledger.Next()
	if next == nil {
		return nil
	}
	a, _ := next.Tag.(*account)
	return a
}

// serveNextLocked serves w, whose turn it is. It says whether there were credits for
// it, and whether these were all that it needs: a batch takes what there is, and waits
// on for the rest until its turn comes again.
func (s *Stage) serveNextLocked(a *account, w *waiter) (got, all bool) {
	m := &s.mu
	switch {
	case w.want > 0:
		if m.desk.grantLocked(a, w.want, w.want) == 0 {
			if faults.On(faults.CreditInParts) {
				a.held += s.takeLeaving(m.shut, 1, w.want-1)
			}
			return false, false
		}
		a.holdLocked(w.want)
		s.endDeferral(w.want)
	case w.batch != nil:
		n := s.spendNextLocked(a, w.batch.c.Size())
		return n > 0, n > 0 && w.batch.feedLocked(n)
	case s.spendNextLocked(a, 1) == 0:
		return false, false
	case w.reserve || s.leavesLocked(w):
		m.journaled++
	default:
		s.admitLocked(&w.env, w.par, s.stamp())
	}
	return true, true
}

// spendNextLocked takes up to n free credits for publishes of a, whose turn it is.
func (s *Stage) spendNextLocked(a *account, n int) int {
	if s.whole != nil {
		if s.mu.desk.grantLocked(a, 1, 1) == 0 {
			return 0
		}
		a.payLocked()
		return 1
	}
	if !s.grantsLocked() {
		return 0
	}
	if n = s.takeLeaving(s.mu.shut, 1, n); n > 0 {
		s.noteDepthLocked(0)
		s.mu.desk.ledger.Pass(a.led, n)
	}
	return n
}
