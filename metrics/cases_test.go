package metrics_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync/atomic"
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

func TestB090_SeveralBusesOnOneRegistry(t *testing.T) {
	one, two := newBus(t, "one", "parse"), newBus(t, "two", "parse")
	reg := prometheus.NewPedanticRegistry()
	require.NoError(t, metrics.Register(reg, metrics.Options{}, one))
	require.NoError(t, metrics.Register(reg, metrics.Options{NoHistograms: true}, two))
	got := scraped(t, reg)
	require.Contains(t, got, "seda_stage_depth bus=one stage=parse")
	require.Contains(t, got, "seda_stage_depth bus=two stage=parse")

	third := newBus(t, "three", "parse")
	err := metrics.Register(reg, metrics.Options{NoHistograms: true}, third, one)
	require.ErrorIs(t, err, metrics.ErrRegistered)
	require.ErrorContains(t, err, `"one"`)
	require.ErrorContains(t, err, "Config.Name")
	require.NotContains(t, scraped(t, reg), "seda_stage_depth bus=three stage=parse", "all or none")
	require.NoError(t, metrics.Register(reg, metrics.Options{}, nil...))
	require.ErrorIs(t, metrics.Register(reg, metrics.Options{}, nil, third), metrics.ErrNoBus)
	require.ErrorIs(t, metrics.Register(nil, metrics.Options{}, third), metrics.ErrNoRegisterer)
}

// Buses of one name that are made and closed one after the other share a
// registry; what a closed one has abandoned is seen for a while.
func TestB090_BusesMadeAndClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg := prometheus.NewPedanticRegistry()
		for range 100 {
			b := newBus(t, "a", "parse")
			require.NoError(t, metrics.Register(reg, metrics.Options{}, b))
			require.NoError(t, b.Start())
			for range 3 { // nobody handles them
				require.NoError(t, b.Publish(t.Context(), "parse", &bus.Envelope{}))
			}
			synctest.Wait()
			require.NoError(t, b.Close())
			require.InDelta(t, 3, scraped(t, reg)["seda_bus_dead_lettered_total bus=a"], 0)
			bustest.RequireBalanced(t, b)
		}
		time.Sleep(5 * time.Minute)
		require.Empty(t, scraped(t, reg))
		require.NoError(t, metrics.Register(reg, metrics.Options{}, newBus(t, "a", "parse")))
	})
}

// Whatever envelopes carry, there are as many series as before.
func TestB091_SeriesDoNotGrowWithUse(t *testing.T) {
	n := 2_000
	if os.Getenv("SEDA_LONG") != "" {
		n = 1_000_000
	}
	bustest.Run(t, bus.Config{Name: "a"}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "parse", bus.StageConfig{Full: bus.Block}, func(_ context.Context, e *bus.Envelope) error {
			return errors.New("text of " + e.Key)
		})
		reg := prometheus.NewPedanticRegistry()
		require.NoError(t, metrics.Register(reg, metrics.Options{}, b))
		before := scraped(t, reg)
		bustest.Start(t, b)
		for i := range n {
			id := fmt.Sprint("id", i)
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: id, Meta: &bus.Meta{ID: id, Sender: id, Class: id}}))
			require.Error(t, b.Publish(t.Context(), id, &bus.Envelope{}))
		}
		synctest.Wait()
		require.Len(t, scraped(t, reg), len(before))
	})
}

func TestB091_LabelsAreBounded(t *testing.T) {
	families, err := gather(t, newBus(t, "a", "parse"))
	require.NoError(t, err)
	for _, f := range families {
		for _, m := range f.GetMetric() {
			for _, l := range m.GetLabel() {
				require.Contains(t, []string{"bus", "stage", "reason"}, l.GetName(), f.GetName())
			}
		}
	}
}

// An autoscaler must not take "not known" for "nothing to do".
func TestB094_OfferedLoadIsNeverAFalseZero(t *testing.T) {
	bustest.Run(t, bus.Config{Name: "a"}, func(t *testing.T, b *bus.Bus) {
		const load = "seda_stage_offered_load bus=a stage=parse"
		s := bustest.Stage(t, b, "parse", bus.StageConfig{Concurrency: 2, Capacity: 4, Full: bus.Reject}, func(context.Context, *bus.Envelope) error {
			time.Sleep(time.Minute)
			return nil
		})
		reg := prometheus.NewPedanticRegistry()
		require.NoError(t, metrics.Register(reg, metrics.Options{}, b))
		require.Contains(t, scraped(t, reg), load, "before the start")
		bustest.Start(t, b)
		for i := range 60 { // one a second, each takes a minute: 60 workers
			_ = s.TryPublish(&bus.Envelope{})
			time.Sleep(time.Second)
			if i > 0 {
				require.GreaterOrEqual(t, scraped(t, reg)[load], 1.0, "no call has ended yet")
			}
		}
		for range 60 {
			_ = s.TryPublish(&bus.Envelope{})
			time.Sleep(time.Second)
		}
		synctest.Wait() // a call ends just now
		scraped(t, reg)
		for range 60 {
			_ = s.TryPublish(&bus.Envelope{})
			time.Sleep(time.Second)
		}
		synctest.Wait()
		got := scraped(t, reg)
		require.InDelta(t, 60, got[load], 0.01)
		require.InDelta(t, 2, got["seda_stage_busy_workers bus=a stage=parse"], 0.01)

		go func() { _, _ = b.Shutdown(t.Context()) }() // ends before the test does
		synctest.Wait()
		require.Positive(t, scraped(t, reg)[load], "the shutdown has begun")
		time.Sleep(10 * time.Minute)
	})
}

// Work that waits is load before any of it was handled, and while nobody may.
func TestB094_WaitingWorkIsLoad(t *testing.T) {
	bustest.Run(t, bus.Config{Name: "a"}, func(t *testing.T, b *bus.Bus) {
		const load = "seda_stage_offered_load bus=a stage=parse"
		s := bustest.Stage(t, b, "parse", bus.StageConfig{}, func(context.Context, *bus.Envelope) error {
			time.Sleep(time.Second)
			return nil
		})
		reg := prometheus.NewPedanticRegistry()
		require.NoError(t, metrics.Register(reg, metrics.Options{}, b))
		s.Suspend(bus.Hold{})
		bustest.Start(t, b)
		require.Zero(t, scraped(t, reg)[load], "there is nothing to do")
		require.NoError(t, s.TryPublish(&bus.Envelope{}))
		for range 5 {
			time.Sleep(15 * time.Second)
			require.InDelta(t, 1, scraped(t, reg)[load], 0, "suspended from the start")
		}
		s.Resume("")
		time.Sleep(time.Minute)
		s.Suspend(bus.Hold{})
		require.NoError(t, s.TryPublish(&bus.Envelope{}))
		for range 5 {
			time.Sleep(15 * time.Second)
			require.Positive(t, scraped(t, reg)[load], "suspended later")
		}
		s.Resume("")
		time.Sleep(time.Minute)
		scraped(t, reg)
		time.Sleep(time.Minute)
		require.Zero(t, scraped(t, reg)[load], "all is done")
	})
}

func TestB033_TheWaitOfEachClassIsExported(t *testing.T) {
	bustest.Run(t, bus.Config{Name: "b"}, func(t *testing.T, b *bus.Bus) {
		c := bus.StageConfig{Classes: []bus.Class{{Name: "high"}, {Name: "low"}}, NoHandler: bus.NoHandlerHold}
		s := bustest.Stage(t, b, "s", c, nil)
		bustest.Start(t, b)
		require.NoError(t, s.TryPublish(&bus.Envelope{}))
		time.Sleep(3 * time.Second)
		collector, err := metrics.New(b, metrics.Options{})
		require.NoError(t, err)
		reg := prometheus.NewPedanticRegistry()
		require.NoError(t, reg.Register(collector))
		require.Subset(t, scraped(t, reg), map[string]float64{
			"seda_stage_class_queued bus=b class=high stage=s":                0,
			"seda_stage_class_queued bus=b class=low stage=s":                 1,
			"seda_stage_class_oldest_waiting_seconds bus=b class=low stage=s": 3,
		})
		require.Error(t, b.Close())
	})
}

// An autoscaler must not add programs for either.
func TestWhatIsNotDueOrWithSubscribersIsNoLoad(t *testing.T) {
	for _, shards := range []int{0, 2} {
		bustest.Run(t, bus.Config{Name: "shop", Shards: shards}, func(t *testing.T, b *bus.Bus) {
			gate := bustest.NewGate()
			topic := bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub}, nil)
			_, err := topic.Subscribe("slow", bus.StageConfig{Blocking: true}, bus.LagWait, gate.Handler(nil))
			require.NoError(t, err)
			later := bustest.Stage(t, b, "later", bus.StageConfig{Concurrency: 20, Blocking: true}, func(context.Context, *bus.Envelope) error {
				time.Sleep(time.Second)
				return nil
			})
			bustest.Start(t, b)
			reg := prometheus.NewRegistry()
			c, err := metrics.New(b, metrics.Options{})
			require.NoError(t, err)
			reg.MustRegister(c)
			load := func(after time.Duration, stage string) float64 {
				time.Sleep(after)
				v, ok := scraped(t, reg)["seda_stage_offered_load bus=shop stage="+stage]
				require.True(t, ok)
				return v
			}
			require.NoError(t, later.Publish(t.Context(), &bus.Envelope{}))
			for range 100 {
				require.NoError(t, topic.Publish(t.Context(), &bus.Envelope{}))
				_, err = later.PublishAfter(t.Context(), 21*time.Second, &bus.Envelope{})
				require.NoError(t, err)
			}
			require.InDelta(t, .1, load(10*time.Second, "later"), .01)
			require.Zero(t, load(10*time.Second, "topic"))
			require.InDelta(t, 10, load(10*time.Second, "later"), .01, "they are load when they are due")
			gate.Open()
			bustest.Drain(t, b)
		})
	}
}

// An autoscaler follows the highest figure of some minutes, and most scrapes see no arrival of such work.
func TestTheLoadOfLongCallsIsNotThatOfTheLatestArrival(t *testing.T) {
	const service, gap, every = 20 * time.Minute, 5 * time.Minute, 30 * time.Second // work for four handlers
	bustest.Run(t, bus.Config{Name: "a"}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "encode", bus.StageConfig{Concurrency: 8}, func(context.Context, *bus.Envelope) error {
			time.Sleep(service - time.Second)
			return nil
		})
		reg := prometheus.NewRegistry()
		require.NoError(t, metrics.Register(reg, metrics.Options{NoHistograms: true}, b))
		bustest.Start(t, b)
		for passed := time.Duration(0); passed < 3*service; passed += every {
			if passed%gap == 0 {
				require.NoError(t, s.TryPublish(&bus.Envelope{}))
			}
			time.Sleep(every)
			if passed >= service-gap {
				require.InDelta(t, 4, scraped(t, reg)["seda_stage_offered_load bus=a stage=encode"], 1, "after %v", passed)
			} else {
				scraped(t, reg)
			}
		}
		bustest.Drain(t, b)
	})
}

// Calls that were long once, in a hang or an outage, stay in the mean of all calls.
func TestTheLoadOfQuickCallsIsThatOfTheLastSecondsWhateverWasBefore(t *testing.T) {
	const service, every, quiet = 2 * time.Second, 15 * time.Second, 10 * time.Minute
	for name, c := range map[string]struct {
		from, to int64 // the calls that are long
		long     time.Duration
		steady   time.Duration // from then on there is work for four
	}{
		"one has hung":        {6, 6, 6 * time.Hour, 8 * time.Hour},
		"the first have hung": {1, 8, time.Hour, 0},
		"an outage":           {1, 40, 9 * time.Minute, 7 * time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			bustest.Run(t, bus.Config{Name: "a"}, func(t *testing.T, b *bus.Bus) {
				var calls atomic.Int64
				s := bustest.Stage(t, b, "parse", bus.StageConfig{Concurrency: 8, Capacity: 8, Full: bus.Reject}, func(context.Context, *bus.Envelope) error {
					if n := calls.Add(1); n >= c.from && n <= c.to {
						time.Sleep(c.long)
					}
					time.Sleep(service)
					return nil
				})
				reg := prometheus.NewRegistry()
				require.NoError(t, metrics.Register(reg, metrics.Options{NoHistograms: true}, b))
				bustest.Start(t, b)
				const tick = service / 4
				judged := max(c.steady, c.long) + 3*every
				for passed := time.Duration(0); passed < judged+2*every; passed += every {
					if passed >= c.steady {
						for range every / tick {
							_ = s.TryPublish(&bus.Envelope{}) // a refusal is part of the load
							time.Sleep(tick)
						}
					} else {
						if passed%quiet == 0 {
							require.NoError(t, s.TryPublish(&bus.Envelope{}))
						}
						time.Sleep(every)
					}
					if passed%quiet > time.Minute && passed+time.Minute < judged-3*every {
						continue // scrapes at which nothing happens only cost time
					}
					synctest.Wait()
					if load := scraped(t, reg)["seda_stage_offered_load bus=a stage=parse"]; passed+every >= judged {
						require.InDelta(t, 4, load, .5, "after %v", passed+every)
					}
				}
				bustest.Drain(t, b)
			})
		})
	}
}

// It has no earlier scrape that is a call ago.
func TestANewCollectorTakesOneLongCallForOneWorker(t *testing.T) {
	bustest.Run(t, bus.Config{Name: "a"}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "encode", bus.StageConfig{Concurrency: 8}, func(context.Context, *bus.Envelope) error {
			time.Sleep(time.Hour - time.Minute)
			return nil
		})
		bustest.Start(t, b)
		for range 8 { // work for four handlers
			require.NoError(t, s.TryPublish(&bus.Envelope{}))
			time.Sleep(15 * time.Minute)
		}
		reg := prometheus.NewRegistry()
		require.NoError(t, metrics.Register(reg, metrics.Options{NoHistograms: true}, b))
		require.NoError(t, s.TryPublish(&bus.Envelope{}))
		for range 20 {
			time.Sleep(15 * time.Second)
			require.InDelta(t, 4, scraped(t, reg)["seda_stage_offered_load bus=a stage=encode"], 1)
		}
		time.Sleep(time.Hour)
		bustest.Drain(t, b)
	})
}

// The latest calls to end are nearly always quick ones, while the long ones keep the workers.
func TestTheLoadOfFewLongCallsIsNotHiddenByManyQuickOnes(t *testing.T) {
	const long, gap, every, oneIn = 30 * time.Minute, 2 * time.Second, 16 * time.Second, 20 // work for 45 handlers
	bustest.Run(t, bus.Config{Name: "a"}, func(t *testing.T, b *bus.Bus) {
		var calls atomic.Int64
		s := bustest.Stage(t, b, "encode", bus.StageConfig{Concurrency: 64}, func(context.Context, *bus.Envelope) error {
			if calls.Add(1)%oneIn == 0 {
				time.Sleep(long)
			}
			time.Sleep(time.Second / 10)
			return nil
		})
		reg := prometheus.NewRegistry()
		require.NoError(t, metrics.Register(reg, metrics.Options{NoHistograms: true}, b))
		bustest.Start(t, b)
		var loads []float64
		for passed := time.Duration(0); passed < 2*long+10*time.Minute; passed += every {
			for range every / gap {
				require.NoError(t, s.TryPublish(&bus.Envelope{}))
				time.Sleep(gap)
			}
			if passed >= 2*long {
				loads = append(loads, scraped(t, reg)["seda_stage_offered_load bus=a stage=encode"])
			}
		}
		time.Sleep(long)
		bustest.Drain(t, b)
		loads = loads[len(loads)/2:] // the first look back to the registration
		require.Greater(t, slices.Min(loads), 20.0, "%.0f", loads)
		require.Less(t, slices.Max(loads), 90.0, "%.0f", loads)
	})
}

// The last seconds have the whole time of a call that comes back, and few others to share it.
func TestCallsThatComeBackAreOneWorkerEach(t *testing.T) {
	const workers, every, hang = 8, 15 * time.Second, 20 * time.Minute
	for name, c := range map[string]struct {
		service time.Duration
		hung    int64
	}{
		"one among calls of seconds": {4 * time.Second, 1},
		"all, until before a scrape": {time.Second, workers},
	} {
		t.Run(name, func(t *testing.T) {
			bustest.Run(t, bus.Config{Name: "a"}, func(t *testing.T, b *bus.Bus) {
				var hung atomic.Int64
				from := time.Now().Add(4 * every)
				back := from.Add(hang - 1600*time.Millisecond)
				s := bustest.Stage(t, b, "parse", bus.StageConfig{Concurrency: workers, Capacity: 16, Full: bus.Reject}, func(context.Context, *bus.Envelope) error {
					if time.Now().After(from) && hung.Add(1) <= c.hung {
						time.Sleep(time.Until(back))
					} else {
						time.Sleep(c.service)
					}
					return nil
				})
				reg := prometheus.NewRegistry()
				require.NoError(t, metrics.Register(reg, metrics.Options{NoHistograms: true}, b))
				bustest.Start(t, b)
				for time.Since(back) < 2*every {
					for range every / (c.service / 4) { // work for four handlers
						_ = s.TryPublish(&bus.Envelope{}) // a refusal is part of the load
						time.Sleep(c.service / 4)
					}
					synctest.Wait()
					if load := scraped(t, reg)["seda_stage_offered_load bus=a stage=parse"]; time.Now().After(back) {
						require.GreaterOrEqual(t, load, 3.5)
						require.LessOrEqual(t, load, 4.5+float64(c.hung), "the work, and those that hung")
					}
				}
				bustest.Drain(t, b)
			})
		})
	}
}

// The mean of all calls is that of the quick ones for long, and not every scrape sees a slow one end.
func TestTheLoadStaysUpWhenAllCallsHaveBecomeSlow(t *testing.T) {
	const slow, gap, every = 44 * time.Second, 500 * time.Millisecond, 15 * time.Second // work for 88 handlers
	bustest.Run(t, bus.Config{Name: "a"}, func(t *testing.T, b *bus.Bus) {
		from := time.Now().Add(5 * time.Minute)
		s := bustest.Stage(t, b, "parse", bus.StageConfig{Concurrency: 2, Capacity: 4, Full: bus.Reject}, func(context.Context, *bus.Envelope) error {
			if time.Now().After(from) {
				time.Sleep(slow)
			}
			time.Sleep(time.Second / 100)
			return nil
		})
		reg := prometheus.NewRegistry()
		require.NoError(t, metrics.Register(reg, metrics.Options{NoHistograms: true}, b))
		bustest.Start(t, b)
		for time.Since(from) < 10*slow {
			for range every / gap {
				_ = s.TryPublish(&bus.Envelope{}) // a refusal is part of the load
				time.Sleep(gap)
			}
			synctest.Wait()
			if load := scraped(t, reg)["seda_stage_offered_load bus=a stage=parse"]; time.Since(from) > 4*slow {
				require.InDelta(t, 66, load, 33, "after %v", time.Since(from))
			}
		}
		time.Sleep(4 * slow)
		bustest.Drain(t, b)
	})
}

// A timeout is published for later with each request, and nearly always cancelled by the answer.
func TestWhatIsCancelledBeforeItIsDueIsNoLoad(t *testing.T) {
	for _, shards := range []int{0, 2} {
		bustest.Run(t, bus.Config{Name: "a", Shards: shards}, func(t *testing.T, b *bus.Bus) {
			c := bus.StageConfig{Concurrency: 4, Blocking: true}
			timeouts := bustest.Stage(t, b, "timeouts", c, func(context.Context, *bus.Envelope) error {
				time.Sleep(500 * time.Millisecond)
				return nil
			})
			calls := bustest.Stage(t, b, "calls", c, func(ctx context.Context, _ *bus.Envelope) error {
				<-ctx.Done()
				return ctx.Err()
			})
			reg := prometheus.NewRegistry()
			require.NoError(t, metrics.Register(reg, metrics.Options{NoHistograms: true}, b))
			bustest.Start(t, b)
			for i := range 2000 {
				id, err := timeouts.PublishAfter(t.Context(), 50*time.Millisecond, &bus.Envelope{})
				require.NoError(t, err)
				require.NoError(t, calls.TryPublish(&bus.Envelope{}))
				time.Sleep(10 * time.Millisecond)
				require.True(t, i%100 == 0 || timeouts.CancelDelayed(id))
				require.True(t, calls.Cancel(calls.InFlight()[0].ID))
				synctest.Wait()
			}
			got := scraped(t, reg)
			require.InDelta(t, .5, got["seda_stage_offered_load bus=a stage=timeouts"], .05)
			require.InDelta(t, 1, got["seda_stage_offered_load bus=a stage=calls"], .05, "a call that is cancelled has had a worker")
			bustest.Drain(t, b)
		})
	}
}

// gatedJournal records nothing until it is closed.
type gatedJournal chan struct{}

func (g gatedJournal) Append([]bus.Entry) error {
	<-g
	return nil
}

// Its publishers are neither accepted nor refused, nor do they wait for room: no other series moves.
func TestAJournalThatHangsIsSeen(t *testing.T) {
	for _, shards := range []int{0, 2} {
		synctest.Test(t, func(t *testing.T) {
			journal := make(gatedJournal)
			b := bustest.New(t, bus.Config{Name: "a", Shards: shards, Journal: journal})
			s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error { return nil })
			reg := prometheus.NewRegistry()
			require.NoError(t, metrics.Register(reg, metrics.Options{NoHistograms: true}, b))
			bustest.Start(t, b)
			go func() { _ = s.Publish(t.Context(), &bus.Envelope{}) }() // the account tells of it
			time.Sleep(time.Minute)
			during := scraped(t, reg)
			close(journal)
			time.Sleep(time.Minute)
			after := scraped(t, reg)
			require.InDelta(t, 1, during["seda_bus_journal_running bus=a"], 0)
			require.Zero(t, during["seda_bus_journal_calls_total bus=a"])
			require.Zero(t, after["seda_bus_journal_running bus=a"])
			require.InDelta(t, 2, after["seda_bus_journal_calls_total bus=a"], 0, "the accept and the end")
			require.EqualValues(t, 1, bustest.Drain(t, b).Stats.Completed)
		})
	}
}

// How many wait does not tell a callback that hangs from callbacks that keep up.
func TestACallbackThatHangsIsSeenInLittleTraffic(t *testing.T) {
	for _, shards := range []int{0, 2} {
		bustest.Run(t, bus.Config{Name: "a", Shards: shards}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error { return nil })
			reg := prometheus.NewRegistry()
			require.NoError(t, metrics.Register(reg, metrics.Options{NoHistograms: true}, b))
			bustest.Start(t, b)
			gate := make(chan struct{})
			for range 200 {
				require.NoError(t, s.Publish(t.Context(), &bus.Envelope{OnDone: func(bus.Result) { <-gate }}))
			}
			time.Sleep(time.Minute)
			during := scraped(t, reg)
			close(gate)
			time.Sleep(time.Minute)
			require.InDelta(t, 199, during["seda_bus_callbacks_pending bus=a"], 0)
			require.InDelta(t, 1, during["seda_bus_callbacks_total bus=a"], 0)
			require.InDelta(t, 200, scraped(t, reg)["seda_bus_callbacks_total bus=a"], 0)
			bustest.Drain(t, b)
		})
	}
}

// meanwhile is called in the middle of a scrape, when the statistics have been read.
type meanwhile func()

func (f meanwhile) Expiries() uint64 { f(); return 0 }
func (meanwhile) Conflicts() uint64  { return 0 }

// A counter that falls to 0 is a restart to Prometheus, and a window of 0 is a stage that lets nothing in.
func TestCreditSeriesEndWithThePolicyAndDoNotFallToZero(t *testing.T) {
	for _, shards := range []int{0, 2} {
		bustest.Run(t, bus.Config{Name: "a", Shards: shards}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{Full: bus.Credit}, func(context.Context, *bus.Envelope) error { return nil })
			bustest.Start(t, b)
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
			full := bus.Credit
			change := meanwhile(func() { assert.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Full = full })) })
			reg := prometheus.NewPedanticRegistry()
			require.NoError(t, metrics.Register(reg, metrics.Options{Tuning: map[*bus.Bus]metrics.Tuning{b: change}}, b))
			const granted = "seda_stage_credit_granted_total bus=a stage=s"
			require.Positive(t, scraped(t, reg)[granted])
			full = bus.Block
			n, there := scraped(t, reg)[granted]
			require.False(t, there, "it is %v", n)
			bustest.Drain(t, b)
		})
	}
}
