package metrics_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/metrics"
)

// A Duration ends at 292 years, which a thousand that wait or work at once add up to in
// 107 days. Here fewer take longer.
func TestSumsOfTimesGoOnBeyondADuration(t *testing.T) {
	const (
		workers = 100
		each    = 365 * 24 * time.Hour
		rounds  = 10
	)
	for _, shards := range []int{0, 2} {
		bustest.Run(t, bus.Config{Name: "a", Shards: shards, Stall: 50 * each}, func(t *testing.T, b *bus.Bus) {
			c := bus.StageConfig{Concurrency: workers, Blocking: true, Full: bus.Credit, Credit: bus.CreditConfig{Window: workers}}
			s := bustest.Stage(t, b, "s", c, func(context.Context, *bus.Envelope) error {
				time.Sleep(each)
				return nil
			})
			reg := prometheus.NewPedanticRegistry()
			require.NoError(t, metrics.Register(reg, metrics.Options{}, b))
			bustest.Start(t, b)
			var before float64
			for round := range rounds {
				var wg sync.WaitGroup
				for range 2 * workers {
					wg.Go(func() {
						if _, err := s.Call(t.Context(), &bus.Envelope{}); err != nil {
							t.Error(err)
						}
					})
				}
				wg.Wait()
				synctest.Wait() // a Call returns before its end is in the books
				bustest.RequireBalanced(t, b)
				got := scraped(t, reg)
				blocked := got["seda_stage_credit_blocked_seconds_total bus=a stage=s"]
				assert.GreaterOrEqual(t, blocked-before, 0.99*workers*each.Seconds(), "round %d", round)
				before = blocked
				if round > 0 {
					assert.Greater(t, got["seda_stage_offered_load bus=a stage=s"], workers/2.0, "round %d", round)
				}
			}
			assert.InEpsilon(t, rounds*2*workers*each.Seconds(), sumOf(t, reg, "seda_stage_service_seconds"), 1e-9)
			var credit bus.CreditState
			s.ReadCredit(&credit)
			assert.Greater(t, credit.Blocked, 292*each)
		})
	}
}

// sumOf is the sum of the only histogram of that name.
func sumOf(t *testing.T, g prometheus.Gatherer, name string) float64 {
	t.Helper()
	families, err := g.Gather()
	require.NoError(t, err)
	for _, f := range families {
		if f.GetName() == name {
			return f.GetMetric()[0].GetHistogram().GetSampleSum()
		}
	}
	return 0
}
