package prometheus_test

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"math"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/promql/parser"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/e2e/prometheus/internal/dashboard"
	"github.com/sedabus/seda/reason"
)

// One shop is scraped by two servers, of which one reads native histograms.
func TestPrometheusReadsTheFigures(t *testing.T) {
	t.Parallel()
	program(t, "prometheus")
	shop := openShop(t)
	servers := []*server{start(t, shop.address, false), start(t, shop.address, true)}
	for _, s := range servers {
		panelsReturnData(t, s)
		rulesAreEvaluated(t, s)
	}
	st := shop.rest(t)
	for _, s := range servers {
		figuresAreRight(t, s, st)
	}
	text := scrape(t, shop.address)
	checkMetrics(t, text)
	exposesAll(t, text)
}

// figuresAreRight compares what the server says with what the bus says.
func figuresAreRight(t *testing.T, s *server, st *bus.Stats) {
	t.Helper()
	is := func(expr string, want float64) {
		t.Helper()
		s.until(t, expr, func(v []value) bool { return len(v) == 1 && v[0].v == want })
	}
	is(`seda_bus_accepted_total{bus="shop"}`, float64(st.Accepted))
	is(`seda_bus_refused_total{bus="shop", reason="full"}`, float64(st.Refused[reason.Full]))
	require.Positive(t, st.Refused[reason.Full], "the load is too low to show anything")
	is(`seda_bus_accepted_total{bus="shop"} - seda_bus_completed_total - seda_bus_dead_lettered_total - seda_bus_abandoned_total
		- ignoring(reason) sum by (bus, instance, job) (seda_bus_dropped_total) - seda_bus_pending`, 0)
	for i := range st.Stages {
		stage := &st.Stages[i]
		is(fmt.Sprintf(`seda_stage_entered_total{stage=%q}`, stage.Name), float64(stage.Entered))
		for name, times := range map[string]*bus.Timing{"wait": &stage.Wait, "service": &stage.Service, "total": &stage.Total} {
			series := func(suffix string) string {
				return fmt.Sprintf("seda_stage_%s_seconds%s{stage=%q}", name, suffix, stage.Name)
			}
			count, quantile, off := series("_count"), "histogram_quantile(0.5, "+series("_bucket")+")", 5.0 // the widest classic bucket
			if s.native {
				count, quantile, off = "histogram_count("+series("")+")", "histogram_quantile(0.5, "+series("")+")", 1.15
			}
			is(count, float64(times.Count()))
			want := times.Quantile(.5).Seconds()
			s.until(t, quantile, func(v []value) bool {
				return len(v) == 1 && (v[0].v < 1e-4 && want < 1e-4 || v[0].v/want < off && want/v[0].v < off)
			})
		}
	}
}

// panelsReturnData asks what every panel asks, while the shop is at work.
func panelsReturnData(t *testing.T, s *server) {
	t.Helper()
	queries := documentedQueries(t, s.native)
	for _, e := range dashboard.Expressions() {
		queries = append(queries, filledIn(e.Query))
	}
	for _, q := range queries {
		s.until(t, q, func(v []value) bool {
			return len(v) > 0 && !slices.ContainsFunc(v, func(v value) bool { return math.IsNaN(v.v) })
		})
	}
}

// documentedQueries are those that docs/metrics.md advises for such a server.
func documentedQueries(t *testing.T, native bool) (out []string) {
	t.Helper()
	text, err := os.ReadFile("../../docs/metrics.md")
	require.NoError(t, err)
	for line := range strings.Lines(string(text)) {
		_, query, ok := strings.Cut(strings.TrimSpace(line), "? | `")
		query = strings.TrimSuffix(query, "` |")
		if !ok || strings.Contains(query, "quantile") && native == strings.Contains(query, "_bucket") {
			continue
		}
		out = append(out, query)
	}
	require.Len(t, out, 6)
	return out
}

// filledIn puts values in the place of Grafana's variables.
func filledIn(query string) string {
	return strings.NewReplacer("$__rate_interval", "5s", "$bus", ".*", "$stage", ".*").Replace(query)
}

// rulesAreEvaluated waits until the server has evaluated all rules without an error.
func rulesAreEvaluated(t *testing.T, s *server) {
	t.Helper()
	var last string
	ok := poll(func() bool {
		var data struct {
			Groups []struct {
				Rules []struct{ Name, Health, LastError string }
			}
		}
		if err := s.get(t.Context(), "/api/v1/rules", &data); err != nil {
			last = err.Error()
			return false
		}
		last = fmt.Sprintf("%+v", data)
		n := 0
		for _, g := range data.Groups {
			for _, r := range g.Rules {
				if r.Health != "ok" {
					return false
				}
				n++
			}
		}
		return n > 0
	})
	require.True(t, ok, "the rules are not evaluated: %s", last)
}

func scrape(t *testing.T, address string) []byte {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+address+"/metrics", http.NoBody)
	require.NoError(t, err)
	resp, err := http.DefaultClient.Do(req)
	require.NoError(t, err)
	defer resp.Body.Close() //nolint:errcheck // it was read to its end
	text, err := io.ReadAll(resp.Body)
	require.NoError(t, err)
	return text
}

func checkMetrics(t *testing.T, text []byte) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program(t, "promtool"), "check", "metrics")
	cmd.Stdin = bytes.NewReader(text)
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
	require.Empty(t, string(out), "promtool check metrics")
}

func TestAlertRules(t *testing.T) {
	for _, args := range [][]string{{"check", "rules", "seda.rules.yml"}, {"test", "rules", "seda.test.yml", "seda.outage.test.yml"}} {
		cmd := exec.CommandContext(t.Context(), program(t, "promtool"), args...)
		cmd.Dir = deploy + "prometheus"
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, "promtool %v: %s", args, out)
	}
}

// exposesAll looks for every metric and label that the dashboard and the rules
// name in what the shop exposes.
func exposesAll(t *testing.T, text []byte) {
	t.Helper()
	exposed := map[string][]string{} // labels by metric
	for line := range strings.Lines(string(text)) {
		if name, rest, ok := strings.Cut(line, "{"); ok && !strings.HasPrefix(line, "#") {
			labels, _, _ := strings.Cut(rest, "} ")
			for l := range strings.SplitSeq(labels, `",`) {
				key, _, _ := strings.Cut(l, "=")
				exposed[name] = append(exposed[name], key)
			}
		}
	}
	for name := range maps.Clone(exposed) { // a native histogram goes by its own name
		if base, ok := strings.CutSuffix(name, "_bucket"); ok {
			exposed[base] = exposed[name]
		}
	}
	queries := alertQueries(t)
	for _, e := range dashboard.Expressions() {
		queries[e.Panel+": "+e.Query] = filledIn(e.Query)
	}
	for where, query := range queries {
		expr, err := parser.NewParser(parser.Options{}).ParseExpr(query)
		require.NoError(t, err, where)
		parser.Inspect(expr, func(node parser.Node, _ []parser.Node) error {
			if v, ok := node.(*parser.VectorSelector); ok {
				require.Contains(t, exposed, v.Name, where)
				for _, m := range v.LabelMatchers {
					if m.Name != "__name__" {
						require.Contains(t, exposed[v.Name], m.Name, where)
					}
				}
			}
			if a, ok := node.(*parser.AggregateExpr); ok {
				for _, l := range a.Grouping {
					require.Contains(t, []string{"bus", "stage", "reason", "le"}, l, where)
				}
			}
			return nil
		})
	}
}

func TestDashboardIsUpToDate(t *testing.T) {
	want, err := dashboard.JSON()
	require.NoError(t, err)
	got, err := os.ReadFile(deploy + "grafana/seda.json")
	require.NoError(t, err)
	require.Equal(t, string(want), string(got), "run go generate in this module")
}
