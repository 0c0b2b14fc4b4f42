package tune

import (
	"math"
	"sync"
	"time"
	"weak"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/internal/clock"
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/tune/api"
)

// The recorder remembers the last fifteen minutes, so that whoever comes when
// something is wrong already sees how it began.
const (
	recentEvery  = 5 * time.Second
	recentPoints = 180
)

// recorder takes a reading each recentEvery. It keeps about 25 KB a stage, half of
// it the last reading, whose histograms the next one is compared with.
type recorder struct {
	api *API
	mu  struct {
		sync.Mutex
		timer   *time.Timer
		closed  bool
		n       uint64 // points taken so far
		at      [recentPoints]time.Time
		last    *bus.Stats
		spare   *bus.Stats // for the next reading
		whole   *trail
		ofStage map[string]*trail
	}
}

// trail are the latest points of a stage or the bus; point i is at i modulo its
// length.
type trail struct {
	from uint64 // its first point
	ring [recentPoints]sample
}

type sample struct {
	in, out, refused, failed, used float32
	depth, inFlight, concurrency   int
	wait, service                  time.Duration
}

func record(a *API) *recorder {
	r := &recorder{api: a}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.whole, r.mu.ofStage = new(trail), map[string]*trail{}
	r.mu.last, r.mu.spare = new(bus.Stats), new(bus.Stats)
	a.bus.ReadStats(r.mu.last)
	self := weak.Make(r) // else the timer would keep an API that was not closed, and its bus, for ever
	r.mu.timer = clock.AfterFunc(recentEvery, func() {
		if r := self.Value(); r != nil {
			r.take()
		}
	})
	return r
}

func (r *recorder) close() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.closed = true
	r.mu.timer.Stop()
}

// take runs on the goroutine of the timer, one at a time.
func (r *recorder) take() {
	r.mu.Lock()
	defer r.mu.Unlock()
	m := &r.mu
	if m.closed {
		return
	}
	m.timer.Reset(recentEvery)
	old, now := m.last, m.spare
	r.api.bus.ReadStats(now)
	m.last, m.spare = now, old
	r.api.moveOn(now)
	r.api.hangs.note(now)
	secs := now.At.Sub(old.At).Seconds()
	if secs <= 0 {
		return
	}
	before := make(map[string]*bus.StageStats, len(old.Stages))
	for i := range old.Stages {
		before[old.Stages[i].Name] = &old.Stages[i]
	}
	slot := m.n % recentPoints
	whole := sample{
		in: perSecond(now.Accepted, old.Accepted, secs), out: perSecond(now.Completed, old.Completed, secs),
		refused: perSecond(sum(&now.Refused), sum(&old.Refused), secs),
		failed:  perSecond(now.DeadLettered+now.Abandoned+sum(&now.Dropped), old.DeadLettered+old.Abandoned+sum(&old.Dropped), secs),
		depth:   int(min(now.Pending, math.MaxInt32)),
	}
	for i := range now.Stages {
		s := &now.Stages[i]
		t := m.ofStage[s.Name]
		if t == nil {
			t = &trail{from: m.n}
			m.ofStage[s.Name] = t
		}
		was := before[s.Name]
		if was == nil {
			was = new(bus.StageStats)
		}
		p := sampleOf(s, was, secs)
		t.ring[slot] = p
		whole.concurrency += p.concurrency
		if s.Delivery != bus.PubSub { // what a topic has under way is counted by its subscribers
			whole.inFlight += p.inFlight
		}
		whole.wait, whole.service, whole.used = max(whole.wait, p.wait), max(whole.service, p.service), max(whole.used, p.used)
	}
	m.whole.ring[slot] = whole
	m.at[slot] = now.At.UTC()
	m.n++
}

// moveOn keeps the marks of advice and graph young while nobody asks: else the first who
// does would get the mean of days.
func (a *API) moveOn(now *bus.Stats) {
	for i := range now.Stages {
		a.lookBack(&now.Stages[i])
	}
	a.markedAll(now.At)
	a.flows.since(a.now(), a.bus.AppendEdges(nil))
}

func sampleOf(now, old *bus.StageStats, secs float64) sample {
	wait, service := now.Wait.Since(&old.Wait), now.Service.Since(&old.Service)
	busy := max(0, service.Seconds()+now.InFlightSeconds-old.InFlightSeconds) / secs
	p := sample{
		in:      perSecond(now.Entered, old.Entered, secs),
		out:     perSecond(now.Hopped+now.Completed, old.Hopped+old.Completed, secs),
		refused: perSecond(sum(&now.Refused), sum(&old.Refused), secs),
		failed:  perSecond(now.DeadLettered+now.Abandoned+sum(&now.Dropped), old.DeadLettered+old.Abandoned+sum(&old.Dropped), secs),
		depth:   now.Depth, inFlight: now.InFlight, concurrency: now.Concurrency,
		wait: wait.Quantile(.99), service: service.Mean(),
		used: float32(min(1, busy/float64(max(1, now.Concurrency)))),
	}
	if wait.Count() == 0 {
		p.wait = now.OldestWaiting
	}
	return p
}

// perSecond is the rise of a counter a second.
func perSecond(now, old uint64, secs float64) float32 {
	return float32(float64(now-min(now, old)) / secs)
}

func sum(counts *[reason.Count]uint64) (n uint64) {
	for _, c := range counts {
		n += c
	}
	return n
}

func (r *recorder) pointLocked(t *trail, i uint64) api.Point {
	p := &t.ring[i%recentPoints]
	return api.Point{
		Seq: i + 1, At: r.mu.at[i%recentPoints],
		In: float64(p.in), Out: float64(p.out), Refused: float64(p.refused), Failed: float64(p.failed),
		Depth: p.depth, InFlight: p.inFlight, Concurrency: p.concurrency,
		Utilisation: float64(p.used), WaitP99: p.wait.String(), Service: p.service.String(),
	}
}

// sinceLocked returns the points of t behind the one with seq after.
func (r *recorder) sinceLocked(t *trail, after uint64) []api.Point {
	out := []api.Point{}
	first := max(t.from, after)
	if r.mu.n > recentPoints {
		first = max(first, r.mu.n-recentPoints)
	}
	for i := first; i < r.mu.n; i++ {
		out = append(out, r.pointLocked(t, i))
	}
	return out
}

// getRecent returns the course of the bus with the latest point of each stage,
// or that of one stage.
func (a *API) getRecent(c *call) (any, *api.Problem) {
	after, p := afterOf(c)
	if p != nil {
		return nil, p
	}
	r := a.recent
	out := api.Recent{Every: recentEvery.String()}
	name := c.PathValue("name")
	if name != "" {
		if _, p := a.stage(c); p != nil {
			return nil, p
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if name != "" {
		out.Points = []api.Point{}
		if t := r.mu.ofStage[name]; t != nil {
			out.Points = r.sinceLocked(t, after)
		}
		return out, nil
	}
	out.Points = r.sinceLocked(r.mu.whole, after)
	out.Latest = map[string]api.Point{}
	for name, t := range r.mu.ofStage {
		if r.mu.n > t.from {
			out.Latest[name] = r.pointLocked(t, r.mu.n-1)
		}
	}
	return out, nil
}
