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
)

// ringOfATopic returns a topic whose copies all wait at its subscriber. That is suspended, and
// full of work for the topic. Both have far more than their capacity. One of its two handlers waits for over, unless that is nil.
func ringOfATopic(t *testing.T, b *bus.Bus, over <-chan struct{}) (topic, work *bus.Stage) {
	t.Helper()
	const places = 12
	topic = bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub, Capacity: places, HopTimeout: 24 * time.Hour}, nil)
	c := bus.StageConfig{Capacity: places, Concurrency: 2, Blocking: true, HopTimeout: 24 * time.Hour}
	work = bustest.Stage(t, b, "work", c, func(_ context.Context, e *bus.Envelope) error {
		switch e.Payload {
		case "long":
			<-over
		case "push":
			e.Payload = nil // its copy ends here
			e.Push("topic")
		}
		return nil
	})
	require.NoError(t, topic.SubscribeStage(work, bus.LagWait))
	bustest.Start(t, b)
	if over != nil {
		require.NoError(t, work.TryPublish(&bus.Envelope{Payload: "long"}))
		synctest.Wait()
	}
	work.Suspend(bus.Hold{})
	for range places {
		require.NoError(t, work.TryPublish(&bus.Envelope{Payload: "push"}))
	}
	for synctest.Wait(); topic.TryPublish(&bus.Envelope{}) == nil; {
		time.Sleep(10 * time.Millisecond)
	}
	resizeWithWindow(topic, 1)
	resizeWithWindow(work, 1)
	return topic, work
}

// Only copies wait at the subscriber, and no hop.
func TestARingOfATopicMovesBesideWorkThatTakesLong(t *testing.T) {
	for shards := range 2 {
		t.Run(fmt.Sprint(shards, " shards"), func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
				over := make(chan struct{})
				defer close(over)
				_, work := ringOfATopic(t, b, over)
				work.Resume("")
				time.Sleep(time.Hour)
				require.EqualValues(t, 1, bustest.RequireBalanced(t, b).Pending, "the ring stands still")
			})
		})
	}
}

// The other subscriber is full and its hops wait at the topic, but no copy waits for it. It has no cause to look for a ring.
func TestARingOfATopicIsNotLeftToAnotherSubscriber(t *testing.T) {
	for shards := range 2 {
		t.Run(fmt.Sprint(shards, " shards"), func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
				other := bustest.Stage(t, b, "other", bus.StageConfig{Pull: true, Capacity: 2, HopTimeout: 24 * time.Hour}, nil)
				topic, work := ringOfATopic(t, b, nil)
				require.NoError(t, other.TryPublish(&bus.Envelope{Slip: bus.Via("topic")}))
				require.NoError(t, must(other.Receive(t.Context())).Ack())
				require.NoError(t, other.TryPublish(&bus.Envelope{}))
				require.NoError(t, topic.SubscribeStage(other, bus.LagWait))
				work.Resume("")
				time.Sleep(time.Second)
				go ackAll(other, time.Millisecond)
				time.Sleep(time.Hour)
				require.Zero(t, bustest.RequireBalanced(t, b).Pending, "the ring stands still")
			})
		})
	}
}

// A topic waits for a full subscriber also if no copy is parked there. That one is left to move the ring while it
// waits for the only handler, and what it then handles ends, so that no other stage hears of it.
func TestARingMovesOnAfterASubscriberForWhichNothingWaits(t *testing.T) {
	bustest.Run(t, bus.Config{MaxHandlers: 1}, func(t *testing.T, b *bus.Bus) {
		topic := must(b.Stage("topic", bus.StageConfig{Delivery: bus.PubSub, Capacity: 1, HopTimeout: time.Hour}))
		backOnce := func(_ context.Context, e *bus.Envelope) error {
			time.Sleep(time.Millisecond)
			if e.Payload != nil {
				e.Payload = nil
				e.Push("topic")
			}
			return nil
		}
		c := bus.StageConfig{Capacity: 20, HopTimeout: time.Hour}
		few, many := bustest.Stage(t, b, "few", c, backOnce), bustest.Stage(t, b, "many", c, backOnce)
		require.NoError(t, topic.SubscribeStage(few, bus.LagWait))
		require.NoError(t, topic.SubscribeStage(many, bus.LagWait))
		bustest.Start(t, b)
		var ended atomic.Int32
		e := &bus.Envelope{Payload: "back", OnDone: func(bus.Result) { ended.Add(1) }}
		for range 5 {
			require.NoError(t, few.TryPublish(e))
		}
		for range 12 {
			require.NoError(t, many.TryPublish(e))
		}
		resizeWithWindow(few, 1)
		resizeWithWindow(many, 1)
		synctest.Sleep(time.Minute)
		require.EqualValues(t, 17, ended.Load())
	})
}
