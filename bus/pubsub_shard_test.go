package bus_test

import (
	"context"
	"fmt"
	"runtime"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/reason"
)

// The places of a subscriber are one set, on whatever shards its copies come.
func TestSubscribersInShardsUseAllTheirPlaces(t *testing.T) {
	for _, lag := range []bus.Lag{bus.LagWait, bus.LagDrop, bus.LagDetach} {
		t.Run(lag.String(), func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
				topic := bustest.Stage(t, b, "t", bus.StageConfig{Delivery: bus.PubSub}, nil)
				s, err := topic.Subscribe("s", bus.StageConfig{Capacity: 8}, lag, ack)
				require.NoError(t, err)
				s.Suspend(bus.Hold{})
				bustest.Start(t, b)
				for range 8 {
					require.NoError(t, topic.TryPublish(&bus.Envelope{Key: "one"}))
					settle()
				}
				st := readStage(s)
				require.Equal(t, 8, st.Depth)
				require.Zero(t, st.Dropped[reason.Lag])
				require.Zero(t, readStage(topic).Lagging)
				require.Len(t, topic.Subscribers(), 1)
				s.Resume("")
			})
		})
	}
}

// A topic goes on when a subscriber has room on any shard.
func TestTopicsInShardsFindRoomOnAnyShard(t *testing.T) {
	for _, shards := range []int{2, 4} {
		t.Run(fmt.Sprint(shards), func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
				topic := bustest.Stage(t, b, "t", bus.StageConfig{Delivery: bus.PubSub, Capacity: 1000}, nil)
				for _, name := range []string{"a", "b"} {
					_, err := topic.Subscribe(name, bus.StageConfig{Capacity: 1}, bus.LagWait, ack)
					require.NoError(t, err)
				}
				bustest.Start(t, b)
				var ends endLog
				for i := range 500 {
					require.NoError(t, topic.TryPublish(&bus.Envelope{Key: fmt.Sprint(i % 7), OnDone: ends.done}))
				}
				time.Sleep(time.Minute)
				require.Equal(t, 500, ends.count(bus.Completed), "nobody has to read the statistics for that")
			})
		})
	}
}

// What a producer has leased and not used keeps no copy out.
func TestCopiesGetWhatProducersDoNotUse(t *testing.T) {
	for _, shards := range []int{0, 4} {
		t.Run(fmt.Sprint(shards), func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
				topic := bustest.Stage(t, b, "t", bus.StageConfig{Delivery: bus.PubSub}, nil)
				s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: 40}, ack)
				require.NoError(t, topic.SubscribeStage(s, bus.LagDrop))
				s.Suspend(bus.Hold{})
				bustest.Start(t, b)
				p := s.Producer()
				defer p.Close()
				require.NoError(t, p.TryPublish(&bus.Envelope{}))
				for range 39 {
					require.NoError(t, topic.TryPublish(&bus.Envelope{Key: "one"}))
					settle()
				}
				require.Equal(t, 40, readStage(s).Depth)
				require.Zero(t, readStage(s).Dropped[reason.Lag])
				s.Resume("")
			})
		})
	}
}

// Copies may wait on a shard on which their stage has nothing that could make room.
// The place above capacity is for them as well: else a ring could wait for them.
func TestCopiesGetThePlaceAboveCapacity(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 2}, func(t *testing.T, b *bus.Bus) {
		gate := bustest.NewGate()
		const patient = 24 * time.Hour
		d := bustest.Stage(t, b, "d", bus.StageConfig{Capacity: 1, HopTimeout: patient}, func(context.Context, *bus.Envelope) error {
			time.Sleep(time.Millisecond) // a topic lets fast ones catch up first
			return nil
		})
		c := bustest.Stage(t, b, "c", bus.StageConfig{Capacity: 1, Concurrency: 1, Blocking: true, HopTimeout: patient}, gate.Handler(nil))
		door := bustest.Stage(t, b, "door", bus.StageConfig{}, ack)
		topic := bustest.Stage(t, b, "t", bus.StageConfig{Delivery: bus.PubSub}, nil)
		require.NoError(t, topic.SubscribeStage(d, bus.LagWait))
		bustest.Start(t, b)
		with, without := keysOfShards(t, d)
		var ends endLog
		put := func(s *bus.Stage, key string, next ...string) {
			require.NoError(t, s.TryPublish(&bus.Envelope{Key: key, Slip: bus.Via(next...), OnDone: ends.done}))
			time.Sleep(time.Second)
		}
		put(c, without, "d")         // in the handler
		put(c, without, "d")         // the only place
		put(door, without, "c", "d") // the one above
		put(d, with, "c")            // keeps the only place of d
		put(topic, without)
		gate.Open()
		time.Sleep(time.Hour)
		require.Equal(t, 5, ends.count(bus.Completed))
	})
}

// keysOfShards returns keys of the two shards. The only place of s is on the shard of
// the first one then.
func keysOfShards(t *testing.T, s *bus.Stage) (with, without string) {
	t.Helper()
	for i := 0; with == "" || without == ""; i++ {
		key := fmt.Sprint("key", i)
		var before, after bus.StageStats
		require.True(t, s.ReadShard(0, &before))
		require.NoError(t, s.TryPublish(&bus.Envelope{Key: key}))
		time.Sleep(time.Second)
		require.True(t, s.ReadShard(0, &after))
		if before.Entered < after.Entered {
			with = key
		} else {
			without = key
		}
	}
	require.NoError(t, s.TryPublish(&bus.Envelope{Key: with}))
	time.Sleep(time.Second)
	return with, without
}

// A subscriber whose consumers pull stays where it is when the number of shards
// changes. Copies find the way there, so that a key is still out once at a time.
func TestCopiesFindConsumersAfterAReshard(t *testing.T) {
	const keys = 50
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, bus.Config{Shards: 2})
		topic := addStage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub}, nil)
		sub, err := topic.Subscribe("sub", bus.StageConfig{Pull: true, Order: bus.ByKey, MaxOutstanding: 2 * keys}, bus.LagWait, nil)
		require.NoError(t, err)
		require.NoError(t, b.Start())
		publish := func() {
			for i := range keys {
				require.NoError(t, topic.Publish(t.Context(), &bus.Envelope{Key: fmt.Sprint(i)}))
			}
			synctest.Wait()
		}
		receive := func() (out []*bus.Lease) {
			for {
				l, err := sub.TryReceive()
				if err != nil {
					return out
				}
				out = append(out, l)
			}
		}
		publish()
		first := receive()
		require.Len(t, first, keys)
		require.NoError(t, b.Tune(func(c *bus.Config) { c.Shards = 3 }))
		publish()
		require.Empty(t, receive(), "their keys are out")
		for _, l := range first {
			require.NoError(t, l.Ack())
		}
		for _, l := range receive() {
			require.NoError(t, l.Ack())
		}
		require.EqualValues(t, 2*keys, finish(t, b).Stats.Completed)
	})
}

// Each client has one envelope at a time, so a subscriber with as many places has one for each copy.
func TestASubscriberWithAPlaceForEachClientDoesNotLag(t *testing.T) {
	const clients = 4
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(4))
	each := 10_000
	if underRace {
		each = 500
	}
	b := bustest.New(t, bus.Config{Shards: 32})
	s := bustest.Stage(t, b, "s", bus.StageConfig{Delivery: bus.PubSub}, nil)
	for _, name := range []string{"x", "y", "z"} {
		must(s.Subscribe(name, bus.StageConfig{Capacity: clients, Concurrency: 1}, bus.LagDrop, ack))
	}
	bustest.Start(t, b)
	var all sync.WaitGroup
	for c := range clients {
		all.Go(func() {
			for range each {
				_, _ = s.Call(t.Context(), &bus.Envelope{Key: strconv.Itoa(c)})
			}
		})
	}
	all.Wait()
	bustest.Drain(t, b)
	require.EqualValues(t, clients*each, bustest.RequireBalanced(t, b).Completed)
}
