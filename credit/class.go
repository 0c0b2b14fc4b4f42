package credit

import (
	"errors"

	faults "github.com/sedabus/seda/internal/fault"
)

// classBook is what a ledger knows of one priority class.
type classBook struct {
	wanting wantHeap
	virtual uint64 // of the account served last
	latest  uint64 // the highest at which a credit was due, had each been granted by itself
	share   int64
	owed    int64 // hundredths of a credit; below 0 it has had more than its share
}

const (
	// wholeOne is what a class has to be owed to come before higher ones.
	wholeOne = 100
	// owedAtMost bounds the burst that a class may catch up with after others were served out of turn.
	owedAtMost = 16 * wholeOne
)

// serve books n credits for class c. Each credit earns every class that wants
// some its minimum share of one. What c gets although a higher class wants it
// is taken from what it is owed, and may put it into debt: with a large want a
// class gets far more at once than it was owed. The debt is that of one grant at most:
// an owner that serves the class out of turn would else run it up without end.
func (l *Ledger) serve(c *classBook, n int) {
	if len(l.classes) == 1 {
		return
	}
	higher, turn := false, max(c.owed, wholeOne-1) // a class that is owed more should have come first
	for i := range l.classes {
		d := &l.classes[i]
		earned := int64(n) * d.share
		switch {
		case d == c && higher:
			cost := int64(n) * wholeOne
			d.owed = max(d.owed+earned-cost, min(d.owed, -cost))
		case d == c || len(d.wanting) == 0:
			d.owed = min(d.owed+earned, 0) // a share is not saved up while none is wanted
		case d.owed > turn:
			d.owed = min(d.owed+earned, max(owedAtMost, earned))
		default: // served in turn, the classes keep each other's claims bounded
			d.owed += earned
		}
		d.owed = max(d.owed, -maxWindow*wholeOne)
		higher = higher || len(d.wanting) > 0
	}
}

// Forgive says that an overload is over, and clears the fairness history: in the next overload
// no account or class has to wait while others catch up with a large grant that it once got. It
// does nothing while any account wants credits.
//
// A grant to an account that was not waiting has the same effect if no credit is in use, or
// once a whole window has been granted without a wait.
//
// hot: 0 allocs
func (l *Ledger) Forgive() {
	if l.waiting > 0 {
		return
	}
	l.calm = maxWindow
	for i := range l.classes {
		c := &l.classes[i]
		c.virtual, c.owed = max(c.virtual, c.latest), 0
	}
}

// charge books n credits in the virtual time of a. That it has not waited for them does not tell yet that an overload
// is over: where credits come back in lots, those who were just woken take the rest of a lot so.
func (l *Ledger) charge(a *Account, n int, waited bool) {
	c := a.class
	l.serve(c, n)
	c.virtual = max(c.virtual, a.virtual)
	c.latest = max(c.latest, a.virtual+a.cost(n-1))
	a.virtual += a.cost(n)
	if waited || l.waiting > 0 {
		l.calm = 0
	} else if l.calm += min(n, maxWindow-l.calm); l.used == 0 || l.calm >= l.window {
		l.Forgive()
	}
	if a.virtual > rebaseAt {
		l.rebase(c)
	}
}

// rebase starts the virtual time of a class anew, with the same differences
// between those that are ahead of it.
func (l *Ledger) rebase(c *classBook) {
	for _, a := range l.all {
		if a.class == c {
			a.virtual -= min(a.virtual, c.virtual)
		}
	}
	c.virtual, c.latest = 0, c.latest-min(c.latest, c.virtual)
	for i := len(c.wanting)/2 - 1; i >= 0; i-- { // equals may have come about
		c.wanting.down(i)
	}
}

// wantHeap is a heap of the accounts of a class that want credits, the next to
// be served at the top.
type wantHeap []*Account

func (h *wantHeap) less(i, j int) bool {
	a, b := (*h)[i], (*h)[j]
	if faults.On(faults.CreditOvertaken) && a.want != b.want {
		return a.want < b.want
	}
	if faults.On(faults.CreditUnfair) {
		return a.virtual > b.virtual
	}
	if a.virtual != b.virtual {
		return a.virtual < b.virtual
	}
	return a.seq < b.seq
}

func (h *wantHeap) swap(i, j int) {
	q := *h
	q[i], q[j] = q[j], q[i]
	q[i].place, q[j].place = i, j
}

func (h *wantHeap) push(a *Account) {
	a.place = len(*h)
	*h = append(*h, a)
	h.up(a.place)
}

func (h *wantHeap) remove(a *Account) {
	i, last := a.place, len(*h)-1
	if i != last {
		h.swap(i, last)
	}
	(*h)[last] = nil
	*h = (*h)[:last]
	a.place = -1
	if i != last {
		h.down(i)
		h.up(i)
	}
}

func (h *wantHeap) up(i int) {
	for i > 0 {
		parent := (i - 1) / 2
		if !h.less(i, parent) {
			return
		}
		h.swap(i, parent)
		i = parent
	}
}

func (h *wantHeap) down(i int) {
	for {
		child := 2*i + 1
		if child >= len(*h) {
			return
		}
		if child+1 < len(*h) && h.less(child+1, child) {
			child++
		}
		if !h.less(child, i) {
			return
		}
		h.swap(i, child)
		i = child
	}
}

func (h *wantHeap) check() error {
	for i, a := range *h {
		if a.place != i || a.want <= 0 || i > 0 && h.less(i, (i-1)/2) {
			return errors.New("credit: the order of those that want credits is broken")
		}
	}
	return nil
}
