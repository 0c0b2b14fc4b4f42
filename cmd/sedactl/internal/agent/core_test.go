package agent

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/internal/offered"
	"github.com/sedabus/seda/tune/api"
)

// drive gives a core a reading every five seconds for an hour, and returns what
// it set.
func drive(t *testing.T, s Stage, from int, offeredLoad func(n int) float64) []int {
	t.Helper()
	return driveTelling(t, s, from, offeredLoad, func(int) {})
}

// driveTelling is drive that tells at which readings it set something.
func driveTelling(t *testing.T, s Stage, from int, offeredLoad func(n int) float64, changed func(n int)) (set []int) {
	t.Helper()
	p := &Policy{Stages: map[string]Stage{"work": s}}
	require.NoError(t, p.Complete())
	stage := p.Stages["work"]
	core, have := NewCore(&stage), from
	for n := range 720 {
		load := offeredLoad(n)
		busy := min(load, float64(have))
		d := core.Decide(time.Unix(int64(5*n), 0), &Reading{Concurrency: have, Load: offered.Load{
			Known: true, Span: span, Arrivals: 1000 * load, Calls: 1000 * busy, Service: time.Millisecond, Offered: load, Busy: busy,
		}})
		assert.NotEmpty(t, d.Why)
		if d.Concurrency != have {
			have = d.Concurrency
			set = append(set, have)
			changed(n)
		}
	}
	return set
}

// alternating is a load that is one, then the other.
func alternating(one, other float64) func(int) float64 {
	return func(n int) float64 {
		if n%2 == 0 {
			return one
		}
		return other
	}
}

func TestLoadsOnTheEdge(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		stage Stage
		from  int
		load  func(int) float64
		set   []int
	}{
		"between two and three": {Stage{OfferedLoad: 0.8, Max: 20}, 2, alternating(1.99*0.8, 2.01*0.8), nil},
		"one too many":          {Stage{OfferedLoad: 0.8, Max: 20}, 3, alternating(1.99*0.8, 2.01*0.8), nil},
		"six and ten":           {Stage{OfferedLoad: 0.8, Max: 20}, 6, alternating(6*0.8, 10*0.8), []int{10}},
		"least is most":         {Stage{OfferedLoad: 0.8, Min: 5, Max: 5}, 5, alternating(1, 100), nil},
		"outside the bounds":    {Stage{OfferedLoad: 0.8, Min: 5, Max: 5}, 50, alternating(1, 100), []int{5}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			assert.Equal(t, c.set, drive(t, c.stage, c.from, c.load))
		})
	}
}

// However long each of two loads lasts, it goes each way once in a stabilisation window at most.
func TestLoadsOnTheEdgeForLonger(t *testing.T) {
	t.Parallel()
	const window = 12 // readings
	for _, loads := range [][2]float64{{1.99, 2.01}, {6, 10}} {
		for lasts := 1; lasts <= 5*window; lasts++ {
			var at []int
			set := driveTelling(t, Stage{OfferedLoad: 0.8, Max: 20}, int(loads[0]+0.5), func(n int) float64 {
				return 0.8 * loads[n/lasts%2]
			}, func(n int) { at = append(at, n) })
			for i := 2; i < len(set); i++ {
				require.NotEqual(t, set[i] > set[i-1], set[i-1] > set[i-2], "%v for %d readings each: %v", loads, lasts, set)
				require.GreaterOrEqual(t, at[i]-at[i-2], window, "%v for %d readings each: at %v", loads, lasts, at)
			}
			if loads[1] < 3 {
				require.Empty(t, set, "for %d readings each", lasts)
			} else if lasts <= window {
				require.Equal(t, []int{10}, set, "for %d readings each", lasts)
			}
		}
	}
}

// Once all arrivals are served, more handlers get no more done, and are no less
// right for that.
func TestEnoughIsNotFutile(t *testing.T) {
	t.Parallel()
	assert.Equal(t, []int{5}, drive(t, Stage{OfferedLoad: 0.8, Max: 20}, 4, alternating(4, 4)))
	tight := Stage{OfferedLoad: 0.95, Max: 40, Tolerance: 0.01}
	assert.Equal(t, []int{19}, drive(t, tight, 18, alternating(18.05, 18.05)), "all but one are busy")
}

// What the handlers call does 8,000 a second however many ask. The step of the policy, or
// bounds of the program, may keep the way back from being gone at once.
func TestHandlersThatDidNotHelpAreTakenBackAllTheWay(t *testing.T) {
	t.Parallel()
	const enough = 8
	for name, c := range map[string]struct {
		step   Whole
		allows func(n, from, to int) int
	}{
		"a step of the policy":  {2, func(_, _, to int) int { return to }},
		"a step of the program": {0, func(_, from, to int) int { return min(max(to, from-2), from+2) }},
		"once a minute": {0, func(n, from, to int) int {
			if n%12 != 0 {
				return from
			}
			return to
		}},
	} {
		core := NewCore(&Stage{OfferedLoad: 0.8, Min: 1, Max: 100, Step: c.step, DownAfter: Duration{time.Minute}, Tolerance: 0.1})
		core.past = []wish{{}} // it has run for a while
		have, most := enough, 0
		for n := range 60 {
			service := time.Millisecond * time.Duration(have) / enough
			d := core.Decide(time.Unix(int64(5*n), 0), &Reading{Concurrency: have, Load: offered.Load{
				Known: true, Span: span, Arrivals: 16_000, Calls: 8000, Service: service, Offered: 16_000 * service.Seconds(), Busy: float64(have),
			}})
			if c.step > 0 {
				assert.InDelta(t, have, d.Concurrency, float64(c.step), name)
			}
			have = c.allows(n, have, d.Concurrency)
			most = max(most, have)
		}
		assert.Greater(t, most, enough, name)
		assert.Equal(t, enough, have, name)
	}
}

func TestStepsAndWindows(t *testing.T) {
	t.Parallel()
	assert.Equal(t, []int{13, 16, 19, 22, 25}, drive(t, Stage{OfferedLoad: 0.8, Max: 25, Step: 3}, 10, alternating(80, 80)))
	assert.Equal(t, []int{50, 25, 13, 12}, drive(t, Stage{OfferedLoad: 0.8, Max: 100}, 100, alternating(8, 8)), "a half at most")
	up := Stage{OfferedLoad: 0.8, Max: 100, UpAfter: Duration{time.Minute}}
	short := func(n int) float64 {
		if n%20 == 10 { // a peak that is over soon
			return 60
		}
		return 8
	}
	assert.Empty(t, drive(t, up, 12, short))
	assert.NotEmpty(t, drive(t, Stage{OfferedLoad: 0.8, Max: 100}, 12, short))
}

func TestPolicyFaults(t *testing.T) {
	t.Parallel()
	p := &Policy{
		Every: Duration{time.Millisecond}, Lease: Duration{time.Nanosecond}, OnExpiry: "explode",
		Stages: map[string]Stage{"a": {Utilisation: 2, Wait: Duration{time.Second}, Min: -1, Max: -2, Step: -1, Tolerance: 7, UpAfter: Duration{-1}, DownAfter: Duration{1}}, "b": {Max: 1}},
	}
	err := p.Complete()
	for _, want := range []string{
		"every is 1ms: must be from 1s to 1m", "lease is 1ns: must be from three times every to 24h", "on_expiry is explode: must be revert or keep",
		"stages.a.utilisation is 2: must be from 0.05 to 0.95", "stages.a.target is given 2 times: must be only one of utilisation, offered_load and wait",
		"stages.a.min is -1", "stages.a.max is -2", "stages.a.step is -1", "stages.a.up_after is -1ns", "stages.a.down_after is 1ns", "stages.a.tolerance is 7",
		"stages.b.target is missing: must be one of",
	} {
		assert.ErrorContains(t, err, want)
	}
	require.ErrorContains(t, (&Policy{}).Complete(), "stages is empty")
}

// Those that hang do not queue for what the others share: these get quicker by more than the handlers get fewer.
func TestHandlersThatHangDoNotMakeItTryAgainAtOnce(t *testing.T) {
	t.Parallel()
	const hung, most = 6, 100.0
	core := NewCore(&Stage{OfferedLoad: 0.8, Min: 1, Max: 100, DownAfter: Duration{time.Minute}, Tolerance: 0.1})
	core.past = []wish{{}} // it has run for a while
	have, raises := 8, 0
	for n := range 100 {
		service := time.Second * time.Duration(have-hung) / most
		d := core.Decide(time.Unix(int64(5*n), 0), &Reading{Concurrency: have, Load: offered.Load{
			Known: true, Span: span, Arrivals: 4 * most, Calls: most, Service: service, Offered: hung + 4*most*service.Seconds(), Busy: float64(have),
		}})
		if have == 8 && d.Concurrency > have {
			raises++
		}
		have = d.Concurrency
	}
	assert.Equal(t, 1, raises)
	assert.Equal(t, 8, have)
}

// A program may well write the largest number there is for no bound.
func TestBoundsBeyondAnIntBindNothing(t *testing.T) {
	t.Parallel()
	for _, huge := range []float64{math.MaxInt64, math.MaxFloat64} {
		for _, to := range []int{4, 16} {
			assert.Equal(t, to, within(&api.Setting{Max: &huge}, 8, to))
			assert.Equal(t, to, within(&api.Setting{MaxStep: &huge}, 8, to))
		}
	}
}

func TestTheBoundsOfTheProgramHoldAsWell(t *testing.T) {
	t.Parallel()
	least, most, step := 2.5, 12.0, 4.0
	s := &api.Setting{Min: &least, Max: &most, MaxStep: &step}
	assert.Equal(t, []int{3, 9, 12}, []int{within(s, 5, 1), within(s, 5, 20), within(s, 10, 20)})
}
