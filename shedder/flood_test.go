package shedder_test

import (
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/shedder"
)

const micro = time.Microsecond

// inShell is a shedder as a policy, so that the simulation can ask it.
type inShell struct{ *shedder.Shedder }

func (p inShell) Admit(r *shedder.Request) shedder.Verdict     { return p.Decide(r) }
func (p inShell) Inspect(now time.Duration, st *shedder.State) { *st = p.State(now) }

// What is refused right behind another refusal, without asking the law, makes no
// difference to what a stage gets done nor to how long work waits.
func TestFloodRefusesWhatTheLawDoes(t *testing.T) {
	for _, s := range []sim{
		{workers: 2, mean: 20 * micro, load: step(0.5, 10, 200*ms, 500*ms), until: 800 * ms},
		{workers: 64, mean: ms / 2, load: step(0.5, 3, 200*ms, 500*ms), until: 800 * ms},
	} {
		s.seed = 1
		s.policy = newAdaptive(t, shedder.AdaptiveConfig{})
		law := s.run()
		sh := newShedder(t, shedder.Config{})
		s.policy = inShell{sh}
		shell := s.run()

		require.Positive(t, law.shed)
		require.InEpsilon(t, law.shed, shell.shed, 0.002)
		require.InDelta(t, law.used(&s), shell.used(&s), 0.001)
		require.InEpsilon(t, law.p99(), shell.p99(), 0.05)
		require.Less(t, shell.lastShed, 501*ms, "nothing is refused once it is over")
		st := sh.State(s.until)
		requireAccount(t, st)
		require.Equal(t, uint64(shell.shed), st.Shed)
	}
}

// flooded returns a shedder that refuses in a flood, and the request that it
// refused last.
func flooded(t *testing.T) (*shedder.Shedder, *shedder.Request) {
	t.Helper()
	s := newShedder(t, shedder.Config{})
	warm(s)
	r := &shedder.Request{Now: time.Second, Waiting: 500, Ahead: 500, Busy: 4, Concurrency: 4}
	for range 1000 {
		r.Now += micro
		v := s.Decide(r)
		require.Equal(t, shedder.Refuse, v.Action)
		require.Equal(t, shedder.RuleBound, v.Rule)
		require.Equal(t, reason.Shed, v.Reason)
		require.InDelta(t, 500, v.Value, 0)
		require.Less(t, v.Limit, 100.)
		require.InDelta(t, 501*ms/4, v.Wait, float64(ms))
		require.Equal(t, ms, v.Service)
		require.GreaterOrEqual(t, v.RetryAfter, v.Wait)
	}
	return s, r
}

func TestFloodIsCounted(t *testing.T) {
	s, r := flooded(t)
	st := s.State(r.Now)
	require.Equal(t, uint64(1000), st.Shed)
	requireAccount(t, st)
	require.Less(t, r.Now-st.At, 100*micro, "the latest refusal is known to a tenth of a millisecond")
	require.True(t, s.Overloaded(r.Now))
	require.Less(t, st.Burst, 0.5, "refusals spend the burst budget, whoever makes them")
}

// Nobody has to wait for the end of a flood that is over, or not wanted any more.
func TestFloodEndsAtOnce(t *testing.T) {
	for name, end := range map[string]func(*shedder.Shedder, *shedder.Request){
		"a shorter queue": func(_ *shedder.Shedder, r *shedder.Request) { r.Waiting, r.Ahead = 1, 1 },
		"killed":          func(s *shedder.Shedder, _ *shedder.Request) { s.Kill(true) },
		"observed": func(s *shedder.Shedder, _ *shedder.Request) {
			require.NoError(t, s.Tune(func(c *shedder.Config) { c.Mode = shedder.Observe }))
		},
		"a floor": func(s *shedder.Shedder, _ *shedder.Request) {
			require.NoError(t, s.Tune(func(c *shedder.Config) { c.Guards.FloorInFlight = 1000 }))
		},
		"another policy": func(s *shedder.Shedder, _ *shedder.Request) {
			require.NoError(t, s.Tune(func(c *shedder.Config) { c.Policy = &script{} }))
		},
		"held":                     func(_ *shedder.Shedder, r *shedder.Request) { r.Held = true },
		"a higher class":           func(_ *shedder.Shedder, r *shedder.Request) { r.Classes, r.Ahead, r.Evictable = 2, 0, 500 },
		"a short queue of its own": func(_ *shedder.Shedder, r *shedder.Request) { r.Place = 1 },
		"a clock set back":         func(_ *shedder.Shedder, r *shedder.Request) { r.Now, r.Waiting, r.Ahead = 5, 0, 0 },
	} {
		s, r := flooded(t)
		end(s, r)
		require.NotEqual(t, shedder.Refuse, s.Decide(r).Action, name)
		requireAccount(t, s.State(r.Now))
	}
}

// A burst that comes right behind an idle worker has the room that the law gives it.
func TestFloodForgetsItselfWhenIdle(t *testing.T) {
	s, law := newShedder(t, shedder.Config{}), newAdaptive(t, shedder.AdaptiveConfig{})
	warm(s)
	for i := range 200 {
		law.Done(done(time.Duration(i)*ms, ms, shedder.Load{Busy: 4, Concurrency: 4}))
	}
	now, most := time.Second, 0
	same := func(waiting, busy int) {
		now += micro
		r := &shedder.Request{Now: now, Waiting: waiting, Ahead: waiting, Busy: busy, Concurrency: 4}
		want := law.Admit(r).Action
		require.Equal(t, want, s.Decide(r).Action, "%d wait", waiting)
		if want == shedder.Admit {
			most = max(most, waiting)
		}
	}
	for range 8 { // nothing has ended for long, so that hardly any may wait
		same(50, 4)
	}
	same(0, 3)
	for waiting := range 60 {
		same(waiting, 4)
	}
	require.Greater(t, most, 10)
}

func TestFloodFromManySides(t *testing.T) {
	s := newShedder(t, shedder.Config{})
	warm(s)
	var wg sync.WaitGroup
	const each = 5000
	for range 4 {
		wg.Go(func() {
			r := &shedder.Request{Now: time.Second, Waiting: 500, Ahead: 500, Busy: 4, Concurrency: 4}
			for i := range each {
				r.Now += micro
				if i%100 == 0 {
					tell(s, r.Now, ms)
				}
				s.Decide(r)
			}
		})
	}
	wg.Wait()
	st := s.State(2 * time.Second)
	require.Equal(t, uint64(4*each), st.Shed)
	requireAccount(t, st)
}

func TestRefuseAgainIsDecideInAFloodAndNothingElse(t *testing.T) {
	s, r := flooded(t)
	require.True(t, s.Floods(r.Now+micro))
	require.True(t, s.RefuseAgain(r.Now+micro, 0, r.Waiting))
	require.False(t, s.RefuseAgain(r.Now+micro, 0, 1), "a shorter queue")
	require.False(t, s.RefuseAgain(r.Now+ms, 0, r.Waiting), "later")
	s.Kill(true)
	require.False(t, s.RefuseAgain(r.Now+micro, 0, r.Waiting), "killed")
	st := s.State(r.Now)
	require.Equal(t, uint64(1001), st.Shed)
	requireAccount(t, st)
	require.False(t, newShedder(t, shedder.Config{}).RefuseAgain(0, 0, 1<<30), "nothing was refused before")
}

func TestAllocs_FloodsAndRefuseAgain(t *testing.T) {
	s, r := flooded(t)
	require.Zero(t, testing.AllocsPerRun(100, func() { s.RefuseAgain(r.Now, 0, r.Waiting) }))
}

// A deadline changes nothing about a flood as long as the law would not find it missed, and is never
// taken for safe where it would.
func TestFloodTellsDeadlinesApartAsTheLawDoes(t *testing.T) {
	for _, workers := range []int{1, 4, 64} {
		s, law := newShedder(t, shedder.Config{}), newAdaptive(t, shedder.AdaptiveConfig{})
		load := shedder.Load{Waiting: 5000, Ahead: 5000, Busy: workers, Concurrency: workers}
		for i := range 1000 {
			d := done(time.Duration(i)*ms, ms/10+time.Duration(i%2)*2*ms, load)
			s.Done(d)
			law.Done(d)
		}
		now, again, rules := time.Second, 0, map[shedder.Rule]int{}
		for left := time.Hour; left > ms; left -= left / 200 {
			for _, deadline := range []time.Duration{now + 2*time.Hour, now + 2*time.Hour, now + left} {
				now += micro
				r := &shedder.Request{Now: now, Deadline: deadline, Load: load}
				want := law.Admit(r).Rule
				rules[want]++
				if s.RefuseAgain(now, deadline, load.Waiting) {
					again++
					require.Equal(t, shedder.RuleBound, want, "%d workers, %v left", workers, left)
				}
				require.Equal(t, want, s.Decide(r).Rule, "%d workers, %v left", workers, left)
			}
		}
		require.Positive(t, rules[shedder.RuleDeadline])
		require.Greater(t, again, rules[shedder.RuleBound]*9/10)
		requireAccount(t, s.State(now))
	}
}

func TestFloodTakesNoNegativeCountForALongerQueue(t *testing.T) {
	s, r := flooded(t)
	r.Waiting, r.Ahead, r.Starting = 1, 1, -1000
	require.Equal(t, shedder.Admit, s.Decide(r).Action)
}

// The latest refusal must not speak for a request that a rail would let in.
func TestAFloodPassesNoGuardRail(t *testing.T) {
	s := newShedder(t, shedder.Config{Guards: shedder.Guards{MaxShare: .9}})
	warm(s)
	r := &shedder.Request{Now: time.Second, Waiting: 500, Ahead: 500, Busy: 4, Concurrency: 4}
	for range 10_000 {
		r.Now += micro
		s.Decide(r)
	}
	st := s.State(r.Now)
	requireAccount(t, st)
	require.InDelta(t, 9000, st.Shed, 91)
}
