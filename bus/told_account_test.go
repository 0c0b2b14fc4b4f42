package bus_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/reason"
)

// balancesNow is RequireBalanced that lets the test go on, and with it a journal that sleeps.
func balancesNow(t *testing.T, b *bus.Bus) {
	t.Helper()
	synctest.Wait()
	var st bus.Stats
	b.ReadStats(&st)
	assert.NoError(t, st.Check())
}

func TestTheAccountBalancesWhileTheJournalIsToldOfWhatExpiredInATopic(t *testing.T) {
	const soon, late = time.Second, time.Hour
	for _, deadlines := range [][]time.Duration{{soon, soon, soon, soon}, {soon, soon, late, soon, soon}} {
		for _, c := range []struct{ shards, batch int }{{0, 1}, {0, 8}, {2, 1}, {2, 8}} {
			bustest.Run(t, bus.Config{Shards: c.shards, Journal: &slowJournal{}}, func(t *testing.T, b *bus.Bus) {
				topic := topicOf(t, b, bus.StageConfig{Batch: c.batch})
				subscribe(t, topic, "s", bus.StageConfig{}, bus.LagWait, ack)
				bustest.Start(t, b)
				topic.Suspend(bus.Hold{For: time.Minute})
				for _, d := range deadlines {
					require.NoError(t, topic.TryPublish(due(d, nil, nil)))
				}
				for range 100 {
					synctest.Sleep(time.Second)
					bustest.RequireBalanced(t, b)
				}
				require.EqualValues(t, 4, bustest.Drain(t, b).Stats.Dropped[reason.Expired])
			})
		}
	}
}

// The subscriber that is the last with its copy ends the publish, before either of them has booked that.
func TestTheAccountBalancesWhileAPublishThatLeavesATopicIsTold(t *testing.T) {
	for _, way := range []string{"pushed", "pulled", "nested", "recorded"} {
		for _, shards := range []int{0, 2} {
			t.Run(fmt.Sprint(way, shards), func(t *testing.T) {
				c := bus.Config{Shards: shards, Hooks: bus.Hooks{DeadLetter: func(bus.LetterInfo) { time.Sleep(time.Second) }}}
				if way == "recorded" {
					c = bus.Config{Shards: shards, Journal: &tardyJournal{op: bus.OpDeadLetter}}
				}
				bustest.Run(t, c, func(t *testing.T, b *bus.Bus) {
					topic := topicOf(t, b, bus.StageConfig{Batch: 4})
					switch way {
					case "pulled":
						go consumeLikeHandler(subscribe(t, topic, "s", bus.StageConfig{Pull: true}, bus.LagWait, nil), ack)
					case "nested":
						inner := subscribe(t, topic, "inner", bus.StageConfig{Delivery: bus.PubSub}, bus.LagWait, nil)
						subscribe(t, inner, "s", bus.StageConfig{}, bus.LagWait, ack)
					default:
						subscribe(t, topic, "s", bus.StageConfig{Batch: 4}, bus.LagWait, ack)
					}
					bustest.Start(t, b)
					topic.Suspend(bus.Hold{})
					publish(t, topic, bus.Via("nowhere"), nil, 1, 2, 3, 4)
					topic.Resume("")
					for range 6 {
						time.Sleep(700 * time.Millisecond)
						balancesNow(t, b)
					}
					require.EqualValues(t, 4, bustest.Drain(t, b).Stats.DeadLettered)
				})
			})
		}
	}
}

func TestTheAccountBalancesWhileTheJournalIsToldOfAPublishWhoseCopyFoundNoHandler(t *testing.T) {
	bustest.Run(t, bus.Config{Journal: &tardyJournal{op: bus.OpSettle}}, func(t *testing.T, b *bus.Bus) {
		topic := topicOf(t, b, bus.StageConfig{})
		s := subscribe(t, topic, "s", bus.StageConfig{}, bus.LagWait, ack)
		bustest.Start(t, b)
		s.Suspend(bus.Hold{})
		publish(t, topic, bus.Slip{}, nil, 1, 2, 3)
		go func() { _ = s.RemoveHandler() }()
		balancesNow(t, b)
		require.EqualValues(t, 3, bustest.Drain(t, b).Stats.DeadLettered)
	})
}
