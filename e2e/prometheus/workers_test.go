package prometheus_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/e2e/prometheus/internal/dashboard"
)

const workersCase = `
tests:
  - input_series:
      - {series: 'seda_stage_concurrency{stage="handled"}', values: '64'}
      - {series: 'seda_stage_offered_load{stage="handled"}', values: '3'}
      - {series: 'seda_stage_pull{stage="handled"}', values: '0'}
      - {series: 'seda_stage_concurrency{stage="pulled"}', values: '1024'}
      - {series: 'seda_stage_offered_load{stage="pulled"}', values: '3'}
      - {series: 'seda_stage_pull{stage="pulled"}', values: '1'}
      - {series: 'seda_stage_concurrency{stage="bounded"}', values: '4'}
      - {series: 'seda_stage_offered_load{stage="bounded"}', values: '3'}
      - {series: 'seda_stage_pull{stage="bounded"}', values: '1'}
    promql_expr_test:
      - expr: %q
        exp_samples:
          - {labels: 'seda_stage_concurrency{stage="handled"}', value: 64}
          - {labels: 'seda_stage_concurrency{stage="bounded"}', value: 4}
`

// The default of MaxOutstanding would press all other lines of the panel flat.
func TestWorkersShowsTheBoundOfAPullStageOnlyWhenItIsNear(t *testing.T) {
	all := dashboard.Expressions()
	i := slices.IndexFunc(all, func(e dashboard.Expression) bool { return strings.HasPrefix(e.Query, "seda_stage_concurrency") })
	require.GreaterOrEqual(t, i, 0)
	file := filepath.Join(t.TempDir(), "workers.yml")
	require.NoError(t, os.WriteFile(file, fmt.Appendf(nil, workersCase, filledIn(all[i].Query)), 0o600))
	out, err := exec.CommandContext(t.Context(), program(t, "promtool"), "test", "rules", file).CombinedOutput()
	require.NoError(t, err, "%s", out)
}
