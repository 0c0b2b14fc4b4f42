package prometheus_test

import (
	"strings"
	"testing"

	"github.com/prometheus/prometheus/promql/parser"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/e2e/prometheus/internal/dashboard"
)

// A Deployment has several pods, and a program may have several buses.
func TestNoTwoLinesOfAPanelHaveOneName(t *testing.T) {
	for _, e := range dashboard.Expressions() {
		expr, err := parser.NewParser(parser.Options{}).ParseExpr(filledIn(e.Query))
		require.NoError(t, err, e.Panel)
		labels := []string{"bus", "instance"}
		if strings.Contains(e.Query, "seda_stage_") {
			labels = append(labels, "stage")
		}
		parser.Inspect(expr, func(node parser.Node, _ []parser.Node) error {
			if a, ok := node.(*parser.AggregateExpr); ok {
				labels = a.Grouping
			}
			return nil
		})
		for _, l := range labels {
			if l != "le" { // a quantile uses it up
				assert.Contains(t, e.Legend, "{{"+l+"}}", e.Panel)
			}
		}
	}
}
