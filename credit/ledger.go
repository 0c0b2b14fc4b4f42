package credit

import (
	"iter"
	"math"
	"slices"
	"sync"
	"time"

	faults "github.com/sedabus/seda/internal/fault"
)

// Ledger tracks the credits of one stage: how many each account holds, which accounts wait for
// more, and in which order they are served. It grants nothing by itself: its owner asks
// [Ledger.Next] and makes the grants.
//
// A Ledger is for one goroutine at a time. It never waits, and allocates only in [Ledger.Open]
// and when more accounts of a class want credits than ever before. All methods ignore an
// account that is nil, closed, a copy, or from another ledger. Numbers out of range are clamped
// to the nearest sensible value.
type Ledger struct {
	_       [0]sync.Mutex // so that go vet tells of copies
	cfg     Config
	classes []classBook
	all     []*Account

	window  int
	used    int // spent, and the work has not ended
	unspent int // in the hands of accounts
	ceiling int // what used+unspent may reach, above window after a shrink
	waiting int
	calm    int // granted since anybody has waited; maxWindow once the overload is over
	seq     uint64

	gone   Counts // of closed accounts
	leases leases
	calls  uint // of the assertion build
}

// NewLedger returns a ledger without accounts. The error lists every problem with c and matches
// [ErrInvalid].
func NewLedger(c Config) (*Ledger, error) {
	if err := c.Validate(); err != nil {
		return nil, err
	}
	l := &Ledger{cfg: c.withDefaults(), window: c.Window, ceiling: c.Window, classes: make([]classBook, max(1, len(c.Classes)))}
	for i, class := range c.Classes {
		l.classes[i].share = int64(class.MinShare)
	}
	l.cfg.Classes = nil
	return l, nil
}

// Open adds an account. If others of its class want credits, it starts as if it had just been
// granted one. The error lists every problem with c and matches [ErrInvalid].
func (l *Ledger) Open(c AccountConfig) (*Account, error) {
	if err := c.validate(len(l.classes)); err != nil {
		return nil, err
	}
	a := &Account{ledger: l, class: &l.classes[c.Class], weight: uint64(max(c.Weight, 1)), index: len(l.all), place: -1}
	a.self = a
	if len(a.class.wanting) > 0 { // else the time of the class would stand for as long as new accounts keep coming
		a.virtual = a.class.virtual + a.cost(1)
	}
	l.all = append(l.all, a)
	l.checked()
	return a, nil
}

// Close closes an account: its unspent credits count as returned, and it stops waiting. Closing
// it again does nothing.
func (l *Ledger) Close(a *Account) {
	if !l.owns(a) {
		return
	}
	l.Want(a, 0)
	if !faults.On(faults.CreditKept) {
		l.Return(a, a.unspent)
	}
	l.leases.remove(a)
	last := l.all[len(l.all)-1]
	last.index = a.index
	l.all[a.index] = last
	l.all[len(l.all)-1] = nil
	l.all = l.all[:len(l.all)-1]
	l.gone.add(a.Counts())
	a.self = nil
	l.checked()
}

// owns says whether a is a live account of l.
func (l *Ledger) owns(a *Account) bool { return a != nil && a.ledger == l && a.self == a }

// Want records that a is waiting for n credits, all or nothing; 0 ends the wait. An account has
// one want at a time: a new number replaces the old one and keeps its place in line. A want
// above the window is never met and holds up those behind it, so the owner must end it; see
// [Ledger.All].
//
// hot: 0 allocs once every account has waited at a time
func (l *Ledger) Want(a *Account, n int) {
	if !l.owns(a) {
		return
	}
	n = min(max(n, 0), maxWindow)
	was := a.want
	a.want = n
	switch {
	case was == 0 && n > 0:
		l.seq++
		a.seq = l.seq
		a.virtual = max(a.virtual, a.class.virtual)
		a.class.wanting.push(a)
		l.waiting++
	case was > 0 && n == 0:
		a.class.wanting.remove(a)
		l.waiting--
	}
	l.checked()
}

// Next returns the account to serve next, or nil if none wants credits. It belongs to the
// highest class that wants credits, unless a lower class is owed its minimum share. Within a
// class it is the account that was granted the least for its weight since it began to wait
// (start-time fair queuing; Goyal, Vin and Cheng 1996). Ties go to the one that has waited
// longest.
//
// Next does not look at [Ledger.Free]. If fewer credits are free than [Account.Wanted],
// everybody waits. So no account holds part of what it needs while it waits for the rest, and
// small wants cannot starve a large one.
//
// hot: 0 allocs
func (l *Ledger) Next() *Account {
	if l.waiting == 0 {
		return nil
	}
	if len(l.classes) == 1 {
		return l.classes[0].wanting[0]
	}
	var best, highest *classBook
	for i := range l.classes {
		c := &l.classes[i]
		if len(c.wanting) == 0 {
			continue
		}
		if highest == nil {
			highest = c
		}
		if c.owed >= wholeOne && !faults.On(faults.CreditShareless) && (best == nil || c.owed > best.owed) {
			best = c
		}
	}
	if best == nil {
		best = highest
	}
	return best.wanting[0]
}

// Grant gives n credits to a, or as many as are free, and returns how many. If that does not
// cover the account's want, it grants nothing; otherwise the want ends. A grant renews the
// lease: all unspent credits of the account are valid until now + Config.Lease.
//
// hot: 0 allocs
func (l *Ledger) Grant(a *Account, n int, now time.Duration) int {
	n = min(n, l.Free())
	if !l.owns(a) || n <= 0 || n < a.want {
		return 0
	}
	c, waited := a.class, a.want > 0
	a.refund = min(a.refund, a.unspent) + n
	if waited {
		c.wanting.remove(a)
		l.waiting--
		a.want = 0
		a.refund-- // the price of a turn
	} else {
		a.virtual = max(a.virtual, c.virtual)
	}
	l.charge(a, n, waited)
	a.unspent += n
	a.granted += uint64(n)
	l.unspent += n
	l.leases.renew(a, now, l.cfg.Lease)
	l.checked()
	return n
}

// Ahead returns how many credits to grant to a beyond its want, so that it need not ask for
// each one. free is the number left once the want is met. The result is at most Config.Batch,
// and at most half of the account's equal share of free. It is 0 while the account holds more
// than half a batch.
//
// hot: 0 allocs
func (l *Ledger) Ahead(a *Account, free int) int {
	if !l.owns(a) || a.unspent > l.cfg.Batch/2 {
		return 0
	}
	return max(min(l.cfg.Batch, free/(2*len(l.all))), 0)
}

// Spend turns n unspent credits of a, or as many as it has, into used ones and
// returns how many. Those that [Ledger.Hold] marked are spent first.
//
// hot: 0 allocs
func (l *Ledger) Spend(a *Account, n int) int {
	if !l.owns(a) {
		return 0
	}
	n = min(max(n, 0), a.unspent)
	a.unspent -= n
	a.held = max(a.held-n, 0)
	a.spent += uint64(n)
	l.unspent -= n
	l.used += n
	l.checked()
	return n
}

// Return takes back up to n unspent credits of a, and returns how many. Use it when the
// producer hands them back or they are recalled for others. They no longer count against the
// account within its class, except that a grant that it waited for costs at least one credit;
// otherwise accounts that only take credits and hand them back would always be next. All of
// them count against the minimum share of the class, or such accounts would keep higher classes
// waiting again and again.
//
// hot: 0 allocs
func (l *Ledger) Return(a *Account, n int) int {
	if !l.owns(a) {
		return 0
	}
	n = min(max(n, 0), a.unspent)
	a.unspent -= n
	a.held = min(a.held, a.unspent)
	if !faults.On(faults.CreditUnbooked) {
		a.returned += uint64(n)
	}
	refund := min(n, a.refund)
	a.refund -= refund
	a.virtual -= min(a.cost(refund), a.virtual)
	if a.place >= 0 {
		a.class.wanting.up(a.place)
	}
	l.unspent -= n
	l.lower()
	l.checked()
	return n
}

// Hold marks n more of a's unspent credits as explicitly acquired, so that [Ledger.Keep]
// protects them.
//
// hot: 0 allocs
func (l *Ledger) Hold(a *Account, n int) {
	if l.owns(a) {
		a.held += min(max(n, 0), a.unspent-a.held)
		l.checked()
	}
}

// Unhold removes the mark of Hold from up to n of a's credits. Call it when the producer is
// about to hand them back.
func (l *Ledger) Unhold(a *Account, n int) {
	if l.owns(a) {
		a.held -= min(max(n, 0), a.held)
	}
}

// Keep returns how many of a's unspent credits must not be recalled for others at now: those on
// hold, and its exclusive ones. An account has Config.Exclusive exclusive credits, but no more
// than its equal share of half the window. The result is 0 once its lease is over.
//
// hot: 0 allocs
func (l *Ledger) Keep(a *Account, now time.Duration) int {
	if !l.owns(a) || l.leases.over(a, now) {
		return 0
	}
	return min(a.unspent, a.held+l.Exclusive())
}

// Exclusive returns how many unspent credits an account may keep while others wait, in addition
// to those on hold.
func (l *Ledger) Exclusive() int {
	return max(min(l.cfg.Exclusive, l.window/(2*max(1, len(l.all)))), 0)
}

// Release reports that the work of n spent credits has ended. The number of used credits never
// falls below 0.
//
// hot: 0 allocs
func (l *Ledger) Release(n int) {
	l.used -= min(max(n, 0), l.used)
	l.lower()
	l.checked()
}

// Use reports that n units of work came in without a credit. They occupy the window like spent
// credits, and exceed it if there is no room.
//
// hot: 0 allocs
func (l *Ledger) Use(n int) { l.SetUsed(l.used + min(max(n, 0), max(maxUsed-l.used, 0))) }

// SetUsed sets how many units of work are under way, for an owner that counts
// them itself.
//
// hot: 0 allocs
func (l *Ledger) SetUsed(n int) {
	l.used = min(max(n, 0), maxUsed, math.MaxInt-l.unspent) // their sum has to fit into 32 bits, too
	l.ceiling = max(l.ceiling, l.used+l.unspent)
	l.lower()
	l.checked()
}

// maxUsed bounds what an owner says is under way.
const maxUsed = 1 << 30

// Expire takes back the unspent credits of accounts whose lease is over at now. If f is not
// nil, it is called for each such account with the number that it loses; f must not call the
// ledger. Expire returns the total taken back, and when the next lease ends, which is 0 if no
// account holds credits.
//
// hot: 0 allocs
func (l *Ledger) Expire(now time.Duration, f func(a *Account, n int)) (n int, next time.Duration) {
	l.leases.advance(now, l.cfg.Lease)
	for {
		a := l.leases.all.Front()
		switch {
		case a == nil:
			l.lower()
			l.checked()
			return n, 0
		case a.unspent == 0:
			l.leases.remove(a)
		case a.until <= l.leases.now && !faults.On(faults.CreditForever):
			l.leases.remove(a)
			lost := a.unspent
			n += lost
			a.expired += uint64(lost)
			a.unspent, a.held = 0, 0
			l.unspent -= lost
			if f != nil {
				f(a, lost)
			}
		default:
			l.lower()
			l.checked()
			return n, l.leases.outside(a.until)
		}
	}
}

// SetWindow sets the total number of credits, 0 to 1073741824. A smaller window takes none
// back: [Ledger.Free] is 0 until enough have come back.
func (l *Ledger) SetWindow(n int) {
	if faults.On(faults.CreditBeyond) {
		n = max(n, l.window)
	}
	l.window = min(max(n, 0), maxWindow)
	l.lower()
	l.checked()
}

// lower lets the ceiling follow what is out, down to the window.
func (l *Ledger) lower() { l.ceiling = max(l.window, min(l.ceiling, l.used+l.unspent)) }

// Free returns how many credits can be granted now.
func (l *Ledger) Free() int { return max(l.window-l.unspent-l.used, 0) }

// Window returns the total number of credits.
func (l *Ledger) Window() int { return l.window }

// Used returns how many units of work are under way.
func (l *Ledger) Used() int { return l.used }

// Unspent returns how many unspent credits the accounts hold.
func (l *Ledger) Unspent() int { return l.unspent }

// Live returns how many accounts are open.
func (l *Ledger) Live() int { return len(l.all) }

// Waiting returns how many accounts want credits.
func (l *Ledger) Waiting() int { return l.waiting }

// All iterates over the open accounts in no particular order. The loop body may close the
// current account, but no other.
func (l *Ledger) All() iter.Seq[*Account] {
	return func(yield func(*Account) bool) {
		for _, a := range slices.Backward(l.all) { // a closed one is replaced by one seen before
			if !yield(a) {
				return
			}
		}
	}
}

// Counts returns the sums over all accounts, closed ones included.
func (l *Ledger) Counts() Counts {
	sum := l.gone
	for _, a := range l.all {
		sum.add(a.Counts())
	}
	return sum
}
