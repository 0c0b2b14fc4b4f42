package credit

import "time"

// Tune changes Config.Exclusive and Config.Lease. For leases that are already running, a
// shorter lease counts from the time of the latest [Ledger.Grant] or [Ledger.Expire], since a
// ledger has no clock. Values outside the bounds of [Config] are clamped.
func (l *Ledger) Tune(exclusive int, lease time.Duration) {
	c := Config{Exclusive: min(max(exclusive, -1), maxExclusive), Lease: min(max(lease, 0), maxLease)}
	c = c.withDefaults()
	l.cfg.Exclusive, l.cfg.Lease = c.Exclusive, c.Lease
	for a := l.leases.all.Front(); a != nil; a = a.link.Next() {
		a.until = min(a.until, l.leases.now+c.Lease)
	}
	l.checked()
}

// Pass records n credits as granted to a and spent at once, however many are free. It is for an
// owner that hands out places by itself while nobody waits, and reports them later. It does not
// change the number of used credits, which such an owner sets with [Ledger.SetUsed].
//
// If no account of a's class wants credits, they count as granted one by one, so that a does
// not have to wait for others to catch up.
//
// hot: 0 allocs
func (l *Ledger) Pass(a *Account, n int) {
	if !l.owns(a) || n <= 0 {
		return
	}
	a.granted += uint64(n)
	a.spent += uint64(n)
	n = min(n, maxWindow) // more makes no difference to whose turn it is
	c := a.class
	a.virtual = max(a.virtual, c.virtual)
	if len(c.wanting) == 0 {
		c.virtual = a.virtual + a.cost(n-1)
	}
	l.charge(a, n, a.want > 0)
	if a.place >= 0 {
		c.wanting.down(a.place)
	}
	l.checked()
}
