package offered

import "time"

// Least is the shortest time that a Window looks back.
const Least = 10 * time.Second

// latestCalls is over how many calls the mean of the latest moves.
const latestCalls = 16

// Window remembers marks, so that many readers do not shorten the time that the figures
// rest on: it is at least Least, or a usual call if that is longer, once so much has passed,
// and less than twice that if somebody looks often enough. The zero Window is empty. One
// goroutine at a time may use it.
type Window struct {
	short, long pair          // both move on all the time: when calls are quick again, the last seconds are at hand
	lately      time.Duration // mean of the latest calls up to short.young
}

// Since returns the load since the mark that m is to be compared with, and moves on. The time
// must have room for a call, also for the very first: what is not served is work of that long.
func (w *Window) Since(m Mark) Load {
	m = ofWorkers(m)
	if w.short.old.At.IsZero() {
		*w = Window{pair{m, m}, pair{m, m}, m.mean()}
	}
	lately := w.latelyAt(&m)
	if w.short.moveOn(&m, Least) {
		w.lately = lately
	}
	near := between(&w.short.old, &m, lately)
	switch usual := max(lately, m.borneOut()); {
	case m.Ended == 0 && m.InFlight > 0:
	case !m.Topic && usual > Least:
		w.long.moveOn(&m, usual)
	default:
		w.long.moveOn(&m, max(Least, m.mean()))
		return near
	}
	far := between(&w.long.old, &m, lately)
	far.Busy = near.Busy // it is measured, and needs no room for a call
	if !m.behind() && !w.short.old.behind() {
		far.Offered = max(far.Offered, near.Busy) // calls that have just begun will keep their workers
	}
	return far
}

// latelyAt is the mean of the latest calls up to m.
func (w *Window) latelyAt(m *Mark) time.Duration {
	old := &w.short.young
	mean, n := ended(old, m)
	switch {
	case n == 0:
		return w.lately
	case old.Ended == 0:
		return mean
	}
	part := min(1, float64(n)/float64(min(m.Ended, latestCalls)))
	moved := w.lately + time.Duration(part*float64(mean-w.lately))
	return min(moved, max(Least, 2*min(w.lately, 1<<61))) // calls that have hung double it at most
}

// Keeps says whether the mark of that time may be looked back to.
func (w *Window) Keeps(at time.Time) bool { return w.short.has(at) || w.long.has(at) }

type pair struct{ old, young Mark }

func (p *pair) has(at time.Time) bool { return at.Equal(p.old.At) || at.Equal(p.young.At) }

// moveOn makes m a mark if the young one is so old.
func (p *pair) moveOn(m *Mark, after time.Duration) bool {
	if m.At.Sub(p.young.At) < after {
		return false
	}
	p.old, p.young = p.young, *m
	return true
}
