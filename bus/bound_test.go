package bus_test

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// mostHeld is the most that s has in its queue and its handlers during a second.
func mostHeld(s *bus.Stage) (most int) {
	var st bus.StageStats
	for range 100 {
		synctest.Sleep(10 * time.Millisecond)
		s.ReadStats(&st)
		most = max(most, st.Depth+st.InFlight)
	}
	return most
}

// firstUnderRace leaves one of cases that take seconds each with the race detector.
func firstUnderRace[T any](cases []T) []T {
	if underRace {
		return cases[:1]
	}
	return cases
}

// ackAll is a consumer of s until the bus ends.
func ackAll(s *bus.Stage, service time.Duration) {
	for {
		l, err := s.Receive(context.Background())
		if err != nil {
			return
		}
		time.Sleep(service)
		_ = l.Ack() // it fails if the bus has ended, as does the next Receive
	}
}

func TestAStageBetweenAFloodAndABottleneckKeepsItsCapacity(t *testing.T) {
	const capacity, handlers = 16, 4
	for name, c := range map[string]bus.StageConfig{
		"plain":             {},
		"by key":            {Order: bus.ByKey},
		"classes":           {Classes: highAndLow(5)},
		"reject":            {Full: bus.Reject},
		"drop oldest":       {Full: bus.DropOldest},
		"credit":            {Full: bus.Credit},
		"a window":          {Full: bus.Credit, Capacity: 1000, Credit: bus.CreditConfig{Window: capacity}},
		"a high egress cap": {EgressCap: 1000},
		"pull":              {Pull: true, MaxOutstanding: handlers},
		"topic":             {Delivery: bus.PubSub},
	} {
		for _, shards := range []int{0, 4} {
			onShards(t, fmt.Sprint(name, ", shards ", shards), shards, func(t *testing.T, b *bus.Bus) {
				first := newSleeper(t, b, "first", bus.StageConfig{Capacity: 16, Blocking: true, Concurrency: 1}, 200*time.Microsecond)
				last := newSleeper(t, b, "last", bus.StageConfig{Capacity: 2, Blocking: true, Concurrency: 1}, 2*time.Millisecond)
				c.Capacity = max(c.Capacity, capacity)
				via, most := []string{"middle", "last"}, capacity+handlers+max(1, shards)
				var middle *bus.Stage
				switch {
				case c.Pull:
					middle = bustest.Stage(t, b, "middle", c, nil)
					go ackAll(middle, 0)
				case c.Delivery == bus.PubSub:
					middle, via, most = bustest.Stage(t, b, "middle", c, nil), via[:1], most+capacity // a claim, and the subscriber's
					require.NoError(t, middle.SubscribeStage(last.Stage, bus.LagWait))
				default:
					c.Concurrency = handlers
					middle = newSleeper(t, b, "middle", c, 50*time.Microsecond).Stage
				}
				saturate(first.Publish, 50, via...)
				assert.LessOrEqual(t, mostHeld(middle), most)
				assert.InDelta(t, 1, last.busy(2*time.Millisecond), 0.02)
			})
		}
	}
}

func TestAFloodedRingStaysBoundedAndBusy(t *testing.T) {
	const capacity, handlers = 16, 8
	for _, ring := range firstUnderRace([][]string{{"a", "b"}, {"a"}, {"a", "b", "c"}}) {
		for _, shards := range []int{0, 4} {
			for _, laps := range firstUnderRace([]int{10, 2}) {
				onShards(t, fmt.Sprint(ring, ", laps ", laps, ", shards ", shards), shards, func(t *testing.T, b *bus.Bus) {
					first := newSleeper(t, b, "first", bus.StageConfig{Capacity: 16, Blocking: true, Concurrency: handlers, HopTimeout: time.Minute}, time.Millisecond)
					var stages []*sleeper
					for i, name := range ring {
						c := bus.StageConfig{Capacity: capacity, Concurrency: handlers, Blocking: true, HopTimeout: time.Minute}
						stages = append(stages, newSleeper(t, b, name, c, 10*time.Millisecond-time.Duration(i)*130*time.Microsecond))
					}
					saturate(first.Publish, 0, slices.Repeat(ring, laps)...)
					assert.Greater(t, stages[0].busy(10*time.Millisecond), 0.85*handlers)
					for _, s := range stages { // each shard parks up to its egress cap
						assert.LessOrEqual(t, mostHeld(s.Stage), capacity+(3+max(1, shards))*handlers)
					}
				})
			}
		}
	}
}

func TestBothWaysIntoAFloodedRingGetOn(t *testing.T) {
	for _, shards := range []int{0, 4} {
		for _, slowest := range firstUnderRace([]string{"a", "b", "c"}) {
			onShards(t, fmt.Sprint(slowest, " is slow, shards ", shards), shards, func(t *testing.T, b *bus.Bus) {
				c := bus.StageConfig{Capacity: 8, Concurrency: 4, Blocking: true, HopTimeout: time.Minute}
				for _, name := range []string{"a", "b", "c"} {
					newSleeper(t, b, name, c, time.Millisecond+map[string]time.Duration{slowest: 9 * time.Millisecond}[name])
				}
				one, other := newSleeper(t, b, "one", c, time.Millisecond), newSleeper(t, b, "other", c, time.Millisecond)
				saturate(one.Publish, 0, slices.Repeat([]string{"a", "b", "c"}, 3)...)
				time.Sleep(time.Second)
				saturate(other.Publish, 0, slices.Repeat([]string{"b", "c", "a"}, 3)...)
				for _, way := range []*sleeper{one, other} {
					assert.Greater(t, way.busy(10*time.Millisecond)*3/4, 0.1, "its share of the slowest stage")
				}
			})
		}
	}
}

// serial is a stage of one handler that may sleep.
func serial(capacity int) bus.StageConfig {
	return bus.StageConfig{Capacity: capacity, Concurrency: 1, Blocking: true}
}

func TestRingsThatNoEgressCapHoldsBackStayBounded(t *testing.T) {
	const brief = 200 * time.Microsecond
	topic := func(t *testing.T, b *bus.Bus, subscribers ...*sleeper) *bus.Stage {
		s := bustest.Stage(t, b, "topic", bus.StageConfig{Capacity: 8, Delivery: bus.PubSub}, nil)
		for _, sub := range subscribers {
			require.NoError(t, s.SubscribeStage(sub.Stage, bus.LagWait))
		}
		return s
	}
	for name, flood := range map[string]func(t *testing.T, b *bus.Bus, work, slow *sleeper) *bus.Stage{
		"a handler sends work back": func(t *testing.T, b *bus.Bus, _, _ *sleeper) *bus.Stage {
			defer saturate(newSleeper(t, b, "first", serial(8), brief/7).Publish, 0, "work", "check")
			return bustest.Stage(t, b, "check", serial(8), func(_ context.Context, e *bus.Envelope) error {
				time.Sleep(brief / 3)
				if e.Slip = bus.Via("slow"); e.Payload == nil {
					e.Payload, e.Slip = "once more", bus.Via("work", "check")
				}
				return nil
			})
		},
		"through a topic and back": func(t *testing.T, b *bus.Bus, work, slow *sleeper) *bus.Stage {
			defer saturate(work.Publish, 0, "topic", "work", "topic")
			return topic(t, b, slow)
		},
		"a topic feeds its upstream": func(t *testing.T, b *bus.Bus, work, slow *sleeper) *bus.Stage {
			defer saturate(work.Publish, 0, "topic")
			return topic(t, b, slow, work)
		},
		"a capacity is lowered": func(t *testing.T, _ *bus.Bus, work, slow *sleeper) *bus.Stage {
			saturate(work.Publish, 0, "slow", "work", "slow")
			for _, capacity := range []int{200, 8} {
				require.NoError(t, slow.Tune(func(c *bus.StageConfig) { c.Capacity = capacity }))
				time.Sleep(2 * time.Second)
			}
			return slow.Stage
		},
	} {
		for _, shards := range []int{0, 2} {
			onShards(t, fmt.Sprint(name, ", shards ", shards), shards, func(t *testing.T, b *bus.Bus) {
				work, slow := newSleeper(t, b, "work", serial(8), brief), newSleeper(t, b, "slow", serial(8), 2*time.Millisecond)
				assert.Less(t, mostHeld(flood(t, b, work, slow)), 50)
				assert.Greater(t, slow.busy(2*time.Millisecond), 0.9)
			})
		}
	}
}

// A Producer's work is all in one shard, which has to do more than its share for a ring that it keeps full.
func TestARingThatOneProducerFloodsKeepsAllItsHandlersAtWork(t *testing.T) {
	const handlers, service = 8, time.Millisecond
	const warm, span = 300 * service, 150 * service
	for name, c := range map[string]struct {
		capacity int
		blocking bool
		via      []string
	}{
		"to itself":           {16, true, []string{"s"}},
		"to itself, in loops": {16, false, []string{"s"}},
		"over another":        {1024, true, []string{"other", "s"}},
	} {
		onShards(t, name, handlers, func(t *testing.T, b *bus.Bus) {
			var busy atomic.Int64
			work := byChance(service) // calls that end together would hide it
			timed := func(ctx context.Context, e *bus.Envelope) error {
				defer func(began time.Time) { busy.Add(int64(time.Since(began))) }(time.Now())
				return work(ctx, e)
			}
			config := bus.StageConfig{Capacity: c.capacity, Concurrency: handlers, Blocking: c.blocking}
			bustest.Stage(t, b, "other", config, byChance(2*service))
			saturate(bustest.Stage(t, b, "s", config, timed).Producer().Publish, 0, c.via...)
			time.Sleep(warm)
			before := busy.Load()
			time.Sleep(span)
			assert.Greater(t, float64(busy.Load()-before)/float64(span)/handlers, 0.9)
		})
	}
}

func TestARingMovesWhoseCopiesWaitOnOtherShards(t *testing.T) {
	for i := range 5 {
		onShards(t, fmt.Sprint(i), 8, func(t *testing.T, b *bus.Bus) {
			for j := range i { // its homes are others then
				newSleeper(t, b, fmt.Sprint("idle", j), serial(1), 0)
			}
			s := newSleeper(t, b, "s", bus.StageConfig{Capacity: 8, Concurrency: 4, Blocking: true, Order: bus.ByKey}, time.Millisecond)
			topic := bustest.Stage(t, b, "topic", bus.StageConfig{Capacity: 2, Delivery: bus.PubSub}, nil)
			require.NoError(t, topic.SubscribeStage(s.Stage, bus.LagWait))
			const n = 150
			for i := range n {
				require.NoError(t, topic.Publish(t.Context(), &bus.Envelope{Slip: bus.Via("s", "topic")}))
				if i%8 == 0 {
					time.Sleep(time.Millisecond)
				}
			}
			time.Sleep(time.Minute)
			assert.EqualValues(t, n, bustest.RequireBalanced(t, b).Completed)
		})
	}
}

func TestPushedHopsDoNotKeepOthersFromAFastStage(t *testing.T) {
	onShards(t, "unsharded", 0, func(t *testing.T, b *bus.Bus) {
		last, other := newSleeper(t, b, "last", bus.StageConfig{Capacity: 256}, 10*time.Microsecond), newSleeper(t, b, "other", bus.StageConfig{}, 40)
		topic := bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub}, nil)
		require.NoError(t, topic.SubscribeStage(last.Stage, bus.LagWait))
		saturate(bustest.Stage(t, b, "flood", bus.StageConfig{Capacity: 256}, func(_ context.Context, e *bus.Envelope) error {
			e.Push("last")
			return nil
		}).Publish, 0)
		const n = 10
		for range n {
			time.Sleep(10 * time.Millisecond)
			require.NoError(t, other.Publish(t.Context(), &bus.Envelope{Slip: bus.Via("last")}))
			require.NoError(t, topic.Publish(t.Context(), &bus.Envelope{}))
		}
		time.Sleep(20 * time.Millisecond)
		assert.EqualValues(t, n, other.read().Hopped)
		assert.EqualValues(t, n, (&sleeper{Stage: topic}).read().Completed)
	})
}

func TestKeysPassEachOtherAgainAfterTheNextStageWasFull(t *testing.T) {
	wide := bus.StageConfig{Capacity: 256, Concurrency: 8, Blocking: true}
	for name, c := range map[string]bus.StageConfig{"plain": wide, "classes": twoClasses(wide)} {
		onShards(t, name, 1, func(t *testing.T, b *bus.Bus) {
			s, next := newSleeper(t, b, "s", c, time.Millisecond), newSleeper(t, b, "next", serial(64), 25*time.Microsecond)
			next.Suspend(bus.Hold{})
			n := 0
			saturate(func(ctx context.Context, e *bus.Envelope) error {
				n++
				e.Key = fmt.Sprint(n / 2 % 50) // each second one finds its key busy
				return s.Publish(ctx, e)
			}, 0, "next")
			time.Sleep(100 * time.Millisecond)
			next.Resume("")
			assert.InDelta(t, 8, s.busy(time.Millisecond), 0.2)
		})
	}
}

// Nobody sees from outside whether consumers are at work, so that this ring often seems to stand.
func TestARingWithSlowConsumersLetsNoMoreInThanItEnds(t *testing.T) {
	onShards(t, "unsharded", 0, func(t *testing.T, b *bus.Bus) {
		topic := bustest.Stage(t, b, "topic", bus.StageConfig{Capacity: 2, Delivery: bus.PubSub}, nil)
		require.NoError(t, topic.SubscribeStage(newSleeper(t, b, "subscriber", serial(16), 40).Stage, bus.LagWait))
		work := newSleeper(t, b, "work", serial(2), 30*time.Microsecond)
		go ackAll(bustest.Stage(t, b, "pull", bus.StageConfig{Capacity: 64, Pull: true, MaxOutstanding: 1}, nil), time.Millisecond)
		saturate(topic.Publish, 0, slices.Repeat([]string{"work", "pull", "topic"}, 2)...)
		assert.Less(t, mostHeld(work.Stage), 30)
	})
}

func TestARingMovesBesideWorkThatTakesLong(t *testing.T) {
	for name, c := range map[string]bus.StageConfig{
		"block":  {Capacity: 16, Concurrency: 4},
		"credit": {Capacity: 16, Concurrency: 4, Full: bus.Credit},
		"pull":   {Capacity: 16, Pull: true, MaxOutstanding: 4},
	} {
		for shards := range 2 {
			onShards(t, fmt.Sprint(name, ", shards ", shards), shards, func(t *testing.T, b *bus.Bus) {
				const n = 200
				for name, other := range map[string]string{"a": "b", "b": "a"} {
					s := busyForAMinute(t, b, name, c)
					time.AfterFunc(time.Second, func() {
						for range n {
							assert.NoError(t, s.Publish(t.Context(), &bus.Envelope{Slip: bus.Via(other, name, other, name)}))
						}
					})
				}
				time.Sleep(4 * time.Second)
				assert.EqualValues(t, 2*n, bustest.RequireBalanced(t, b).Completed)
				time.Sleep(time.Hour)
			})
		}
	}
}

// busyForAMinute returns a stage of which one handler, or consumer, is; the others take a millisecond.
func busyForAMinute(t *testing.T, b *bus.Bus, name string, c bus.StageConfig) *bus.Stage {
	t.Helper()
	if !c.Pull {
		s := newSleeper(t, b, name, c, time.Millisecond)
		require.NoError(t, s.Publish(t.Context(), napOf(time.Minute)))
		return s.Stage
	}
	s := bustest.Stage(t, b, name, c, nil)
	require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
	l := must(s.Receive(t.Context()))
	time.AfterFunc(time.Minute, func() { assert.NoError(t, l.Ack()) })
	for range c.MaxOutstanding - 1 {
		go ackAll(s, time.Millisecond)
	}
	return s
}

func TestAWindowBoundsTheHandlersThatHopsGet(t *testing.T) {
	for _, ring := range []bool{false, true} {
		onShards(t, fmt.Sprint("after a ring: ", ring), 0, func(t *testing.T, b *bus.Bus) {
			first := newSleeper(t, b, "first", bus.StageConfig{Capacity: 8, Concurrency: 4}, time.Millisecond)
			s := newSleeper(t, b, "s", bus.StageConfig{Full: bus.Credit, Concurrency: 32, Credit: bus.CreditConfig{Window: 16}}, 10*time.Millisecond)
			for i := 0; ring && i < 200; i++ {
				require.NoError(t, first.Publish(t.Context(), &bus.Envelope{Slip: bus.Via("s", "first", "s", "first")}))
			}
			saturate(first.Publish, 0, "s")
			time.Sleep(time.Second)
			require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Credit.Window = 4 }))
			assert.InDelta(t, 5, s.busy(10*time.Millisecond), 1.1)
		})
	}
}
