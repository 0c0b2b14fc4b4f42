package bus_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/retry"
	"github.com/sedabus/seda/shedder"
)

func TestAWideStageBehindANarrowOneUsesAllItsHandlers(t *testing.T) {
	for name, c := range map[string]bus.StageConfig{
		"unset":   {},
		"eight":   {Concurrency: 8},
		"three":   {Concurrency: 3},
		"small":   {Capacity: 16},
		"credit":  {Full: bus.Credit},
		"classes": {Classes: []bus.Class{{Name: "high"}, {Name: "low"}}},
	} {
		onShards(t, name, 8, func(t *testing.T, b *bus.Bus) {
			narrow, wide := newSleeper(t, b, "narrow", bus.StageConfig{Concurrency: 1, Blocking: true}, time.Microsecond), newSleeper(t, b, "wide", c, time.Millisecond)
			saturate(narrow.Publish, 0, "wide")
			want := wide.Config().Concurrency
			require.InEpsilon(t, want, wide.busy(time.Millisecond), .1)
			_, most := wide.counts()
			require.Equal(t, want, most)
		})
	}
}

func TestOneLongCallStopsNothingWithoutAKey(t *testing.T) {
	for name, front := range map[string]bus.StageConfig{"stage": {}, "topic": {Delivery: bus.PubSub}} {
		onShards(t, name, 4, func(t *testing.T, b *bus.Bus) {
			s := newSleeper(t, b, "s", bus.StageConfig{Capacity: 64}, time.Millisecond)
			require.NoError(t, s.Publish(t.Context(), napOf(2*time.Second)))
			if front.Capacity = 64; front.Delivery == bus.PubSub {
				topic := bustest.Stage(t, b, "front", front, nil)
				require.NoError(t, topic.SubscribeStage(s.Stage, bus.LagWait))
				saturate(topic.Publish, 0)
			} else {
				saturate(newSleeper(t, b, "front", front, quickCall).Publish, 0, "s")
			}
			require.InEpsilon(t, 3, s.busy(time.Millisecond), .1)
		})
	}
}

// The executor of the first stage has gone along with the long call, and does not come back for it.
func TestOneMessageDoesNotWaitForALongCallOfTheNextStage(t *testing.T) {
	for name, when := range map[string]struct {
		before int
		gap    time.Duration
	}{
		"at the start":         {0, 10 * time.Millisecond},
		"in a quick stage":     {100, 10 * time.Millisecond},
		"before that is known": {100, time.Microsecond},
	} {
		onShards(t, name, 2, func(t *testing.T, b *bus.Bus) {
			c := bus.StageConfig{Concurrency: 2}
			front, s := newSleeper(t, b, "front", c, 0), newSleeper(t, b, "s", c, 0)
			p := front.Producer() // all that it publishes comes to one shard
			send := func(e *bus.Envelope) {
				e.Slip = bus.Via("s")
				require.NoError(t, p.Publish(t.Context(), e))
				time.Sleep(when.gap)
			}
			for range when.before {
				send(&bus.Envelope{})
			}
			send(napOf(time.Minute))
			send(napOf(0))
			time.Sleep(time.Hour)
			require.Less(t, s.waited(1), time.Second)
		})
	}
}

func TestNothingWaitsLongBesideIdleShards(t *testing.T) {
	for _, service := range []time.Duration{16 * time.Microsecond, 100 * time.Microsecond} {
		onShards(t, service.String(), 8, func(t *testing.T, b *bus.Bus) {
			front, s := newSleeper(t, b, "front", bus.StageConfig{}, quickCall), newSleeper(t, b, "s", bus.StageConfig{}, 0)
			for range 3000 {
				e := napOf(service)
				e.Slip = bus.Via("s")
				require.NoError(t, front.Publish(t.Context(), e))
				time.Sleep(service / 4)
			}
			require.Less(t, s.waited(.99), 10*service)
		})
	}
}

func TestAProducerHasOneHandlerUnlessConcurrencyIsSet(t *testing.T) {
	for _, concurrency := range []int{0, 4} {
		onShards(t, strconv.Itoa(concurrency), 4, func(t *testing.T, b *bus.Bus) {
			c := bus.StageConfig{Concurrency: concurrency}
			first, second := newSleeper(t, b, "first", c, 50*time.Microsecond), newSleeper(t, b, "second", c, time.Millisecond)
			saturate(first.Producer().Publish, 0, "second")
			time.Sleep(100 * time.Millisecond)
			for _, s := range []*sleeper{first, second} {
				_, most := s.counts()
				require.Equal(t, concurrency > 0, most > 1, "%s has %d at once", s.Name(), most)
			}
		})
	}
}

// One Producer brings all that has no key to one shard, so that the others steal all the time.
// The second producer comes when all idle shards work for the first.
func TestProducersShareIdleShardsEvenly(t *testing.T) {
	const shards, service = 8, time.Millisecond
	for name, first := range map[string]int{"from the start": shards, "after a change": 4 * shards} {
		onShards(t, name, shards, func(t *testing.T, b *bus.Bus) {
			var calls [2]atomic.Int64
			s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: 128, Concurrency: first}, func(_ context.Context, e *bus.Envelope) error {
				time.Sleep(service + time.Duration(calls[e.Payload.(int)].Add(1)%7)*service/10)
				return nil
			})
			for i := range calls {
				p := s.Producer()
				go func() {
					for p.Publish(context.Background(), &bus.Envelope{Payload: i}) == nil { // until the bus ends
						continue
					}
				}()
				time.Sleep(5 * service)
			}
			require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Concurrency = shards }))
			time.Sleep(40 * service)
			before := [2]int64{calls[0].Load(), calls[1].Load()}
			time.Sleep(40 * service)
			assert.InEpsilon(t, calls[0].Load()-before[0], calls[1].Load()-before[1], 0.1)
			synctest.Wait()
			for _, sh := range b.AppendShards(nil) {
				assert.Equal(t, "s", sh.Stage, "a handler still runs beside the loops, not on shard %d", sh.Shard)
			}
		})
	}
}

func TestThievesLeaveKeysAndLocalStateAlone(t *testing.T) {
	for _, service := range []time.Duration{3 * time.Microsecond, time.Millisecond} {
		onShards(t, service.String(), 4, func(t *testing.T, b *bus.Bus) {
			type state struct {
				inside  atomic.Bool
				keyless int
				last    map[string]int
			}
			const every, keys = 23, 7
			local := bus.Local[state]{New: func() state { return state{last: map[string]int{}} }}
			c := bus.StageConfig{Concurrency: 4, Retry: retry.Policy{MaxAttempts: 2}}
			s := bustest.Stage(t, b, "s", c, bus.Typed(func(ctx context.Context, i int, e *bus.Envelope) error {
				st := local.Get(ctx)
				assert.False(t, st.inside.Swap(true), "two handlers have one value")
				defer st.inside.Store(false)
				switch time.Sleep(service); {
				case e.Key == "":
					st.keyless++
				case e.Attempt() > 1:
					assert.Contains(t, st.last, e.Key)
				default:
					assert.Equal(t, max(0, i-every*keys), st.last[e.Key], "what came before it on this shard")
					st.last[e.Key] = i
					return bus.RetryAfter(5 * service)
				}
				return nil
			}))
			require.NoError(t, local.Attach(s))
			p := s.Producer()
			defer p.Close()
			for i := range 4000 {
				e := bus.Envelope{Payload: i}
				if i%every == 0 {
					e.Key = fmt.Sprint("key-", i%keys)
				}
				require.NoError(t, p.Publish(t.Context(), &e))
			}
			bustest.Drain(t, b)
			for shard, st := range local.All {
				require.Less(t, st.keyless, 3600, "hardly anything was stolen from shard %d", shard)
			}
		})
	}
}

func TestThievesKeepTheLimitOfTheBusAndStallTheShardTheyRunOn(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
		bustest.Start(t, b)
		require.NoError(t, b.Tune(func(c *bus.Config) { c.MaxHandlers = 3 }))
		s := newSleeper(t, b, "s", bus.StageConfig{Concurrency: 4}, 0)
		p := s.Producer()
		defer p.Close()
		for range 6 {
			require.NoError(t, p.Publish(t.Context(), napOf(2*time.Second)))
		}
		time.Sleep(time.Second)
		require.Equal(t, 3, s.read().InFlight)
		require.Equal(t, 3, s.read().Stalled)
	})
}

func TestAProducerKeepsItsOrderBehindAnOrderedStage(t *testing.T) {
	for _, order := range []bus.Order{bus.InOrder, bus.ByKey} {
		onShards(t, order.String(), 4, func(t *testing.T, b *bus.Bus) {
			first, second := newSleeper(t, b, "first", bus.StageConfig{Order: order}, quickCall), newSleeper(t, b, "second", bus.StageConfig{}, time.Millisecond)
			saturate(first.Producer().Publish, 0, "second")
			time.Sleep(100 * time.Millisecond)
			_, most := second.counts()
			require.Equal(t, 1, most)
		})
	}
}

// One that came and left for ever would keep virtual time from passing.
func TestNoThiefSpinsAtAPartThatHasTooManyHandlers(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
		bustest.Start(t, b)
		s := newSleeper(t, b, "s", bus.StageConfig{Concurrency: 16}, time.Second)
		p := s.Producer()
		defer p.Close()
		for _, n := range []int{16, 16, 4} {
			require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Concurrency = n }))
			require.NoError(t, p.Publish(t.Context(), &bus.Envelope{}))
			time.Sleep(10 * time.Millisecond)
		}
		require.EqualValues(t, 3, bustest.Drain(t, b).Stats.Completed)
	})
}

func TestAKeyThatIsGoneKeepsNoThiefAway(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
		bustest.Start(t, b)
		s, other := newSleeper(t, b, "s", bus.StageConfig{}, time.Millisecond), newSleeper(t, b, "other", bus.StageConfig{}, time.Second)
		s.warm()
		require.NoError(t, other.Publish(t.Context(), &bus.Envelope{}))
		for range 20 {
			time.Sleep(100 * time.Millisecond)
			require.NoError(t, s.Publish(t.Context(), napOf(time.Millisecond)))
		}
		require.Zero(t, s.waited(1))
	})
}

func TestAShedderSeesWhatWaitsForTheLoopOfAStageBefore(t *testing.T) {
	for name, c := range map[string]bus.StageConfig{"narrow": {Concurrency: 1}, "wide": {}} {
		for _, sheds := range []bool{false, true} {
			onShards(t, fmt.Sprint(name, sheds), 4, func(t *testing.T, b *bus.Bus) {
				if sheds {
					c.Shedder = shedder.Default("front")
				}
				front := newSleeper(t, b, "front", c, time.Microsecond)
				s := newSleeper(t, b, "s", bus.StageConfig{Shedder: shedder.Default("s")}, 0)
				rnd := rand.New(rand.NewPCG(1, 2))
				for end := time.Now().Add(time.Second); time.Now().Before(end); { // twice what it can do
					e := napOf(time.Millisecond)
					e.Slip = bus.Via("s")
					require.NotErrorIs(t, front.TryPublish(e), bus.ErrFull)
					time.Sleep(time.Duration(rnd.ExpFloat64() * float64(time.Millisecond) / 8))
				}
				calls, _ := s.counts()
				require.Greater(t, calls, 3600)
				require.Less(t, s.waited(.5), 5*time.Millisecond)
			})
		}
	}
}

func TestWhatWaitsForALoopIsStolenOnceThatProvesHeldUp(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 2}, func(t *testing.T, b *bus.Bus) {
		bustest.Start(t, b)
		s, other := newSleeper(t, b, "s", bus.StageConfig{Full: bus.DropOldest}, quickCall), newSleeper(t, b, "other", bus.StageConfig{}, quickCall)
		s.warm()
		other.warm()
		require.NoError(t, other.Publish(t.Context(), napOf(time.Second)))
		for range 2 { // one to each shard, without a lane, at which the watchdog would look anyhow
			p := s.Producer()
			require.NoError(t, p.Publish(t.Context(), napOf(quickCall)))
			p.Close()
		}
		time.Sleep(time.Minute)
		require.Less(t, s.waited(1), 5*time.Millisecond)
	})
}

// Each case has work behind handlers that wait, and then makes more handlers possible.
func TestWhatIsBehindWaitingHandlersStartsWithAChange(t *testing.T) {
	for name, c := range map[string]struct {
		from, to                   bus.Config
		concurrency, before, after int
	}{
		"a higher limit": {bus.Config{Shards: 4, MaxHandlers: 1}, bus.Config{Shards: 4, MaxHandlers: 3}, 4, 1, 3},
		"no limit":       {bus.Config{Shards: 4, MaxHandlers: 1}, bus.Config{Shards: 4}, 4, 1, 4},
		"more shards":    {bus.Config{Shards: 2}, bus.Config{Shards: 6}, 0, 2, 6},
	} {
		t.Run(name, func(t *testing.T) {
			bustest.Run(t, c.from, func(t *testing.T, b *bus.Bus) {
				bustest.Start(t, b)
				s := newSleeper(t, b, "s", bus.StageConfig{Concurrency: c.concurrency, Spread: c.concurrency == 0}, time.Second)
				p := s.Producer()
				defer p.Close()
				for range 8 {
					require.NoError(t, p.Publish(t.Context(), &bus.Envelope{}))
				}
				time.Sleep(10 * time.Millisecond)
				before, _ := s.counts() // a reading of the stage would start what is left behind
				require.NoError(t, b.Tune(func(to *bus.Config) { to.Shards, to.MaxHandlers = c.to.Shards, c.to.MaxHandlers }))
				time.Sleep(10 * time.Millisecond)
				after, _ := s.counts()
				require.EqualValues(t, 8, bustest.Drain(t, b).Stats.Completed)
				require.Equal(t, []int{c.before, c.after}, []int{before, after})
			})
		})
	}
}

func TestAPermitThatComesBackIsUsedBehindAStalledShard(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 2, MaxHandlers: 3}, func(t *testing.T, b *bus.Bus) {
		bustest.Start(t, b)
		s, other := newSleeper(t, b, "s", bus.StageConfig{Concurrency: 2}, 0), newSleeper(t, b, "other", bus.StageConfig{Blocking: true}, time.Second)
		for range 2 {
			require.NoError(t, other.Publish(t.Context(), &bus.Envelope{}))
		}
		time.Sleep(10 * time.Millisecond)
		p := s.Producer()
		defer p.Close()
		require.NoError(t, p.Publish(t.Context(), napOf(2*time.Second)))
		require.NoError(t, p.Publish(t.Context(), napOf(0)))
		require.EqualValues(t, 4, bustest.Drain(t, b).Stats.Completed)
		require.InDelta(t, time.Second, s.waited(1), float64(b.Config().Stall))
	})
}

func TestAPartThatMayRunBesideItsLoopWaitsForItNoLonger(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 2}, func(t *testing.T, b *bus.Bus) {
		bustest.Start(t, b)
		s, other := newSleeper(t, b, "s", bus.StageConfig{Concurrency: 2}, 0), newSleeper(t, b, "other", bus.StageConfig{}, time.Second)
		for range 2 {
			require.NoError(t, other.Publish(t.Context(), &bus.Envelope{}))
		}
		time.Sleep(10 * time.Millisecond)
		for i := range 8 { // some to each shard
			e := napOf(0)
			e.Key = strconv.Itoa(i)
			require.NoError(t, s.Publish(t.Context(), e))
		}
		time.Sleep(10 * time.Millisecond)
		require.NoError(t, b.Tune(func(c *bus.Config) { c.Shards = 1 }))
		require.EqualValues(t, 10, bustest.Drain(t, b).Stats.Completed)
		require.Equal(t, []time.Duration{10 * time.Millisecond, 10 * time.Millisecond}, []time.Duration{s.waited(0), s.waited(1)})
	})
}

func TestHandlersFromBeforeAChangeKeepNoThiefAway(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 1}, func(t *testing.T, b *bus.Bus) {
		bustest.Start(t, b)
		s := newSleeper(t, b, "s", bus.StageConfig{Concurrency: 4}, time.Second)
		p := s.Producer()
		defer p.Close()
		for range 2 {
			require.NoError(t, p.Publish(t.Context(), &bus.Envelope{}))
			time.Sleep(10 * time.Millisecond)
		}
		require.NoError(t, b.Tune(func(c *bus.Config) { c.Shards = 4 }))
		for range 4 { // one to each shard, which is done at once unless it waits
			q := s.Producer()
			require.NoError(t, q.Publish(t.Context(), napOf(0)))
			q.Close()
		}
		require.EqualValues(t, 6, bustest.Drain(t, b).Stats.Completed)
		require.Less(t, s.waited(1), 5*time.Millisecond)
	})
}

// The first stage runs in one loop and claims singly. Call by call with the wide stage there, it would never
// leave anything for the other shards.
func TestAWideStageIsFedByASerialOneInItsLoop(t *testing.T) {
	for name, c := range map[string]struct {
		front    bus.StageConfig
		producer bool
		via      []string
	}{
		"one handler":    {bus.StageConfig{Concurrency: 1}, false, []string{"wide"}},
		"two handlers":   {bus.StageConfig{Concurrency: 2}, false, []string{"wide"}},
		"in order":       {bus.StageConfig{Order: bus.InOrder}, false, []string{"wide"}},
		"small claims":   {bus.StageConfig{Concurrency: 1, Batch: 2}, false, []string{"wide"}},
		"one producer":   {bus.StageConfig{}, true, []string{"wide"}},
		"over one stage": {bus.StageConfig{Concurrency: 1}, false, []string{"between", "wide"}},
	} {
		onShards(t, name, 8, func(t *testing.T, b *bus.Bus) {
			front, wide := newSleeper(t, b, "front", c.front, 30*time.Microsecond), newSleeper(t, b, "wide", bus.StageConfig{Concurrency: 8}, time.Millisecond)
			newSleeper(t, b, "between", bus.StageConfig{}, quickCall)
			publish := front.Publish
			if c.producer {
				publish = front.Producer().Publish
			}
			saturate(publish, 0, c.via...)
			require.Greater(t, wide.busy(time.Millisecond), 6.)
		})
	}
}

func TestAWideStageIsFedByASerialOneThatPushesItsHops(t *testing.T) {
	onShards(t, "eight", 8, func(t *testing.T, b *bus.Bus) {
		front := bustest.Stage(t, b, "front", bus.StageConfig{Concurrency: 1}, func(_ context.Context, e *bus.Envelope) error {
			time.Sleep(30 * time.Microsecond)
			e.Push("wide")
			return nil
		})
		wide := newSleeper(t, b, "wide", bus.StageConfig{Concurrency: 8}, time.Millisecond)
		saturate(front.Publish, 0)
		require.Greater(t, wide.busy(time.Millisecond), 6.)
	})
}

// A claim has only what came at about the same time: two of these, however quick the handler is.
func TestAQuickSerialStageKeepsUpWithHalfTheLoadOfAWideOne(t *testing.T) {
	const service = 4 * time.Millisecond
	onShards(t, "eight", 8, func(t *testing.T, b *bus.Bus) {
		front := newSleeper(t, b, "front", bus.StageConfig{Concurrency: 1}, time.Microsecond)
		wide := newSleeper(t, b, "wide", bus.StageConfig{}, service)
		front.warm()
		for range 400 {
			require.NoError(t, front.TryPublish(&bus.Envelope{Payload: nap{d: service, at: time.Now()}, Slip: bus.Via("wide")}))
			time.Sleep(service / 4)
		}
		require.Less(t, wide.waited(0.9), 4*service)
	})
}

// Three narrow stages share each loop. If each kept it for as long as the other two had it, their turns would grow and grow.
func TestNarrowStagesThatFeedNobodyKeepNoLoop(t *testing.T) {
	const shards = 4
	onShards(t, "four", shards, func(t *testing.T, b *bus.Bus) {
		newSleeper(t, b, "sink", bus.StageConfig{Blocking: true}, 0)
		other := newSleeper(t, b, "other", bus.StageConfig{}, 0)
		for i := range 3 * shards {
			saturate(newSleeper(t, b, fmt.Sprint("narrow", i), bus.StageConfig{Concurrency: 1, Capacity: 16}, time.Millisecond).Publish, 0, "sink")
		}
		for range 10 {
			require.NoError(t, other.TryPublish(&bus.Envelope{Key: "k", Payload: nap{at: time.Now()}}))
			time.Sleep(31 * time.Millisecond)
		}
		require.Less(t, other.waited(0.9), 5*time.Millisecond)
	})
}
