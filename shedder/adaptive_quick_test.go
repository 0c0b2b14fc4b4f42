package shedder_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/shedder"
)

// Other work goes on bearing the mean out, so that there is no probe.
func TestAdaptiveTriesAHopelessDeadlineOnceInSixteenServices(t *testing.T) {
	for name, waiting := range map[string]int{"idle": 0, "busy": 1} {
		a, now := warmed(t, 64, 10*ms, 1000)
		tried := 0
		for range 100 {
			now += 10 * ms
			d := done(now, 10*ms, shedder.Load{Concurrency: 64})
			d.Allowed, d.Urgent = 8*ms, 8*ms // given up at its deadline
			a.Done(d)
			r := ask(now, 64, waiting)
			r.Deadline = now + 8*ms
			if v := a.Admit(r); v.Action == shedder.Admit {
				require.Equal(t, shedder.RuleTrial, v.Rule, name)
				a.Undo(r)
				require.Equal(t, shedder.RuleTrial, a.Admit(r).Rule, "%s: a later stage had refused it", name)
				tried++
			}
		}
		require.InDelta(t, 100/16, tried, 1, name)
	}
}

// The promises of a lot are told together.
func TestAcquireLetsCheapWorkOfAHighClassThroughAnOverloadOfDearWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShedder(t, shedder.Config{Concurrency: 16})
		var wg sync.WaitGroup
		work := func(class int, takes, has time.Duration) error {
			ctx, cancel := context.WithTimeout(t.Context(), has)
			defer cancel()
			p, err := s.Acquire(ctx, shedder.Request{Class: class, Classes: 2})
			if err == nil {
				time.Sleep(takes)
				p.Pass()
			}
			return err
		}
		// Nothing happens at the same time, so all runs are alike: left to chance, one in a
		// thousand has 40 ms in which no place comes free.
		for i := range 2000 {
			wg.Go(func() { _ = work(1, time.Duration(50+i*37%100)*ms+time.Duration(1+i*i%99_991), 2*time.Second) })
			synctest.Wait()
			if i%10 == 0 && i > 300 {
				wg.Go(func() {
					if err := work(0, ms, 40*ms); i > 1500 && err != nil {
						t.Error(err)
					}
				})
			}
			time.Sleep(3 * ms)
		}
		wg.Wait()
		requireAccount(t, s.State(s.Now()))
	})
}

// What a stage says of its service is taken off the time of those after it.
func TestAdaptiveTellsLaterStagesWhatMostServicesTake(t *testing.T) {
	for name, services := range map[string]int{"cold": 4, "warm": 400} {
		a, now := newAdaptive(t, shedder.AdaptiveConfig{}), time.Duration(0)
		for i := range services {
			took := 5 * ms
			if i%20 == 2 {
				took = 500 * ms
			}
			now += 10 * ms
			a.Done(done(now, took, shedder.Load{Concurrency: 4}))
		}
		r := ask(now, 4, 0)
		mean := a.Admit(r).Service
		r.Deadline = now + time.Second
		require.Less(t, a.Admit(r).Service, mean/2, name)
	}
}

// The dear calls are so rare that the deadline test does not believe all of their deviation.
func TestAdaptiveLetsCheapUrgentWorkWaitBesideRareDearWork(t *testing.T) {
	const workers, has = 32, 40 * ms
	a, now := newAdaptive(t, shedder.AdaptiveConfig{}), time.Duration(0)
	for i := range 2025 {
		now += ms
		d := done(now, 300*ms, shedder.Load{Concurrency: workers})
		if i%50 != 0 {
			d = done(now, ms, d.Load)
			d.Allowed, d.Urgent = has, ms
		}
		a.Done(d)
	}
	r := ask(now, workers, workers/2)
	r.Deadline = now + has
	v := a.Admit(r)
	require.Equal(t, shedder.Admit, v.Action)
	require.InEpsilon(t, ms, v.Service, 0.01)
}

// The first visit of a slip may have been in time by the mean, and no trial.
func TestAdaptiveTakesALaterVisitForATrialOnlyIfTheFirstWasOne(t *testing.T) {
	a, now := warmed(t, 64, 10*ms, 1000)
	visit := func(again bool) shedder.Verdict {
		r := ask(now, 64, 1)
		r.Deadline, r.Later, r.Again = now+8*ms, again, again
		return a.Admit(r)
	}
	require.Equal(t, shedder.RuleDeadline, visit(false).Rule)
	now += ms
	require.Equal(t, shedder.RuleDeadline, visit(true).Rule)

	now += time.Second
	require.Equal(t, shedder.RuleTrial, visit(false).Rule)
	require.Equal(t, shedder.RuleTrial, visit(true).Rule)
}
