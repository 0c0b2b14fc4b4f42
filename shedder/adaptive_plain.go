package shedder

import "time"

// plain decides about most requests: those with nothing special about them, on a
// stage that is known, within the interval under way. It says whether it did.
// What it does is what admit does, without the questions whose answers are known
// then; admit decides about all others. It cannot panic: the shell calls it
// without being prepared for that.
func (a *Adaptive) plain(r *Request, v *Verdict) bool {
	if a.spares.n > 0 {
		a.countSpares()
	}
	if !a.byQueue(r) || r.Deadline != 0 ||
		r.Now < a.now || r.Now >= a.ends || float64(r.Concurrency) != a.workers {
		return false
	}
	if r.Place > 0 && a.joinsLongLine(r) {
		return false
	}
	a.now = r.Now
	l := &a.load
	l.take(&r.Load)
	v.Service = a.service0
	if l.Waiting == 0 && l.Busy < l.Concurrency {
		a.countSpare(l)
		return true
	}
	a.least = min(a.least, l.Waiting)
	a.count()
	queue, ahead := a.inLine(r, l)
	v.Wait = toDuration((ahead + 1) * a.each)
	bound := a.bound()
	if r.Place > 0 {
		v.Wait = toDuration(a.ownWait(r, queue, ahead).mean)
		queue, _ = a.byOwnQueue(r, queue, queue)
	}
	if queue >= a.still {
		bound = a.room(r, queue, bound)
	}
	if queue >= bound {
		a.refuse(v, RuleBound, bound, queue)
	}
	return true
}

// byQueue says that the law goes by nothing but the queue and r's deadline.
func (a *Adaptive) byQueue(r *Request) bool {
	return !r.special() && a.warm && !a.guarded && !r.Guards.measured()
}

// special says that the law has to look at more of r than the queue and its deadline.
func (r *Request) special() bool {
	return r.Classes > 1 || r.Sender != "" || r.Later || r.Hop || r.Passes || r.Behind > 0 || r.Evictable > 0 || r.Held
}

// take sets l to what was given, made counts. Field by field: a copy in larger
// pieces has to wait for the stores that made its source.
func (l *Load) take(from *Load) {
	l.Waiting = max(from.Waiting, 0)
	l.Ahead = min(max(from.Ahead, 0), l.Waiting)
	l.Evictable = from.Evictable
	l.Inbound = max(from.Inbound, 0)
	l.Busy = max(from.Busy, 0)
	l.Concurrency = max(from.Concurrency, 1)
	l.Capacity = from.Capacity
	l.Held = from.Held
}

// spares are requests that found a free worker and nothing waiting, and are not
// counted yet.
type spares struct {
	n    int
	from time.Duration // when the first of them came
	busy int           // at the latest
}

// sparesFor is how long they are collected: to count one takes longer than the rest
// of letting it in.
const sparesFor = 10 * time.Microsecond

// spareNow does what plain does for a request that finds a free worker and nothing
// waiting, and says whether it did.
func (a *Adaptive) spareNow(now time.Duration, busy, concurrency int) bool {
	if !a.warm || a.guarded || now < a.now || now >= a.ends || concurrency != a.load.Concurrency {
		return false
	}
	a.now = now
	p := &a.spares
	if p.n == 0 {
		p.from = now
	}
	p.n++
	p.busy = busy
	if now-p.from >= sparesFor {
		a.countSpares()
	}
	return true
}

// countSpares counts them, each as if the others had not come: what was asked for
// while workers are idle is no demand.
func (a *Adaptive) countSpares() {
	l, more := &a.load, float64(a.spares.n-1)
	l.Waiting, l.Ahead, l.Evictable, l.Busy = 0, 0, 0, a.spares.busy
	a.spares.n = 0
	a.habit.asked += more
	a.demand.slot += more
	a.countSpare(l)
}

// countSpare counts a request that finds a free worker and nothing waiting.
func (a *Adaptive) countSpare(l *Load) {
	a.least = 0
	a.leaving.Idle()
	if a.shed {
		a.noteGap()
	}
	a.count()
	a.spare(l)
}
