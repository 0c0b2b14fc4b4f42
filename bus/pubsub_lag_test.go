package bus_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/reason"
)

// Such a subscriber's own work is quick, and it gets on all the time, but only at the pace of something else.
func TestASubscriberThatWaitsForSomethingElseDelaysNoOther(t *testing.T) {
	const n, pace = 1000, 300 * time.Microsecond
	slowOnes := map[string]func(*testing.T, *bus.Stage){
		"its own subscriber": func(t *testing.T, topic *bus.Stage) {
			inner := subscribe(t, topic, "inner", bus.StageConfig{Delivery: bus.PubSub, Capacity: 8}, bus.LagWait, nil)
			c := bus.StageConfig{Capacity: 8, Concurrency: 1, Blocking: true}
			subscribe(t, inner, "slow", c, bus.LagWait, func(context.Context, *bus.Envelope) error {
				time.Sleep(pace)
				return nil
			})
		},
		"its retries": func(t *testing.T, topic *bus.Stage) {
			subscribe(t, topic, "slow", bus.StageConfig{Capacity: 4}, bus.LagWait, func(_ context.Context, e *bus.Envelope) error {
				if e.Attempt() == 1 {
					return bus.RetryAfter(pace)
				}
				return nil
			})
		},
		"its retries in an outage": func(t *testing.T, topic *bus.Stage) {
			var calls atomic.Int32
			subscribe(t, topic, "slow", bus.StageConfig{Capacity: 4}, bus.LagWait, func(_ context.Context, e *bus.Envelope) error {
				if calls.Add(1) > 16 && e.Attempt() == 1 {
					return bus.RetryAfter(pace)
				}
				return nil
			})
		},
	}
	for name, addSlow := range slowOnes {
		for _, shards := range []int{0, 4} {
			onShards(t, fmt.Sprint(name, shards), shards, func(t *testing.T, b *bus.Bus) {
				var v visits
				topic := topicOf(t, b, bus.StageConfig{})
				subscribe(t, topic, "fast", bus.StageConfig{}, bus.LagWait, v.noting(""))
				addSlow(t, topic)
				for i := range n {
					require.NoError(t, topic.TryPublish(&bus.Envelope{}))
					if i < 16 { // it proves quick
						settle()
					}
				}
				synctest.Sleep(5 * time.Millisecond) // two looks of the watchdog, and some
				early := len(v.all())
				require.EqualValues(t, n, bustest.Drain(t, b).Stats.Completed)
				require.Equal(t, n, early)
			})
		}
	}
}

func TestATopicThatIsFullOfLaggingCopiesSaysSo(t *testing.T) {
	for _, shards := range []int{0, 4} {
		onShards(t, fmt.Sprint(shards), shards, func(t *testing.T, b *bus.Bus) {
			topic := topicOf(t, b, bus.StageConfig{Capacity: 8})
			stuck := subscribe(t, topic, "stuck", bus.StageConfig{Capacity: 1}, bus.LagWait, ack)
			stuck.Suspend(bus.Hold{})
			var err error
			for err == nil {
				err = topic.TryPublish(&bus.Envelope{})
				settle()
			}
			st := readStage(topic)
			stuck.Resume("")
			bustest.Drain(t, b)
			require.Equal(t, [2]int{0, 8}, [2]int{st.Depth, st.Lagging})
			require.ErrorIs(t, err, bus.ErrFull)
			require.ErrorContains(t, err, "8 of 8 places are taken by its queue and by copies that wait for a slow subscriber")
		})
	}
}

func TestAHookThatIsToldOfADetachedSubscriberDelaysNoOther(t *testing.T) {
	for _, shards := range []int{0, 4} {
		var told atomic.Bool
		hook := func(info bus.StateInfo) {
			if info.State == "detached" {
				time.Sleep(time.Minute)
				told.Store(true)
			}
		}
		bustest.Run(t, bus.Config{Shards: shards, Hooks: bus.Hooks{State: hook}}, func(t *testing.T, b *bus.Bus) {
			topic := topicOf(t, b, bus.StageConfig{})
			stuck := subscribe(t, topic, "stuck", bus.StageConfig{Capacity: 1}, bus.LagDetach, ack)
			well := subscribe(t, topic, "well", bus.StageConfig{}, bus.LagWait, ack)
			stuck.Suspend(bus.Hold{})
			bustest.Start(t, b)
			for range 10 {
				require.NoError(t, topic.TryPublish(&bus.Envelope{Key: "k"}))
				settle()
			}
			early := readStage(well).Completed
			stuck.Resume("")
			bustest.Drain(t, b)
			require.EqualValues(t, 10, early)
			require.True(t, told.Load(), "a shutdown waits for the hook")
		})
	}
}

// A topic waits for a subscriber of fast handlers instead of parking copies there, until the watchdog looks.
func TestAStageIsTakenForFastAlthoughItsClaimsAreNeverFull(t *testing.T) {
	onShards(t, "", 0, func(t *testing.T, b *bus.Bus) {
		topic := topicOf(t, b, bus.StageConfig{})
		c := bus.StageConfig{Capacity: 32, Batch: 64, Classes: []bus.Class{{Name: "high"}, {Name: "low"}}}
		s := subscribe(t, topic, "s", c, bus.LagWait, ack)
		offer := func() {
			for range 100 {
				put(t, topic, 0)
			}
			synctest.Wait()
		}
		offer()
		settle()
		s.Suspend(bus.Hold{})
		offer()
		lagging := readStage(topic).Lagging
		s.Resume("")
		bustest.Drain(t, b)
		require.Zero(t, lagging)
	})
}

// Parked copies take places of their part whether it has any or not, while its executor is at work.
// That this meets a publish is left to chance.
func TestATopicRefusesNothingWhileOtherShardsHaveRoom(t *testing.T) {
	for range repeats(100) {
		bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
			topic := topicOf(t, b, bus.StageConfig{Capacity: 1024})
			stuck := subscribe(t, topic, "stuck", bus.StageConfig{Capacity: 4}, bus.LagWait, ack)
			stuck.Suspend(bus.Hold{})
			bustest.Start(t, b)
			for i := range 1000 {
				_ = topic.TryPublish(&bus.Envelope{})
				if i < 16 { // the topic proves quick, the subscriber stuck
					settle()
				}
			}
			stuck.Resume("")
			require.Zero(t, bustest.Drain(t, b).Stats.Refused[reason.Full])
		})
	}
}

func TestFailedPublishIsToldByItsFirstSubscriberThatFailedSo(t *testing.T) {
	for _, late := range []string{"a", "b"} {
		inBothModes(t, func(t *testing.T, b *bus.Bus) {
			topic := bustest.Stage(t, b, "t", bus.StageConfig{Delivery: bus.PubSub}, nil)
			fails := map[string]error{"a": errFails, "b": bus.DeadLetter("of no use")}
			for _, name := range []string{"a", "b"} {
				_, err := topic.Subscribe(name, bus.StageConfig{Blocking: true}, bus.LagWait, func(context.Context, *bus.Envelope) error {
					if name == late {
						time.Sleep(time.Second)
					}
					return fails[name]
				})
				require.NoError(t, err)
			}
			r, err := topic.Call(t.Context(), &bus.Envelope{})
			require.NoError(t, err)
			require.Equal(t, reason.Attempts, r.Reason, "%s is late", late)
			require.ErrorIs(t, r.Error(), errFails)
		})
	}
}

// The bound is that of StageConfig.Capacity: what the topic has accepted is copied for all, stuck or not.
func TestWhatLagsStaysBoundedOverSuspensions(t *testing.T) {
	const capacity, claim, stuck = 16, 4, 3
	for _, shards := range []int{0, 4} {
		onShards(t, fmt.Sprint(shards), shards, func(t *testing.T, b *bus.Bus) {
			topic := topicOf(t, b, bus.StageConfig{Capacity: capacity, Batch: claim})
			var subs []*bus.Stage
			for i := range stuck {
				subs = append(subs, subscribe(t, topic, fmt.Sprint("s", i), bus.StageConfig{Capacity: 1}, bus.LagWait, ack))
				subs[i].Suspend(bus.Hold{})
			}
			accepted, most := 0, 0
			for round := range 12 {
				topic.Suspend(bus.Hold{}) // so that it fills before a copy takes a place
				for topic.TryPublish(&bus.Envelope{Key: fmt.Sprint(accepted)}) == nil {
					accepted++
				}
				topic.Resume("")
				settle()
				st := readStage(topic)
				most = max(most, st.Depth+st.Lagging)
				subs[round%stuck].Resume("")
				settle()
				subs[round%stuck].Suspend(bus.Hold{})
			}
			for _, s := range subs {
				s.Resume("")
			}
			bustest.Drain(t, b)
			require.EqualValues(t, accepted, readStage(topic).Completed)
			require.Greater(t, most, capacity)
			require.LessOrEqual(t, most, stuck*(capacity+claim*max(1, shards)))
		})
	}
}
