package shedder_test

import (
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/shedder"
)

func guarded(t *testing.T, g shedder.Guards) *shedder.Shedder {
	t.Helper()
	return newShedder(t, shedder.Config{Policy: refusing(), Guards: g})
}

func TestGuardExempt(t *testing.T) {
	s := guarded(t, shedder.Guards{Exempt: []int{0, 2}})
	for class, want := range []shedder.Rule{shedder.RuleExempt, shedder.RuleBound, shedder.RuleExempt, shedder.RuleBound} {
		v := s.Decide(&shedder.Request{Class: class, Classes: 4})
		require.Equal(t, want, v.Rule)
		require.Equal(t, want == shedder.RuleBound, v.Action == shedder.Refuse)
		if want == shedder.RuleExempt {
			require.Equal(t, reason.None, v.Reason)
			require.Equal(t, 10.0, v.Limit, "the figures are those that the policy refused with")
		}
	}
	for _, class := range []int{-1, 8, math.MaxInt} {
		require.Equal(t, shedder.Refuse, s.Decide(&shedder.Request{Class: class}).Action)
	}
	st := s.State(0)
	require.EqualValues(t, 2, st.Rails)
	requireAccount(t, st)
}

func TestGuardFloorInFlight(t *testing.T) {
	s := guarded(t, shedder.Guards{FloorInFlight: 10})
	decide := func(waiting, busy int) shedder.Verdict {
		return s.Decide(&shedder.Request{Waiting: waiting, Busy: busy})
	}
	require.Equal(t, shedder.RuleFloor, decide(5, 4).Rule)
	require.Equal(t, shedder.Refuse, decide(6, 4).Action)
	require.Equal(t, shedder.RuleBound, decide(6, 4).Rule)
}

func TestGuardFloorRate(t *testing.T) {
	// A low floor starts with five admissions where its rate alone would allow one.
	for _, c := range []struct{ rate, offered, ahead float64 }{{100, 1000, 0}, {2, 50, 4}, {0.5, 20, 4}, {100, 50, 0}, {5000, 20000, 0}} {
		s := guarded(t, shedder.Guards{FloorRate: c.rate})
		const seconds = 20
		admitted, n := 0, int(c.offered*seconds)
		for i := range n {
			now := time.Duration(float64(i) / c.offered * float64(time.Second))
			v := s.Decide(&shedder.Request{Now: now})
			if v.Action == shedder.Admit {
				require.Equal(t, shedder.RuleFloor, v.Rule)
				admitted++
			}
		}
		want := min(c.rate, c.offered)*seconds + c.ahead
		require.InDelta(t, want, admitted, max(2, want/50), "rate %v", c.rate)
	}
}

// A low floor is there to keep light traffic from being shed, and that does not come at even intervals.
func TestGuardFloorRateHoldsAtLowRates(t *testing.T) {
	for _, rate := range []float64{0.5, 1, 10, 20, 100} {
		admitted := func(load float64, gap func() float64) (n int) {
			s := guarded(t, shedder.Guards{FloorRate: rate})
			now := 0.0
			for range 10_000 {
				now += gap() / (load * rate)
				if s.Decide(&shedder.Request{Now: time.Duration(now * float64(time.Second))}).Action == shedder.Admit {
					n++
				}
			}
			return n
		}
		assert.Greater(t, admitted(0.5, rand.New(rand.NewPCG(1, 2)).ExpFloat64), 9900, "at random, half the floor of %v", rate)
		assert.InDelta(t, 8000, admitted(1.25, func() float64 { return 1 }), 20, "evenly, a quarter above the floor of %v", rate)
	}
}

// What the policy admits counts for the floor as well.
func TestGuardFloorRateCountsAllAdmissions(t *testing.T) {
	p := &script{}
	s := newShedder(t, shedder.Config{Policy: p, Guards: shedder.Guards{FloorRate: 100}})
	for i := range 1000 {
		p.admit = nil
		r := &shedder.Request{Now: time.Duration(i) * milli}
		s.Decide(r)
		p.admit = refuse
		v := s.Decide(r)
		if i > 20 {
			require.Equal(t, shedder.Refuse, v.Action, "1000 a second are admitted: more than the floor")
		}
	}
}

func TestGuardFloorRateAndAClockThatJumps(t *testing.T) {
	s := guarded(t, shedder.Guards{FloorRate: 10})
	for _, now := range []time.Duration{0, 1 << 62, -1 << 62, -1 << 63, 1<<63 - 1, 0} {
		for range 10 {
			s.Decide(&shedder.Request{Now: now})
		}
	}
	requireAccount(t, s.State(0))
	require.Equal(t, shedder.Refuse, s.Decide(&shedder.Request{}).Action)
	require.Equal(t, shedder.RuleFloor, s.Decide(&shedder.Request{Now: 200 * milli}).Rule, "it goes on after the jumps")
}

func TestGuardFloorRateAndRequestsThatOvertakeEachOther(t *testing.T) {
	s := guarded(t, shedder.Guards{FloorRate: 100})
	for now := time.Second; now <= 2*time.Second; now += 10 * milli {
		for range 20 {
			s.Decide(&shedder.Request{Now: now})
			s.Decide(&shedder.Request{Now: now - 50*milli})
		}
	}
	require.InDelta(t, 110, s.State(0).Rails, 1)
}

// Where the process has stood still between the two, they are as far behind as after a clock was set.
func TestGuardFloorRateCountsAStandstillOnce(t *testing.T) {
	for _, still := range []time.Duration{11 * time.Second, time.Hour} {
		s := guarded(t, shedder.Guards{FloorRate: 100})
		admitted := func(now time.Duration) uint64 {
			before := s.State(0).Rails
			for range 20 {
				s.Decide(&shedder.Request{Now: now})
			}
			return s.State(0).Rails - before
		}
		require.EqualValues(t, 10, admitted(time.Second))
		var in uint64
		for _, apart := range []time.Duration{1, 3, 0, 2} {
			in += admitted(time.Second + still + apart)
			in += admitted(time.Second + apart)
		}
		require.EqualValues(t, 10, in, "one burst after %v", still)
		require.EqualValues(t, 5, admitted(time.Second+still+55*milli), "and the rate from there")
		requireAccount(t, s.State(0))
	}
}

func TestGuardMaxShare(t *testing.T) {
	for _, share := range []float64{0.01, 0.3, 0.999, 1} {
		s := guarded(t, shedder.Guards{MaxShare: share})
		shed, run := 0, 0
		for i := range 10_000 {
			v := s.Decide(&shedder.Request{})
			if v.Action == shedder.Refuse {
				shed++
			} else {
				require.Equal(t, shedder.RuleShare, v.Rule)
			}
			require.LessOrEqual(t, float64(shed), share*float64(i+1)+1e-6)
		}
		require.InDelta(t, share*10_000, shed, 2)

		// After a quiet time a burst may be shed, but not for long.
		p := &script{}
		require.NoError(t, s.Tune(func(c *shedder.Config) { c.Policy = p }))
		for range 100_000 {
			s.Decide(&shedder.Request{})
		}
		p.admit = refuse
		for n := 1; n <= 1000; n++ {
			if s.Decide(&shedder.Request{}).Action == shedder.Refuse {
				run++
			}
			require.LessOrEqual(t, float64(run), share*float64(n+100)+1+1e-6, "of %d", n)
		}
	}
}

func TestGuardsReachThePolicyAndAreTunedLive(t *testing.T) {
	var seen shedder.Guards
	p := &script{
		admit: func(r *shedder.Request) shedder.Verdict { seen = *r.Guards; return refuse(r) },
		done:  func(d *shedder.Done) { seen = *d.Guards },
	}
	s := newShedder(t, shedder.Config{Policy: p, Guards: shedder.Guards{MaxTarget: 5 * milli}})
	s.Decide(&shedder.Request{})
	require.Equal(t, 5*milli, seen.MaxTarget)
	require.NoError(t, s.Tune(func(c *shedder.Config) { c.Guards = shedder.Guards{Baseline: milli, Exempt: []int{0}} }))
	s.Done(&shedder.Done{N: 1})
	require.Equal(t, shedder.Guards{Baseline: milli, Exempt: []int{0}}, seen)
	require.Equal(t, shedder.RuleExempt, s.Decide(&shedder.Request{}).Rule)
	require.NoError(t, s.Tune(func(c *shedder.Config) { c.Guards = shedder.Guards{} }))
	require.Equal(t, shedder.Refuse, s.Decide(&shedder.Request{}).Action)
}

// The rails of the adaptive law name themselves.
func TestGuardMaxTargetOfTheAdaptiveLaw(t *testing.T) {
	s := newShedder(t, shedder.Config{})
	warm(s)
	r := &shedder.Request{Now: 200 * milli, Waiting: 3, Ahead: 3, Busy: 4, Concurrency: 4}
	require.Equal(t, shedder.Admit, s.Decide(r).Action)
	require.NoError(t, s.Tune(func(c *shedder.Config) { c.Guards.MaxTarget = milli / 2 }))
	v := s.Decide(r)
	require.Equal(t, shedder.Refuse, v.Action)
	require.Equal(t, shedder.RuleTarget, v.Rule)
}

// Who is pushed out was shed, after all: where a rail admits, nobody has to go.
func TestGuardsSpareWhoWouldBePushedOut(t *testing.T) {
	push := func(*shedder.Request) shedder.Verdict {
		return shedder.Verdict{Action: shedder.PushOut, Rule: shedder.RuleBound, Limit: 10, Value: 11}
	}
	full := shedder.Request{Classes: 2, Waiting: 9, Evictable: 9, Busy: 2}
	for _, c := range []struct {
		guards shedder.Guards
		want   shedder.Rule
	}{
		{shedder.Guards{FloorInFlight: 12}, shedder.RuleFloor},
		{shedder.Guards{FloorRate: 1}, shedder.RuleFloor},
		{shedder.Guards{MaxShare: 0.5}, shedder.RuleShare},
	} {
		s := newShedder(t, shedder.Config{Policy: &script{admit: push}, Guards: c.guards})
		v := s.Decide(&full)
		require.Equal(t, shedder.Admit, v.Action, "%+v", c.guards)
		require.Equal(t, c.want, v.Rule)
		st := s.State(0)
		require.EqualValues(t, 1, st.Rails)
		require.Zero(t, st.PushedOut)
		requireAccount(t, st)
	}

	// They count for MaxShare like all that is shed.
	s := newShedder(t, shedder.Config{Policy: &script{admit: push}, Guards: shedder.Guards{MaxShare: 0.3}})
	for range 10_000 {
		s.Decide(&full)
	}
	require.InDelta(t, 3000, s.State(0).PushedOut, 2)

	// A class that is exempt takes the place of one that is not.
	s = newShedder(t, shedder.Config{Policy: &script{admit: push}, Guards: shedder.Guards{Exempt: []int{0}}})
	require.Equal(t, shedder.PushOut, s.Decide(&full).Action)
}

// Work that a later stage refuses is not admitted, and must not use up the floor of the other work.
func TestGuardFloorRateDoesNotCountWhatIsUndone(t *testing.T) {
	for name, undone := range map[string]func(*shedder.Request) shedder.Verdict{"by the floor": refuse, "by the policy": nil} {
		for _, provisional := range []bool{false, true} {
			p := &script{}
			s := newShedder(t, shedder.Config{Policy: p, Guards: shedder.Guards{FloorRate: 100}})
			admitted := 0
			for i := range 10_000 {
				r := &shedder.Request{Now: time.Duration(i) * milli, Later: provisional, Provisional: provisional}
				p.admit = undone
				if s.Decide(r).Action == shedder.Admit {
					s.Undo(r)
				}
				p.admit = refuse
				if s.Decide(r).Action == shedder.Admit {
					admitted++
				}
			}
			require.InDelta(t, 1010, admitted, 2, "admitted %s, provisional: %v", name, provisional)
		}
	}
}

// An admission above the floor takes nothing from it, so there is nothing to give back.
func TestGuardFloorRateGainsNothingByAnUndo(t *testing.T) {
	p := &script{}
	s := newShedder(t, shedder.Config{Policy: p, Guards: shedder.Guards{FloorRate: 100}})
	for i := range 1000 {
		p.admit = nil
		r := &shedder.Request{Now: time.Duration(i) * milli}
		s.Decide(r)
		s.Decide(r)
		s.Undo(r)
		p.admit = refuse
		if v := s.Decide(r); i > 20 {
			require.Equal(t, shedder.Refuse, v.Action, "1000 a second stay admitted")
		}
	}
}
