package credit

import (
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/sedabus/seda/internal/drain"
	faults "github.com/sedabus/seda/internal/fault"
)

// SizerConfig holds the settings of a [Sizer]. The zero value is valid.
type SizerConfig struct {
	// TargetFactor is the target queueing time of a stage whose producers always have more
	// work, in mean service times: 0.1 to 1000; 0 is 2.
	TargetFactor float64
	// MinTarget is the minimum target, which matters for service times of microseconds: 1 ns to
	// an hour; 0 is 1 ms.
	MinTarget time.Duration
}

func (c *SizerConfig) validate() error {
	var found []error
	if f := c.TargetFactor; f != 0 && !(f >= 0.1 && f <= 1000) {
		found = append(found, fmt.Errorf("%w: SizerConfig.TargetFactor is %v: 0 or 0.1 to 1000", ErrInvalid, f))
	}
	if c.MinTarget < 0 || c.MinTarget > time.Hour {
		found = append(found, fmt.Errorf("%w: SizerConfig.MinTarget is %v: 0 to %v", ErrInvalid, c.MinTarget, time.Hour))
	}
	return errors.Join(found...)
}

// withDefaults returns c with its defaults filled in.
func (c *SizerConfig) withDefaults() SizerConfig {
	d := *c
	if d.TargetFactor == 0 {
		d.TargetFactor = 2
	}
	if d.MinTarget == 0 {
		d.MinTarget = time.Millisecond
	}
	return d
}

// Sizer computes the size of a stage's window: enough credits to keep its W workers busy, plus
// a queue that can be worked off in the target time.
//
//	window = W + ceil(rate * target) + ceil(rate * tau)
//
// The drain rate and the service time are estimated as in the shedder, and the target is the
// shedder's for standing overload, so that the two agree. tau is how long a credit takes from
// the end of one unit of work to the next unit. It grows while workers starve, and falls while
// they do not.
//
// The target is based on the long-term service time if that is shorter than the recent one, so
// the queueing time does not grow when a dependency gets slow. Units that take far longer than
// the others are taken into account if they keep coming, at least one in a few thousand.
//
// A Sizer is for one goroutine at a time. It accepts any number and any clock.
type Sizer struct {
	cfg     SizerConfig
	service drain.Service
	rare    rare
	leaving drain.Departures
	workers int // as last seen
	behind  int // as last seen
	keys    int // as last seen
	extra   int // as last seen
	rate    float64

	tau    float64       // in ns
	ends   time.Duration // of the interval under way
	hungry bool          // something starved in it
	window int           // as last said
	gentle int           // what it would be had it never fallen by more than a step
	due    bool          // it is to be found anew
}

// Sample describes finished work to a Sizer.
type Sample struct {
	Now     time.Duration
	N       int           // units that ended
	Failed  int           // of N; immediate failures do not count as the usual service time
	Service time.Duration // their service times, the sum
	Squares float64       // and the sum of their squares, in ns²
	Waiting int           // units waiting to be started
	Workers int           // the most that work at once
	// Behind is how many units wait although workers are free, as behind a busy key. The room
	// that the window has for them shrinks at no more than half the rate of one worker.
	// Otherwise the free workers would get no credits until that one worker had worked them
	// off.
	Behind int
	// Keys is how many workers work these units off, if more than one. The window shrinks that
	// many times as fast.
	Keys int
	// Extra is additional room that the window needs, in units: for example while workers are
	// lent to others, or take units in batches that share a cost.
	Extra int
	// Apart says that the workers serve one of several queues that share the same credits. Rare
	// slow units then do not shrink the window. Otherwise the work that arrives at this queue
	// during a slow unit would soon hold all credits, and the other queues would run empty.
	Apart bool
}

// SizerState is a snapshot of a Sizer.
type SizerState struct {
	Warm    bool          // enough has ended to know the service time
	Service time.Duration // mean service time
	Rate    float64       // units per second that the stage completes; 0 until warm
	Target  time.Duration // wait that the window allows for; 0 until warm
	Tau     time.Duration // estimated time that a credit is in transit
}

const (
	firstTau = 100 * float64(time.Microsecond)
	leastTau = 20 * float64(time.Microsecond)
	mostTau  = 10 * float64(time.Millisecond)
	keepTau  = 0.99 // of it, after an interval in which nothing starved
	// targets is the length of an interval, in targets: a window that grew has
	// had its effect by then.
	targets = 5
)

// NewSizer returns a Sizer without measurements. The error lists every problem with c and
// matches [ErrInvalid].
func NewSizer(c SizerConfig) (*Sizer, error) {
	if err := c.validate(); err != nil {
		return nil, err
	}
	return &Sizer{cfg: c.withDefaults(), tau: firstTau, workers: 1, due: true}, nil
}

// Tune replaces the settings and keeps what was measured. After an error
// nothing has changed.
func (s *Sizer) Tune(c SizerConfig) error {
	if err := c.validate(); err != nil {
		return err
	}
	s.cfg = c.withDefaults()
	s.due = true
	return nil
}

// Ended reports work that has ended.
//
// hot: 0 allocs
func (s *Sizer) Ended(d Sample) {
	if d.N <= 0 {
		return
	}
	s.turn(d.Now)
	s.employ(d.Workers)
	s.behind, s.keys = min(d.Behind, maxWindow), max(d.Keys, 1)
	s.extra = max(d.Extra, 0)
	w := float64(s.workers)
	most := math.Inf(1)
	if s.rate > 0 {
		most = drain.Outlier * (float64(d.N) + w) / s.rate
	}
	took := d.Service
	d.believe(s.service.Mean())
	if d.Apart {
		s.rare = rare{}
	} else {
		s.rare.add(d.Now, d.N, took, took-d.Service)
	}
	if span := max(drain.ServiceWindow*w, drain.ServiceFloor); d.Failed >= d.N {
		s.service.AddFailed(d.N, float64(d.Service), d.Squares, span)
	} else {
		s.service.Add(d.N, float64(d.Service), d.Squares, span)
	}
	s.leaving.Add(d.Now, d.N, d.Waiting, s.departures(), most)
	was := s.rate
	s.rate = s.drain()
	s.due = s.due || (was > 0) != (s.rate > 0)
}

// believe shortens service times that are far beyond the mean: a processor that was
// taken away for a moment must not make a stage look slow whose units take less than
// a microsecond. What got slow for good is believed after a few times.
func (d *Sample) believe(mean float64) {
	most := drain.Outlier * float64(d.N+1) * mean
	if took := float64(d.Service); mean > 0 && took > most {
		d.Service = time.Duration(most)
		d.Squares *= most / took * (most / took)
	}
}

// employ takes a changed number of workers over.
func (s *Sizer) employ(workers int) {
	workers = min(max(workers, 1), maxWindow)
	if workers != s.workers {
		s.workers = workers
		s.leaving.Reset()
		s.rate = s.drain()
		s.due = true
	}
}

// departures is how many of them are remembered.
func (s *Sizer) departures() float64 {
	return max(drain.DepartureWindow*float64(s.workers), drain.DepartureFloor)
}

// mean returns the mean service time in ns.
func (s *Sizer) mean() float64 { return s.service.Mean() + s.rare.each }

// drain returns the drain rate in units a nanosecond, 0 until it is known.
func (s *Sizer) drain() float64 {
	if s.service.Seen < min(s.workers, 1<<20)+drain.Warm {
		return 0
	}
	n := s.departures()
	return s.leaving.Drain(float64(s.workers), s.mean(), n, s.service.Noise(drain.Chance, n))
}

// Starved reports that a worker found nothing to do while producers were waiting for credits.
// That means credits were in transit for longer than the window allows for.
func (s *Sizer) Starved(now time.Duration) {
	s.turn(now)
	if s.behind <= 0 {
		s.leaving.Idle()
	} else if _, known := s.leaving.Rate(s.departures()); !known {
		return // the window would grow for the rate of all workers, and a busy key would get all of that
	}
	if !s.hungry && !faults.On(faults.SizerDeaf) { // at most once an interval: a larger window needs time to take effect
		s.hungry, s.due = true, true
		s.tau = min(2*s.tau, mostTau)
	}
}

// turn begins a new interval when it is time.
func (s *Sizer) turn(now time.Duration) {
	length := time.Duration(targets * s.target())
	if left := float64(s.ends) - float64(now); left > 0 && left <= float64(length) {
		return
	}
	if now >= s.ends && !s.hungry {
		s.tau = max(s.tau*keepTau, leastTau)
	}
	s.hungry, s.due = false, true
	s.ends = now + length
	if s.ends < now {
		s.ends = math.MaxInt64
	}
}

// target returns the wait to allow for, in ns.
func (s *Sizer) target() float64 {
	usual := 0.0
	if mean := s.service.Mean(); mean > 0 {
		n := max(drain.ServiceWindow*float64(s.workers), drain.ServiceFloor)
		usual = s.service.Usual(mean, s.service.Noise(drain.Chance, n))
	}
	return max(s.cfg.TargetFactor*(usual+s.rare.each), float64(s.cfg.MinTarget))
}

// Window returns how many credits there should be for that many workers and room for capacity
// units of work: at least workers + 1, and at most capacity. Until enough work has ended to
// measure, it is four times the workers, and at least workers + 64.
//
// It is recomputed once every five target times, when workers starve, and when a setting has
// changed. A change of an eighth or less is ignored, so that noise in the estimates does not
// move the window with every unit of work.
//
// hot: 0 allocs
func (s *Sizer) Window(workers, capacity int) int {
	s.employ(workers)
	if s.due {
		s.due = false
		s.resize()
	}
	return max(min(s.window, capacity), 0)
}

// resize finds the window.
func (s *Sizer) resize() {
	w := float64(s.workers)
	want := max(4*w, w+64)
	if s.rate > 0 {
		want = max(w+math.Ceil(s.rate*s.target())+math.Ceil(s.rate*s.tau), w+1)
	}
	next := int(min(want+float64(s.extra), maxWindow))
	if s.behind > s.window { // it has fallen in a moment in which no worker was free
		s.window = max(s.window, s.asNeeded(s.gentle))
	}
	s.gentle = s.stepBelow(max(s.gentle, s.window))
	if diff := max(next-s.window, s.window-next); diff > max(1, s.window/8) || s.window <= s.workers {
		s.window = max(next, s.leastNow())
	}
}

// leastNow is how far the window may fall at a time, which is once or twice an interval; see Sample.Behind.
func (s *Sizer) leastNow() int {
	if s.behind <= 0 {
		return 0
	}
	return s.asNeeded(s.stepBelow(s.window))
}

// asNeeded cuts a window down to what is behind keys, and one for each worker.
func (s *Sizer) asNeeded(window int) int { return s.workers + min(window-s.workers, s.behind) }

func (s *Sizer) stepBelow(window int) int {
	step := math.Ceil(float64(s.keys) * targets * s.target() / (4 * max(1, s.mean())))
	return int(max(0, float64(window)-step))
}

// State returns a snapshot of the Sizer.
func (s *Sizer) State() SizerState {
	st := SizerState{Service: time.Duration(s.mean()), Tau: time.Duration(s.tau)}
	if s.rate > 0 {
		st.Warm, st.Rate, st.Target = true, s.rate*1e9, time.Duration(s.target())
	}
	return st
}
