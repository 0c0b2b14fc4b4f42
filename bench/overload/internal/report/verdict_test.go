package report_test

import (
	"bytes"
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bench/overload/internal/gate"
	"github.com/sedabus/seda/bench/overload/internal/law"
	"github.com/sedabus/seda/bench/overload/internal/report"
	"github.com/sedabus/seda/bench/overload/internal/score"
)

// made is a run that has not taken place: the goodput of each law for three seeds, beside an oracle's of 1.
func made(t *testing.T, goodput map[string][]float64) (*report.Plan, report.Data) {
	t.Helper()
	p := plan(t, "step", "4x100ms", law.OurName+" vegas none")
	p.Seeds = 3
	goodput[law.OracleName] = []float64{1, 1, 1}
	d := report.Data{}
	for name, all := range goodput {
		key := report.Key{Shape: "step", Scale: "4x100ms", Law: name}
		for _, good := range all {
			d[key] = append(d[key], &score.Score{Good: good})
		}
	}
	return p, d
}

func TestARivalThatIsBetterBeyondNoiseIsNamed(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		rival []float64
		named bool
	}{
		{[]float64{.52, .72, .92}, true},
		{[]float64{.5005, .7005, .9005}, false},
		{[]float64{.6, .69, .95}, false},
	} {
		p, d := made(t, map[string][]float64{law.OurName: {.5, .7, .9}, "vegas": c.rival, "none": {1, 1, 1}})
		var out bytes.Buffer
		require.NoError(t, report.Better(&out, p, d, law.OurName))
		require.Equal(t, c.named, bytes.Contains(out.Bytes(), []byte("vegas")), "%v\n%s", c.rival, &out)
		require.Equal(t, !c.named, bytes.Contains(out.Bytes(), []byte("none")), "%v\n%s", c.rival, &out)
	}
}

// A miss is excused as out of reach only where that is known, and counts all the same.
func TestTheOutcomesOfAGate(t *testing.T) {
	t.Parallel()
	unknown := math.NaN()
	for _, c := range []struct {
		ours    []float64
		most    float64
		outcome string
		missed  int
	}{
		{[]float64{.9, .9, .9}, unknown, "met", 0},
		{[]float64{.7, .85, 1}, unknown, "met, interval reaches beyond", 0},
		{[]float64{.6, .75, .9}, unknown, "MISSED, interval reaches it", 1},
		{[]float64{.5, .5, .5}, unknown, "MISSED", 1},
		{[]float64{.5, .5, .5}, .8, "MISSED", 1},
		{[]float64{.5, .5, .5}, .79, "MISSED, out of reach", 1},
		{[]float64{1, 1, unknown}, unknown, "MISSED: never", 1},
	} {
		p, d := made(t, map[string][]float64{law.OurName: c.ours})
		g := gate.Gate{
			Shape: "step", Least: true, Limit: func(*gate.Cell) float64 { return .8 },
			Value: func(cell *gate.Cell, seed int) float64 { return cell.Ours[seed].Good },
			Most:  func(*gate.Cell) (float64, string) { return c.most, "a bound" },
		}
		var out bytes.Buffer
		missed, err := report.Verdict(&out, p, d, law.OurName, []gate.Gate{g})
		require.NoError(t, err)
		require.Equal(t, c.missed, missed, out.String())
		require.Regexp(t, `\| `+c.outcome+` *\|`, out.String())
	}
}
