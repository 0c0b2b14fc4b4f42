package prometheus_test

import (
	"context"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/metrics"
)

// The promtool of Debian cannot write native histograms in seda.test.yml, so that a server is asked.
func TestAStandstillIsToldByNativeHistograms(t *testing.T) {
	t.Parallel()
	program(t, "prometheus")
	times := func(n int, d time.Duration) []time.Duration { return slices.Repeat([]time.Duration{d}, n) }
	address := replay(t, hungForAnHour(t, map[string][]time.Duration{
		"long":    times(7, 25*time.Minute), // an hour is less than three of them
		"overdue": times(7, 17*time.Minute),
		"mixed":   append(times(5, time.Second), times(2, 25*time.Minute)...), // over a quarter are long
		"lifted":  append(times(4, time.Second), 6*time.Hour),                 // less than a quarter, whatever the mean is
		"slow":    append(times(4, time.Minute), 6*time.Hour),                 // classic buckets could not tell
		"first":   nil,
	}))
	s := start(t, address, true)
	s.until(t, `histogram_count(seda_stage_service_seconds{stage="long"})`, func(v []value) bool { return len(v) == 1 && v[0].v == 7 })
	s.until(t, alertQueries(t)["SedaStageStandsStill"], func(all []value) bool {
		var firing []string
		for _, v := range all {
			firing = append(firing, v.labels["stage"])
		}
		slices.Sort(firing)
		return slices.Equal(firing, []string{"first", "lifted", "overdue", "slow"})
	})
}

// hungForAnHour returns a scrape, made in virtual time, of stages that have ended
// calls of these lengths, and in which work has since waited behind one that hangs.
func hungForAnHour(t *testing.T, calls map[string][]time.Duration) *httptest.ResponseRecorder {
	t.Helper()
	scraped := httptest.NewRecorder()
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		gate := bustest.NewGate()
		hang := gate.Handler(nil)
		for name, left := range calls {
			bustest.Stage(t, b, name, bus.StageConfig{Concurrency: 1, Blocking: true, ExactTiming: true}, func(ctx context.Context, e *bus.Envelope) error {
				if len(left) == 0 {
					return hang(ctx, e)
				}
				time.Sleep(left[0])
				left = left[1:]
				return nil
			})
		}
		bustest.Start(t, b)
		for name, lengths := range calls {
			for range lengths {
				require.NoError(t, b.Publish(t.Context(), name, &bus.Envelope{}))
			}
		}
		time.Sleep(7 * time.Hour) // all of them have ended
		for name := range calls {
			for range 2 {
				require.NoError(t, b.Publish(t.Context(), name, &bus.Envelope{}))
				synctest.Wait()
			}
		}
		time.Sleep(time.Hour)
		h, err := metrics.Handler(b)
		require.NoError(t, err)
		req := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/metrics", http.NoBody)
		req.Header.Set("Accept", "application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;encoding=delimited")
		h.ServeHTTP(scraped, req)
		gate.Open()
		bustest.Drain(t, b)
	})
	require.Equal(t, http.StatusOK, scraped.Code)
	return scraped
}

// replay gives the same answer to every scrape, so that it does not matter when the server comes.
func replay(t *testing.T, scraped *httptest.ResponseRecorder) (address string) {
	t.Helper()
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		maps.Copy(w.Header(), scraped.Header())
		_, _ = w.Write(scraped.Body.Bytes()) // a server that has hung up asks again
	}))
	t.Cleanup(srv.Close)
	return srv.Listener.Addr().String()
}
