package metrics_test

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/metrics"
	"github.com/sedabus/seda/shedder"
)

// docs/metrics.md has a row for each metric, with its type, its labels besides bus
// and its help, and no other rows.
func TestDocumentationListsEveryMetric(t *testing.T) {
	b, err := bus.New(bus.Config{Name: "a", Shards: 2, NewShedder: shedder.Default})
	require.NoError(t, err)
	_, err = b.Stage("s", bus.StageConfig{Full: bus.Credit, Classes: []bus.Class{{Name: "high"}, {Name: "low"}}})
	require.NoError(t, err)
	reg := prometheus.NewPedanticRegistry()
	require.NoError(t, metrics.Register(reg, metrics.Options{}, b))
	families, err := reg.Gather()
	require.NoError(t, err)
	var want []string
	for _, f := range families {
		var labels []string
		for _, l := range f.GetMetric()[0].GetLabel() {
			if l.GetName() != "bus" {
				labels = append(labels, l.GetName())
			}
		}
		want = append(want, fmt.Sprintf("| `%s` | %s | %s | %s |", f.GetName(), strings.ToLower(f.GetType().String()), strings.Join(labels, ", "), f.GetHelp()))
	}
	text, err := os.ReadFile("../docs/metrics.md")
	require.NoError(t, err)
	var got []string
	for line := range strings.Lines(string(text)) {
		if strings.HasPrefix(line, "| `seda_") {
			got = append(got, strings.TrimSpace(line))
		}
	}
	require.ElementsMatch(t, want, got)
}
