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
)

// departures is a bus with eight permits: one is a topic's, and a stage wants all others.
type departures struct {
	*testing.T
	b           *bus.Bus
	topic, work *bus.Stage
	running     atomic.Int32
	gate        chan struct{}
}

func withDepartures(t *testing.T, f func(d *departures)) {
	t.Helper()
	for _, shards := range []int{0, 2} {
		t.Run(fmt.Sprint(shards), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := &departures{T: t, b: newBus(t, bus.Config{MaxHandlers: 8, Shards: shards}), gate: make(chan struct{})}
				d.topic = addStage(t, d.b, "topic", bus.StageConfig{Delivery: bus.PubSub}, nil)
				d.work = addStage(t, d.b, "work", bus.StageConfig{Concurrency: 16, Blocking: true}, func(context.Context, *bus.Envelope) error {
					d.running.Add(1)
					<-d.gate
					return nil
				})
				require.NoError(t, d.b.Start())
				func() {
					defer close(d.gate)
					f(d)
				}()
				finish(t, d.b)
			})
		})
	}
}

func (d *departures) subscribe(name string) *bus.Stage {
	s, err := d.topic.Subscribe(name, bus.StageConfig{}, bus.LagWait, func(context.Context, *bus.Envelope) error { return nil })
	require.NoError(d, err)
	return s
}

// atWork gives the stage more than it can start, and returns how many it has started so far.
func (d *departures) atWork() int {
	for range 16 {
		require.NoError(d, d.work.Publish(d.Context(), &bus.Envelope{}))
		synctest.Wait()
	}
	return int(d.running.Load())
}

func TestSubscribersThatHaveLeftKeepNoShareOfMaxHandlers(t *testing.T) {
	withDepartures(t, func(d *departures) {
		for i := range 6 {
			d.subscribe(fmt.Sprint("client", i))
		}
		require.Equal(d, 1, d.atWork())
		for i := range 6 {
			require.NoError(d, d.topic.Unsubscribe(fmt.Sprint("client", i)))
		}
		synctest.Wait()
		require.EqualValues(d, 7, d.running.Load())
	})
}

func TestMoreShardsGiveNoShareBackToASubscriberThatHasLeft(t *testing.T) {
	withDepartures(t, func(d *departures) {
		d.subscribe("client")
		require.NoError(d, d.topic.Unsubscribe("client"))
		require.NoError(d, d.b.Tune(func(c *bus.Config) { c.Shards *= 2 }))
		require.Equal(d, 7, d.atWork())
	})
}

func TestSubscriberThatComesBackOrHasAnotherTopicHasItsShare(t *testing.T) {
	withDepartures(t, func(d *departures) {
		other := addStage(d, d.b, "other", bus.StageConfig{Delivery: bus.PubSub}, nil)
		d.subscribe("again")
		moved := d.subscribe("moved")
		require.NoError(d, other.SubscribeStage(d.subscribe("both"), bus.LagWait))
		for _, name := range []string{"again", "moved", "both"} {
			require.NoError(d, d.topic.Unsubscribe(name))
		}
		d.subscribe("again")
		require.NoError(d, other.SubscribeStage(moved, bus.LagWait))
		require.Equal(d, 3, d.atWork())
	})
}

func TestSubscriberThatHasLeftWorksItsQueueOffBesideLongCalls(t *testing.T) {
	withDepartures(t, func(d *departures) {
		s := d.subscribe("client")
		s.Suspend(bus.Hold{})
		for range 10 {
			require.NoError(d, d.topic.Publish(d.Context(), &bus.Envelope{}))
		}
		synctest.Wait()
		require.NoError(d, d.topic.Unsubscribe("client"))
		require.Equal(d, 6, d.atWork())
		s.Resume("")
		synctest.Wait()
		var st bus.StageStats
		s.ReadStats(&st)
		require.EqualValues(d, 10, st.Completed)
		time.Sleep(time.Minute)
		require.EqualValues(d, 7, d.running.Load())
	})
}

// Without a share it would take that of the topic for a call, which may hang: that is often why it had to go.
func TestWhatASubscriberHasLeftStarvesNoOtherStage(t *testing.T) {
	withDepartures(t, func(d *departures) {
		names := []string{"one", "other"}
		for _, name := range names {
			s, err := d.topic.Subscribe(name, bus.StageConfig{Blocking: true}, bus.LagDrop, func(context.Context, *bus.Envelope) error {
				<-d.gate
				return nil
			})
			require.NoError(d, err)
			s.Suspend(bus.Hold{For: time.Minute})
		}
		require.NoError(d, d.topic.Publish(d.Context(), &bus.Envelope{}))
		synctest.Wait()
		sound := d.subscribe("sound")
		for _, name := range names {
			require.NoError(d, d.topic.Unsubscribe(name))
		}
		d.atWork()
		time.Sleep(2 * time.Minute)
		require.NoError(d, d.topic.Publish(d.Context(), &bus.Envelope{}))
		synctest.Wait()
		var st bus.StageStats
		sound.ReadStats(&st)
		require.EqualValues(d, 1, st.Completed)
	})
}

func TestSubscriberThatComesBackToItsQueueKeepsItsShare(t *testing.T) {
	withDepartures(t, func(d *departures) {
		d.subscribe("client").Suspend(bus.Hold{For: time.Minute})
		require.NoError(d, d.topic.Publish(d.Context(), &bus.Envelope{}))
		synctest.Wait()
		require.NoError(d, d.topic.Unsubscribe("client"))
		d.subscribe("client")
		time.Sleep(2 * time.Minute)
		require.Equal(d, 6, d.atWork())
	})
}
