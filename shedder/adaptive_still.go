package shedder

import (
	"math"
	"time"
)

// standstill is the latest time in which all workers were busy and nothing ended for
// longer than chance explains: a garbage collection, a throttled processor, a lock, a
// dependency that paused. It is no slow service, as long as what comes after it is not.
type standstill struct {
	from, to time.Duration
	piled    float64 // how many waited at its end
	since    float64 // how often work has ended since
}

// silent returns for how long nothing has ended although there was work for all
// workers.
func (a *Adaptive) silent() time.Duration { return a.now - max(a.ended, a.spareAt) }

// deriveSilence computes for how long nothing may end by chance, of all workers and of one.
func (a *Adaptive) deriveSilence() {
	usual, chance := 2*a.lot*a.mean, a.k.silent*math.Sqrt(a.lot)*a.deviation
	a.silence, a.alone = usual+chance/a.workers, max(usual+chance, lullMeans*a.mean)
}

// lotKept is how long a lot is remembered for which no other as large has come.
const lotKept = 63. / 64

// noteLot notes how many have ended together. A claim is one end, or it could be a whole window by itself, so
// that each wait for a turn were a standstill. And the first large one would look like one by the small ones before it.
func (a *Adaptive) noteLot(d *Done) {
	n, was := float64(d.N), a.lot
	if d.gathered { // they ran side by side, but for as many as one worker gets done while ends are kept back
		a.lot = max(min(n, 1+n*float64(gatherFor)/float64(max(d.Service, 1))), was*lotKept)
		a.stood.since += n
		return
	}
	a.lot = max(n, was*lotKept)
	if a.stood.since++; n > was && a.warm {
		a.deriveSilence()
	}
}

// resume returns the sum of the service times of d, and of their squares, without the
// standstill that they were in; busy says that all workers were when it ended.
//
// Many of those in a row are slow services, though: only one in a window of completions
// is left out, and none while services are slow already.
func (a *Adaptive) resume(d *Done, l *Load, busy bool) (service, squares float64) {
	s := &a.stood
	service, squares = float64(d.Service), d.Squares
	if float64(a.now-max(a.ended, a.lull.to)) > a.alone { // an end from before the latest one may be told after it
		a.lull.from, a.lull.to, a.lull.stood = a.ended, a.now, false
	}
	if gap := a.silent(); busy && a.warm && float64(gap) > a.silence &&
		s.since > a.window() && a.service.Mean() <= slowFrom*a.service.Slow {
		normal := toDuration(a.each) // from one end to the next
		*s = standstill{from: a.now - gap + normal, to: a.now, piled: float64(l.Waiting)}
		a.lull = lull{from: s.from, to: s.to, stood: true, excused: gap}
		a.leaving.Idle()
	}
	gap := float64(s.to - s.from)
	if gap <= 0 || float64(d.underWay()) < gap || a.now-d.underWay() >= s.to {
		if gap = a.inLull(d); gap <= 0 {
			return service, squares
		}
	}
	// One call of a claim was in it, or each of several that ran side by side: as many
	// as it fits into their sum.
	n := float64(d.N)
	service = max(service-gap*min(float64(int(service/gap)), n), 0)
	return service, service * service / n
}

// underWay returns how long before its end d began: the calls of a claim follow each other, promises do not.
func (d *Done) underWay() time.Duration {
	if d.gathered {
		return d.Longest
	}
	return d.Service
}

// slowFrom is how much longer than in the long term services take that got slow.
const slowFrom = 1.5

// lull is the latest time in which nothing ended for longer than chance explains of a single
// worker. Mostly there was nothing to do. But if calls were under way all along, they stood
// still, however many other workers were idle: so it is when the whole process is stopped.
type lull struct {
	from, to time.Duration
	stood    bool          // a call was under way, since from
	excused  time.Duration // length of the latest one that was left out of service times
}

const (
	// lullMeans is the shortest lull in mean service times: a shorter one does the estimate little harm.
	lullMeans = 8
	// lullLonger is how many times as long as the one before a lull is that is left out although it
	// comes soon: a machine that is about to stop has often faltered before.
	lullLonger = 4
)

// inLull returns for how many ns d stood still in a lull. The call that ends one need not
// have been in it: after a stop of the process a new one may be the quickest.
func (a *Adaptive) inLull(d *Done) float64 {
	l := &a.lull
	began := max(a.now-d.underWay(), l.from)
	in := l.to - began
	if float64(in) <= a.alone || a.now < l.to {
		return 0
	}
	if !l.stood && a.warm && (a.stood.since > a.window() || in/lullLonger > l.excused) {
		l.from, l.stood, l.excused, a.stood.since = began, true, in, 0
	}
	if !l.stood || float64(began-l.from) > a.alone { // work was started meanwhile, so that is slow
		return 0
	}
	return float64(in) - a.mean/2 // the call got on for a part of that time
}

// whileStill returns how many may wait while workers stand still, of which bound is
// usual. Most of them will be late, and in the way of what comes when it is over, but
// the last ones will not: so a part of what could be done is let in all along.
func (a *Adaptive) whileStill(bound float64) float64 {
	if a.cfg.Budget == 0 {
		bound = max(bound, a.k.patience*float64(a.cfg.MinTarget)*a.drain)
	}
	return min(bound, max(a.still, a.k.trickle*a.drain*float64(a.silent())))
}

// afterStill returns how many may wait after a standstill: what has piled up in it is
// worked off in as much time as it took.
func (a *Adaptive) afterStill(bound float64) float64 {
	s := &a.stood
	left := 1 - float64(a.now-s.to)/float64(s.to-s.from)
	if left <= 0 {
		s.piled = 0
		return bound
	}
	return max(bound, a.low+s.piled*left)
}
