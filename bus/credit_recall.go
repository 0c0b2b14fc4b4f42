package bus

import (
	"cmp"
	"slices"

	"github.com/sedabus/seda/credit"
	faults "github.com/sedabus/seda/internal/fault"
)

// Credits that are in hand come back to the stage when they are recalled, handed back or lapse.

// recallLocked takes back for others what producers have been granted beyond what they may keep.
func (d *desk) recallLocked() {
	if len(d.ahead) == 0 {
		return
	}
	exclusive := d.stage.exclusiveLocked()
	if exclusive < d.kept {
		d.keeping, d.kept = 0, 0
	}
	now := d.now()
	for _, a := range slices.Backward(d.ahead[d.keeping:]) {
		if a.recallLocked(now, exclusive); a.held == 0 {
			d.dropAheadLocked(a)
		}
		d.kept = max(d.kept, exclusive)
	}
	// Thousands may keep some, and each publish that finds none comes here. Lanes are few, and spend unseen.
	for i := d.keeping; i < len(d.ahead); i++ {
		if a := d.ahead[i]; a.lane == nil {
			d.swapAheadLocked(a, d.ahead[d.keeping])
			d.keeping++
		}
	}
}

// noteAheadLocked notes that a has got credits in hand. Of thousands of producers few
// have any, and who finds none must not look at all of them.
func (d *desk) noteAheadLocked(a *account) {
	switch {
	case a.ahead == 0:
		d.ahead = append(d.ahead, a)
		a.ahead = len(d.ahead)
		d.stage.loosenLocked()
	case a.ahead <= d.keeping:
		d.keeping--
		d.swapAheadLocked(a, d.ahead[d.keeping])
	}
}

func (d *desk) dropAheadLocked(a *account) {
	if a.ahead == 0 {
		return
	}
	d.noteAheadLocked(a) // the last one must not come among those who keep theirs
	last := len(d.ahead) - 1
	d.swapAheadLocked(a, d.ahead[last])
	d.ahead[last], a.ahead = nil, 0
	d.ahead = d.ahead[:last]
}

func (d *desk) swapAheadLocked(a, b *account) {
	a.ahead, b.ahead = b.ahead, a.ahead
	d.ahead[a.ahead-1], d.ahead[b.ahead-1] = a, b
}

// handBackLocked takes all credits back that are not spent: the stage, or the
// bus, takes nothing in for a while.
func (s *Stage) handBackLocked() {
	d := s.mu.desk
	if d == nil || faults.On(faults.CreditHoldKeeps) {
		return
	}
	d.tookBack = cmp.Or(s.whole, s).handBacks.Add(1)
	for _, a := range d.accounts {
		a.foldLocked()
		a.returnLocked(a.held)
	}
}

// reapLocked closes the accounts of producers that were collected.
func (d *desk) reapLocked() {
	for _, a := range slices.Backward(d.accounts) {
		if a.orphan.Load() {
			a.closed = true
			d.drop(a)
		}
	}
}

// lapse is the timer that ends leases.
type lapse desk

func (t *lapse) fire(int64) {
	d := (*desk)(t)
	s := d.stage
	s.mu.Lock()
	if s.mu.desk != d || faults.On(faults.CreditNeverLapses) { // the policy has changed
		s.mu.Unlock()
		return
	}
	s.reapLanesLocked()
	d.tellLocked()
	at := d.now() // the timer's may be from before the latest grant: the ledger would count the time between twice
	for _, l := range s.mu.lanes {
		if a := &l.acct; a.ahead > 0 && d.ledger.Keep(a.led, at) == 0 {
			a.foldLocked()
		}
	}
	lost, next := d.ledger.Expire(at, func(l *credit.Account, n int) {
		if a, ok := l.Tag.(*account); ok {
			a.held -= n
		}
	})
	s.bus.timers.remove(d.lapsing) // one that was set meanwhile
	d.lapsing = nil
	if next != 0 {
		d.lapsing = s.bus.timers.push(int64(next), t)
	}
	s.lapseUnspentLocked(lost)
	s.unlockAndStart()
}
