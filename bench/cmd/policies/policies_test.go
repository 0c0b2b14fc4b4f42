package main

import (
	"bytes"
	"io"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bench/internal/load"
	"github.com/sedabus/seda/bench/internal/report"
	"github.com/sedabus/seda/bench/internal/stat"
)

// TestMain lets the tests' own program do what a measuring child does.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "--one" {
		main()
		return
	}
	os.Exit(m.Run())
}

// TestCost: the part that is none of the workloads is measured, too.
func TestCost(t *testing.T) {
	o, err := parse([]string{"--only", "cost", "--pairs", "1", "--dur", "10ms", "--wait", "0s", "--limit", "1"}, io.Discard)
	require.NoError(t, err)
	var out bytes.Buffer
	_, err = run(t.Context(), o, &out, io.Discard)
	require.NoError(t, err)
	require.Contains(t, out.String(), "| handle ")
	require.NotContains(t, out.String(), "NaN")
}

func TestParse(t *testing.T) {
	o, err := parse(nil, io.Discard)
	require.NoError(t, err)
	require.Equal(t, parts, o.only)
	for _, args := range [][]string{{"--only", "all"}, {"--pairs", "0"}, {"--dur", "1ms"}, {"more"}} {
		_, err := parse(args, io.Discard)
		require.Error(t, err, args)
	}
}

// TestPlanMeasuresBothSidesInTheSameRounds: the two cells of every row are in
// one group.
func TestPlanMeasuresBothSidesInTheSameRounds(t *testing.T) {
	p := newPlan(parts, nil)
	require.NotEmpty(t, p.Rows)
	for _, r := range p.Rows {
		found := false
		for _, g := range p.Groups {
			has := map[report.Cell]bool{}
			for _, c := range g {
				has[c] = true
			}
			found = found || has[r.Cell] && has[r.Base]
		}
		assert.True(t, found, "%v", r)
	}
}

// fake is a book in which Credit has the given rate and wait beside a Block of 1
// and 1, in three equal rounds.
func fake(only string, rate, wait float64) book {
	b := book{plan: newPlan([]string{only}, nil), seed: 1}
	b.data.Samples = map[report.Cell][]load.Sample{}
	for _, g := range b.plan.Groups {
		for _, c := range g {
			s := load.Sample{Messages: 1000, Seconds: 1, Waits: 1, Inside: load.Inside{WaitP50: 1, WaitP99: 1, Service: 1}}
			if c.System[0] == 'c' {
				s.Seconds, s.Waits, s.Inside.WaitP50, s.Inside.WaitP99 = 1/rate, wait, wait, wait
			}
			b.data.Samples[c] = []load.Sample{s, s, s}
		}
	}
	return b
}

func TestGates(t *testing.T) {
	for _, c := range []struct {
		only       string
		rate, wait float64
		missed     int
	}{
		{"rate", 1, 1, 0},
		{"rate", 0.9, 1, 24},
		{"rate", 1, 1.1, 24},
		{"wait", 1, 1, 0},
		{"wait", 1, 5, 36},
		{"ring", 1, 1, 0},
		{"cost", 1, 1, 0},
	} {
		b := fake(c.only, c.rate, c.wait)
		var out bytes.Buffer
		require.NoError(t, b.tables(&out))
		missed, err := b.gates(&out)
		require.NoError(t, err)
		assert.Equal(t, c.missed, missed, "%+v\n%s", c, out.String())
	}
}

// The strong word needs as much here as in the other tables.
func TestBetterNeedsAClearLead(t *testing.T) {
	assert.Equal(t, "non-inferior", word(stat.Estimate{Mid: 1.24, Low: 1.19, High: 1.46}))
	assert.Equal(t, "better", word(stat.Estimate{Mid: 1.4, Low: 1.3, High: 1.5}))
}

func TestTablesSayWhatIsNotToBeTrusted(t *testing.T) {
	tables := func(others ...float64) string {
		b := fake("cost", 1, 1)
		for c, samples := range b.data.Samples {
			s := samples[0]
			b.data.Samples[c] = nil
			for _, s.Others = range others {
				b.data.Samples[c] = append(b.data.Samples[c], s)
			}
		}
		var out bytes.Buffer
		require.NoError(t, b.tables(&out))
		return out.String()
	}
	assert.NotContains(t, tables(0, 0, 0, 0, 0, 0, 0.5), " rows")
	assert.Contains(t, tables(0, 0, 0, 0, 0, 0.5), "fewer than 6 rounds count")
	assert.Contains(t, tables(0, 0.5, 0.5, 0.5, 0.5), "In 2 of 2 rows others took more than 12 %")
	assert.Contains(t, tables(0), "In 2 of 2 rows fewer than 6 rounds count")
	assert.Contains(t, tables(0, 0, 0, 0.5, 0.5, 0.5), "fewer than 6 rounds count")
}

// missedIn returns the lines of the bounds that b misses.
func missedIn(t *testing.T, b *book) (lines []string) {
	t.Helper()
	var out bytes.Buffer
	missed, err := b.gates(&out)
	require.NoError(t, err)
	for line := range strings.Lines(out.String()) {
		if strings.Contains(line, "**missed**") {
			lines = append(lines, line)
		}
	}
	require.Len(t, lines, missed)
	return lines
}

// spoil changes what was measured of a workload, in the systems with Credit.
func spoil(b *book, workload string, change func(*load.Sample)) {
	for c, samples := range b.data.Samples {
		if c.Workload == workload && strings.HasPrefix(c.System, "credit") {
			for i := range samples {
				change(&samples[i])
			}
		}
	}
}

func TestEachBoundCanBeMissedAlone(t *testing.T) {
	for _, c := range []struct {
		only, workload, what string
		change               func(*load.Sample)
	}{
		{"ring", "R3", "ring beside its pipeline", func(s *load.Sample) { s.Seconds = 1.06 }},
		{"cost", cost, "a publish over Block's", func(s *load.Sample) { s.Seconds += 1000 * 31e-9 }},
		{"cost", cost, "its allocations", func(s *load.Sample) { s.Allocs = 0.002 }},
		{"wait", "S8c1024", "wait p50", func(s *load.Sample) { s.Inside.WaitP50 = 2.3 }},
		{"wait", "S8c1024", "wait p99, in", func(s *load.Sample) { s.Inside.WaitP99 = 4.1 }},
		{"wait", "S64c16384", "growth", func(s *load.Sample) { s.Inside.WaitP99 = 1.3 }},
	} {
		b := fake(c.only, 1, 1)
		spoil(&b, c.workload, c.change)
		lines := missedIn(t, &b)
		require.NotEmpty(t, lines, c.what)
		for _, line := range lines {
			assert.Contains(t, line, c.what)
		}
	}
}

func TestWhatWasNotMeasuredMeetsNoBound(t *testing.T) {
	b := book{plan: newPlan(parts, nil)}
	var out bytes.Buffer
	missed, err := b.gates(&out)
	require.NoError(t, err)
	require.Positive(t, missed)
	require.NotContains(t, out.String(), "| met ")
}

// With --workload the rows of one system and number of producers are not always three.
func TestTheGrowthOfTheWaitIsJudgedBetweenTheCapacitiesThatWereMeasured(t *testing.T) {
	for loads, want := range map[string]int{
		"S8c64,S8c16384":           2,
		"S8c64,S8c16384,S64c64":    2,
		"S8c16384,S64c64":          0,
		"S8c64,S8c1024,S8c16384":   2,
		"S8c16384,S64c64,S64c1024": 0,
	} {
		b := fake("wait", 1, 1)
		b.plan = newPlan([]string{"wait"}, strings.Split(loads, ","))
		spoil(&b, "S8c16384", func(s *load.Sample) { s.Inside.WaitP99 = 3 })
		assert.Len(t, missedIn(t, &b), want, loads)
	}
}
