package bus_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// withFewHandlers runs f in both modes on a started bus with that MaxHandlers.
func withFewHandlers(t *testing.T, name string, handlers int, f func(*testing.T, *bus.Bus)) {
	t.Helper()
	for _, shards := range []int{0, 2} {
		t.Run(fmt.Sprintf("%s/%d handlers/%d shards", name, handlers, shards), func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: shards, MaxHandlers: handlers}, func(t *testing.T, b *bus.Bus) {
				bustest.Start(t, b)
				f(t, b)
			})
		})
	}
}

// busySleeper adds a stage that always has work.
func busySleeper(t *testing.T, b *bus.Bus, name string, call time.Duration) *sleeper {
	t.Helper()
	s := newSleeper(t, b, name, bus.StageConfig{Capacity: 8}, call)
	saturate(s.Publish, 0)
	return s
}

func TestMoreStagesThanHandlersShareTheirTime(t *testing.T) {
	withFewHandlers(t, "busy", 1, func(t *testing.T, b *bus.Bus) {
		stages := map[time.Duration]*sleeper{}
		for i, call := range []time.Duration{longCall, longCall / 4, shortCall} {
			stages[call] = busySleeper(t, b, fmt.Sprint("s", i), call)
		}
		time.Sleep(60 * longCall)
		for call, s := range stages {
			require.InEpsilon(t, 20*longCall, time.Duration(s.read().Completed)*call, 0.15, "calls of %v", call)
		}
	})
}

func TestHopsToAVerySlowStageOutlastTheTurnsOfOthers(t *testing.T) {
	withFewHandlers(t, "busy", 1, func(t *testing.T, b *bus.Bus) {
		for i := range 6 {
			busySleeper(t, b, fmt.Sprint("s", i), 50*time.Millisecond)
		}
		c := bus.StageConfig{Concurrency: 1, Capacity: 8}
		newSleeper(t, b, "slow", c, time.Second)
		front := newSleeper(t, b, "front", c, shortCall)
		saturate(front.Publish, 0, "slow")
		time.Sleep(time.Minute)
		require.Zero(t, front.read().DeadLettered)
	})
}

func TestEverNewStagesLeaveAnOldOneItsTurns(t *testing.T) {
	const added = 60
	withFewHandlers(t, "added", 1, func(t *testing.T, b *bus.Bus) {
		old := busySleeper(t, b, "old", longCall)
		for i := range added {
			s := newSleeper(t, b, fmt.Sprint("s", i), bus.StageConfig{}, longCall)
			require.NoError(t, s.TryPublish(new(bus.Envelope)))
			time.Sleep(longCall * 9 / 10)
		}
		require.Greater(t, old.read().Completed, uint64(5))
	})
}

func TestModestWorkIsDoneBesideMoreSlowStagesThanHandlers(t *testing.T) {
	const count = 1000
	for _, handlers := range []int{1, 2} {
		for _, door := range []string{"plain", "shedder", "credit"} {
			withFewHandlers(t, door, handlers, func(t *testing.T, b *bus.Bus) {
				for i := range handlers + 1 {
					busySleeper(t, b, fmt.Sprint("slow", i), 2*longCall)
				}
				c := bus.StageConfig{Capacity: 128, Full: bus.Reject}
				switch door {
				case "shedder":
					c.Shedder = shell(t, nil)
				case "credit":
					c.Full = bus.Credit
				}
				quick := newSleeper(t, b, "quick", c, shortCall)
				offer := func() uint64 {
					before := quick.read().Completed
					for range count {
						var e bus.Envelope
						e.SetDeadline(time.Now().Add(30 * longCall))
						_ = quick.TryPublish(&e)
						time.Sleep(5 * shortCall)
					}
					return quick.read().Completed - before
				}
				offer()
				require.Greater(t, offer(), uint64(count*9/10))
			})
		}
	}
}

// The others have had nothing meanwhile, but the stage has saved for it.
func TestOneLongCallCostsAModestStageNoTurns(t *testing.T) {
	withFewHandlers(t, "hang", 1, func(t *testing.T, b *bus.Bus) {
		busySleeper(t, b, "busy", longCall)
		s := newSleeper(t, b, "modest", bus.StageConfig{}, shortCall)
		for range 50 {
			_, err := s.Call(t.Context(), new(bus.Envelope))
			require.NoError(t, err)
			time.Sleep(2 * longCall)
		}
		_, err := s.Call(t.Context(), &bus.Envelope{Payload: nap{d: 5 * time.Second}})
		require.NoError(t, err)
		began := time.Now()
		_, err = s.Call(t.Context(), new(bus.Envelope))
		require.NoError(t, err)
		require.Less(t, time.Since(began), 3*longCall)
	})
}

func TestTopicTakesNoTimeForCopiesThatItsSubscriberWouldDrop(t *testing.T) {
	const count = 5000
	withFewHandlers(t, "flood", 1, func(t *testing.T, b *bus.Bus) {
		topic := bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub}, nil)
		for i := range 2 {
			_, err := topic.Subscribe(fmt.Sprint("sub", i), bus.StageConfig{}, bus.LagDrop, func(context.Context, *bus.Envelope) error {
				time.Sleep(10 * time.Microsecond)
				return nil
			})
			require.NoError(t, err)
		}
		for range count {
			require.NoError(t, topic.Publish(t.Context(), new(bus.Envelope)))
		}
		bustest.Drain(t, b)
		require.EqualValues(t, count, caseStats(topic).Completed)
	})
}

func TestALongCallIsForgottenOnceNobodyWaits(t *testing.T) {
	withFewHandlers(t, "later", 1, func(t *testing.T, b *bus.Bus) {
		s := newSleeper(t, b, "s", bus.StageConfig{}, shortCall)
		other := newSleeper(t, b, "other", bus.StageConfig{Capacity: 8}, longCall)
		require.NoError(t, s.TryPublish(&bus.Envelope{Payload: nap{d: time.Second}}))
		require.NoError(t, other.TryPublish(new(bus.Envelope)))
		time.Sleep(time.Minute)
		saturate(other.Publish, 0)
		time.Sleep(longCall / 2)
		require.NoError(t, s.TryPublish(new(bus.Envelope)))
		time.Sleep(2 * longCall)
		require.EqualValues(t, 2, s.read().Completed)
	})
}
