package shedder

import (
	"math"
	"time"
)

// window is how many completions the service time is estimated from.
func (a *Adaptive) window() float64 {
	return max(a.k.window*a.workers, a.k.windowFloor)
}

// satWindow is the same for the saturated departure rate.
func (a *Adaptive) satWindow() float64 {
	return max(a.k.satWindow*a.workers, a.k.satWindowFloor)
}

// advance moves the time on, takes a changed concurrency over, and closes
// intervals that are over. It returns what is in hand, which is a.load.
func (a *Adaptive) advance(now time.Duration, given *Load) *Load {
	switch {
	case now < a.now && !farBefore(now, a.now): // its caller was overtaken
		now = a.now
	case now < a.now || now-a.now > farAhead: // the clock jumped: begin anew from there
		a.began, a.ends, a.counted = now, now, now
		a.leaving.Idle()
		a.shed = a.shed && now >= a.now
		a.spareAt, a.gaps = now, gaps{}
		a.habit.restart(now)
	}
	quiet := time.Duration(0) // of what is beyond the interval under way, without work or calls
	if a.load.Waiting == 0 && now > a.ends {
		quiet = now - a.ends
	}
	a.now = now
	l := &a.load
	l.take(given)
	if w := float64(l.Concurrency); w != a.workers {
		a.workers = w
		a.leaving.Reset()
		a.derive()
	}
	if l.Held || l.Waiting == 0 && l.Busy < l.Concurrency {
		a.leaving.Idle()
	}
	a.least = min(a.least, l.Waiting)
	switch {
	case l.Held: // says nothing about overload
		a.least, a.refused = l.Waiting, false
		a.ends = now + toDuration(a.length())
	case now >= a.ends:
		a.interval(l, quiet)
	}
	return l
}

// farAhead is a step of the clock that is not taken for time that passed.
const farAhead = 365 * 24 * time.Hour

// interval ends an interval: a queue that was empty and refused nothing gives
// burst budget back, one that never got short spends it. Intervals without any
// call in quiet count too, whatever was before: nothing waited in them.
func (a *Adaptive) interval(l *Load, quiet time.Duration) {
	if a.warm {
		a.habit.forget(a.now, a.supply, a.k.habitJobs)
	}
	length := a.length()
	empty := math.Floor(float64(quiet) / length)
	switch {
	case a.least == 0 && !a.refused && a.demand.beyond() < a.k.regainAt:
		empty++
	case a.warm && a.demand.beyond() > a.k.standingAt && float64(a.least) > max(max(a.k.standing*a.low, a.k.standingHigh*a.high), a.k.standingJobs):
		a.burst *= a.k.shrink
	}
	if empty > 0 {
		a.burst = 1 - (1-a.burst)*math.Pow(1-a.k.regain, empty)
	}
	if a.shed && (a.now-a.shedAt > toDuration(2*length) || a.now < a.shedAt) {
		a.shed, a.coming.doubt = false, 0
	}
	if !a.shed && (a.now-a.lateAt).Abs() > toDuration(2*length) {
		for i := range a.fairs {
			a.fairs[i].on = false
		}
	}
	a.refused, a.choosy = false, false
	a.least = l.Waiting
	a.ends = a.now + toDuration(length)
}

// length is that of an interval, in ns.
func (a *Adaptive) length() float64 {
	if a.drain == 0 {
		return float64(time.Millisecond)
	}
	return max(a.k.interval*a.low, a.k.intervalJobs) / a.drain
}

// derive computes what follows from the measurements.
func (a *Adaptive) derive() {
	was := a.warm
	a.warm = a.service.Seen >= int(min(a.workers, 1<<20))+a.cfg.Warm
	if a.warm && !was { // what was asked for so far is known, what was done too
		a.demand.done = float64(a.service.Seen)
		a.demand.last = a.now
	}
	own := a.service.Recent(a.k.late, a.window())
	if !a.frozen {
		a.mean = own
	}
	a.variation = a.service.Variation()
	a.sigma = math.Sqrt(a.variation)
	a.service0 = toDuration(a.mean)
	a.deviation = a.mean * a.sigma
	if !a.warm || a.mean <= 0 || own <= 0 {
		a.drain, a.supply = 0, 0
		a.warm = false
		a.span, a.perSpan = float64(time.Second), 1e-9
		return
	}
	noise := a.noise(a.satWindow())
	a.drain = a.leaving.Drain(a.workers, a.mean, a.satWindow(), noise)
	a.deriveSupply()
	a.each = 1 / a.drain
	var timed float64
	a.low, a.high, timed = a.bounds(a.mean, a.drain)
	if a.apart {
		a.own = a.ownFloor()
	}
	a.deriveBurst(timed)
	if a.gaps.length > 0 {
		a.deriveBridge()
	}
	a.whole = max(a.k.epochJobs, a.k.epochTargets*a.low)
	a.span = a.whole * a.each
	a.perSpan = 1 / a.span
	a.trueLow = a.low
	if a.frozen {
		a.trueLow, _, _ = a.bounds(own, a.leaving.Drain(a.workers, own, a.satWindow(), noise))
	}
}

// noise is how far a mean of n may be off by chance.
func (a *Adaptive) noise(n float64) float64 {
	return a.k.noise * a.sigma / math.Sqrt(n)
}

// guard takes over the guard rails in force.
func (a *Adaptive) guard(g *Guards) {
	a.cap = math.Inf(1)
	if a.forgetDesertion(a.now); a.desertion.on {
		a.cap = a.whileDeserted()
	}
	a.guarded = a.desertion.on || g.measured()
	if g == nil {
		if a.frozen {
			a.frozen = false
			a.derive()
		}
		return
	}
	base := float64(max(g.Baseline, 0))
	if frozen := base > 0; frozen != a.frozen || frozen && base != a.mean {
		a.frozen = frozen
		if frozen {
			a.mean = base
		}
		a.derive()
	}
	if g.MaxTarget > 0 && a.drain > 0 {
		a.cap = min(a.cap, max(a.drain*float64(g.MaxTarget), 1))
	}
}

// classSlots is how many classes are told apart; those beyond count as the
// last.
const classSlots = 16

func slotOf(r *Request) int { return max(min(r.Class, r.Classes-1, classSlots-1), 0) }

// class is what is known of one priority class.
type class struct {
	asked  counter
	tokens float64 // of the minimum share
	held   float64 // admitted on it and, by the share, not started
	late   float64 // the same, if each is a turn late
	share  float64
	passed float64 // congestion.ends when that window let one in last
	filled time.Duration
	came   time.Duration // its latest request
	shedAt time.Duration
	shed   bool
}

// ask counts a request and returns its class, or nil without classes.
func (a *Adaptive) ask(r *Request, l *Load) *class {
	idle := l.Waiting == 0 && l.Busy < l.Concurrency
	if !a.coming.here {
		if idle && a.shed {
			a.noteGap()
		}
		a.count()
	}
	if idle {
		a.spare(l)
	}
	if r.Classes <= 1 && r.Sender == "" {
		return nil
	}
	a.choosy = true
	a.turn()
	if r.Classes <= 1 {
		return nil
	}
	c := &a.classes[slotOf(r)]
	if !a.coming.here {
		c.asked.add(a.epoch)
	}
	c.share = clampTo(r.Share, 0, 1)
	a.fill(c)
	c.came = a.now
	return c
}

// turn begins a new epoch of the rate counters when it is time, and counts what
// could be done meanwhile.
func (a *Adaptive) turn() {
	a.could.roll(a.epoch)
	a.could.cur += float64(max(a.now-a.counted, 0)) * a.drain
	a.counted = a.now
	length := a.span
	gone := float64(a.now - a.began)
	switch {
	case gone < length:
	case gone < 2*length:
		a.epoch++
		a.began += toDuration(length)
	default:
		a.epoch += 2
		a.began = a.now
	}
}

// part is how much of the epoch under way has passed.
func (a *Adaptive) part() float64 {
	return clampTo(float64(a.now-a.began)*a.perSpan, 0, 1)
}

// classBound returns how many may wait ahead of work of class c: the burst bound
// if all up to c can be served, else what the higher classes leave of bound. What
// was asked for before the drain rate changed is compared with what could be done
// then.
func (a *Adaptive) classBound(c *class, bound float64) (own float64, served bool) {
	above, part := 0.0, a.part()
	for i := range a.classes {
		if &a.classes[i] == c {
			break
		}
		above += a.classes[i].asked.count(a.epoch, part)
	}
	whole := max(a.could.count(a.epoch, part), a.whole)
	if above+c.asked.count(a.epoch, part) < servedLoad*whole {
		return min(max(a.high, 2*a.low), a.cap), true // a service that got slow has no burst, and work for later pushes nothing out
	}
	left := 1 - above/whole
	if left < leastLeft {
		return 0, false
	}
	return min(max(bound*left, float64(a.cfg.FloorJobs)), bound), false
}

const (
	// servedLoad is the load of a class and those above it up to which the
	// class is not in overload.
	servedLoad = 0.9
	// leastLeft is the part of the drain rate below which higher classes are
	// taken to need all of it.
	leastLeft = 0.05
)

// leave returns what is left of own, how many may wait ahead of work of class c,
// while a class above is refused: nothing. Where c finds ample room again, it does
// not keep those below it out any longer.
func (a *Adaptive) leave(c *class, own, ahead float64) float64 {
	if 2*ahead < own {
		c.shed = false
	}
	if a.closed(c) {
		return 0
	}
	return own
}

// onShare lets one in on the minimum share, if that has any left. A modest sender may
// borrow, since the others take each token as it comes. Its turn may come so many starts late.
func (c *class) onShare(modest bool, starts float64) bool {
	ok := c.tokens >= 1 || modest && c.share > 0 && c.tokens >= 1-mostTokens
	if ok {
		c.held++
		c.late = c.held + max(1, starts*c.share)
	}
	return ok
}

// turnTakes is for how many starts a class may wait for its turn where workers take a lot at a time: it
// earns that by the next lot of another class, and all workers may have just taken one.
func (a *Adaptive) turnTakes() float64 { return (a.workers + 1) * (a.lot - 1) }

// classFull decides about work of a class for which there is neither room nor share.
func (a *Adaptive) classFull(r *Request, l *Load, c *class, v *Verdict, own, ahead float64) {
	c.shed, c.shedAt = true, a.now
	if ahead < a.high && a.mayPushOut(r, l, c) {
		a.pushOut(v, own, ahead)
		return
	}
	a.turnAway(v, a.rule(ahead), own, ahead)
}

// closed says that a class above c was refused within the target.
func (a *Adaptive) closed(c *class) bool {
	hold := toDuration(a.low * a.each)
	for i := range a.classes {
		h := &a.classes[i]
		if h == c {
			break
		}
		if h.shed && a.now >= h.shedAt && a.now-h.shedAt <= hold {
			return true
		}
	}
	return false
}

// fill lets tokens of a class's minimum share come in, and what it holds on
// them go.
func (a *Adaptive) fill(c *class) {
	if a.now > c.filled {
		owed := c.share * a.drain * float64(a.now-c.filled)
		kept := min(c.tokens, c.share*min(a.high, a.cap)) // they may be of a time when calls failed at once
		c.tokens = min(c.tokens+shareMargin*owed, max(kept, a.saved(c)))
		c.held, c.late = max(c.held-owed, 0), max(c.late-owed, 0)
	}
	c.filled = a.now
}

// mayOwe returns how far c can be ahead of its minimum share. What it gets while no higher class
// asks costs those nothing: it would pay for that with a pause in the next overload.
func (a *Adaptive) mayOwe(c *class) float64 {
	for i := 0; &a.classes[i] != c; i++ {
		if a.classes[i].asked.count(a.epoch, a.part()) > 0 {
			return mostDebt
		}
	}
	return mostTokens
}

// saved returns how many tokens c may save up. A class that comes in lumps has to get at once what
// it is owed since the last one: as much as its share works off in the time that a burst may wait.
func (a *Adaptive) saved(c *class) float64 {
	since := shareMargin * a.drain * float64(a.now-c.came)
	return max(c.share*min(since, a.high, a.cap), mostTokens)
}

// mayPushOut says whether some of the evictable ones below c wait on no share. One that does
// has its turn about when held runs out. It is given a turn more, unless a class has had more
// than its share: what waits may be of that one.
func (a *Adaptive) mayPushOut(r *Request, l *Load, c *class) bool {
	evictable := float64(l.Evictable)
	if r.Later || evictable == 0 {
		return false
	}
	held, late, ahead, below := 0.0, 0.0, false, false
	for i := range a.classes {
		o := &a.classes[i]
		if below && o.share > 0 {
			a.fill(o)
			held, late = held+o.held, late+math.Ceil(o.late)
		}
		ahead = ahead || (below && o.tokens < 0)
		below = below || o == c
	}
	return evictable > held && (ahead || evictable > late)
}

const (
	// shareMargin keeps what is admitted on a share within it as the stage
	// counts it, over a window of its own.
	shareMargin = 0.9
	// mostTokens bounds how much of a minimum share is saved up between requests that follow
	// each other closely, and mostDebt how far a class that had more than it is taken to be ahead.
	mostTokens = 2
	mostDebt   = 64
)
