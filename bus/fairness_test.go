package bus_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/retry"
	"github.com/sedabus/seda/shedder"
)

// The load of these tests does not end before they have looked: who starves is served as
// soon as it does, and the account shows nothing of it.

// underLoad runs f with rivals for a stage, without shards, with few and with many.
func underLoad(t *testing.T, c func() bus.StageConfig, service time.Duration, f func(*testing.T, *bus.Bus, *rivals)) {
	t.Helper()
	for _, shards := range []int{0, 2, 16} {
		t.Run(fmt.Sprint(shards, " shards"), func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
				r := newRivals(t, b, c(), service)
				bustest.Start(t, b)
				defer r.end(t, b)
				f(t, b, r)
			})
		})
	}
}

func setTo(c bus.StageConfig) func() bus.StageConfig { return func() bus.StageConfig { return c } }

func TestUpstreamsShareAStageOfFastHandlers(t *testing.T) {
	underLoad(t, setTo(bus.StageConfig{Concurrency: 1, Capacity: 256}), 10*time.Microsecond, func(t *testing.T, b *bus.Bus, r *rivals) {
		for i := range 3 {
			r.start(bustest.Stage(t, b, fmt.Sprint("up", i), bus.StageConfig{Capacity: 256}, acknowledge), bus.Envelope{Payload: i, Slip: bus.Via("s")})
			r.run(500)
		}
		got := r.run(8000)
		require.Greater(t, min(got[0], got[1], got[2]), int64(200), "handled of each: %v", got)
	})
}

func TestStagesThatAreUsedInTurnUseAllTheirShards(t *testing.T) {
	other := func(t *testing.T, b *bus.Bus) *bus.Stage {
		t.Helper()
		return bustest.Stage(t, b, "other", bus.StageConfig{Blocking: true}, func(context.Context, *bus.Envelope) error {
			time.Sleep(50 * time.Microsecond)
			return nil
		})
	}
	underLoad(t, setTo(bus.StageConfig{Capacity: 64}), time.Second, func(t *testing.T, b *bus.Bus, r *rivals) {
		o := other(t, b)
		r.every(0, func(int) {
			_ = r.stage.Publish(t.Context(), &bus.Envelope{})
			_ = o.Publish(t.Context(), &bus.Envelope{})
		})
		r.run(70)
		require.Greater(t, r.run(20)[0], int64(14*r.stage.Config().Concurrency))
	})
	underLoad(t, setTo(bus.StageConfig{Capacity: 64, Pull: true}), time.Second, func(t *testing.T, b *bus.Bus, r *rivals) {
		o := other(t, b)
		r.consume(func() { _ = o.TryPublish(&bus.Envelope{}) })
		r.start(r.stage, bus.Envelope{Payload: 0, Key: "key0"})
		r.start(r.stage, bus.Envelope{Payload: 1, Key: "key7"})
		r.run(100)
		got := r.run(200)
		require.Greater(t, min(got[0], got[1]), int64(5), "handled of each: %v", got)
	})
}

func TestWorkWithoutKeysKeepsAllFastHandlersBusy(t *testing.T) {
	busy := func(t *testing.T, r *rivals) {
		t.Helper()
		r.run(200)
		require.Greater(t, r.run(400)[0], int64(240*r.stage.Config().Concurrency))
	}
	underLoad(t, setTo(bus.StageConfig{Concurrency: 8, Blocking: true}), 10*time.Microsecond, func(t *testing.T, _ *bus.Bus, r *rivals) {
		r.start(r.stage, bus.Envelope{})
		busy(t, r)
	})
	underLoad(t, setTo(bus.StageConfig{}), 10*time.Microsecond, func(t *testing.T, _ *bus.Bus, r *rivals) {
		r.every(0, func(int) { _ = r.stage.Publish(t.Context(), &bus.Envelope{}) })
		busy(t, r)
	})
}

func highAndLow(share int) []bus.Class {
	return []bus.Class{{Name: "high"}, {Name: "low", MinShare: share, Strict: share == 0}}
}

func TestDropOldestLooksAtAllShards(t *testing.T) {
	for _, classes := range [][]bus.Class{nil, highAndLow(10)} {
		underLoad(t, setTo(bus.StageConfig{Full: bus.DropOldest, Capacity: 64, Classes: classes}), time.Second, func(t *testing.T, _ *bus.Bus, r *rivals) {
			for i, key := range []string{"key0", "key7"} {
				for range 100 - 90*i {
					require.NoError(t, r.stage.TryPublish(&bus.Envelope{Payload: i, Key: key}))
					time.Sleep(time.Millisecond)
				}
			}
			require.EqualValues(t, 10, r.run(100)[1], "the newest")
		})
	}
	underLoad(t, setTo(bus.StageConfig{Full: bus.DropOldest, Capacity: 64, Classes: highAndLow(10)}), time.Second, func(t *testing.T, _ *bus.Bus, r *rivals) {
		for range 40 {
			require.NoError(t, r.stage.TryPublish(&bus.Envelope{Payload: 1, Key: "key7", Meta: &bus.Meta{Class: "high"}}))
			for range 4 {
				time.Sleep(time.Millisecond)
				require.NoError(t, r.stage.TryPublish(&bus.Envelope{Key: "key0"}))
			}
		}
		require.EqualValues(t, 40, r.run(100)[1], "of the high class")
	})
}

func TestClassesHoldWhileTheNextStageIsFull(t *testing.T) {
	slow := setTo(bus.StageConfig{Concurrency: 1, Capacity: 4})
	low := bus.Envelope{Slip: bus.Via("s")}
	high := bus.Envelope{Slip: bus.Via("s"), Payload: 1, Meta: &bus.Meta{Class: "high"}}
	for _, full := range []bus.FullPolicy{bus.Reject, bus.DropOldest} {
		underLoad(t, slow, time.Second, func(t *testing.T, b *bus.Bus, r *rivals) {
			in := bustest.Stage(t, b, "in", bus.StageConfig{Concurrency: 1, Capacity: 300, Full: full, Classes: highAndLow(20), HopTimeout: time.Hour}, acknowledge)
			offer := func(n int, e *bus.Envelope) {
				for range n {
					_ = in.TryPublish(e)
					time.Sleep(time.Millisecond)
				}
			}
			offer(150, &low)
			offer(100, &high)
			offer(300, &low)
			first, then := r.run(20), r.run(50)
			require.InDelta(t, 40, then[1], 4, "all but the share of the low class")
			require.EqualValues(t, 100, first[1]+then[1]+r.run(400)[1], "none was evicted")
		})
	}
}

func TestConsumersGetTheHighestClassOfAllShards(t *testing.T) {
	underLoad(t, setTo(bus.StageConfig{Pull: true, Classes: highAndLow(0)}), time.Second, func(t *testing.T, _ *bus.Bus, r *rivals) {
		for i := range 50 {
			require.NoError(t, r.stage.TryPublish(&bus.Envelope{Key: fmt.Sprint(i)}))
			require.NoError(t, r.stage.TryPublish(&bus.Envelope{Key: "one", Payload: 1, Meta: &bus.Meta{Class: "high"}}))
		}
		r.consume(func() {})
		require.Zero(t, r.run(49)[0])
	})
}

func TestAHotKeyGetsNoOthersShedThatCanStart(t *testing.T) {
	c := func() bus.StageConfig {
		return bus.StageConfig{Order: bus.ByKey, Concurrency: 8, Blocking: true, Shedder: shedder.Default("")}
	}
	underLoad(t, c, 10*time.Millisecond, func(t *testing.T, _ *bus.Bus, r *rivals) {
		r.every(0.2, func(int) { _ = r.stage.TryPublish(&bus.Envelope{Key: "hot"}) })
		r.run(200)
		r.every(1.7001, func(i int) { _ = r.stage.TryPublish(&bus.Envelope{Payload: 1, Key: fmt.Sprint(i)}) })
		got := r.run(340)
		require.InDelta(t, 340, got[0], 5)
		require.InDelta(t, 200, got[1], 10)
		var st bus.StageStats
		r.stage.ReadStats(&st)
		require.Less(t, st.Depth, 200, "the hot key is shed still")
	})
}

// A topic waits for a subscriber of fast handlers, which has room again at once as a rule.
func TestAFastSubscriberThatStandsStillDelaysNoOther(t *testing.T) {
	for _, why := range []string{"suspended", "retries"} {
		underLoad(t, setTo(bus.StageConfig{}), time.Millisecond, func(t *testing.T, b *bus.Bus, r *rivals) {
			topic := bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub}, nil)
			require.NoError(t, topic.SubscribeStage(r.stage, bus.LagWait))
			c := bus.StageConfig{Capacity: 4, Retry: retry.Policy{MaxAttempts: 2}}
			fast, err := topic.Subscribe("fast", c, bus.LagWait, func(_ context.Context, e *bus.Envelope) error {
				if e.Payload == 1 && e.Attempt() == 1 && why == "retries" {
					return bus.RetryAfter(time.Second)
				}
				return nil
			})
			require.NoError(t, err)
			for round := range 2 {
				for range 50 {
					require.NoError(t, topic.TryPublish(&bus.Envelope{Payload: round}))
				}
				require.EqualValues(t, 50, r.run(200)[round], why)
				if why == "suspended" {
					fast.Suspend(bus.Hold{For: time.Second})
				}
			}
		})
	}
}

func TestNoKeyStarvesBehindABottleneck(t *testing.T) {
	underLoad(t, setTo(bus.StageConfig{Concurrency: 1, Blocking: true, Capacity: 8}), 10*time.Millisecond, func(t *testing.T, b *bus.Bus, r *rivals) {
		in := bustest.Stage(t, b, "in", bus.StageConfig{Order: bus.ByKey, Concurrency: 4, Capacity: 128}, acknowledge)
		for _, key := range []string{"key0", "key7"} {
			r.start(in, bus.Envelope{Key: key, Slip: bus.Via("s")})
		}
		r.run(100)
		for i := range 32 {
			require.NoError(t, in.Publish(t.Context(), &bus.Envelope{Key: fmt.Sprint(i), Slip: bus.Via("s"), Payload: 1}))
		}
		require.EqualValues(t, 32, r.run(600)[1])
	})
}

func TestALowerCapacityHoldsAfterAMove(t *testing.T) {
	for _, way := range [][]string{{"s"}, {"s", "in"}} {
		underLoad(t, setTo(bus.StageConfig{Concurrency: 1, Capacity: 4, HopTimeout: time.Hour}), 10*time.Millisecond, func(t *testing.T, b *bus.Bus, r *rivals) {
			in := bustest.Stage(t, b, "in", bus.StageConfig{Concurrency: 16, Capacity: 128, HopTimeout: time.Hour}, r.handle)
			for i := range 140 {
				require.NoError(t, in.Publish(t.Context(), &bus.Envelope{Key: fmt.Sprint(i), Slip: bus.Via(way...)}))
			}
			require.NoError(t, in.Tune(func(c *bus.StageConfig) { c.Capacity = 8 }))
			r.run(50)
			require.NoError(t, in.Tune(func(c *bus.StageConfig) { c.Concurrency = 1 }))
			r.run(6000)
			in.Suspend(bus.Hold{For: time.Second})
			n := 0
			for in.TryPublish(&bus.Envelope{}) == nil {
				n++
			}
			require.Equal(t, 8, n)
		})
	}
}

func TestReadingsOfAStageUnderLoad(t *testing.T) {
	underLoad(t, setTo(bus.StageConfig{Pull: true, MaxOutstanding: 1}), time.Second, func(t *testing.T, _ *bus.Bus, r *rivals) {
		p := r.stage.Producer()
		defer p.Close()
		for i := range 100 {
			require.NoError(t, p.TryPublish(&bus.Envelope{Key: fmt.Sprint(i)}))
		}
		r.consume(func() {})
		r.run(50)
		synctest.Wait() // the parts are read one after the other
		var st bus.StageStats
		r.stage.ReadStats(&st)
		require.InDelta(t, 50, st.OldestWaiting.Seconds(), 1)
		require.Equal(t, 1, st.MaxInFlight)
	})
}

func TestAHighClassPassesWhatWasSetAsideForAFastStage(t *testing.T) {
	underLoad(t, setTo(bus.StageConfig{Concurrency: 1, Capacity: 128}), 10*time.Microsecond, func(t *testing.T, b *bus.Bus, r *rivals) {
		in := bustest.Stage(t, b, "in", bus.StageConfig{Concurrency: 1, Capacity: 2000, Classes: highAndLow(20)}, acknowledge)
		r.stage.Suspend(bus.Hold{For: 100 * r.service})
		for range 2000 {
			require.NoError(t, in.Publish(t.Context(), &bus.Envelope{Slip: bus.Via("s")}))
		}
		r.run(300)
		require.NoError(t, in.Publish(t.Context(), &bus.Envelope{Slip: bus.Via("s"), Payload: 1, Meta: &bus.Meta{Class: "high"}}))
		require.EqualValues(t, 1, r.run(600)[1])
	})
}
