package shedder

import "time"

// Lot returns how many units, up to most, may be admitted without asking about each one, and
// the predicted times for a unit like r. n is 0 unless every one of them would be admitted
// whatever its class, key and sender. That is always so in mode Off and while the shedder is
// killed. Otherwise it can only be so if the policy is [Adaptive] and the queue is far below
// its bound.
//
// A lot is not yet an admission: report the units that arrived with [Shedder.Came]. Do not use
// a lot for longer than about a millisecond.
//
// hot: 0 allocs, one lock, no clock
func (s *Shedder) Lot(r *Request, most int) (n int, way Verdict) {
	if r == nil || most <= 0 {
		return 0, way
	}
	if gate(s.gate.Load()).closed() {
		return most, way
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	a := s.mu.adaptive
	if a == nil || s.mu.rails.on || s.mu.flooded {
		return 0, way
	}
	r.Guards = s.mu.guards
	return a.unasked(r, most, &way), way
}

// Came reports n units that were admitted under a [Shedder.Lot]. They have the class of r,
// which need not be the request given to Lot. They count as asked and admitted.
//
// hot: 0 allocs, one lock, no clock
func (s *Shedder) Came(r *Request, n int) {
	if r == nil || n < 0 {
		return
	}
	if gate(s.gate.Load()).closed() {
		s.passed.Add(uint64(n))
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.asked += uint64(n)
	s.mu.admitted += uint64(n)
	if a := s.mu.adaptive; a != nil {
		a.came(r, n)
	}
}

// lotsBelow is how many lots as large as the one asked for have to fit below half of
// the bound: several callers may have one at a time.
const lotsBelow = 8

// unasked is how many units, up to most, admit would let in one after the other. It
// does not count them.
func (a *Adaptive) unasked(r *Request, most int, v *Verdict) int {
	if !a.warm || a.guarded || r.Guards.measured() || r.Held || r.Obstructs {
		return 0
	}
	l := a.advance(r.Now, &r.Load)
	if l.Waiting == 0 && l.Busy < l.Concurrency {
		a.spare(l)
	}
	if a.shed || a.congestion.window > 0 || a.mayHaveLongLine(r) {
		return 0
	}
	queue := float64(l.Waiting)
	if r.Later {
		queue, _, _ = a.later(r, l)
	}
	bound := a.low
	n := int(clampTo((bound/2-queue)/lotsBelow, 0, float64(most)))
	v.Service = a.service0
	v.Wait = toDuration((queue + float64(n)) * a.each)
	return n
}

// mayHaveLongLine says that the line of some key or worker may be near its limit, which can be far below
// the bound. A lot is for any key, so all that waits beside an idle worker is taken for one line.
func (a *Adaptive) mayHaveLongLine(r *Request) bool {
	line := float64(r.Behind)
	if r.Busy+r.Starting < r.Concurrency {
		line = max(line, float64(r.Waiting-r.Starting))
	}
	return line > 0 && r.Concurrency > 1 && 2*line >= a.burstOfOne()
}

// came counts n units of the class of r that were let in as a lot.
func (a *Adaptive) came(r *Request, n int) {
	units := float64(n)
	a.habit.asked += units
	a.demand.lot(max(r.Now, a.now), a.supply, a.k.demandJobs, units)
	if r.Classes > 1 {
		a.turn()
		c := &a.classes[slotOf(r)]
		c.asked.roll(a.epoch)
		c.asked.cur += units
		c.share = clampTo(r.Share, 0, 1)
		a.fill(c)
		c.came = a.now
		c.tokens = max(c.tokens-units, -a.mayOwe(c))
	}
}

// lot is ask for n that came since the last call. How they were spread over that
// time is not known, so that they say nothing about bursts.
func (d *demand) lot(now time.Duration, rate, memory, n float64) {
	if now > d.last {
		d.done += min(float64(now-d.last)*rate, memory)
	}
	d.last = max(d.last, now)
	d.asked += n
	if d.done > memory {
		d.asked /= 2
		d.done /= 2
	}
	d.asked = min(d.asked, memory*maxLoad)
}
