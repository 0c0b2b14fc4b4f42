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
	"github.com/sedabus/seda/reason"
)

// noteEvicted returns an envelope that adds its name to v if it is evicted.
func noteEvicted(v *visits, name, key string) *bus.Envelope {
	return &bus.Envelope{Payload: name, Key: key, OnDone: func(r bus.Result) {
		if r.Reason == reason.Evicted {
			v.add(name)
		}
	}}
}

// aWhileAfter fails the test for an error, and lets what comes next be younger.
func aWhileAfter(t *testing.T, err error) {
	t.Helper()
	require.NoError(t, err)
	synctest.Sleep(5 * time.Millisecond)
}

// retryBehindItsKey returns a stage of one shard with two handlers. One of them is at the gate with
// the key "k", of which a retry has fallen due meanwhile.
func retryBehindItsKey(t *testing.T, b *bus.Bus, gate *bustest.Gate, evicted *visits) *bus.Stage {
	t.Helper()
	c := bus.StageConfig{Capacity: 3, Concurrency: 2, Blocking: true, Full: bus.DropOldest}
	s := bustest.Stage(t, b, "s", c, func(ctx context.Context, e *bus.Envelope) error {
		if e.Payload == "retry" && e.Attempt() == 1 {
			return bus.RetryAfter(7 * time.Millisecond)
		}
		return gate.Wait(ctx)
	})
	aWhileAfter(t, s.TryPublish(noteEvicted(evicted, "retry", "k")))
	aWhileAfter(t, s.TryPublish(noteEvicted(evicted, "busy", "k")))
	return s
}

func TestDropOldestLooksPastARetryThatWaitsForItsKey(t *testing.T) {
	for _, concurrency := range []int{2, 1} { // with one the keys share a queue
		onShards(t, fmt.Sprint(concurrency), 1, func(t *testing.T, b *bus.Bus) {
			var evicted visits
			gate := bustest.NewGate()
			s := retryBehindItsKey(t, b, gate, &evicted)
			require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Concurrency = concurrency }))
			for _, name := range []string{"a", "b", "c", "d"} {
				aWhileAfter(t, s.TryPublish(noteEvicted(&evicted, name, "k")))
			}
			require.Equal(t, []string{"a", "b"}, evicted.all())
			gate.Open()
		})
	}
}

func TestDropOldestComparesWhatWaitsForAKeyWithWhatWaitsForRoom(t *testing.T) {
	for name, classes := range map[string][]bus.Class{"plain": nil, "classes": highAndLow(5)} {
		onShards(t, name, 1, func(t *testing.T, b *bus.Bus) {
			var evicted visits
			gate := bustest.NewGate()
			next := bustest.Stage(t, b, "next", bus.StageConfig{Capacity: 1}, ack)
			next.Suspend(bus.Hold{})
			c := bus.StageConfig{Capacity: 3, Concurrency: 2, EgressCap: 1, Blocking: true, Full: bus.DropOldest, Classes: classes}
			s := bustest.Stage(t, b, "s", c, func(ctx context.Context, e *bus.Envelope) error {
				if e.Key == "k" {
					return gate.Wait(ctx)
				}
				return nil
			})
			for _, name := range []string{"busy", "follower", "enters", "escapes", "parks", "set aside", "last"} {
				e := noteEvicted(&evicted, name, "k")
				if name != "busy" && name != "follower" {
					e.Key, e.Slip = "", bus.Via("next")
				}
				aWhileAfter(t, s.TryPublish(e))
			}
			require.Equal(t, []string{"follower"}, evicted.all())
			next.Resume("")
			gate.Open()
		})
	}
}

func TestAPublishEvictsOnlyAfterTheHopsThatAreParked(t *testing.T) {
	for _, shards := range []int{0, 1} {
		onShards(t, fmt.Sprint(shards), shards, func(t *testing.T, b *bus.Bus) {
			var evicted visits
			s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: 1, Full: bus.DropOldest}, func(_ context.Context, e *bus.Envelope) error {
				if e.Payload == "retry" && e.Attempt() == 1 {
					return bus.RetryAfter(time.Minute)
				}
				return nil
			})
			before := bustest.Stage(t, b, "before", bus.StageConfig{}, ack)
			_, err := s.PublishAfter(t.Context(), time.Second, noteEvicted(&evicted, "later", ""))
			require.NoError(t, err)
			for _, name := range []string{"retry", "hop"} { // the first keeps the place above capacity
				e := noteEvicted(&evicted, name, "")
				e.Slip = bus.Via("s")
				aWhileAfter(t, before.TryPublish(e))
			}
			require.Equal(t, 1, readStage(before).Parked)
			s.Suspend(bus.Hold{})
			time.Sleep(time.Second)
			aWhileAfter(t, s.TryPublish(noteEvicted(&evicted, "publish", "")))
			require.Zero(t, readStage(before).Parked)
			require.Equal(t, []string{"later", "hop"}, evicted.all())
			s.Resume("")
		})
	}
}

func TestATuneToDropOldestLinesUpWhatProducersHaveByAge(t *testing.T) {
	configs := map[string]bus.StageConfig{"plain": {}, "by key": {Order: bus.ByKey, Concurrency: 2}, "classes": {Classes: highAndLow(5)}}
	for name, c := range configs {
		for _, shards := range []int{0, 1} {
			onShards(t, fmt.Sprint(name, shards), shards, func(t *testing.T, b *bus.Bus) {
				var evicted visits
				c.Capacity = 6
				s := bustest.Stage(t, b, "s", c, ack)
				s.Suspend(bus.Hold{})
				ways := []func(*bus.Envelope) error{s.Producer().TryPublish, s.Producer().TryPublish, s.Producer().TryPublish}
				for i := range 12 {
					if i == 6 {
						require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Full = bus.DropOldest }))
					}
					aWhileAfter(t, ways[i%3](noteEvicted(&evicted, fmt.Sprint(i), "k")))
				}
				require.Equal(t, []string{"0", "1", "2", "3", "4", "5"}, evicted.all())
				s.Resume("")
			})
		}
	}
}

func TestABatchEvictsItsOldestFirst(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		var evicted visits
		s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: 16, Concurrency: 2, Order: bus.ByKey, Full: bus.DropOldest}, ack)
		bustest.Start(t, b)
		aWhileAfter(t, s.TryPublish(&bus.Envelope{})) // the stage has the lower block of ids
		s.Suspend(bus.Hold{})
		p := s.Producer()
		defer p.Close()
		batch := p.Begin(32)
		var want []string
		for i := range 32 {
			name, key := fmt.Sprint(i), fmt.Sprint("k", i)
			if i < 16 {
				key, want = "old", append(want, name)
			}
			*batch.Next() = *noteEvicted(&evicted, name, key)
		}
		_, err := batch.Publish(t.Context())
		aWhileAfter(t, err)
		s.Resume("")
		require.Equal(t, want, evicted.all())
	})
}
