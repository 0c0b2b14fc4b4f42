package shedder

import (
	"time"

	"github.com/sedabus/seda/internal/drain"
)

// A service time that was learnt in an outage makes every deadline look hopeless, and
// what is refused teaches nothing better. So it is believed only for as long as services
// bear it out.

// doubt is what speaks against the mean service time.
type doubt struct {
	since  time.Duration // when a service took about that long last
	tried  time.Duration // since, or when a probe was admitted after that
	within time.Duration // the time that this had; 0 is no probe
	costly bool          // it was held against work for which a worker was free
}

// undo notes that a later stage has refused r, maybe for the time that it takes here.
func (d *doubt) undo(r *Request) {
	if d.costly = true; d.tried == r.Now {
		d.tried, d.within = d.since, 0
	}
}

// useful is the latest service that bore the mean out, was in time and did not fail; see also besideProbe.
type useful struct {
	took float64 // in ns
	at   time.Duration
	gap  float64 // the longest ns of late between two that took about as long
	// Since the first of these, work has come beside a probe that could not have started at once.
	hindered bool
}

// usefulGaps is after how many of its gaps such work is taken to have stopped, and over how many a gap is forgotten.
const usefulGaps = 4

func (u *useful) note(now time.Duration, took float64) {
	if took > 2*u.took || u.took > 2*took {
		*u = useful{at: now}
	}
	u.took, u.at, u.gap = took, now, max(float64(now-u.at), u.gap-u.gap/usefulGaps)
}

// time is the ns that it takes, or 0 if no more of it is expected, or no probe would be in its way.
func (u *useful) time(now time.Duration) float64 {
	if !u.hindered || float64((now-u.at).Abs()) > max(drain.StaleMeans*u.took, usefulGaps*u.gap) {
		return 0
	}
	return u.took
}

// probeDeadlines is how many times as long as a probe may take passes between two.
const probeDeadlines = 4

// spare says that a worker is free, and wanted by nobody.
func spare(l *Load) bool { return l.Busy < l.Concurrency && l.Waiting == 0 && l.Inbound == 0 }

// probes says whether r, which has a deadline, is to put the mean to the test.
// A stage with nothing at all to do counts the pause in its usual service time: by that of an
// outage it would idle for many deadlines when this is over. But slow work that is of use needs the workers.
func (a *Adaptive) probes(r *Request, l *Load) bool {
	if !spare(l) {
		return false
	}
	if r.Again && a.doubt.within > 0 && a.doubt.tried == r.Now { // a probe is one at each of its visits
		return true
	}
	pause := a.probeAfter(r)
	if l.Busy == 0 && !a.frozen {
		pause = min(pause, a.earlyPause())
	}
	return float64((a.now - a.doubt.tried).Abs()) > pause // the clock may have jumped
}

func (a *Adaptive) earlyPause() float64 {
	return drain.StaleMeans * max(a.service.Slow, a.useful.time(a.now))
}

// triesEarly says whether r is tried in place of an early probe, of which there is none beside calls that last, such as long
// polls or one that hangs. Trials may hang as well: so a call has to end between two, and none takes the last worker.
func (a *Adaptive) triesEarly(r *Request, l *Load) bool {
	since := max(a.quick.tried, a.emptyAt)
	return spare(l) && l.Busy+1 < l.Concurrency && !a.frozen && a.ended > since &&
		float64(a.now-since) > max(a.earlyPause(), probeDeadlines*float64(r.Deadline-a.now))
}

// besideProbe notes r, which has so many ns left. If calls have ended well in that time of late, but none in that of the
// probe in hand, slow work is of use. Little of it would show that between early probes: it is refused, or late behind one.
func (a *Adaptive) besideProbe(r *Request, l *Load, left float64) {
	if a.doubt.within <= 0 {
		return
	}
	if took := a.quick.time(); float64(a.doubt.within) < took && took <= left {
		a.useful.note(a.now, took)
	}
	if !startsAtOnce(r, l) || (r.Place > 0 && !r.Passes) {
		a.useful.hindered = true
	}
}

// probeAfter is how many ns pass between two probes.
func (a *Adaptive) probeAfter(r *Request) float64 {
	return min(drain.StaleMeans*a.mean, max(float64(drain.StaleAfter), probeDeadlines*float64(r.Deadline-a.now)))
}

// triflePart is the part of a deadline below which a service time is not why work was refused.
const triflePart = 64

// verify holds d against the mean, and forgets one that a probe has shown to be wrong:
// from one probe to the next it would take hours to follow.
func (a *Adaptive) verify(d *Done) {
	n := float64(d.N)
	switch took := float64(d.Service); {
	case a.frozen || took >= drain.BearsOut*a.mean*n:
		if d.Failed < d.N && (d.Allowed == 0 || d.Wait+d.Urgent < d.Allowed) {
			a.useful.note(a.now, took/n)
		}
	case a.doubt.costly && took < float64(a.doubt.within)*n && (a.mean+a.deviation)*triflePart > float64(a.doubt.within):
		a.service = drain.Service{}
		a.leaving.Reset()
	default:
		return
	}
	a.doubt = doubt{since: a.now, tried: a.now}
}

const (
	// A call has hung if it took longer than hangFrom and hangMeans mean service times.
	hangFrom  = 5 * time.Second
	hangMeans = 100
	// hangRate is the share of calls from which those are a kind of work instead.
	hangRate = 0.001
)

// learn adds the sums of d's service times to the estimate. A call that has hung counts
// as a usual one: it is over, and says nothing about the next.
func (a *Adaptive) learn(d *Done, service, squares float64) {
	n := float64(d.N)
	if a.hangs > 0 {
		a.hangs -= n * hangRate
	}
	if service > float64(hangFrom) && a.warm && a.hangs+1 <= a.workers {
		if mean := a.service.Mean(); service > hangMeans*n*mean {
			a.hangs = max(a.hangs, 0) + 1
			service, squares = n*mean, n*mean*mean
		}
	}
	if d.Failed >= d.N {
		a.service.AddFailed(d.N, service, squares, a.window())
		return
	}
	a.service.Add(d.N, service, squares, a.window())
}
