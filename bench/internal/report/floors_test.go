package report

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bench/internal/load"
	"github.com/sedabus/seda/bench/internal/stat"
)

// No floor moves unseen: the page has those of sharded mode in one table, and the others in the next.
func TestThePageOfBenchmarksHasTheFloors(t *testing.T) {
	text, err := os.ReadFile("../../../docs/benchmarks.md")
	require.NoError(t, err)
	sharded, core, ok := strings.Cut(string(text), "The same for the core")
	require.True(t, ok)
	n := 0
	for _, f := range Floors() {
		if f.Workload == "idle" { // a sentence tells of it
			continue
		}
		n++
		table := core
		form, ofShards := strings.CutPrefix(f.System, "sharded-")
		if ofShards {
			table = sharded
		}
		line := fmt.Sprintf("| %s | %s | %s | %s | %s |", f.Workload, form, baseName(f.Row), f.Of.name, f.bound())
		assert.True(t, strings.Contains(table, line), line) //nolint:testifylint // Contains would print the page
	}
	require.Contains(t, sharded, fmt.Sprintf("Of the %d floors", n))
}

func TestAsGoodAsTheBaseNeedsTheWholeInterval(t *testing.T) {
	for _, c := range []struct {
		of  Metric
		e   stat.Estimate
		met bool
	}{
		{Throughput, stat.Estimate{Mid: 1, Low: 0.95, High: 1.2}, true},
		{Throughput, stat.Estimate{Mid: 1, Low: 0.94, High: 1.2}, false},
		{Median, stat.Estimate{Mid: 1, Low: 0.8, High: 1.05}, true},
		{Median, stat.Estimate{Mid: 1, Low: 0.8, High: 1.06}, false},
	} {
		_, met := nonInferior(Row{}, c.of).judge(c.e)
		assert.Equal(t, c.met, met, "%s %v", c.of.name, c.e)
	}
}

func TestAFloorIsMissedIfOneSideBrokeOrWasNotMeasured(t *testing.T) {
	row := beside("W1", "publish", plain)
	fast, slow := []load.Sample{{Messages: 9, Seconds: 1}}, []load.Sample{{Messages: 1, Seconds: 1}}
	both := map[Cell][]load.Sample{row.Cell: fast, row.Base: slow}
	lost := errors.New("lost a message in the second round")
	for name, c := range map[string]struct {
		Data

		missed int
	}{
		"sound":          {Data{Samples: both}, 0},
		"the bus broke":  {Data{Samples: both, Errs: map[Cell]error{row.Cell: lost}}, 1},
		"the base broke": {Data{Samples: both, Errs: map[Cell]error{row.Base: lost}}, 1},
		"ended early":    {Data{Samples: map[Cell][]load.Sample{row.Cell: fast}}, 1},
	} {
		missed, err := Gate(&bytes.Buffer{}, Summarise(Plan{Rows: []Row{row}}, c.Data, 1), Floors())
		require.NoError(t, err)
		assert.Equal(t, c.missed, missed, name)
	}
}

func TestTheSpreadOfShardsIsOfWhatWasMeasuredInOneWorkload(t *testing.T) {
	rows := []Summary{
		{Row: beside("W2", "sharded-handle-1", plain), Rounds: 5, Rate: 8},
		{Row: beside("W2", "sharded-handle-2", plain), Rounds: 5, Rate: 10},
		{Row: beside("W2", "sharded-handle-4", plain), Rounds: 5, Rate: 6},
		{Row: beside("W2", "sharded-handle-8", plain), Rounds: 5, Rate: 9},
		{Row: beside("W2", "sharded-handle-64", plain)},
		{Row: beside("W2", plain, plain), Rounds: 5, Rate: 1},
		{Row: beside("W3", "sharded-handle-1", plain), Rounds: 5, Rate: 99},
	}
	require.Contains(t, SpreadOfShards(rows, "W2"), "sharded-handle-4 reaches 60 % of sharded-handle-2,")
	require.Empty(t, SpreadOfShards(rows, "W5n"))
}
