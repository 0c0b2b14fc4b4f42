package shedder

import (
	"math"
	"time"
)

// bound returns how many may wait now, without Guards.MaxTarget.
func (a *Adaptive) bound() float64 {
	if b := a.unbridged(); b > a.gaps.places {
		return b
	}
	return a.gaps.places
}

// unbridged is the bound by the burst budget alone.
func (a *Adaptive) unbridged() float64 { return a.low + a.burst*(a.high-a.low) }

// inLine returns l.Waiting and l.Ahead without those that are as good as in service. It believes in no
// more workers than get work done at once: the others may wait for a processor for long.
func (a *Adaptive) inLine(r *Request, l *Load) (queue, ahead float64) {
	queue, ahead = float64(l.Waiting), float64(l.Ahead)
	if r.Starting <= 0 && r.Gathered <= 0 {
		return queue, ahead
	}
	n := clampTo(math.Round(a.drain*a.mean)-float64(l.Busy), 0, float64(max(r.Starting, 0))) + a.gathered(r)
	return max(queue-n, 0), max(ahead-n, 0)
}

// room returns how many may wait for a request that finds queue waiting, a.still or
// more; bound is what bound returns.
//
// While nothing ends for longer than chance explains, all workers stand still, see
// whileStill and afterStill. That lowers no bound if some have nothing: they may take turns with a slower stage.
//
// The burst that comes while a worker has just been idle may be as large as
// AdaptiveConfig.BurstJobs says. After that the bound falls to firm, the more
// surely more is asked for than can be done, that burst not counted: what waits
// beyond it would, by chance alone, often wait for longer than a burst may.
func (a *Adaptive) room(r *Request, queue, bound float64) float64 {
	if float64(a.silent()) > a.silence {
		if still := a.whileStill(bound); still > bound || r.Busy >= r.Concurrency {
			return still
		}
	}
	if a.stood.piled > 0 {
		bound = a.afterStill(bound)
	}
	lead := a.demand.asked - a.demand.done
	switch {
	case queue < a.low:
		return bound
	case float64(a.now-a.spareAt) < a.grace:
		a.excused = lead
		return max(bound, a.burst*a.atOnce)
	case queue >= bound || bound <= a.firm || lead <= a.excused:
		return bound
	}
	beyond := a.demand.beyond() * (1 - a.excused/lead)
	over := clampTo((beyond+a.k.unusual*a.unusual()-a.k.firmAt)/a.k.firmOver, 0, 1)
	return bound - over*(bound-a.firm)
}

// unusual is 1 where a worker is idle for much of the time and 0 where seldom,
// so that a long queue is explained by chance.
func (a *Adaptive) unusual() float64 {
	return clampTo((a.k.habitHigh-a.habit.load(a.now, a.supply))/(a.k.habitHigh-a.k.habitLow), 0, 1)
}

// spare tells that a worker has nothing to do.
func (a *Adaptive) spare(l *Load) {
	pause := a.silent()
	a.spareAt, a.excused = a.now, 0
	if l.Inbound > 0 {
		return
	}
	a.regainPause(pause)
	if !a.chance() {
		a.demand.idle()
		if a.shed {
			a.demand.idle()
		}
	}
	if a.demand.asked <= a.demand.done {
		a.burst += (1 - a.burst) * a.k.regainIdle
	}
}

// pauseJobs is for how many units of work nothing comes, in an overload, only if it comes in lumps.
const pauseJobs = 8

// regainPause gives as much of the burst budget back as could have been done in a pause, however much
// is asked for in the mean. Else the standing bound would let in the same few of each lump for good.
func (a *Adaptive) regainPause(pause time.Duration) {
	if lost := float64(pause)*a.drain - pauseJobs; lost > 0 && a.burst < 1 {
		a.burst = min(a.burst+lost/max(a.high-a.low, 1), 1)
	}
}

// chance says that a worker is idle so soon after a refusal that this is no news: in
// an overload the queue runs dry by chance, and then does so as quickly as the load
// would have filled it. Where that happens more often than by chance, as with work that
// comes in lumps, it is news all the same: more has to wait.
func (a *Adaptive) chance() bool {
	if !a.shed || a.choosy || a.shapeOf <= a.k.sure || a.idles < 1 ||
		float64(a.now-a.shedAt)*(a.shapeOf-1) >= a.k.byChance*a.low*a.each {
		return false
	}
	a.idles--
	return true
}

// spend takes what n refusals cost from the burst budget.
func (a *Adaptive) spend(n float64) {
	if a.burst > 0 {
		over := clampTo(a.demand.beyond()-a.k.spendAt, 0, 1)
		a.burst = max(a.burst-n*over*a.cfg.Spend/max(a.high-a.low, 1), 0)
	}
}

// count counts a request.
func (a *Adaptive) count() {
	a.habit.asked++
	a.demand.ask(a.now, a.supply, a.k.demandJobs)
}

// deriveBurst computes what bursts need from the measurements; timed is how many
// may wait in one by the time that it takes.
//
// The time of n that wait is off by deviation/mean/sqrt(n) of itself, so that
// firm is the n with n + firmSigma·(deviation/mean)·sqrt(n) = timed. Of several
// workers one ends the sooner, so that silence is told sooner.
func (a *Adaptive) deriveBurst(timed float64) {
	sigma := a.k.firmSigma * a.sigma
	root := (math.Sqrt(sigma*sigma+4*timed) - sigma) / 2
	a.firm = max(root*root, a.low)
	a.grace = a.k.grace * a.mean
	a.deriveSilence()
	a.still = min(max(a.cfg.TargetFactor*a.mean, float64(a.cfg.MinTarget))*a.drain, a.low)
	a.atOnce = float64(a.cfg.BurstJobs)
	if a.cfg.Budget > 0 {
		a.atOnce = 0
	}
}

// deriveSupply computes the rate that the demand is compared with: the drain
// rate. Where that is of few completions, it is by the mean over a longer time,
// unless the two differ by more than chance explains: a mean of few is off by more
// than overload is told by. While little has been seen, what could have been done
// until now is corrected by what turned out.
func (a *Adaptive) deriveSupply() {
	before := a.supply
	a.supply = a.drain
	if n, sum := a.service.Long(); !a.frozen && n > 0 && a.window() <= a.k.windowFloor {
		ratio := a.mean * n / sum
		if math.Abs(ratio-1) < a.service.Noise(a.k.supplyNoise, a.window()) {
			a.supply *= ratio
		}
	}
	if before > 0 && float64(a.service.Seen) < a.k.young*a.window() {
		a.demand.done *= a.supply / before
	}
}
