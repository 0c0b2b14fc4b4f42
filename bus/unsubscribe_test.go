package bus_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// onClone is a payload that calls itself whenever the topic makes a copy of it.
type onClone func()

func (f onClone) ClonePayload() any { f(); return f }

// discardRest empties a pull stage as the documentation of Subscribe advises, and returns how many it had.
func discardRest(t *testing.T, s *bus.Stage) (n int) {
	t.Helper()
	for ; ; n++ {
		l, err := s.TryReceive()
		if err != nil {
			require.ErrorIs(t, err, bus.ErrEmpty)
			return n
		}
		require.NoError(t, l.Ack())
	}
}

// A copy that came after the queue was emptied would keep its publish from ending, and hold up the shutdown.
func TestNoCopyComesAfterUnsubscribe(t *testing.T) {
	for _, lag := range []bus.Lag{bus.LagWait, bus.LagDrop, bus.LagDetach} {
		inBothModes(t, func(t *testing.T, b *bus.Bus) {
			topic := topicOf(t, b, bus.StageConfig{})
			client := subscribe(t, topic, "client", bus.StageConfig{Pull: true}, lag, nil)
			slow := onClone(func() { time.Sleep(time.Millisecond) })
			require.NoError(t, topic.TryPublish(&bus.Envelope{Payload: slow}))
			synctest.Wait()
			require.NoError(t, topic.Unsubscribe("client"))
			require.Equal(t, 1, discardRest(t, client))
			bustest.Drain(t, b)
		})
	}
}

// One shard detaches the subscriber while another is still making a copy for it.
func TestNoCopyComesAfterUnsubscribeOfADetachedSubscriber(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 2}, func(t *testing.T, b *bus.Bus) {
		topic := topicOf(t, b, bus.StageConfig{})
		client := subscribe(t, topic, "client", bus.StageConfig{Pull: true, Capacity: 1}, bus.LagDetach, nil)
		bustest.Start(t, b)
		slow := onClone(func() { time.Sleep(time.Millisecond) })
		require.NoError(t, topic.TryPublish(&bus.Envelope{Key: "slow", Payload: slow}))
		synctest.Wait()
		for key := 'a'; len(topic.Subscribers()) > 0; key++ {
			require.NoError(t, topic.TryPublish(&bus.Envelope{Key: string(key)}))
			synctest.Wait()
		}
		require.ErrorIs(t, topic.Unsubscribe("client"), bus.ErrNoStage)
		discardRest(t, client)
		bustest.Drain(t, b)
	})
}

// The copy may itself be waiting for Unsubscribe to return.
func TestUnsubscribeWaitsOnlyASecondForACopy(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		topic := topicOf(t, b, bus.StageConfig{})
		client := subscribe(t, topic, "client", bus.StageConfig{Pull: true}, bus.LagWait, nil)
		subscribe(t, topic, "pushed", bus.StageConfig{}, bus.LagWait, ack)
		returned := make(chan struct{})
		require.NoError(t, topic.TryPublish(&bus.Envelope{Payload: onClone(func() { <-returned })}))
		synctest.Wait()
		began := time.Now()
		require.NoError(t, topic.Unsubscribe("pushed"))
		require.Zero(t, time.Since(began), "a handler takes late copies by itself")
		require.NoError(t, topic.Unsubscribe("client"))
		require.InDelta(t, 1, time.Since(began).Seconds(), 0.01)
		close(returned)
		synctest.Wait()
		require.Equal(t, 1, discardRest(t, client))
		bustest.Drain(t, b)
	})
}

// The time of a bubble stands still while a publisher is busy, so Unsubscribe must not need it.
func TestUnsubscribeEndsWithTheCopyNotWithATimer(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		topic := topicOf(t, b, bus.StageConfig{})
		client := subscribe(t, topic, "client", bus.StageConfig{Pull: true}, bus.LagWait, nil)
		copied := make(chan struct{})
		require.NoError(t, topic.TryPublish(&bus.Envelope{Payload: onClone(func() { <-copied })}))
		synctest.Wait()
		left := make(chan error, 1)
		go func() { left <- topic.Unsubscribe("client") }()
		synctest.Wait()
		require.Empty(t, left)
		close(copied)
		synctest.Wait()
		require.Len(t, left, 1)
		require.NoError(t, <-left)
		require.Equal(t, 1, discardRest(t, client))
		bustest.Drain(t, b)
	})
}

// A topic that has made its copies waits for callbacks that lag, and one of these may be who unsubscribes.
func TestUnsubscribeDoesNotWaitForCallbacks(t *testing.T) {
	for _, slowCopy := range []time.Duration{0, time.Millisecond} {
		inBothModes(t, func(t *testing.T, b *bus.Bus) {
			topic := topicOf(t, b, bus.StageConfig{})
			client := subscribe(t, topic, "client", bus.StageConfig{Pull: true}, bus.LagWait, nil)
			other := bustest.Stage(t, b, "other", bus.StageConfig{Capacity: 1 << 14}, ack)
			goOn := make(chan struct{})
			done := func(bus.Result) { <-goOn }
			for range 9000 {
				require.NoError(t, other.TryPublish(&bus.Envelope{OnDone: done}))
			}
			time.Sleep(time.Second)
			require.NoError(t, topic.TryPublish(&bus.Envelope{Payload: onClone(func() { time.Sleep(slowCopy) }), OnDone: done}))
			synctest.Wait()
			began := time.Now()
			require.NoError(t, topic.Unsubscribe("client"))
			took := time.Since(began)
			close(goOn)
			require.Equal(t, slowCopy, took)
			require.Equal(t, 1, discardRest(t, client))
			bustest.Drain(t, b)
		})
	}
}

// Each of these hooks holds up the copies of its shard, so they must not wait for each other.
func TestHooksThatUnsubscribeDoNotWaitForEachOther(t *testing.T) {
	var hook func()
	c := bus.Config{Shards: 4, Hooks: bus.Hooks{DeadLetter: func(bus.LetterInfo) { hook() }}}
	bustest.Run(t, c, func(t *testing.T, b *bus.Bus) {
		topic := topicOf(t, b, bus.StageConfig{})
		client := subscribe(t, topic, "client", bus.StageConfig{Pull: true}, bus.LagWait, nil)
		require.NoError(t, topic.SubscribeStage(bustest.Stage(t, b, "unhandled", bus.StageConfig{}, nil), bus.LagWait))
		goOn := make(chan struct{})
		var returned atomic.Int32
		hook = func() {
			<-goOn
			_ = topic.Unsubscribe("client")
			returned.Add(1)
		}
		bustest.Start(t, b)
		for key := 'a'; key <= 'z'; key++ {
			require.NoError(t, topic.TryPublish(&bus.Envelope{Key: string(key)}))
		}
		synctest.Wait()
		close(goOn)
		time.Sleep(100 * time.Millisecond)
		early := returned.Load()
		time.Sleep(time.Minute)
		discardRest(t, client)
		require.EqualValues(t, 26, early)
		bustest.Drain(t, b)
	})
}
