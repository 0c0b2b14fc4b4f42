package law_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bench/overload/internal/bubble"
	"github.com/sedabus/seda/bench/overload/internal/law"
	"github.com/sedabus/seda/bench/overload/internal/report"
	"github.com/sedabus/seda/bench/overload/internal/score"
	"github.com/sedabus/seda/bench/overload/internal/shape"
	"github.com/sedabus/seda/bench/overload/internal/sim"
)

var small = sim.Scale{Name: "4x1ms", Workers: 4, Service: time.Millisecond}

func find(t *testing.T, name string) law.Row {
	t.Helper()
	for _, r := range append(law.All(), law.BrokenRows()...) {
		if r.Name == name {
			return r
		}
	}
	t.Fatalf("no law %q", name)
	return law.Row{}
}

// runs are the laws of which a run can be looked at.
func runs() []law.Row {
	return slices.DeleteFunc(law.All(), func(r law.Row) bool { return r.Grid != nil })
}

func TestRowsHaveNamesOfTheirOwn(t *testing.T) {
	t.Parallel()
	seen := map[string]bool{}
	for _, r := range append(law.All(), law.BrokenRows()...) {
		require.False(t, seen[r.Name], r.Name)
		seen[r.Name] = true
		require.NotEmpty(t, r.Kind)
	}
	require.True(t, seen[law.OurName] && seen[law.OracleName])
}

// Nobody does more work in time than who knows everything. A thousandth is
// what the order of jobs at the ends of a span makes.
func TestTheOracleIsNotBeaten(t *testing.T) {
	if bubble.Race {
		t.Skip("a simulation is one goroutine")
	}
	law.Silence()
	for _, sh := range shape.All() {
		if sh.Name == "below" || sh.Name == "batch" || sh.Only != nil {
			continue // long, and nothing is in short supply
		}
		spec := sh.Make(small)
		best := score.Of(report.Simulate(t, spec, find(t, law.OracleName), 1))
		require.Zero(t, best.Late, "%s: what the oracle lets in ends in time", sh.Name)
		for _, row := range runs() {
			s := score.Of(report.Simulate(t, sh.Make(small), row, 1))
			require.LessOrEqual(t, s.Good, best.Good*1.003, "%s: %s", sh.Name, row.Name)
		}
	}
}

// Every job that was let in has a fate at the end, whatever the law.
func TestNoJobIsLeftBehind(t *testing.T) {
	law.Silence()
	for _, row := range runs() {
		names := []string{"outage", "tandem", "classes", "deadlines"}
		if bubble.Race {
			names = names[:1]
		}
		for _, name := range names {
			for _, sh := range shape.All() {
				if sh.Name != name {
					continue
				}
				r := report.Simulate(t, sh.Make(small), row, 2)
				for i := range r.Jobs {
					require.NotEqual(t, sim.Pending, r.Jobs[i].Fate, "%s, %s: job %d", row.Name, name, i)
				}
			}
		}
	}
}

func TestMaxMin(t *testing.T) {
	t.Parallel()
	require.InDeltaSlice(t, []float64{1, 4.5, 4.5}, law.MaxMin([]float64{1, 9, 5}, 10), 1e-9)
	require.InDeltaSlice(t, []float64{1, 2}, law.MaxMin([]float64{1, 2}, 10), 1e-9)
	require.InDeltaSlice(t, []float64{5, 5}, law.MaxMin([]float64{50, 50}, 10), 1e-9)
	require.Empty(t, law.MaxMin(nil, 10))
}

// The documents tell by this row how much of the lead in deadlines is the
// stage's and not the law's.
func TestDroppingWhatHasExpiredDoesMuchWithoutALaw(t *testing.T) {
	t.Parallel()
	all := shape.All()
	sh := all[slices.IndexFunc(all, func(s shape.Shape) bool { return s.Name == "deadlines" })]
	of := func(name string) *score.Score { return score.Of(report.Simulate(t, sh.Make(small), find(t, name), 1)) }
	best, expire := of(law.OracleName), of("expire")
	require.Zero(t, expire.Shed)
	require.Greater(t, report.Goodput(expire, best), .8)
	require.Less(t, report.Goodput(of("none"), best), .1)
}

// The documents tell by these rows what the defaults of others cost them. With one
// worker each default lets so many wait that much ends late.
func TestTunedRowsDoWhatTheirDefaultsDoNot(t *testing.T) {
	t.Parallel()
	spec := &sim.Spec{
		Workers: 1, Service: time.Millisecond,
		Load: []sim.Piece{sim.Flat(2*time.Second, 2)}, To: 2 * time.Second,
	}
	of := func(name string) *score.Score { return score.Of(report.Simulate(t, spec, find(t, name), 1)) }
	best := of(law.OracleName)
	for tuned, plain := range map[string]string{"cap-tuned": "cap64", "failsafe-tuned": "failsafe", "x-rate-tuned": "x-rate"} {
		require.Greater(t, report.Goodput(of(tuned), best), .8, tuned)
		require.Less(t, report.Goodput(of(plain), best), .7, plain)
	}
}

// Whoever is careful looks at the context before starting work, whatever is at
// the door. Only none does not, to show what that costs.
func TestOnlyNoneServesWhatHasExpired(t *testing.T) {
	law.Silence()
	spec := &sim.Spec{Scale: small, Load: []sim.Piece{sim.Flat(200*time.Millisecond, 3)}, LooseIn: small.Service / 2}
	for _, row := range runs() {
		served := slices.ContainsFunc(report.Simulate(t, spec, row, 1).Jobs, func(j sim.Job) bool {
			return j.Attempts > 0 && j.Started > j.Deadline
		})
		if served != (row.Name == "none") {
			t.Errorf("%s serves what has expired: %v", row.Name, served)
		}
	}
}

// Netflix's laws are told of a timeout as a drop. These two lower their limit
// for it, which they would raise here otherwise.
func TestWhatHasExpiredIsADropToLawsOfLoss(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"vegas", "aimd"} {
		w := &sim.World{}
		c := find(t, name).New(nil)
		fill := func() (n int) {
			for c.Admit(w, &sim.Job{}) == sim.Admit {
				n++
			}
			return n
		}
		first := fill()
		n := first
		for range 10 {
			w.Now += time.Second
			c.Gone(w, &sim.Job{At: w.Now - time.Millisecond, Fate: sim.Dropped})
			for range n - 1 {
				c.Gone(w, &sim.Job{At: w.Now - time.Millisecond, Fate: sim.Completed})
			}
			n = fill()
		}
		require.Less(t, n, first, name)
	}
}

// Ours has a policy at each stage and counts all classes. A law of queue delay that
// looked at one queue alone, or at all as one, would never see this overload.
func TestLawsOfQueueDelaySeeEveryQueue(t *testing.T) {
	t.Parallel()
	behind := &sim.Spec{Stages: []sim.Stage{{Workers: 4, Service: small.Service / 4}, {Workers: 4, Service: small.Service}}}
	below := &sim.Spec{Classes: []sim.Class{{Part: .1}, {Part: .9}}}
	for name, specs := range map[string][]*sim.Spec{"codel-folly": {behind, below}, "lifo-fb": {behind}, "breakwater": {behind, below}} {
		for i, spec := range specs {
			spec.Scale, spec.Load = small, []sim.Piece{sim.Flat(2*time.Second, 2)}
			spec.Span = sim.Span{From: time.Second, To: 2 * time.Second}
			if s := score.Of(report.Simulate(t, spec, find(t, name), 1)); s.Late >= s.Good {
				t.Errorf("%s, case %d: %.2f s of work in time, %.2f s late", name, i, s.Good, s.Late)
			}
		}
	}
}
