package bus_test

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/reason"
)

func TestDropOldestTakesWhatIsClaimedAndNotStarted(t *testing.T) {
	for _, shards := range []int{0, 4} {
		onShards(t, fmt.Sprint(shards), shards, func(t *testing.T, b *bus.Bus) {
			var v visits
			gate := bustest.NewGate()
			c := bus.StageConfig{Capacity: 4, Batch: 4, Concurrency: 1, Full: bus.DropOldest}
			s := bustest.Stage(t, b, "s", c, gate.Handler(v.noting("")))
			s.Suspend(bus.Hold{})
			publish(t, s, bus.Slip{}, nil, 0, 1, 2, 3)
			s.Resume("")
			synctest.Wait()
			_, err := s.PublishAfter(t.Context(), time.Second, &bus.Envelope{Payload: "later"}) // in the place of the first
			require.NoError(t, err)
			require.NoError(t, s.TryPublish(&bus.Envelope{Payload: 4}))
			gate.Open()
			require.EqualValues(t, 1, bustest.Drain(t, b).Stats.Dropped[reason.Evicted])
			require.Equal(t, []string{"0", "2", "3", "4", "later"}, v.all())
		})
	}
}

func TestDropOldestRefusesNothingOfAFlood(t *testing.T) {
	nothing := func(context.Context, *bus.Envelope) error { return nil }
	for _, delivery := range []bus.Delivery{bus.PointToPoint, bus.PubSub} {
		for _, shards := range []int{0, 4} {
			onShards(t, fmt.Sprint(delivery, shards), shards, func(t *testing.T, b *bus.Bus) {
				s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: 8, Delivery: delivery, Full: bus.DropOldest}, nil)
				if delivery == bus.PubSub {
					subscribe(t, s, "sub", bus.StageConfig{}, bus.LagDrop, nothing)
				} else {
					require.NoError(t, s.Handle(nothing))
				}
				var wg sync.WaitGroup
				for range 2 {
					wg.Go(func() {
						for range repeats(20_000) {
							_ = s.TryPublish(&bus.Envelope{})
						}
					})
				}
				wg.Wait()
				require.Zero(t, bustest.Drain(t, b).Stats.Refused[reason.Full])
			})
		}
	}
}

func TestTheAccountBalancesWhileTheJournalIsToldOfWhatAHopHasEvicted(t *testing.T) {
	for _, shards := range []int{0, 4} {
		bustest.Run(t, bus.Config{Shards: shards, Journal: &tardyJournal{op: bus.OpSettle}}, func(t *testing.T, b *bus.Bus) {
			from := bustest.Stage(t, b, "from", bus.StageConfig{Batch: 8}, ack)
			s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: 2, Full: bus.DropOldest}, ack)
			bustest.Start(t, b)
			s.Suspend(bus.Hold{})
			for i := range 20 {
				require.NoError(t, from.TryPublish(&bus.Envelope{Key: fmt.Sprint(i), Slip: bus.Via("s")}))
				time.Sleep(700 * time.Millisecond)
				balancesNow(t, b)
			}
			s.Resume("")
			require.Positive(t, bustest.Drain(t, b).Stats.Dropped[reason.Evicted])
		})
	}
}

func TestATuneToDropOldestWaitsForNoJournal(t *testing.T) {
	for _, shards := range []int{0, 2} {
		bustest.Run(t, bus.Config{Shards: shards, Journal: &tardyJournal{op: bus.OpSettle}}, func(t *testing.T, b *bus.Bus) {
			from := bustest.Stage(t, b, "from", bus.StageConfig{EgressCap: 100}, ack)
			s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: 2}, ack)
			bustest.Start(t, b)
			s.Suspend(bus.Hold{For: time.Minute})
			for i := range 20 {
				publish(t, from, bus.Via("s"), nil, i)
			}
			began := time.Now()
			require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Full = bus.DropOldest }))
			assert.Zero(t, time.Since(began))
			assert.Zero(t, readStage(from).Parked)
			require.Zero(t, bustest.Drain(t, b).Stats.DeadLettered)
		})
	}
}

func TestAHopEvictsAlsoBehindCopiesThatWait(t *testing.T) {
	for _, shards := range []int{0, 2} {
		onShards(t, fmt.Sprint(shards), shards, func(t *testing.T, b *bus.Bus) {
			var v visits
			from := bustest.Stage(t, b, "from", bus.StageConfig{Concurrency: 1}, ack)
			topic := topicOf(t, b, bus.StageConfig{Order: bus.InOrder})
			s := subscribe(t, topic, "s", bus.StageConfig{Capacity: 2, Concurrency: 1, Full: bus.DropOldest}, bus.LagWait, v.noting(""))
			s.Suspend(bus.Hold{For: time.Minute})
			publish(t, topic, bus.Slip{}, nil, 0, 1, 2, 3, 4)
			require.Positive(t, readStage(topic).Lagging)
			publish(t, from, bus.Via("topic.s"), nil, "a")
			assert.Zero(t, readStage(from).Parked)
			assert.ErrorIs(t, s.TryPublish(&bus.Envelope{}), bus.ErrFull, "copies come before publishes")
			st := bustest.Drain(t, b).Stats
			require.Zero(t, st.DeadLettered)
			require.EqualValues(t, 1, st.Dropped[reason.Evicted])
			require.ElementsMatch(t, []string{"1", "a", "2", "3", "4"}, v.all())
		})
	}
}

func TestAParkedHopEvictsWhatHasFallenDueRatherThanTimeOut(t *testing.T) {
	onShards(t, "", 0, func(t *testing.T, b *bus.Bus) {
		from := bustest.Stage(t, b, "from", bus.StageConfig{}, ack)
		s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: 1, Full: bus.DropOldest}, func(_ context.Context, e *bus.Envelope) error {
			if e.Payload == "retried" && e.Attempt() == 1 {
				return bus.RetryAfter(time.Hour)
			}
			return nil
		})
		_, err := s.PublishAfter(t.Context(), time.Second, &bus.Envelope{})
		require.NoError(t, err)
		publish(t, from, bus.Via("s"), nil, "retried", "parked")
		require.Equal(t, 1, readStage(from).Parked)
		s.Suspend(bus.Hold{For: time.Minute})
		st := bustest.Drain(t, b).Stats
		require.Zero(t, st.DeadLettered)
		require.EqualValues(t, 1, st.Dropped[reason.Evicted])
	})
}

// The places of a claim come back at its end, but those of what has been started are free already.
func TestAHopEvictsNothingWhileAClaimHasPlacesToSpare(t *testing.T) {
	for _, shards := range []int{0, 1} {
		onShards(t, fmt.Sprint(shards), shards, func(t *testing.T, b *bus.Bus) {
			const capacity, started = 16, 6
			gate := bustest.NewGate()
			from := bustest.Stage(t, b, "from", bus.StageConfig{Blocking: true}, ack)
			s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: capacity, Batch: 8, Full: bus.DropOldest}, func(ctx context.Context, e *bus.Envelope) error {
				if time.Sleep(quickCall); e.Payload == started-1 {
					return gate.Wait(ctx)
				}
				return nil
			})
			for range 100 {
				must(s.Call(t.Context(), &bus.Envelope{}))
			}
			s.Suspend(bus.Hold{})
			for i := range capacity {
				require.NoError(t, s.TryPublish(&bus.Envelope{Payload: i}))
			}
			s.Resume("")
			time.Sleep(time.Microsecond)
			for range started {
				publish(t, from, bus.Via("s"), nil, "hop")
			}
			gate.Open()
			require.Zero(t, bustest.Drain(t, b).Stats.Dropped[reason.Evicted])
		})
	}
}

// Likewise where the claim is of another shard, and that of the hops has something to evict.
func TestAHopEvictsNothingWhileAClaimOfAnotherShardHasPlacesToSpare(t *testing.T) {
	const capacity, started = 16, 6
	onShards(t, "two", 2, func(t *testing.T, b *bus.Bus) {
		gate := bustest.NewGate()
		from := bustest.Stage(t, b, "from", bus.StageConfig{}, ack)
		s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: capacity, Batch: 8, Full: bus.DropOldest, Blocking: true}, func(ctx context.Context, e *bus.Envelope) error {
			if time.Sleep(quickCall); e.Payload == started-1 || e.Payload == "hop" {
				return gate.Wait(ctx)
			}
			return nil
		})
		here, there := keyOnShard(0, 2), keyOnShard(1, 2)
		for range 100 {
			must(s.Call(t.Context(), &bus.Envelope{Key: here}))
		}
		s.Suspend(bus.Hold{})
		for i := range capacity / 2 {
			require.NoError(t, s.TryPublish(&bus.Envelope{Key: here, Payload: i}))
		}
		s.Resume("")
		time.Sleep(time.Microsecond)
		for range capacity/2 + started {
			require.NoError(t, from.Publish(t.Context(), &bus.Envelope{Key: there, Payload: "hop", Slip: bus.Via("s")}))
			synctest.Wait()
		}
		gate.Open()
		require.Zero(t, bustest.Drain(t, b).Stats.Dropped[reason.Evicted])
	})
}

// All hops come to one shard, whose handler is fast, but not as fast as the stage before.
func TestHopsEvictNothingWhileOtherShardsHaveRoom(t *testing.T) {
	const capacity = 1024
	for name, shards := range map[string]int{"none": 0, "two": 2, "eight": 8} {
		onShards(t, name, shards, func(t *testing.T, b *bus.Bus) {
			front := newSleeper(t, b, "front", bus.StageConfig{}, quickCall)
			s := newSleeper(t, b, "s", bus.StageConfig{Capacity: capacity, Full: bus.DropOldest, Blocking: true}, 5*time.Microsecond)
			for range 2 {
				for range capacity / 2 {
					require.NoError(t, front.Publish(t.Context(), &bus.Envelope{Key: "hot", Slip: bus.Via("s")}))
				}
				time.Sleep(time.Second)
			}
			calls, _ := s.counts()
			require.Equal(t, capacity, calls)
		})
	}
}

// The handler is fast, so its shard has let the hops wait for its own places.
func TestParkedHopsEvictNothingAfterAChangeOfPolicyWhileOtherShardsHaveRoom(t *testing.T) {
	const capacity, warm, hops = 1024, 200, 900
	for name, shards := range map[string]int{"none": 0, "two": 2, "eight": 8} {
		onShards(t, name, shards, func(t *testing.T, b *bus.Bus) {
			front := bustest.Stage(t, b, "front", bus.StageConfig{}, ack)
			s := newSleeper(t, b, "s", bus.StageConfig{Capacity: capacity, Blocking: true}, quickCall)
			for range warm {
				must(s.Call(t.Context(), &bus.Envelope{Key: "hot"}))
			}
			for range hops {
				require.NoError(t, front.Publish(t.Context(), &bus.Envelope{Key: "hot", Slip: bus.Via("s")}))
			}
			synctest.Wait()
			require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Full = bus.DropOldest }))
			bustest.Drain(t, b)
			require.EqualValues(t, warm+hops, bustest.RequireBalanced(t, b).Completed)
		})
	}
}

// Their places were reserved on the shard of the old key.
func TestRekeyedHopsEvictNothingWhileThereIsRoom(t *testing.T) {
	const capacity, bursts = 64, 4
	onShards(t, "eight", 8, func(t *testing.T, b *bus.Bus) {
		front := bustest.Stage(t, b, "front", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
			time.Sleep(quickCall)
			e.Rekey("new")
			return nil
		})
		s := newSleeper(t, b, "s", bus.StageConfig{Capacity: capacity, Full: bus.DropOldest}, time.Millisecond)
		for range bursts {
			for range capacity {
				require.NoError(t, front.Publish(t.Context(), &bus.Envelope{Key: "old", Slip: bus.Via("s")}))
			}
			time.Sleep(time.Second)
		}
		calls, _ := s.counts()
		require.Equal(t, bursts*capacity, calls)
	})
}

// The hops of one claim go to several shards. A burst takes three quarters of the places.
func TestHopsThatPartEvictNothingWhileThereIsRoom(t *testing.T) {
	const capacity, burst, bursts = 256, 192, 5
	for name, shards := range map[string]int{"none": 0, "two": 2, "four": 4} {
		onShards(t, name, shards, func(t *testing.T, b *bus.Bus) {
			front := newSleeper(t, b, "front", bus.StageConfig{}, time.Microsecond)
			s := newSleeper(t, b, "s", bus.StageConfig{Capacity: capacity, Full: bus.DropOldest, Blocking: true, Spread: true}, time.Millisecond)
			for range bursts {
				for i := range burst {
					require.NoError(t, front.Publish(t.Context(), &bus.Envelope{Key: strconv.Itoa(i), Slip: bus.Via("s")}))
				}
				time.Sleep(time.Second)
			}
			calls, _ := s.counts()
			require.Equal(t, bursts*burst, calls)
		})
	}
}

// The shard of the hot key has borrowed all places, and has the oldest envelopes.
func TestHopsBesideAHotKeyDoNotEvictEachOther(t *testing.T) {
	const capacity, keys, each = 128, 4, 10
	for name, shards := range map[string]int{"none": 0, "eight": 8} {
		onShards(t, name, shards, func(t *testing.T, b *bus.Bus) {
			front := newSleeper(t, b, "front", bus.StageConfig{}, time.Microsecond)
			var cold atomic.Int32
			bustest.Stage(t, b, "s", bus.StageConfig{Capacity: capacity, Full: bus.DropOldest, Blocking: true}, func(_ context.Context, e *bus.Envelope) error {
				if time.Sleep(time.Second); e.Key != "hot" {
					cold.Add(1)
				}
				return nil
			})
			for range capacity + each {
				sendVia(t, front.Stage, "hot", "s")
			}
			for i := range keys * each {
				sendVia(t, front.Stage, strconv.Itoa(i%keys), "s")
			}
			bustest.Drain(t, b)
			require.EqualValues(t, keys*each, cold.Load())
		})
	}
}

func TestPublishesThatTheJournalRefusesOneAfterTheOtherEvictOne(t *testing.T) {
	journal := journalFunc(func(es []bus.Entry) error {
		if es[0].Op == bus.OpAccept && es[0].Envelope.Payload == "refused" {
			return assert.AnError
		}
		return nil
	})
	for _, shards := range []int{0, 2} {
		bustest.Run(t, bus.Config{Shards: shards, Journal: &journal}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: 4, Full: bus.DropOldest}, ack)
			bustest.Start(t, b)
			s.Suspend(bus.Hold{})
			publish(t, s, bus.Slip{}, nil, 0, 1, 2, 3)
			for i := range 8 {
				require.ErrorIs(t, s.TryPublish(&bus.Envelope{Key: strconv.Itoa(i), Payload: "refused"}), bus.ErrStore)
			}
			s.Resume("")
			require.EqualValues(t, 1, bustest.Drain(t, b).Stats.Dropped[reason.Evicted])
		})
	}
}
