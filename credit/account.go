package credit

import "sync"

// Account is one producer's entry in a [Ledger], and needs the same synchronisation as the
// ledger. Pass it by pointer: the ledger ignores a copy.
type Account struct {
	_ [0]sync.Mutex // so that go vet tells of copies

	// Tag is for the owner's use; the ledger ignores it.
	Tag any

	ledger *Ledger
	class  *classBook
	weight uint64
	index  int      // in Ledger.all
	self   *Account // nil once it is closed

	want    int
	place   int    // in the class's heap, -1 if it wants nothing
	virtual uint64 // granted for its weight, in 2^-20 credits
	seq     uint64 // of the want
	refund  int    // how many credits are taken off virtual if they are returned

	unspent, held                     int
	granted, spent, returned, expired uint64

	lease
}

// Counts says where the credits of an account have gone: Granted = Spent +
// Returned + Expired + Outstanding.
type Counts struct {
	Granted     uint64 // in all
	Spent       uint64 // used for work
	Returned    uint64 // handed back, or recalled for others
	Expired     uint64 // unspent when their lease ended
	Outstanding int    // unspent, in hand
}

func (c *Counts) add(d Counts) {
	c.Granted += d.Granted
	c.Spent += d.Spent
	c.Returned += d.Returned
	c.Expired += d.Expired
	c.Outstanding += d.Outstanding
}

// Counts returns where the credits of a have gone. A closed account keeps its
// counts.
func (a *Account) Counts() Counts {
	return Counts{Granted: a.granted, Spent: a.spent, Returned: a.returned, Expired: a.expired, Outstanding: a.unspent}
}

// Wanted returns how many credits a waits for, 0 if it does not wait.
func (a *Account) Wanted() int { return a.want }

// Unspent returns how many credits a holds.
func (a *Account) Unspent() int { return a.unspent }

// Held returns how many of a's unspent credits are on hold; see [Ledger.Hold].
func (a *Account) Held() int { return a.held }

func (a *Account) closed() bool { return a.self == nil }

// virtualShift is how fine virtual time is: one credit at weight 1 is 2^20.
const virtualShift = 20

// rebaseAt is when a class begins to count its virtual time anew.
const rebaseAt = 1 << 62

// cost is the virtual time that n credits take.
func (a *Account) cost(n int) uint64 { return uint64(n) << virtualShift / a.weight }
