package shedder

import (
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/sedabus/seda/internal/drain"
	"github.com/sedabus/seda/internal/invalid"
)

// AdaptiveConfig configures [Adaptive]. The zero value is valid and needs no
// change for any service time or concurrency; 0 in a field is its default. The
// defaults come from the sweep in docs/shedder-sweep.md.
type AdaptiveConfig struct {
	// TargetFactor is the queueing time in standing overload, in mean service times; 0.25 to
	// 1000, default 1.
	TargetFactor float64
	// FloorJobs is the minimum bound for a stage with one worker in a standing overload of
	// twice its capacity, however few units the target allows. It keeps a stage with few
	// workers from running out of work between two arrivals: with seven, one worker is idle
	// 0.3 % of the time. 1 to 1,000,000, default 7.
	//
	// The actual floor follows the measured load and the number of workers, like an M/M/c/K
	// queue, and the variance of the service times. It stays within a wait of seven service
	// times. Two workers get five or six.
	FloorJobs int
	// BurstFactor is the queueing time in a burst, in mean service times: the recent mean or
	// the long-term one, whichever is shorter. 1 to 1000, default 16. A burst may wait for
	// twice the target of standing overload in any case, if Budget allows it. If work keeps
	// arriving in batches and service times are microseconds, a batch may wait for 10 times
	// MinTarget. Neither factor limits the queue that bridges gaps in the arrivals (see
	// [Adaptive]); Budget and [Guards.MaxTarget] do.
	BurstFactor float64
	// BurstJobs is the minimum number of units that may wait in a burst that arrives within
	// half a service time after a worker was idle, or that chance explains. It is less while
	// the burst budget is partly spent, and Budget takes precedence. If a burst lasts longer
	// and is an overload, the bound falls towards a queue that rarely waits for more than
	// BurstFactor by chance. 1 to 1,000,000, default 20.
	BurstJobs int
	// MinTarget is the minimum queueing time in standing overload. It matters for service times
	// of microseconds, since a worker may lose its processor for this long. 1 ns to an hour,
	// default 1 ms. If units share a fixed cost, the best throughput needs about three times
	// that cost. A bus takes care of that for its journal; see Request.Gathered.
	MinTarget time.Duration
	// Spend is how many units of the burst budget one refusal costs while demand exceeds
	// capacity by more than chance explains; 0.001 to 1000, default 2.
	Spend float64
	// Budget is the total time that work may spend in this stage. The wait stays below a
	// quarter of it in standing overload, and below half of it in a burst. Default 0 is no
	// budget.
	Budget time.Duration
	// Deviations is the safety margin of the deadline test, in standard deviations of the
	// predicted time. The full margin applies while the queue is at the bound of standing
	// overload. It shrinks with the queue, to a third when nothing waits, since an idle stage
	// loses nothing by trying. A standard deviation counts for no more than Deviations times
	// the predicted time. Default (0) is 3, at most 10; negative is no margin.
	Deviations float64
	// Warm is how many units must have ended, beyond the concurrency, before
	// the measurements are used; 1 to 1,000,000, default 4.
	Warm int
	// Senders is how many senders are tracked for fairness in each class; any others are
	// treated as one. 1 to 1,000,000, default 1024. Of a name of more than 256 bytes only a
	// hash is kept.
	Senders int
}

// constants are the constants that are no settings, for the sweep.
type constants struct {
	window, windowFloor       float64 // completions of the service time: a worker, at least
	satWindow, satWindowFloor float64 // the same of the saturated departure rate
	outlier                   float64 // longest believed interval, in expected ones
	interval                  float64 // of the burst budget, in targets
	standing                  float64 // part of the bound above which a queue stands
	shrink, regain            float64 // of the burst budget in an interval
	regainAt                  float64 // deviations above capacity up to which it is given back
	regainIdle                float64 // of it, by one request at an idle worker
	floorLeast, floorMost     float64 // range of the factor by the variance
	epochJobs, epochTargets   float64 // length of an epoch of the rate counters
	standingJobs              float64 // least that counts as a standing queue
	intervalJobs              float64 // least length of an interval, in jobs
	fairShort                 float64 // part of the bound below which a queue is short
	fairOver                  float64 // part of the drain rate that the fairness lets pass beyond it
	noise                     float64 // standard deviations of a mean that are taken for chance
	floorTime                 float64 // most of the floor, in service times
	demandJobs, prior         float64 // memory of the demand, and what is taken as seen
	spendAt                   float64 // deviations above capacity from which refusals spend
	standingAt                float64 // deviations above capacity from which a queue stands
	standingHigh              float64 // part of the burst bound above which a queue stands
	grace                     float64 // service times for which a worker has just been idle
	firmAt, firmOver          float64 // deviations above capacity from which a burst is overload, and until it is for sure
	firmSigma                 float64 // deviations of a wait that are taken for chance
	unusual                   float64 // deviations that an overload needs less where a worker is usually idle
	habitLow, habitHigh       float64 // the load from which one seldom is, and below which usually
	habitJobs                 float64 // memory of the usual load
	supplyNoise               float64 // deviations of a mean that are taken for chance where demand is compared
	young                     float64 // windows of completions after which the mean is known
	newcomer, unsure          float64 // completions until the floor is right, and by how much it is higher before
	late                      float64 // deviations from which the last few services count for all
	slower                    float64 // units in service whose time counts where services got slow
	batched, batches          float64 // dispersion from which arrivals are batches, and until it is for sure
	patience                  float64 // least wait in a burst of those, in MinTarget
	idleOne, idle             float64 // part of the time for which one worker may idle in overload, and several together
	sure, byChance            float64 // load from which, and times for which after a refusal an idle worker is taken for chance
	idleOften, idleMost       float64 // how many such workers a completion, and at once, are
	later                     float64 // places more for work that comes later, behind several workers
	evenly                    float64 // dispersion of arrivals that chance explains
	trickle                   float64 // part of what could be done that is let in while workers stand still
	silent                    float64 // deviations of a service without any end that are taken for chance
}

func (c AdaptiveConfig) withDefaults() AdaptiveConfig {
	def(&c.TargetFactor, 1)
	def(&c.FloorJobs, 7)
	def(&c.BurstFactor, 16)
	def(&c.BurstJobs, 20)
	def(&c.MinTarget, time.Millisecond)
	def(&c.Spend, 2)
	def(&c.Deviations, 3)
	def(&c.Warm, 4)
	def(&c.Senders, 1024)
	return c
}

func sweptConstants() constants {
	return constants{
		window: drain.ServiceWindow, windowFloor: drain.ServiceFloor,
		satWindow: drain.DepartureWindow, satWindowFloor: drain.DepartureFloor,
		outlier:  drain.Outlier,
		interval: 5, standing: 0.8, shrink: 0.6, regain: 0.3, regainAt: 1, regainIdle: 0.05,
		floorLeast: 0.9, floorMost: 4,
		epochJobs: 128, epochTargets: 4,
		standingJobs: 48, intervalJobs: 160,
		fairOver: 0.4, fairShort: 0.5, noise: 2.5, floorTime: 6.9, demandJobs: 1024, prior: 50, spendAt: 4, standingAt: 2, standingHigh: 0.75,
		grace: 0.5, firmAt: 3.5, firmOver: 1, firmSigma: 2,
		unusual: 3, habitLow: 0.7, habitHigh: 0.85, habitJobs: 2048,
		supplyNoise: 3, young: 2, newcomer: 512, unsure: 1.2,
		late: 4, slower: 2, batched: 2, batches: 16, patience: 10, silent: 9, trickle: 0.2, evenly: 0.5,
		idleOne: 0.003, idle: 0.0185, sure: 1.25, byChance: 3, idleOften: 0.1, idleMost: 10, later: 1,
	}
}

func def[T comparable](v *T, d T) {
	var zero T
	if *v == zero {
		*v = d
	}
}

// validate returns all faults of c at once.
func (c AdaptiveConfig) validate() error {
	var errs []error
	fault := func(field string, value any, is string) {
		err := fmt.Errorf("%w: AdaptiveConfig.%s: %v is %s", ErrInvalid, field, value, is)
		errs = append(errs, invalid.Mark(err, field, value, is))
	}
	ranges := func(field string, v, lo, hi float64) {
		if v != 0 && !(v >= lo && v <= hi) {
			fault(field, v, fmt.Sprintf("not within %v and %v", lo, hi))
		}
	}
	const many = 1e6
	ranges("TargetFactor", c.TargetFactor, 0.25, 1000)
	ranges("FloorJobs", float64(c.FloorJobs), 1, many)
	ranges("BurstFactor", c.BurstFactor, 1, 1000)
	ranges("BurstJobs", float64(c.BurstJobs), 1, many)
	ranges("Spend", c.Spend, 0.001, 1000)
	ranges("Deviations", c.Deviations, math.Inf(-1), 10)
	ranges("Warm", float64(c.Warm), 1, many)
	ranges("Senders", float64(c.Senders), 1, many)
	if c.MinTarget < 0 || c.MinTarget > time.Hour {
		fault("MinTarget", c.MinTarget, "not within 1ns and 1h")
	}
	if c.Budget < 0 {
		fault("Budget", c.Budget, "negative")
	}
	return errors.Join(errs...)
}
