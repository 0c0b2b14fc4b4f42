package bus_test

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// The errors that the package's documentation states, against the times that the handler has seen.
func TestQuantilesKeepToTheStatedError(t *testing.T) {
	for _, c := range []struct{ mean, chunk time.Duration }{
		{time.Microsecond, 1300 * time.Microsecond},
		{10 * time.Microsecond, 1300 * time.Microsecond},
		{time.Millisecond, 0},
		{50 * time.Millisecond, 0},
	} {
		for _, shards := range []int{0, 4} {
			for _, handle := range []bool{false, true} {
				onShards(t, fmt.Sprint(c.mean, " on ", shards, " shards, by handle ", handle), shards, func(t *testing.T, b *bus.Bus) {
					var wait, service, total []time.Duration
					random := rand.New(rand.NewPCG(1, 2))
					const bursts, each = 4, 1000
					s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: 1, Capacity: bursts * each}, func(_ context.Context, e *bus.Envelope) error {
						waited, d := time.Since(e.Payload.(time.Time)), c.mean/2+time.Duration(random.Int64N(int64(c.mean)))
						time.Sleep(d)
						wait, service, total = append(wait, waited), append(service, d), append(total, waited+d)
						return nil
					})
					publish := s.Publish
					if handle {
						publish = s.Producer().Publish
					}
					for range bursts {
						for range each {
							require.NoError(t, publish(t.Context(), &bus.Envelope{Payload: time.Now()}))
							time.Sleep(c.mean / 2)
						}
						time.Sleep(each * c.mean)
					}
					bustest.Drain(t, b)
					synctest.Wait()
					st := readStage(s)
					wantQuantiles(t, "wait", wait, &st.Wait, c.chunk)
					wantQuantiles(t, "service", service, &st.Service, c.chunk)
					wantQuantiles(t, "total", total, &st.Total, c.chunk)
				})
			}
		}
	}
}

func wantQuantiles(t *testing.T, what string, exact []time.Duration, got *bus.Timing, chunk time.Duration) {
	t.Helper()
	slices.Sort(exact)
	assert.EqualValues(t, len(exact), got.Count(), what)
	for _, q := range []float64{0.5, 0.99} {
		want := exact[int(math.Ceil(q*float64(len(exact))))-1]
		assert.InDelta(t, float64(want), float64(got.Quantile(q)), float64(chunk)+bucket*float64(want), "%s at %v: want %v, got %v", what, q, want, got.Quantile(q))
	}
}

func TestPrintedStatisticsSumUpTheirTimes(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{ExactTiming: true}, func(_ context.Context, e *bus.Envelope) error {
			time.Sleep(e.Payload.(time.Duration))
			return nil
		})
		bustest.Start(t, b)
		require.Contains(t, fmt.Sprintf("%+v", readStage(s)), "Service:(n=0)")
		for _, d := range []time.Duration{time.Second, 2 * time.Second, 6 * time.Second} {
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Payload: d}))
		}
		bustest.Drain(t, b)
		st := readStage(s)
		want := fmt.Sprintf("Service:(n=3 mean=3s p50=%v p99=%v max=6s)", st.Service.Quantile(0.5), st.Service.Quantile(0.99))
		require.Contains(t, fmt.Sprintf("%+v", st), want)
	})
}
