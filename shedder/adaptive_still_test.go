package shedder_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/shedder"
)

// allBusy is a stage whose workers all have work, and so many more wait.
func allBusy(workers, waiting int) shedder.Load {
	return shedder.Load{Waiting: waiting, Ahead: waiting, Busy: workers, Concurrency: workers}
}

// Work that comes while all workers stand still would be late, and in the way of what
// comes when they go on: a fifth of what could be done is let in, and all is as before
// once something ends.
func TestAdaptiveLetsLittleInWhileWorkersStandStill(t *testing.T) {
	a, now := warmed(t, 16, 5*ms, 400)
	begin, n := now, 0
	for range 300 {
		now += 300 * time.Microsecond // about as much as can be done
		if a.Admit(ask(now, 16, n)).Action == shedder.Admit {
			n++
		}
		if now-begin == 30*ms {
			require.Less(t, n, 70, "it takes less than four services to know")
		}
	}
	require.InDelta(t, 0.2*float64(now-begin)/float64(5*ms)*16, n, 5)
	a.Done(done(now, now-begin, allBusy(16, n)))
	require.Equal(t, shedder.Admit, a.Admit(ask(now, 16, n)).Action, "what came meanwhile is no overload")
}

// A standstill is no slow service: what ends after it teaches nothing, if what comes
// next takes as long as ever.
func TestAdaptiveForgetsAStandstill(t *testing.T) {
	for _, workers := range []int{1, 2, 16, 64} {
		for _, lot := range []int{1, 8} { // calls of a claim
			a, now := warmed(t, workers, 5*ms, 1000)
			before, bound := a0(a), a.Bound()
			a.Admit(ask(now, workers, 1))
			now += time.Second
			for range workers {
				now += 5 * ms / time.Duration(workers)
				d := done(now, time.Second+5*ms*time.Duration(lot), allBusy(workers, 10))
				d.N = lot
				a.Done(d)
			}
			require.InDelta(t, float64(before.Service), float64(a0(a).Service), float64(5*ms)*0.01, "%d workers, %d calls", workers, lot)
			require.InDelta(t, bound, a.Bound(), float64(bound)/5+10)
		}
	}
}

// When the whole process stops, most workers may be idle, and what comes first afterwards
// may be a request, or the end of a call that has begun since.
func TestAdaptiveForgetsAStandstillOfFewWorkers(t *testing.T) {
	few := shedder.Load{Busy: 3, Concurrency: 16}
	a, now := warmed(t, 16, 5*ms, 1000)
	stop := func(d time.Duration) {
		now += d
		a.Admit(&shedder.Request{Now: now, Load: few})
		now += ms
		a.Done(done(now, ms, few))
		for range 3 {
			now += ms
			a.Done(done(now, d+5*ms, few))
		}
	}
	for _, d := range []time.Duration{100 * ms, time.Second} { // a short one does not use the excuse up
		stop(d)
		require.InEpsilon(t, 5*ms, a0(a).Service, 0.1)
		require.Less(t, a0(a).ServiceDev, ms)
	}
	stop(time.Second)
	require.Greater(t, a0(a).Service, 25*ms, "one after the other they are slow services")
}

// A call that began a moment after the last end is a little shorter than the standstill, and
// one that ended before it may be told of only afterwards.
func TestAdaptiveForgetsAStandstillAtItsEdges(t *testing.T) {
	a, now := warmed(t, 16, 5*ms, 1000)
	a.Admit(ask(now, 16, 1))
	a.Done(done(now+time.Second, time.Second+2*ms, allBusy(16, 10)))
	a.Done(done(now+ms, 5*ms, allBusy(16, 10)))
	a.Done(done(now+time.Second, time.Second-2*ms, allBusy(16, 10)))
	require.InEpsilon(t, 5*ms, a0(a).Service, 0.1)
}

// Calls that begin while nothing ends show that the process runs: it is they that are slow.
func TestAdaptiveLearnsSlowServicesOfFewWorkers(t *testing.T) {
	a, now := warmed(t, 16, 5*ms, 1000)
	now += time.Second
	for range 4 {
		a.Done(done(now, time.Second, shedder.Load{Busy: 10, Concurrency: 16}))
		now += 100 * ms
	}
	require.Greater(t, a0(a).Service, 45*ms)
}

// What keeps taking long is slow, however all of it ends at once.
func TestAdaptiveLearnsSlowServicesThatEndTogether(t *testing.T) {
	const workers = 16
	a, now := warmed(t, workers, 5*ms, 1000)
	for wave := range 8 {
		a.Admit(ask(now, workers, 1))
		now += 500 * ms
		for range workers {
			a.Done(done(now, 500*ms, allBusy(workers, 10)))
		}
		if wave > 0 {
			require.Greater(t, a0(a).Service, 50*ms, "wave %d", wave)
		}
	}
	require.Greater(t, a0(a).Service, 400*ms)
	require.Less(t, a.Bound(), 30)
}

// All workers stand still for four units now and then: nobody is refused when it is
// over.
func TestAdaptiveRefusesNobodyAfterAStandstill(t *testing.T) {
	atEveryScale(t, func(t *testing.T, s *sim) {
		begin, long := 100*s.unit(), 4*s.unit()
		s.load = constant(0.6)
		s.stall = func(at time.Duration) time.Duration {
			if at >= begin && at < begin+long {
				return begin + long - at
			}
			return 0
		}
		s.from, s.until = begin, begin+long
		require.Positive(t, s.run().shed)
		s.policy = newAdaptive(t, shedder.AdaptiveConfig{})
		s.from, s.until = begin+long+s.unit(), begin+long+30*s.unit()
		require.Zero(t, s.run().shed)
	})
}

// claimOf is the end of n calls that one of two busy workers has made in a row.
func claimOf(now time.Duration, n int, each time.Duration) *shedder.Done {
	d := done(now, each, allBusy(2, 1000))
	d.N, d.Service, d.Squares = n, d.Service*time.Duration(n), d.Squares*float64(n)
	return d
}

func TestAdaptiveTakesTheFirstLargeClaimForNoStandstill(t *testing.T) {
	const each = 5 * time.Microsecond
	a, now := warmed(t, 2, each, 1000)
	a.Admit(ask(now, 2, 1))
	a.Done(claimOf(now+64*each, 64, each))
	require.InEpsilon(t, float64(each), float64(a0(a).Service), 0.01)
}

// Two workers get their turns at about the same time, and have a tenth of it.
func TestAdaptiveLearnsTheRateOfWorkersThatWaitForTurns(t *testing.T) {
	const (
		claim = 128
		each  = 500 * time.Nanosecond
		round = 10 * claim * each
	)
	a, now := warmed(t, 2, each, 1000)
	for range 8 {
		now += round
		a.Done(claimOf(now, claim, each))
		a.Done(claimOf(now+10*each, claim, each))
	}
	require.InEpsilon(t, 2*claim/round.Seconds(), a0(a).DrainRate, 0.5)
}

// Promises that end together are told of at once, but are no claim: a window of them lies between two standstills.
func TestStandstillsAreToldApartByPromisesThatEndTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const workers, each = 64, 5 * time.Microsecond
		s, err := shedder.New(shedder.Config{Concurrency: workers})
		require.NoError(t, err)
		for range 4 {
			for range 20 {
				endTogether(t, s, workers, each)
			}
			endTogether(t, s, workers, 300*each) // too short to be left out as calls that have hung
			slower := s.State(s.Now()).ServiceRatio
			require.Positive(t, slower)
			require.Less(t, slower, 1.1, "a standstill was taken for slow calls")
		}
	})
}

// Promises that end together ran side by side: the next end is not due as much later as they are many, and
// the sum of their times does not reach back into a pause before them.
func TestPromisesThatEndTogetherHideNoStandstillAndFeignNone(t *testing.T) {
	const workers, each = 60, 10 * ms
	for name, c := range map[string]struct{ pause, takes, off time.Duration }{
		"standstill": {takes: 13 * each, off: each / 4}, // one round in four may count as no time: all of it was silence
		"pause":      {pause: 40 * each, takes: each, off: each / 100},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newShedder(t, shedder.Config{Concurrency: workers})
				for range 20 {
					endTogether(t, s, workers, each)
				}
				time.Sleep(c.pause)
				endTogether(t, s, workers, c.takes)
				require.InDelta(t, each, s.State(s.Now()).Service, float64(c.off))
			})
		})
	}
}

// endTogether makes n calls at once, which all take that long.
func endTogether(t *testing.T, s *shedder.Shedder, n int, takes time.Duration) {
	t.Helper()
	out := make([]shedder.Promise, n)
	for i := range out {
		out[i] = mustAllow(t, s)
	}
	time.Sleep(takes)
	for _, p := range out {
		p.Pass()
	}
}
