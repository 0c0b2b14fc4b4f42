package bus

import (
	"cmp"
	"math"

	"github.com/sedabus/seda/reason"
)

// With Full Credit each part of a stage in sharded mode has a desk, with its part
// of the window; credits are places, and so they are lent like these. A producer
// acquires on one shard, and what it then publishes elsewhere takes a credit along.

// lockToAcquire takes s.mu for a request of n credits. Not during a move, when these are nowhere to be found.
func (s *Stage) lockToAcquire(n int) {
	if all := cmp.Or(s.whole, s); n > 0 && !all.holdsCredit.Load() {
		all.holdsCredit.Store(true)
	}
	for {
		s.gatherFor(n)
		s.mu.Lock()
		if !s.mu.emptied {
			return
		}
		s.mu.Unlock()
		s.awaitMove()
	}
}

// gatherFor gets, for a part, the places together that n credits need. No lock is
// held.
func (s *Stage) gatherFor(n int) {
	if s.whole == nil || n < 1 {
		return
	}
	s.mu.Lock()
	need := n + int(s.mu.shut) - int(s.free.Load())
	s.mu.Unlock()
	if need <= 0 || s.borrow(forPublishes, need) >= need {
		return
	}
	s.callBack()
	if need -= int(s.free.Load()); need > 0 {
		s.borrow(forPublishes, need)
	}
}

// setCredit sets what a new producer says of itself.
func (p *Producer) setCredit(weight, class int) {
	p.weight, p.class = weight, class
	if p.acct != nil {
		p.acct.weight, p.acct.class = weight, class // nobody else knows it yet
	}
}

// toAcquire returns the part at which p acquires now: that of its last publish. Were it always the same one, a
// producer of one key would carry credits to that key's part however many wait there already.
func (p *Producer) toAcquire() *Producer {
	l := p.parts
	at := l.spent
	if at == nil || p.place != p.stage.place.Load() {
		at = p.atHome()
	}
	l.acquired, l.away = at, l.away || at != l.acquired
	return at
}

// spendsAt notes where p publishes, and whether a key has chosen that: its next Acquire is taken to be for the like.
func (p *Producer) spendsAt(to *Producer, key string) {
	p.parts.spent = to
	to.acct.keyed.Store(p.stage.place.Load().keyed(key))
}

// moveCredit takes one credit along to the shard where it is to be spent on that key.
func (p *Producer) moveCredit(to *Producer, key string) {
	p.spendsAt(to, key)
	has, ahead := to.acct.secure()
	switch from := p.parts.acquired; {
	case !has:
		p.parts.bringAcquired(to)
	case ahead && from != nil && from != to && from.acct.unhold(1):
		to.acct.secured = 0 // it stands for that acquired one now
	}
}

// moveCredits is moveCredit for a batch that enters one part as a whole. It would else take
// free credits there, and those that were acquired for it would pile up.
func (b *Batch) moveCredits() {
	if b.owner == nil || !b.owner.stage.holdsCredit.Load() {
		return
	}
	b.owner.spendsAt(b.self, b.c.Items[b.c.Rd].Key)
	for lacks := b.c.Size() - b.self.Credits(); lacks > 0 && b.owner.parts.bringAcquired(b.self); {
		lacks--
	}
}

// bringAcquired takes a credit to that part, and reports whether there was one: from where the producer
// has acquired last or before, or from where one was not spent after all.
func (l *siblings) bringAcquired(to *Producer) bool {
	if from := l.acquired; from != nil && from != to && from.acct.carryTo(to.acct) {
		l.away = true // the publish may be refused
		return true
	}
	l.away = l.away && l.bringTo(to.acct)
	return l.away
}

// bringTo takes a credit from any other shard to a's, and reports whether there was one.
func (l *siblings) bringTo(a *account) bool {
	for _, from := range l.all() {
		if from != nil && from.acct != a && !from.stage.tight.Load() && from.acct.carryTo(a) {
			return true
		}
	}
	return false
}

// fetchLocked is moveCredit for a publish that finds no credit: its producer may have been granted
// some ahead on other shards, which nobody can call back. It may release Stage.mu meanwhile.
func (a *account) fetchLocked() bool {
	l := a.siblings.Value()
	if l == nil || !a.lacksLocked() {
		return false
	}
	a.stage.mu.Unlock()
	defer a.stage.mu.Lock()
	return l.bringTo(a)
}

// secure sees to it that one of a's credits is not called back before it is spent, as
// long as its lease lasts. It says whether there is one, and whether that was only granted ahead.
func (a *account) secure() (has, ahead bool) {
	s := a.stage
	s.mu.Lock()
	defer s.unlockAndStart()
	d := s.mu.desk
	if d == nil || a.led == nil || a.unspentLocked() == 0 {
		return false, false
	}
	a.bookOpenLocked() // or what was spent before would be taken from the mark
	if ahead = a.led.Held() == 0; ahead {
		d.tellLocked()
		a.markLocked(1, false)
		d.watchHoldersLocked()
	}
	return true, ahead
}

// unsecure lets those be called back again that were on hold only for a publish, which has not spent them.
func (a *account) unsecure() {
	if a.secured > 0 {
		a.unhold(a.secured)
		a.secured = 0
	}
}

// unhold lets up to n of a's credits on hold be called back, and reports whether one was acquired.
func (a *account) unhold(n int) (acquired bool) {
	s := a.stage
	s.mu.Lock()
	defer s.unlockAndStart()
	if a.led == nil || a.led.Held() == 0 {
		return false
	}
	a.bookOpenLocked() // what is on hold may have been spent
	acquired = a.led.Held() > a.secured
	s.mu.desk.ledger.Unhold(a.led, n)
	s.mu.desk.noteAheadLocked(a)
	s.watchAheadLocked(n)
	return acquired
}

// carryTo takes one of a's credits to the same producer's account in another part, and reports whether there was one.
func (a *account) carryTo(to *account) bool {
	granted, acquired, ok := a.giveUp()
	if ok {
		to.takeOver(granted, acquired)
	}
	return ok
}

// giveUp takes one credit out of a's hand, and its place out of the part. It returns a.granted.
func (a *account) giveUp() (granted uint64, acquired, ok bool) {
	s := a.stage
	s.mu.Lock()
	defer s.unlockAndStart()
	if s.mu.desk == nil || a.led == nil {
		return 0, false, false
	}
	a.foldLocked()
	if a.held == 0 {
		return 0, false, false
	}
	a.held--
	acquired = a.led.Held() > a.secured
	s.mu.desk.ledger.Unhold(a.led, 1)
	s.mu.desk.ledger.Return(a.led, 1)
	s.lent.Add(-1)
	return a.granted, acquired, true
}

// takeOver puts a credit, whose place has left another part, into a's hand. Not if this part has
// taken all back since it was granted: nobody would come for it any more.
func (a *account) takeOver(granted uint64, acquired bool) {
	s := a.stage
	s.mu.Lock()
	defer s.unlockAndStart()
	s.lent.Add(1)
	d := s.mu.desk
	if d == nil || a.closed || granted < d.tookBack {
		s.releaseAsideLocked(1)
		return
	}
	if a.led == nil {
		d.open(a)
	}
	a.foldLocked()
	d.tellLocked()
	d.ledger.SetWindow(max(d.windowNow(), d.ledger.Unspent()+1))
	d.ledger.SetUsed(min(d.ledger.Used(), d.ledger.Window()-d.ledger.Unspent()-1))
	if d.ledger.Grant(a.led, 1, d.now()) != 1 {
		s.releaseAsideLocked(1)
		return
	}
	a.held++
	a.granted = max(a.granted, granted)
	d.overtaken = s.mu.waiters.Len()
	a.markLocked(1, acquired) // else it is as good as spent
	a.toldLocked()
	d.noteAheadLocked(a)
	d.awaitLapseLocked() // the publish may be refused
	d.watchHoldersLocked()
}

// owesTurnLocked says whether a place that has come back stays here, for those who were passed by
// a credit that came along with its publish. The part that it came from seems poor for ever
// by giving them away, and would get all places.
func (d *desk) owesTurnLocked() bool {
	if d.overtaken = min(d.overtaken, d.stage.mu.waiters.Len()); d.overtaken == 0 {
		return false
	}
	d.overtaken--
	return true
}

func (p *Producer) returnOfParts(n int) (returned int) {
	for _, acquired := range [...]bool{true, false} {
		for _, part := range p.parts.all() {
			if part != nil && returned < n {
				returned += part.acct.handBack(n-returned, acquired)
			}
		}
	}
	return returned
}

func (p *Producer) creditsOfParts() (n int) {
	for _, part := range p.parts.all() {
		if part != nil {
			n += part.Credits()
		}
	}
	return n
}

// blockedOfParts is what the home shard says, if none of the others lets the
// producer publish.
func (p *Producer) blockedOfParts() Blocked {
	b := p.atHome().Blocked()
	for _, part := range p.parts.all() {
		if part == nil || part == p.atHome() {
			continue
		}
		o := part.Blocked()
		b.Total += o.Total
		if o.Waits && !b.Waits {
			b.Waits, b.Since, b.Reason, b.Why = true, o.Since, o.Reason, o.Why
		}
	}
	if b.Reason == reason.NoCredit && p.creditsOfParts() > 0 { // a publish takes one along
		b.Reason, b.Why = reason.None, ""
	}
	return b
}

// readCreditOfParts adds up the readings of the parts.
func (s *Stage) readCreditOfParts(dst *CreditState) {
	first := s.parts()[0] // a change of the policy begins there
	d, c := first.deskNow(), s.info.Load()
	changing := s.bus.tuning.held.Load() // else all parts have c
	s.fetchShut()
	for i, p := range s.parts() {
		one := CreditState{Producers: dst.Producers}
		p.readOwnCredit(&one)
		if i == 0 {
			*dst = one
			continue
		}
		dst.add(&one)
		dst.Producers = one.Producers
	}
	free := s.freeOfParts()
	if !dst.On || first.deskNow() != d {
		*dst = CreditState{Producers: dst.Producers[:0]} // a change of the policy may be under way, or have come between
		return
	}
	// Each has told of its own part of the window: what is lent between two readings would be
	// in both, or in none. The capacity may change meanwhile.
	dst.Window, dst.Free = min(dst.Window, c.Capacity), free
	// The sums may be of old shares and new ones, and an adaptive window may have grown since.
	if latest := s.info.Load(); changing || latest != c || c.Credit.Window == 0 {
		if c = latest; c.Credit.Window > 0 {
			dst.Window = min(c.Credit.Window, c.Capacity)
		}
		dst.Free = min(free, dst.Window)
	}
	dst.Asked, dst.Note = c.Credit.Window, s.clampNote()
}

// deskNow returns the desk, or nil. It is another one each time that the policy becomes Credit.
func (s *Stage) deskNow() *desk {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.desk
}

// freeOfParts is how many credits are free. It takes no lock: a part at which somebody waits in vain
// borrows them whenever its own is released, so that readings one by one would miss them.
func (s *Stage) freeOfParts() int {
	var free int64
	for _, p := range s.parts() {
		free += p.free.Load() - p.beyond.Load()
	}
	return int(max(0, free))
}

func (c *CreditState) add(o *CreditState) {
	c.On = c.On && o.On // else the counts of a part are missing
	c.Window += o.Window
	c.InHand += o.InHand
	c.Used += o.Used
	c.Reserve += o.Reserve
	c.Waiting += o.Waiting
	c.Granted += o.Granted
	c.Spent += o.Spent
	c.Returned += o.Returned
	c.Expired += o.Expired
	c.Blocked += min(o.Blocked, math.MaxInt64-c.Blocked)
	c.BlockedSeconds += o.BlockedSeconds
	c.Target = max(c.Target, o.Target)
	c.Drain += o.Drain
}

// clampNote says why the window is smaller than what was asked for.
func (s *Stage) clampNote() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.clampNoteLocked()
}

// creditOfPart is what the i-th of the homes is set to.
func creditOfPart(c CreditConfig, i, homes int) CreditConfig {
	if c.Window > 0 {
		if c.Window = shareOf(c.Window, i, homes); c.Window == 0 || i >= homes {
			c.Window = CreditNone // it borrows
		}
	}
	if c.HopReserve > 0 {
		c.HopReserve = max(1, shareOf(c.HopReserve, i, homes))
	}
	return c
}
