package metrics_test

import (
	"context"
	"math"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	dto "github.com/prometheus/client_model/go"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/metrics"
	"github.com/sedabus/seda/shedder"
)

func newBus(tb testing.TB, name string, stages ...string) *bus.Bus {
	tb.Helper()
	b, err := bus.New(bus.Config{Name: name})
	require.NoError(tb, err)
	for _, s := range stages {
		_, err := b.Stage(s, bus.StageConfig{Capacity: 8, Full: bus.Reject})
		require.NoError(tb, err)
	}
	return b
}

// scraped are the values of one gathering by name{label="value",...}; those of a
// histogram are its count.
func scraped(t *testing.T, g prometheus.Gatherer) map[string]float64 {
	t.Helper()
	families, err := g.Gather()
	require.NoError(t, err)
	out := make(map[string]float64)
	for _, f := range families {
		for _, m := range f.GetMetric() {
			out[key(f.GetName(), m)] = m.GetCounter().GetValue() + m.GetGauge().GetValue() + float64(m.GetHistogram().GetSampleCount())
		}
	}
	return out
}

func key(name string, m *dto.Metric) string {
	for _, l := range m.GetLabel() {
		name += " " + l.GetName() + "=" + l.GetValue()
	}
	return name
}

func TestNamesAndUnitsAreClean(t *testing.T) {
	c, err := metrics.New(newBus(t, "a", "parse"), metrics.Options{})
	require.NoError(t, err)
	problems, err := testutil.CollectAndLint(c)
	require.NoError(t, err)
	require.Empty(t, problems)
}

func TestEverySeriesIsThereWithZero(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, "a", "parse")
		reg := prometheus.NewPedanticRegistry()
		require.NoError(t, metrics.Register(reg, metrics.Options{}, b))
		before := scraped(t, reg)
		for _, name := range []string{
			"seda_stage_completed_total bus=a stage=parse", "seda_stage_refused_total bus=a reason=full stage=parse",
			"seda_stage_dropped_total bus=a reason=evicted stage=parse", "seda_stage_wait_seconds bus=a stage=parse",
			"seda_bus_letters bus=a", "seda_bus_refused_total bus=a reason=no_stage",
		} {
			require.Contains(t, before, name)
			require.Zero(t, before[name], name)
		}
		use(t, b, 20)
		after := scraped(t, reg)
		require.Len(t, after, len(before), "use makes no new series")
		synctest.Wait()
		bustest.RequireBalanced(t, b)
		require.NoError(t, b.Close())
	})
}

// use publishes n envelopes to the stage parse, of which the handler takes all
// that find room, and some to nowhere.
func use(t *testing.T, b *bus.Bus, n int) {
	t.Helper()
	s, ok := b.Lookup("parse")
	require.True(t, ok)
	require.NoError(t, s.Handle(func(context.Context, *bus.Envelope) error {
		time.Sleep(3 * time.Millisecond)
		return nil
	}))
	require.NoError(t, b.Start())
	for range n {
		_ = b.Publish(t.Context(), "parse", &bus.Envelope{}) // refused when full: counted
	}
	require.Error(t, b.Publish(t.Context(), "nowhere", &bus.Envelope{}))
	synctest.Sleep(time.Second)
}

func TestAccountBalancesInWhatIsScraped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, "a", "parse")
		reg := prometheus.NewPedanticRegistry()
		require.NoError(t, metrics.Register(reg, metrics.Options{}, b))
		use(t, b, 20)
		got := scraped(t, reg)
		stage := func(name string) float64 { return got["seda_stage_"+name+" bus=a stage=parse"] }
		refused := got["seda_stage_refused_total bus=a reason=full stage=parse"]
		require.Positive(t, refused)
		require.InDelta(t, 20, stage("accepted_total")+refused, 0)
		require.InDelta(t, stage("accepted_total"), stage("completed_total"), 0)
		require.InDelta(t, stage("entered_total"), stage("completed_total")+stage("hopped_total")+stage("dead_lettered_total")+
			stage("abandoned_total")+stage("depth")+stage("in_flight"), 0)
		require.InDelta(t, stage("completed_total"), stage("service_seconds"), 0)
		require.InDelta(t, got["seda_bus_accepted_total bus=a"], got["seda_bus_completed_total bus=a"], 0)
		require.InDelta(t, 1, got["seda_bus_refused_total bus=a reason=no_stage"], 0)
		synctest.Wait()
		bustest.RequireBalanced(t, b)
		require.NoError(t, b.Close())
	})
}

func TestHistogramHasTwelveBucketsAndIsRight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, "a", "parse")
		c, err := metrics.New(b, metrics.Options{})
		require.NoError(t, err)
		use(t, b, 1)
		reg := prometheus.NewPedanticRegistry()
		require.NoError(t, reg.Register(c))
		families, err := reg.Gather()
		require.NoError(t, err)
		for _, f := range families {
			if f.GetName() != "seda_stage_service_seconds" {
				continue
			}
			h := f.GetMetric()[0].GetHistogram()
			require.Len(t, h.GetBucket(), 11, "and +Inf")
			require.InDelta(t, 0.003, nativeMedian(h), 0.003*.09)
			require.InDelta(t, 0.003, h.GetSampleSum(), 1e-9)
			for _, bucket := range h.GetBucket() {
				want := uint64(0)
				if bucket.GetUpperBound() >= 0.005 {
					want = 1
				}
				require.Equal(t, want, bucket.GetCumulativeCount(), bucket.GetUpperBound())
			}
			synctest.Wait()
			bustest.RequireBalanced(t, b)
			require.NoError(t, b.Close())
			return
		}
		t.Fatal("no histogram")
	})
}

// nativeMedian reads the median off the native buckets, as a server would.
func nativeMedian(h *dto.Histogram) float64 {
	var index int32
	var n, seen int64
	deltas := h.GetPositiveDelta()
	for _, s := range h.GetPositiveSpan() {
		index += s.GetOffset()
		for range s.GetLength() {
			n += deltas[0]
			deltas = deltas[1:]
			if seen += n; 2*seen >= int64(h.GetSampleCount()) {
				return math.Pow(2, (float64(index)-.5)/math.Pow(2, float64(h.GetSchema())))
			}
			index++
		}
	}
	return 0
}

// newSleeper returns a stage that takes as long as its payload says.
func newSleeper(t *testing.T) (*bus.Bus, *bus.Stage) {
	t.Helper()
	b := newBus(t, "a")
	s, err := b.Stage("parse", bus.StageConfig{ExactTiming: true})
	require.NoError(t, err)
	require.NoError(t, s.Handle(bus.Typed(func(_ context.Context, d time.Duration, _ *bus.Envelope) error {
		time.Sleep(d)
		return nil
	})))
	require.NoError(t, b.Start())
	return b, s
}

// The native buckets hold every duration once, wherever it lies.
func TestNativeHistogramsOfManyDurations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, s := newSleeper(t)
		reg := prometheus.NewPedanticRegistry()
		require.NoError(t, metrics.Register(reg, metrics.Options{NoClassic: true}, b))
		n := uint64(0)
		for d := time.Duration(0); d < 20*time.Hour; d = d*5/4 + 1 {
			_, err := s.Call(t.Context(), &bus.Envelope{Payload: d})
			require.NoError(t, err)
			n++
			h := histogramOf(t, reg, "seda_stage_service_seconds")
			require.Empty(t, h.GetBucket(), "turned off")
			require.Equal(t, n, h.GetSampleCount())
			count, in := int64(0), h.GetZeroCount()
			for _, delta := range h.GetPositiveDelta() {
				count += delta
				require.GreaterOrEqual(t, count, int64(0))
				in += uint64(count)
			}
			require.Equal(t, n, in)
			length := uint32(0)
			for _, s := range h.GetPositiveSpan() {
				length += s.GetLength()
			}
			require.Len(t, h.GetPositiveDelta(), int(length))
		}
		synctest.Wait()
		bustest.RequireBalanced(t, b)
		require.NoError(t, b.Close())
	})
}

// Durations 4 % apart share buckets, those 20 % apart leave some empty, and the others begin new spans.
func TestNativeHistogramsHaveEachDurationInItsPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, s := newSleeper(t)
		reg := prometheus.NewPedanticRegistry()
		require.NoError(t, metrics.Register(reg, metrics.Options{}, b))
		var took []time.Duration
		factors := []float64{1.04, 1.04, 1.04, 1.04, 1.2, 3}
		for d := time.Millisecond; d < time.Minute; d = time.Duration(float64(d) * factors[len(took)%len(factors)]) {
			_, err := s.Call(t.Context(), &bus.Envelope{Payload: d})
			require.NoError(t, err)
			took = append(took, d)
		}
		upTo := upperBounds(histogramOf(t, reg, "seda_stage_service_seconds"))
		require.Len(t, upTo, len(took))
		for i, d := range took {
			require.GreaterOrEqual(t, upTo[i], d.Seconds())
			require.Less(t, upTo[i], d.Seconds()*17/16*math.Exp2(1./8), "a bucket of the bus and one of these beyond %v", d)
		}
		synctest.Wait()
		bustest.RequireBalanced(t, b)
		require.NoError(t, b.Close())
	})
}

// upperBounds returns that of its native bucket for each observation, in rising order.
func upperBounds(h *dto.Histogram) (bounds []float64) {
	index, count, deltas := int32(0), int64(0), h.GetPositiveDelta()
	for _, span := range h.GetPositiveSpan() {
		index += span.GetOffset()
		for range span.GetLength() {
			count, deltas = count+deltas[0], deltas[1:]
			for range count {
				bounds = append(bounds, math.Exp2(math.Ldexp(float64(index), -int(h.GetSchema()))))
			}
			index++
		}
	}
	return bounds
}

func histogramOf(t *testing.T, reg prometheus.Gatherer, name string) *dto.Histogram {
	t.Helper()
	families, err := reg.Gather()
	require.NoError(t, err)
	for _, f := range families {
		if f.GetName() == name {
			return f.GetMetric()[0].GetHistogram()
		}
	}
	t.Fatal("no histogram " + name)
	return nil
}

// counted is what a tuning API has counted.
type counted [2]uint64

func (c counted) Expiries() uint64  { return c[0] }
func (c counted) Conflicts() uint64 { return c[1] }

func TestShedderAndCreditsAreSeen(t *testing.T) {
	b, err := bus.New(bus.Config{Name: "a"})
	require.NoError(t, err)
	_, err = b.Stage("shed", bus.StageConfig{Shedder: shedder.Default("")})
	require.NoError(t, err)
	s, err := b.Stage("credit", bus.StageConfig{Full: bus.Credit, Credit: bus.CreditConfig{Window: 10}})
	require.NoError(t, err)
	require.NoError(t, s.Handle(func(context.Context, *bus.Envelope) error { return nil }))
	require.NoError(t, b.Start())
	p, err := s.NewProducer(bus.ProducerConfig{})
	require.NoError(t, err)
	defer p.Close() // one that is collected gives its credits back
	require.NoError(t, p.Acquire(t.Context(), 3))
	reg := prometheus.NewPedanticRegistry()
	require.NoError(t, metrics.Register(reg, metrics.Options{Tuning: map[*bus.Bus]metrics.Tuning{b: counted{7, 8}}}, b))
	got := scraped(t, reg)
	require.InDelta(t, 10, got["seda_stage_credit_window bus=a stage=credit"], 0)
	require.InDelta(t, 3, got["seda_stage_credit_in_hand bus=a stage=credit"], 0)
	require.InDelta(t, 1, got["seda_stage_shedder_enforcing bus=a stage=shed"], 0)
	require.InDelta(t, 7, got["seda_bus_setting_expiries_total bus=a"], 0)
	require.InDelta(t, 8, got["seda_bus_setting_conflicts_total bus=a"], 0)
	require.NotContains(t, got, "seda_stage_shedder_enforcing bus=a stage=credit", "it has none")
	b.SetShedding(false)
	b.Pause(bus.Hold{})
	got = scraped(t, reg)
	require.InDelta(t, 0, got["seda_stage_shedder_enforcing bus=a stage=shed"], 0)
	require.InDelta(t, 1, got["seda_bus_paused bus=a"], 0)
	require.NoError(t, b.Close())
	require.InDelta(t, 0, scraped(t, reg)["seda_bus_running bus=a"], 0)
}

// A handler that holds up its shard is seen while it does and counted, with its stage;
// there are as many series however many shards, and none for a bus without.
func TestShardsAreSeen(t *testing.T) {
	scrapes := make(map[int]map[string]float64)
	for _, shards := range []int{0, 2, 16} {
		bustest.Run(t, bus.Config{Name: "a", Shards: shards, Stall: time.Second}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "parse", bus.StageConfig{}, func(context.Context, *bus.Envelope) error {
				time.Sleep(time.Minute)
				return nil
			})
			bustest.Stage(t, b, "store", bus.StageConfig{}, func(context.Context, *bus.Envelope) error { return nil })
			bustest.Start(t, b)
			reg := prometheus.NewPedanticRegistry()
			require.NoError(t, metrics.Register(reg, metrics.Options{}, b))
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: "k"}))
			time.Sleep(10 * time.Second)
			got := scraped(t, reg)
			scrapes[shards] = got
			require.InDelta(t, shards, got["seda_bus_shards bus=a"], 0)
			seen := float64(min(shards, 1))
			require.InDelta(t, seen, got["seda_stage_stalled_shards bus=a stage=parse"], 0)
			require.InDelta(t, 0, got["seda_stage_stalled_shards bus=a stage=store"], 0)
			time.Sleep(time.Minute)
			got = scraped(t, reg)
			require.InDelta(t, 0, got["seda_stage_stalled_shards bus=a stage=parse"], 0)
			require.InDelta(t, seen, got["seda_stage_shard_stalls_total bus=a stage=parse"], 0)
			require.InDelta(t, seen, got["seda_stage_hot_shard_ratio bus=a stage=parse"], 0)
			bustest.Drain(t, b)
		})
	}
	require.Len(t, scrapes[16], len(scrapes[2]))
	require.Len(t, scrapes[2], len(scrapes[0])+2*4)
}

func TestRegisteredWithMoreLabels(t *testing.T) {
	reg := prometheus.NewPedanticRegistry()
	wrapped := prometheus.WrapRegistererWith(prometheus.Labels{"app": "shop"}, reg)
	require.NoError(t, metrics.Register(wrapped, metrics.Options{}, newBus(t, "a", "parse", "store")))
	for range 2 {
		require.Contains(t, scraped(t, reg), "seda_stage_refused_total app=shop bus=a reason=full stage=store")
	}
}

// A program that makes buses while it runs adds each to its options, which a scrape must not read then.
func TestTheOptionsAreTheCallersAgainAfterRegister(t *testing.T) {
	one, two := newBus(t, "one"), newBus(t, "two")
	opts := metrics.Options{Tuning: map[*bus.Bus]metrics.Tuning{one: counted{7, 8}}}
	reg := prometheus.NewPedanticRegistry()
	require.NoError(t, metrics.Register(reg, opts, one))
	var wg sync.WaitGroup
	wg.Go(func() {
		clear(opts.Tuning)
		opts.Tuning[two] = counted{1, 2}
	})
	scraped(t, reg)
	wg.Wait()
	require.NoError(t, metrics.Register(reg, opts, two))
	got := scraped(t, reg)
	require.InDelta(t, 7, got["seda_bus_setting_expiries_total bus=one"], 0)
	require.InDelta(t, 1, got["seda_bus_setting_expiries_total bus=two"], 0)
}

func TestARefusedRegisterLeavesTheFiguresOfAClosedBus(t *testing.T) {
	old := newBus(t, "a", "parse")
	reg := prometheus.NewPedanticRegistry()
	require.NoError(t, metrics.Register(reg, metrics.Options{}, old, newBus(t, "b")))
	require.NoError(t, old.Close())
	require.ErrorIs(t, metrics.Register(reg, metrics.Options{}, newBus(t, "a", "store"), newBus(t, "b")), metrics.ErrRegistered)
	got := scraped(t, reg)
	require.Contains(t, got, "seda_stage_abandoned_total bus=a stage=parse")
	require.NotContains(t, got, "seda_stage_abandoned_total bus=a stage=store")
}

func TestARefusedRegisterLeavesNoClosedBusOfItsOwn(t *testing.T) {
	old := newBus(t, "a", "parse")
	require.NoError(t, old.Close())
	reg := prometheus.NewPedanticRegistry()
	require.ErrorIs(t, metrics.Register(reg, metrics.Options{}, old, newBus(t, "a", "store"), nil), metrics.ErrNoBus)
	require.Empty(t, scraped(t, reg))
}

func TestNoHistograms(t *testing.T) {
	reg := prometheus.NewPedanticRegistry()
	require.NoError(t, metrics.Register(reg, metrics.Options{NoHistograms: true}, newBus(t, "a", "parse")))
	got := scraped(t, reg)
	require.NotContains(t, got, "seda_stage_wait_seconds bus=a stage=parse")
	require.Contains(t, got, "seda_stage_depth bus=a stage=parse")
}

func gather(t *testing.T, b *bus.Bus) ([]*dto.MetricFamily, error) {
	t.Helper()
	reg := prometheus.NewPedanticRegistry()
	require.NoError(t, metrics.Register(reg, metrics.Options{}, b))
	return reg.Gather()
}

func TestScrapesAtOnceWhileTheBusWorks(t *testing.T) {
	b := newBus(t, "a", "parse")
	s, _ := b.Lookup("parse")
	require.NoError(t, s.Handle(func(context.Context, *bus.Envelope) error { return nil }))
	require.NoError(t, b.Start())
	reg := prometheus.NewPedanticRegistry()
	require.NoError(t, metrics.Register(reg, metrics.Options{}, b))
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			last := 0.0
			for range 20 {
				_ = b.Publish(t.Context(), "parse", &bus.Envelope{})
				now := scraped(t, reg)["seda_stage_entered_total bus=a stage=parse"]
				if now < last {
					t.Errorf("a counter went down from %v to %v", last, now)
				}
				last = now
			}
		})
	}
	wg.Wait()
	bustest.Drain(t, b)
}

func TestHandlerIsReadOnly(t *testing.T) {
	h, err := metrics.Handler(newBus(t, "one", "parse"), newBus(t, "two"))
	require.NoError(t, err)
	for method, code := range map[string]int{
		http.MethodGet: http.StatusOK, http.MethodHead: http.StatusOK,
		http.MethodPost: http.StatusMethodNotAllowed, http.MethodPatch: http.StatusMethodNotAllowed, http.MethodDelete: http.StatusMethodNotAllowed,
	} {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), method, "/metrics", http.NoBody))
		require.Equal(t, code, w.Code, method)
		if method == http.MethodGet {
			require.Contains(t, w.Body.String(), `seda_stage_depth{bus="one",stage="parse"} 0`)
			require.Contains(t, w.Body.String(), `seda_bus_pending{bus="two"} 0`)
		}
	}
	_, err = metrics.Handler(nil...)
	require.NoError(t, err)
	_, err = metrics.Handler(nil, newBus(t, "one"))
	require.ErrorIs(t, err, metrics.ErrNoBus)
}

// A registry collects on goroutines of its own, where a panic would end the process.
func TestATuningThatPanicsCountsNothing(t *testing.T) {
	b := newBus(t, "a")
	var none *counted // as the *tune.API of a program that has made none
	reg := prometheus.NewPedanticRegistry()
	require.NoError(t, metrics.Register(reg, metrics.Options{Tuning: map[*bus.Bus]metrics.Tuning{b: none}}, b))
	got := scraped(t, reg)
	require.Contains(t, got, "seda_bus_setting_expiries_total bus=a")
	require.Zero(t, got["seda_bus_setting_expiries_total bus=a"]+got["seda_bus_setting_conflicts_total bus=a"])
}
