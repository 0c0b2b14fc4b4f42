package bus_test

import (
	"context"
	"fmt"
	"slices"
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
	"github.com/sedabus/seda/shard"
)

const manyKeys = 1 << 20

func TestEachHandlerMoreGetsItsShareOfTheKeys(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 8}, func(t *testing.T, b *bus.Bus) {
		bustest.Start(t, b)
		s := newSleeper(t, b, "s", bus.StageConfig{Concurrency: 3, Order: bus.ByKey, Capacity: 256}, time.Millisecond)
		saturate(s.Publish, manyKeys)
		for n := 3; n <= 8; n++ {
			require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Concurrency = n }))
			require.InEpsilon(t, n, s.busy(time.Millisecond), .12)
		}
	})
}

func TestNarrowStagesShareNoShardWhileOthersAreFree(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 8}, func(t *testing.T, b *bus.Bus) {
		bustest.Start(t, b)
		var all []*sleeper
		for _, name := range []string{"a", "b"} {
			all = append(all, newSleeper(t, b, name, bus.StageConfig{Concurrency: 2}, time.Millisecond))
		}
		saturate(all[0].Publish, manyKeys, "b")
		require.InEpsilon(t, 2, all[1].busy(time.Millisecond), .1)
		for _, s := range all {
			require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Concurrency = 4 }))
		}
		require.InEpsilon(t, 4, all[1].busy(time.Millisecond), .1)
	})
}

func TestAKeyHasOneShardWhicheverWayItComes(t *testing.T) {
	for _, c := range []struct{ before, here int }{{0, 0}, {0, 2}, {0, 3}, {1, 0}, {1, 3}} {
		onShards(t, fmt.Sprint(c), 4, func(t *testing.T, b *bus.Bus) {
			var local bus.Local[int]
			var homes sync.Map
			s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: c.here}, func(ctx context.Context, e *bus.Envelope) error {
				home, _ := homes.LoadOrStore(e.Key, local.Get(ctx))
				assert.Same(t, home, local.Get(ctx), "key %s through %s", e.Key, e.Payload)
				return nil
			})
			require.NoError(t, local.Attach(s))
			topic := bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub, Concurrency: c.before}, nil)
			require.NoError(t, topic.SubscribeStage(s, bus.LagWait))
			hop := newSleeper(t, b, "hop", bus.StageConfig{Concurrency: c.before}, quickCall)
			rekey := bustest.Stage(t, b, "rekey", bus.StageConfig{Concurrency: c.before}, func(_ context.Context, e *bus.Envelope) error {
				e.Rekey(e.Key[1:])
				return nil
			})
			for _, through := range []*bus.Stage{s, topic, hop.Stage, rekey} {
				p := through.Producer()
				for i := range 200 {
					require.NoError(t, p.Publish(t.Context(), &bus.Envelope{Payload: through.Name(), Key: strconv.Itoa(1000 + i)[i%2:], Slip: bus.Via("s")}))
				}
				p.Close()
			}
		})
	}
}

func TestAPartWhoseFlowStopsGetsTheRoomOfTheOthers(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 2}, func(t *testing.T, b *bus.Bus) {
		bustest.Start(t, b)
		s := newSleeper(t, b, "s", bus.StageConfig{Concurrency: 64, Blocking: true, Capacity: 256}, 100*time.Microsecond)
		p, hang := s.Producer(), time.Now().Add(1500*time.Microsecond)
		saturate(func(ctx context.Context, e *bus.Envelope) error {
			if time.Now().After(hang) {
				e = napOf(100 * time.Millisecond)
			}
			return p.Publish(ctx, e)
		}, 0)
		time.Sleep(10 * time.Millisecond)
		require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Capacity = 512 }))
		time.Sleep(5 * time.Millisecond) // a publisher is not woken at once for a single place
		require.Equal(t, 512, s.read().Depth)
	})
}

func TestAKeyKeepsItsOrderBeforeAFullStageThatSpreads(t *testing.T) {
	for name, c := range map[string]bus.StageConfig{"unset": {}, "serial": {Concurrency: 1}, "beside": {Concurrency: 8}} {
		onShards(t, name, 4, func(t *testing.T, b *bus.Bus) {
			s := newSleeper(t, b, "s", bus.StageConfig{Spread: true, Blocking: true, Capacity: 8}, 0)
			var last uint64
			front := bustest.Stage(t, b, "front", c, func(_ context.Context, e *bus.Envelope) error {
				assert.Greater(t, e.ID(), last)
				last, e.Payload = e.ID(), nap{d: time.Duration(1+e.ID()%7) * time.Millisecond}
				return nil
			})
			saturate(front.Publish, 1, "s")
			require.InEpsilon(t, 4, s.busy(4*time.Millisecond), .1)
		})
	}
}

func TestAFullStageSpreadsAHotKeyThatComesByHops(t *testing.T) {
	for _, service := range []time.Duration{time.Microsecond, time.Millisecond} {
		onShards(t, service.String(), 4, func(t *testing.T, b *bus.Bus) {
			s := newSleeper(t, b, "s", bus.StageConfig{Spread: true, Capacity: 256}, service)
			saturate(newSleeper(t, b, "front", bus.StageConfig{Blocking: true}, quickCall).Publish, 1, "s")
			require.InEpsilon(t, 40, s.busy(10*service), .15)
		})
	}
}

// To deal hops out one by one takes several times as long as a brief handler, but shortens the wait for longer ones.
func TestWorkThatIsSpreadAlreadyStaysOnItsShardForBriefHandlers(t *testing.T) {
	const burst, brief, longer = 100, time.Microsecond, 5 * time.Microsecond
	for _, takes := range [][2]time.Duration{{brief, brief}, {brief, longer}, {longer, brief}} {
		onShards(t, fmt.Sprint(takes), 4, func(t *testing.T, b *bus.Bus) {
			front := newSleeper(t, b, "front", bus.StageConfig{Spread: true}, takes[0])
			s := newSleeper(t, b, "s", bus.StageConfig{Spread: true}, takes[1])
			p := front.Producer()
			// publish returns how many more the second stage has had than the first so far, on each shard.
			publish := func() (more []int) {
				for range burst {
					require.NoError(t, p.Publish(t.Context(), &bus.Envelope{Key: "hot", Slip: bus.Via("s")}))
				}
				time.Sleep(time.Second)
				first := readShards(t, front.Stage)
				for i, second := range readShards(t, s.Stage) {
					more = append(more, int(second.Delivered)-int(first[i].Delivered))
				}
				return more
			}
			learning := publish() // how long the calls take
			require.Equal(t, max(takes[0], takes[1]) == brief, slices.Equal(learning, publish()))
			require.EqualValues(t, 2*burst, bustest.Drain(t, b).Stats.Completed)
		})
	}
}

// Two at one part would share its lock and its places, and each keep lanes at work in all parts.
func TestEachProducerHasItsOwnRunsInAStageThatSpreads(t *testing.T) {
	const shards, short, long = 4, 100, 8000
	bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
		s := newSleeper(t, b, "s", bus.StageConfig{Spread: true}, 0)
		bustest.Start(t, b)
		s.warm()
		// publish lets the producers take turns, and returns how many each shard has got.
		publish := func(n int, producers ...*bus.Producer) (got []int) {
			before := readShards(t, s.Stage)
			for i := range n {
				require.NoError(t, producers[i%len(producers)].Publish(t.Context(), &bus.Envelope{Key: "hot"}))
				synctest.Wait()
			}
			for i, st := range readShards(t, s.Stage) {
				got = append(got, int(st.Delivered-before[i].Delivered))
			}
			return got
		}
		one, other := s.Producer(), s.Producer()
		require.ElementsMatch(t, []int{short, short, 0, 0}, publish(2*short, one, other))
		time.Sleep(time.Second)
		for _, n := range publish(long, one) {
			require.InEpsilon(t, long/shards, n, .5)
		}
		require.EqualValues(t, 2000+2*short+long, bustest.Drain(t, b).Stats.Completed)
	})
}

func TestTheSecondOfTwoStagesThatSpreadKeepsAllShardsBusy(t *testing.T) {
	for _, service := range []time.Duration{time.Microsecond, 10 * time.Microsecond, 100 * time.Microsecond} {
		for name, blocking := range map[string]bool{"in the loops": false, "blocking": true} {
			onShards(t, service.String()+" "+name, 4, func(t *testing.T, b *bus.Bus) {
				s := newSleeper(t, b, "s", bus.StageConfig{Spread: true, Blocking: blocking, Capacity: 256}, service)
				saturate(newSleeper(t, b, "front", bus.StageConfig{Spread: true, Blocking: true}, quickCall).Publish, 1, "s")
				require.InEpsilon(t, 8, s.busy(2*service), .15)
			})
		}
	}
}

// Each begins a run of its own, so they fill a part whose call hangs long before the watchdog finds that.
func TestNewProducersKeepAwayFromAFullPartOfAStageThatSpreads(t *testing.T) {
	const producers, each = 100, 8
	for _, shards := range []int{2, 4} {
		onShards(t, strconv.Itoa(shards), shards, func(t *testing.T, b *bus.Bus) {
			s := newSleeper(t, b, "s", bus.StageConfig{Spread: true, Capacity: 256}, quickCall)
			for range 5000 { // until all parts are known to be quick
				require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
				time.Sleep(time.Microsecond)
			}
			require.NoError(t, s.Publish(t.Context(), napOf(10*time.Millisecond)))
			began := time.Now()
			for range producers {
				p := s.Producer()
				for range each {
					require.NoError(t, p.Publish(t.Context(), &bus.Envelope{}))
				}
				p.Close()
				time.Sleep(time.Microsecond)
			}
			require.Equal(t, producers*time.Microsecond, time.Since(began), "no publish has waited")
			require.EqualValues(t, 5000+1+producers*each, bustest.Drain(t, b).Stats.Completed)
		})
	}
}

// keysApart returns a key of each of n shards.
func keysApart(n int) []string {
	keys, l := make([]string, n), shard.NewLayout(n)
	for i := range 16 * n {
		key := strconv.Itoa(i)
		keys[l.Of(shard.Hash(key))] = key
	}
	return keys
}

func TestAHopGetsThePlaceAboveALoweredCapacityWhenAnotherShardHasPaid(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 2}, func(t *testing.T, b *bus.Bus) {
		bustest.Start(t, b)
		keys := keysApart(2)
		front, s := newSleeper(t, b, "front", bus.StageConfig{}, 0), newSleeper(t, b, "s", bus.StageConfig{Capacity: 2}, time.Second)
		for range 3 {
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: keys[0]}))
		}
		require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Capacity = 1 }))
		require.NoError(t, front.Publish(t.Context(), &bus.Envelope{Key: keys[1], Slip: bus.Via("s"), Payload: nap{at: time.Now()}}))
		time.Sleep(time.Minute)
		require.Equal(t, time.Second, s.waited(1))
	})
}

func TestTwoShardsThatAreHeldUpDoNotPassAFreePlaceToAndFro(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
		bustest.Start(t, b)
		s := newSleeper(t, b, "s", bus.StageConfig{Capacity: 65}, 3*time.Microsecond)
		s.warm()
		keys := keysApart(4)
		later, err := s.PublishAfter(t.Context(), time.Hour, &bus.Envelope{Key: keys[2]})
		require.NoError(t, err)
		var accepted atomic.Int32
		publish := func(key string, payload any) {
			if s.Publish(t.Context(), &bus.Envelope{Key: key, Payload: payload}) == nil {
				accepted.Add(1)
			}
		}
		for _, key := range keys[:2] {
			publish(key, nap{d: time.Second})
			time.Sleep(10 * time.Millisecond)
			for range 32 {
				publish(key, nil)
			}
		}
		for _, key := range keys[:2] {
			go publish(key, nil)
		}
		time.Sleep(10 * time.Millisecond)
		require.True(t, s.CancelDelayed(later))
		time.Sleep(10 * time.Millisecond)
		require.EqualValues(t, 2+65, accepted.Load())
	})
}

// Classes order what waits on each shard: one that had a shard to itself would pass nothing.
func TestAClassThatComesInStepWithTheShardsGoesFirst(t *testing.T) {
	const shards, total = 4, 400
	for _, way := range []string{"publish", "hop"} {
		onShards(t, way, shards, func(t *testing.T, b *bus.Bus) {
			var started, late atomic.Int64
			c := bus.StageConfig{Spread: way == "hop", Classes: []bus.Class{{Name: "high"}, {Name: "low"}}}
			s := bustest.Stage(t, b, "s", c, func(_ context.Context, e *bus.Envelope) error {
				if started.Add(1) > total/2 && e.Meta != nil {
					late.Add(1)
				}
				time.Sleep(time.Millisecond)
				return nil
			})
			door, slip := s, bus.Via()
			if way == "hop" {
				door, slip = bustest.Stage(t, b, "door", bus.StageConfig{Concurrency: 1}, ack), bus.Via("s")
			}
			for i := range total {
				e := bus.Envelope{Slip: slip}
				if i%shards == 0 {
					e.Meta = &bus.Meta{Class: "high"}
				}
				require.NoError(t, door.TryPublish(&e))
				time.Sleep(10 * time.Microsecond)
			}
			require.EqualValues(t, total, bustest.Drain(t, b).Stats.Completed)
			require.Zero(t, late.Load(), "of the high quarter, in the second half")
		})
	}
}
