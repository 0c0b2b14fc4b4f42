package bus

import (
	"context"
	"slices"

	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/internal/queue"
)

// The places of a stage in sharded mode are one set, spread over its parts:
// what a part has is Capacity plus lent, and Stage.free is what is free of that.

// lendLot is how many places are borrowed at a time.
const lendLot = 16

// capacityNow is how many places the part has now.
func (s *Stage) capacityNow() int { return s.mu.cfg.Capacity + int(s.lent.Load()) }

// taken is how many places of the part are not free. It needs no lock.
func (s *Stage) taken() int { return s.info.Load().Capacity + int(s.lent.Load()-s.free.Load()) }

// purpose is what places are borrowed for.
type purpose bool

const (
	forWorkInside purpose = false // hops, copies, retries and debts
	forPublishes  purpose = true  // and for credits in hand: these leave each part its HopReserve
)

// borrow takes up to n free places from the siblings and returns how many there
// were. It needs no lock: whoever has a place to spare has it in its free. Those that
// have borrowed some themselves are asked last, so that places gather where work is. But a part with a quota
// begins with what others have beyond theirs.
func (s *Stage) borrow(p purpose, n int) (got int) {
	if s.whole == nil || !slices.ContainsFunc(s.whole.parts(), func(o *Stage) bool { return o.mayLend(p) }) {
		return 0
	}
	s.free.borrowers.Add(1)
	if s.quota.Load() > 0 {
		got = s.borrowFrom(beyondQuotas, p, n)
	}
	got += s.borrowFrom(withinShares, p, n-got)
	got += s.borrowFrom(anySibling, p, n-got)
	s.free.borrowers.Add(-1)
	return got
}

// mayLend says that the part has free places for that purpose.
func (s *Stage) mayLend(p purpose) bool {
	free := s.free.Load()
	return free > 0 && free > s.withheld(p)
}

// withheld is how many of Stage.free are not for that purpose: those outside the window, and a HopReserve that is set.
func (s *Stage) withheld(p purpose) int64 {
	if p == forPublishes {
		return int64(s.barred.Load())
	}
	return s.beyond.Load()
}

// lenders says whose places one round of borrow takes.
type lenders uint8

const (
	beyondQuotas lenders = iota // see beyondQuota
	withinShares                // of those that have no more than their shares
	anySibling
)

// most is how many of n places the round takes from o, if they are free; 0 or less is none.
func (l lenders) most(o *Stage, n int) int {
	switch {
	case l == beyondQuotas:
		return min(n, o.beyondQuota())
	case l == anySibling, l == withinShares && o.lent.Load() <= 0:
		return n
	}
	return 0
}

// borrowFrom is one round of borrow.
func (s *Stage) borrowFrom(l lenders, p purpose, n int) (got int) {
	at, all := s.home.index, s.whole.parts() // there may be more at the next look
	for i := 0; i < len(all) && got < n; i++ {
		if at++; at >= len(all) {
			at = 0
		}
		o := all[at]
		if o == s || !o.mayLend(p) {
			continue
		}
		if most := l.most(o, n-got); most > 0 && (p == forWorkInside || !o.savesUp(s)) {
			k := o.takeLeaving(o.kept(p), 1, o.spare(most))
			o.lent.Add(-int64(k))
			got += k
		}
	}
	if got > 0 {
		s.keepFromHops(s.lent.Add(int64(got)))
		s.free.Add(int64(got))
	}
	return got
}

// growTo lets a part that has fewer than n places in all borrow the rest: with many shards
// a share is less than a claim, while those of shards without work lie idle.
func (s *Stage) growTo(n int) {
	if s.whole == nil {
		return
	}
	if short := n - s.info.Load().Capacity - int(s.lent.Load()); short > 0 {
		s.borrow(forWorkInside, short)
	}
}

// borrowAhead lets to, a next stage, have places of its siblings, unless it is sated.
func (*Stage) borrowAhead(to *Stage, n int) bool {
	return !to.sated() && to.borrow(forWorkInside, n) > 0
}

// sated says that a part need not have more places although somebody wants one: it
// has work, is at it, and the work is quick, so that its own places come back
// sooner than those of others could be had.
func (s *Stage) sated() bool {
	if s.whole == nil {
		return true
	}
	if (s.slow.Load() && !s.flowing.Load()) || s.idle.Load() {
		return false
	}
	enough := max(s.info.Load().Capacity/2, 1)
	if enough < queue.Len {
		rivals := max(1, int(s.whole.hungry.Load())) // where many starve none has places to spare, and each would be told of every free one
		claim := min(queue.Len, s.whole.info.Load().Capacity/(8*rivals))
		if quota := int(s.quota.Load()); quota > 0 {
			claim = min(claim, quota/2)
		}
		enough = max(enough, claim)
	}
	return s.taken() >= enough
}

// payLocked gives up to n places that come back here to a capacity that was
// lowered below what the stage had, and returns how many.
func (s *Stage) payLocked(n int) int {
	for {
		owed := s.whole.owed.Load()
		if owed <= 0 {
			return 0
		}
		k := min(int64(n), owed)
		if s.whole.owed.CompareAndSwap(owed, owed-k) {
			s.lent.Add(-k)
			if k == owed {
				s.offerLocked() // hops may have the place above capacity again
			}
			return int(k)
		}
	}
}

// oweEscapeLocked gives the hop above capacity a place that can go to another part. One is
// owed for it.
func (s *Stage) oweEscapeLocked() {
	if s.mu.escape {
		s.mu.escape = false
		s.lent.Add(1)
		s.whole.owed.Add(1)
	}
}

// overdrawLocked takes a place for a retry, even if none is free on any shard. It is the whole
// that owes it then: nothing more may start in this part, while its siblings go on letting work in.
func (s *Stage) overdrawLocked() {
	if s.free.Add(-1) < 0 && s.whole != nil && s.borrow(forWorkInside, 1) == 0 {
		s.lent.Add(1)
		s.free.Add(1)
		s.whole.owed.Add(1)
	}
}

// passDebtOnLocked makes it the whole's debt that an empty part has fewer places than none.
// Its siblings have as many too many, and none comes back here any more.
func (s *Stage) passDebtOnLocked() {
	m := &s.mu
	if s.capacityNow() >= 0 || m.emptied || m.arrivals.Len() > 0 || s.depthLocked() > 0 {
		return
	}
	if m.escape {
		m.escape = false
		s.free.Add(-1)
	}
	debt := max(0, -s.capacityNow())
	rest := int64(debt - s.borrow(forWorkInside, debt))
	s.lent.Add(rest)
	s.free.Add(rest)
	s.whole.owed.Add(rest)
}

// lessOwed is what is left of n places that come back here unused, once what is owed
// to a lower capacity is given up.
func (s *Stage) lessOwed(n int) int {
	if n <= 0 || !s.owes() {
		return n
	}
	return n - s.payLocked(n)
}

// shareRoomLocked says in the whole whether somebody waits for room here, and
// tells the siblings for which somebody does of what is free here.
func (s *Stage) shareRoomLocked() {
	m := &s.mu
	told := m.told // by a sibling: it does not tell others in turn, or that would have no end
	m.told = false
	s.passDebtOnLocked()
	hungry := s.noteHungerLocked()
	switch {
	case s.whole.hungry.Load() == 0 && s.whole.wanting.Load() == 0:
	case hungry:
		free := s.free.Load() // below 0 that has to be made up for as well: nobody tells of the same room twice
		short := max(1, s.parkedForPlacesLocked()) - int(max(0, free-m.shut)+min(0, free))
		borrowed := short > 0 && s.borrow(s.purposeLocked(), short) > 0
		s.feedArrivalsLocked() // also into the escape place, which copies do not ask for
		s.serveWaitingLocked()
		s.contributeLocked()
		if borrowed { // else who wants room has been told, and may be who brings this about
			s.tellRoomLocked()
		}
		if !told && s.hoardsLocked() {
			s.offerLocked()
		} else if !told {
			s.offerReserveLocked()
		}
	case !told:
		s.offerSpareLocked()
	}
}

// offerSpareLocked tells siblings of what is free in a part that needs none of theirs. The default reserve of a ring
// anybody may borrow, but a part of quick handlers leaves that to the watchdog: as a rule it is about to use it.
func (s *Stage) offerSpareLocked() {
	switch {
	case s.free.Load() > s.mu.shut:
		s.offerLocked()
	case !s.mayLend(forPublishes):
		s.offerReserveLocked()
	case s.slow.Load():
		s.offerLocked()
	default:
		s.watch()
	}
}

// offerLateLocked is the watchdog's part in that.
func (s *Stage) offerLateLocked() {
	if s.whole != nil && s.mu.desk != nil && !s.starves.Load() && s.mayLend(forPublishes) {
		s.offerLocked()
		s.mu.told = true // or it would ask for another look, for as long as nobody has a use for them
	}
}

// noteHungerLocked says, also to the siblings, whether the part needs their places. Those that they hold
// and do not use are called back, unless a publisher has done that, or its own may come back soon.
func (s *Stage) noteHungerLocked() (hungry bool) {
	m := &s.mu
	hungry = s.wantsRoomLocked() && !s.sated()
	if hungry {
		storeChanged(&s.tied, s.tiedLocked())
		s.noteNeedLocked()
	}
	if hungry != s.starves.Load() {
		s.starves.Store(hungry)
		if hungry {
			s.whole.hungry.Add(1)
			m.unasked = m.unasked || m.waiters.Len() == 0
			s.whole.watchHolders()
		} else {
			s.whole.hungry.Add(-1)
		}
	}
	if hungry && m.unasked && (s.slow.Load() || (m.active == 0 && m.waiters.Len() > 0)) {
		m.unasked = false
		m.notes = append(m.notes, note{to: s, recall: true})
	}
	return hungry
}

// evenLocked says whether nobody waits for room in any part, or for envelopes that
// are to go to another one.
func (s *Stage) evenLocked() bool {
	m := &s.mu
	return m.strays == nil && !m.told && !s.starves.Load() && s.whole.hungry.Load() == 0 && s.whole.wanting.Load() == 0 &&
		s.upstream.wanting.Load() == 0 && m.arrivals.Len() == 0 && s.capacityNow() >= 0
}

// wantsRoomLocked says whether somebody waits for room here.
func (s *Stage) wantsRoomLocked() bool { return s.mu.waiters.Len() > 0 || s.othersWantRoomLocked() }

// noteNeedLocked says to the siblings how many credits the one needs whose turn it is: 0 for work inside. The part
// looks for them afterwards: so it finds what a sibling has not told of for the need before.
func (s *Stage) noteNeedLocked() {
	need := 1
	switch d := s.mu.desk; {
	case d == nil:
	case s.purposeLocked() == forWorkInside:
		need = 0
	case s.acquires.Load() > 1 && !s.othersWantRoomLocked():
		if next := d.ledger.Next(); next != nil {
			need = next.Wanted()
		}
		storeChanged(&s.gathering.inHand, d.ledger.Unspent())
	}
	storeChanged(&s.needs, need)
}

// othersWantRoomLocked is wantsRoomLocked without publishers and those who acquire.
func (s *Stage) othersWantRoomLocked() bool {
	m := &s.mu
	return m.room != nil || m.arrivals.Len() > 0 || s.upstream.wanting.Load() > 0 || s.overdrawnLocked()
}

// purposeLocked is what those who wait here need places for, the first of them at least.
func (s *Stage) purposeLocked() purpose {
	if s.mu.arrivals.Len() > 0 || s.upstream.wanting.Load() > 0 || s.overdrawnLocked() {
		return forWorkInside
	}
	return forPublishes
}

// offerLocked tells the siblings for which somebody waits of what is free here. Not those that
// need more credits than there are: each in turn would borrow the few, for every one that comes back.
func (s *Stage) offerLocked() {
	all, free := s.whole.parts(), int64(0)
	if s.whole.holdsCredit.Load() {
		for _, o := range all {
			free += max(0, o.free.Load()-o.beyond.Load())
		}
	}
	for _, o := range all {
		if o != s && ((o.starves.Load() && int64(o.needs.Load()) <= max(1, free)) || o.upstream.wanting.Load() > 0) {
			s.mu.notes = append(s.mu.notes, note{up: o, to: s, lend: true})
		}
	}
}

// offerReserveLocked tells the siblings at which hops or copies wait of what is free of a HopReserve: their own
// places may be in calls that take long.
func (s *Stage) offerReserveLocked() {
	if s.hopReserve.Load() == 0 || !s.mayLend(forWorkInside) {
		return
	}
	for _, o := range s.whole.parts() {
		if o != s && ((o.starves.Load() && o.needs.Load() == 0) || o.upstream.wanting.Load() > 0) {
			s.mu.notes = append(s.mu.notes, note{up: o, to: s, lend: true})
		}
	}
}

// searchLocked looks for free places in the other parts before a publish is taken
// for one that finds none: only who waits at a part that is sated need not know.
// It releases s.mu meanwhile, and reports whether the publish may still enter.
func (s *Stage) searchLocked(ctx context.Context, par *parent) bool {
	switch {
	case s.mu.desk != nil && par != nil && par.acct != nil && par.acct.fetchLocked():
	case s.roomBehindLocked():
	case !s.waitsLocked(ctx):
		s.askSiblingsLocked()
	case s.free.Load() > s.mu.shut:
	case s.mu.cfg.Full == Block && s.sated():
		if !s.mayStandFor(ctx) || s.borrow(forPublishes, s.mu.waiters.Len()+lendLot) == 0 {
			s.mu.unasked = true
			break
		}
		s.feedArrivalsLocked() // these come first
		s.feedWaitersLocked()
	default:
		s.askSiblingsLocked()
	}
	return !s.shutToLocked(ctx)
}

// mayStandFor says that the caller is a handler before whose return no place may come back to the part, sated as that is:
// it is one of the same stage, or the part's own waits in the bus. Others do better to wait.
func (s *Stage) mayStandFor(ctx context.Context) bool {
	ex := s.bus.heldBy(ctx)
	if ex == nil {
		return false
	}
	own := s.home.watch.at.Load()
	return ex.stage.whole == s.whole || (own != nil && own.stage == s && s.home.lent())
}

// askSiblingsLocked takes a free place from another part, if there is one. It releases
// s.mu meanwhile.
func (s *Stage) askSiblingsLocked() {
	s.mu.Unlock()
	s.callBack()
	for s.mu.Lock(); s.mu.emptied; s.mu.Lock() { // the places are being dealt out
		s.mu.Unlock()
		s.awaitMove()
	}
	if s.free.Load() <= s.mu.shut {
		s.helpLocked()                                                 // a topic's claim and its parked copies may both have come to hold places meanwhile
		s.borrow(forPublishes, max(0, int(s.mu.shut-s.free.Load()+1))) // also for what the part has beyond its places
	}
}

// callBack lets all siblings give back what they hold and do not use. No lock is
// held.
func (s *Stage) callBack() {
	for _, o := range s.whole.parts() {
		if o != s && !o.tight.Load() {
			o.giveBack()
		}
	}
}

// giveBack is callBack at one of them.
func (s *Stage) giveBack() {
	s.mu.Lock()
	d, inHand := s.mu.desk, -1
	if d != nil && s.mu.claimed == 0 && !s.mu.orphans.Load() {
		inHand = d.ledger.Unspent()
	}
	s.helpLocked()
	s.tight.Store(s.holdsNothingLocked())
	if inHand > 0 && inHand == d.ledger.Unspent() && len(s.mu.notes) == 0 {
		s.mu.Unlock() // its producers may keep all that they have, and will be asked for each publish
		return
	}
	s.unlockAndStart()
}

// holdsNothingLocked says that helpLocked would find no place to give back.
func (s *Stage) holdsNothingLocked() bool {
	return s.mu.claimed == 0 && (s.mu.desk == nil || len(s.mu.desk.ahead) == 0)
}

// siblingsFull says that no other part has a place to lend or to call back.
func (s *Stage) siblingsFull() bool {
	for _, o := range s.whole.parts() {
		if o != s && (!o.tight.Load() || o.free.Load() > 0) {
			return false
		}
	}
	return s.whole.moving.Load() == nil
}

// loosenLocked notes that callBack may find something here again.
func (s *Stage) loosenLocked() {
	if s.tight.Load() {
		s.tight.Store(false)
	}
}

// starving says that s is a part, and it or a sibling needs the places of others.
func (s *Stage) starving() bool { return s.whole != nil && s.whole.hungry.Load() > 0 }

// watchHolders has the watchdog call back what the parts hold and do not use, if one still starves by then. Who
// waits has asked for that before it was known to wait, or not at all, and more may have been given out since.
func (s *Stage) watchHolders() {
	for _, p := range s.parts() {
		if !p.tight.Load() {
			p.watch()
		}
	}
}

// watchAheadLocked does so for n places that a producer has got beyond its need. It comes after
// loosenLocked: then this or watchHolders sees the other.
func (s *Stage) watchAheadLocked(n int) {
	if n > 0 && s.starving() {
		s.watch()
	}
}

// resize gives a whole that had a capacity of was one of want. The parts' shares
// change with it. A lower capacity takes places that nobody uses first; the others
// are owed, and given up by whichever part gets one back. With withhold it returns new places instead of dealing them out.
func (s *Stage) resize(was, want int, withhold bool) (aside int) {
	fresh := max(0, want-was)
	for owed := s.owed.Load(); ; owed = s.owed.Load() {
		if k := min(owed, int64(fresh)); s.owed.CompareAndSwap(owed, owed-k) {
			fresh -= int(k) // these are in use already
			break
		}
	}
	if withhold {
		aside, fresh = fresh, 0
	}
	left, place := max(0, was-want), s.place.Load()
	for i, p := range place.parts {
		rank := place.rank(i)
		if rank >= place.homes {
			continue
		}
		more := shareOf(want, rank, place.homes) - shareOf(was, rank, place.homes)
		add := min(fresh, max(0, more))
		fresh -= add
		left -= p.reshare(more, add, min(left, max(0, -more)))
	}
	for _, p := range s.parts() { // more than its part, where others have too much in use
		left -= p.reshare(0, 0, left)
	}
	s.owed.Add(int64(left))
	return aside
}

// reshare changes a part's share of the capacity by more, adds that many of its
// places as free ones, and takes up to take free ones away. It returns how many it
// took.
func (s *Stage) reshare(more, add, take int) (took int) {
	s.mu.Lock()
	m := &s.mu
	m.cfg.Capacity += more
	now := m.cfg
	s.info.Store(&now)
	if take > 0 && !faults.On(faults.LanesKept) {
		s.helpLocked()
		took = s.takeLeaving(0, 1, take)
	}
	for v := (Envelope{}); faults.On(faults.ShrinkDrops) && took < take && s.evictLocked(&v); {
		took++
	}
	s.lent.Add(int64(add - took - more))
	if add > 0 {
		s.changeCapacityLocked(add)
	}
	if m.desk != nil {
		s.setWindowLocked()
	}
	s.unlockAndStart()
	return took
}
