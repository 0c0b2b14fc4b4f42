package bus_test

import (
	"context"
	"runtime"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/internal/invariant"
	"github.com/sedabus/seda/reason"
)

// A publish takes the credit to the shard of its key before it is refused.
func TestTheCreditOfARefusedPublishServesAnyKey(t *testing.T) {
	for _, shards := range []int{0, 2, 8} {
		onShards(t, strconv.Itoa(shards), shards, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", credit(1), ack)
			p := s.Producer()
			defer p.Close()
			for i := range 16 {
				require.NoError(t, p.TryAcquire(1))
				late := bus.Envelope{Key: "late" + strconv.Itoa(i)}
				late.SetDeadline(time.Now().Add(-time.Second))
				require.ErrorIs(t, p.TryPublish(&late), bus.ErrExpired)
				require.Equal(t, 1, p.Credits())
				require.NoError(t, p.TryPublish(&bus.Envelope{Key: "next" + strconv.Itoa(i)}), "round %d", i)
				synctest.Wait()
				require.NoError(t, p.TryPublish(&bus.Envelope{})) // finds none in hand anywhere
				synctest.Wait()
			}
			checkCredit(t, s)
			bustest.Drain(t, b)
		})
	}
}

func TestAProducerWithCreditsOnAnotherShardIsNotBlocked(t *testing.T) {
	onShards(t, "reshard", 1, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", credit(2), ack)
		p, other := s.Producer(), s.Producer()
		require.NoError(t, p.TryAcquire(2))
		for _, n := range []int{2, 3, 8} {
			setShards(t, b, n)
			require.Equal(t, bus.Blocked{}, p.Blocked(), "%d shards", n)
			require.Equal(t, reason.NoCredit, other.Blocked().Reason, "%d shards", n)
		}
		for range 2 {
			require.NoError(t, p.TryPublish(&bus.Envelope{}))
		}
		bustest.Drain(t, b)
	})
}

func TestReadCreditReusesItsMemory(t *testing.T) {
	for _, shards := range []int{0, 4} {
		onShards(t, strconv.Itoa(shards), shards, func(t *testing.T, b *bus.Bus) {
			c := credit(16)
			c.Classes = []bus.Class{{Name: "high"}, {Name: "low"}}
			s := bustest.Stage(t, b, "s", c, ack)
			p := s.Producer()
			defer p.Close()
			for i := range 8 {
				require.NoError(t, p.Publish(t.Context(), &bus.Envelope{Key: strconv.Itoa(i)}))
			}
			synctest.Wait()
			got := checkCredit(t, s)
			listed := len(got.Producers)
			if allocs := testing.AllocsPerRun(10, func() { s.ReadCredit(&got) }); !invariant.Enabled { // assertions allocate
				require.Zero(t, allocs)
			}
			require.Len(t, got.Producers, listed)
			require.EqualValues(t, 8, got.Spent)

			require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Full = bus.Block }))
			s.ReadCredit(&got)
			require.Equal(t, bus.CreditState{Producers: []bus.ProducerCredit{}}, got)
			bustest.Drain(t, b)
		})
	}
}

func TestACreditThatWasGrantedAheadServesAnyKey(t *testing.T) {
	for _, journal := range []bus.Journal{nil, &logbook{}} { // with one a publish takes another way
		bustest.Run(t, bus.Config{Shards: 2, Journal: journal}, func(t *testing.T, b *bus.Bus) {
			bustest.Start(t, b)
			gate, keys, c := bustest.NewGate(), keysApart(2), lasting(32)
			if journal != nil { // and only a producer without a lane is granted some ahead
				c.Classes = []bus.Class{{Name: "high"}, {Name: "low"}}
			}
			s := bustest.Stage(t, b, "s", c, gate.Handler(ack))
			p := s.Producer()
			defer p.Close()
			require.NoError(t, p.TryPublish(&bus.Envelope{Key: keys[0]}))
			for s.TryPublish(&bus.Envelope{Key: keys[1]}) == nil {
				synctest.Wait()
			}
			inHand := p.Credits()
			require.Positive(t, inHand)
			require.NoError(t, p.TryPublish(&bus.Envelope{Key: keys[1]}))
			require.Less(t, p.Credits(), inHand)
			gate.Open()
			bustest.Drain(t, b)
		})
	}
}

func TestFreeCreditsAreReadOnceWhileShardsWaitInVain(t *testing.T) {
	onShards(t, "2", 2, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", credit(1), ack)
		s.Suspend(bus.Hold{})
		for _, key := range keysApart(2) {
			publishApart(t, s, bus.Envelope{Key: key})
		}
		for range 3 {
			require.Equal(t, 1, checkCredit(t, s).Free)
		}
		s.Resume("")
		bustest.Drain(t, b)
	})
}

func TestNoShardGrantsUntilASmallerWindowHasRoom(t *testing.T) {
	for _, shards := range []int{0, 2, 8} {
		onShards(t, strconv.Itoa(shards), shards, func(t *testing.T, b *bus.Bus) {
			gate, keys, c := bustest.NewGate(), keysApart(max(1, shards)), lasting(64)
			c.Capacity = 64
			s := bustest.Stage(t, b, "s", c, gate.Handler(ack))
			fill := func() (n int) {
				synctest.Wait()
				for s.TryPublish(&bus.Envelope{Key: keys[len(keys)-1]}) == nil {
					n++
				}
				return n
			}
			window := func(n int) { require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Credit.Window = n })) }
			for range 12 {
				require.NoError(t, s.TryPublish(&bus.Envelope{Key: keys[0]}))
			}
			window(8)
			require.Zero(t, fill())
			window(10)
			require.Zero(t, fill())
			gate.Pass(2)
			require.Zero(t, fill())
			gate.Pass(1)
			require.Equal(t, 1, fill())
			window(2)
			require.Zero(t, fill())
			window(64)
			require.Equal(t, 54, fill(), "no place was lost, and none made")
			gate.Open()
			bustest.Drain(t, b)
		})
	}
}

func TestTheWindowOfATopicGrowsOnShardsWhoseSubscribersAreFast(t *testing.T) {
	const shards, share, own = 8, 1 + 64/8, 1 + 64
	onShards(t, "8", shards, func(t *testing.T, b *bus.Bus) {
		keys := keysApart(shards)
		topic := bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub, Full: bus.Credit}, nil)
		subscribe(t, topic, "s", bus.StageConfig{}, bus.LagWait, func(_ context.Context, e *bus.Envelope) error {
			time.Sleep(e.Payload.(time.Duration))
			return nil
		})
		windowAfter := func(takes time.Duration, keys ...string) int {
			for _, key := range keys {
				for range 4 {
					require.NoError(t, topic.Publish(t.Context(), &bus.Envelope{Key: key, Payload: takes}))
					comeToRest()
				}
			}
			return checkCredit(t, topic).Window
		}
		require.Equal(t, shards*share, windowAfter(time.Millisecond, keys...))
		require.Equal(t, 2*own+(shards-2)*share, windowAfter(0, keys[:2]...))
		require.Equal(t, shards*share, windowAfter(time.Millisecond, keys...))
		bustest.Drain(t, b)
	})
}

// A publish leaves a copy parked at each of three subscribers, and so holds three credits.
func TestNoShardGrantsWhileParkedCopiesFillTheWindowOfATopic(t *testing.T) {
	for _, shards := range []int{0, 2} {
		onShards(t, strconv.Itoa(shards), shards, func(t *testing.T, b *bus.Bus) {
			gate, keys, c := bustest.NewGate(), keysApart(2), credit(3)
			c.Delivery = bus.PubSub
			topic := bustest.Stage(t, b, "topic", c, nil)
			for _, name := range []string{"a", "b", "c"} {
				subscribe(t, topic, name, bus.StageConfig{Capacity: 1, Concurrency: 1, Blocking: true}, bus.LagWait, gate.Handler(ack))
			}
			p := topic.Producer()
			defer p.Close()
			require.NoError(t, p.TryAcquire(1)) // it comes back when the window is full
			for checkCredit(t, topic).Used == 0 {
				require.True(t, publishApart(t, topic, bus.Envelope{Key: keys[1]}).Load())
			}
			require.Equal(t, 3, checkCredit(t, topic).Used)
			require.Equal(t, 1, p.Return(1))
			for _, key := range keys {
				require.ErrorIs(t, topic.TryPublish(&bus.Envelope{Key: key}), bus.ErrNoCredit)
			}
			gate.Open()
			comeToRest()
			require.Equal(t, 3, checkCredit(t, topic).Free, "no credit was lost, and none made")
			bustest.Drain(t, b)
		})
	}
}

// What one shard takes back is free for a moment, while those who wait at the next have not been answered.
func TestCreditsThatAreTakenBackServeNobodyWhoIsToBeRefused(t *testing.T) {
	for name, c := range map[string]struct {
		do   func(*bus.Bus, *bus.Stage)
		want error
	}{
		"pause":    {func(b *bus.Bus, _ *bus.Stage) { b.Pause(bus.Hold{}) }, bus.ErrPaused},
		"shutdown": {func(b *bus.Bus, _ *bus.Stage) { _, _ = b.Shutdown(context.Background()) }, bus.ErrClosed},
		"policy":   {func(_ *bus.Bus, s *bus.Stage) { _ = s.Tune(func(c *bus.StageConfig) { c.Full = bus.Block }) }, bus.ErrNoCredit},
	} {
		for holder := range 2 {
			onShards(t, name, 2, func(t *testing.T, b *bus.Bus) {
				s := bustest.Stage(t, b, "s", lasting(4), ack)
				both, said := []*bus.Producer{s.Producer(), s.Producer()}, make(chan error, 1)
				defer both[holder].Close()
				require.NoError(t, both[holder].TryAcquire(4))
				go func() { said <- both[1-holder].Acquire(t.Context(), 1) }()
				comeToRest()
				c.do(b, s)
				require.ErrorIs(t, <-said, c.want)
			})
		}
	}
}

func TestNoCreditIsAcquiredBehindTheBackOfAPause(t *testing.T) {
	for _, shards := range []int{0, 2} {
		onShards(t, strconv.Itoa(shards), shards, func(t *testing.T, b *bus.Bus) {
			p := bustest.Stage(t, b, "s", lasting(4), ack).Producer()
			defer p.Close()
			require.ErrorIs(t, p.Acquire(interrupted{t.Context(), func() { b.Pause(bus.Hold{}) }}, 4), bus.ErrPaused)
			require.Zero(t, p.Credits())
		})
	}
}

func TestALargeTryAcquireThatFailsLeavesAnotherOneItsRoom(t *testing.T) {
	onShards(t, "1", 1, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", credit(0), ack)
		p, other, said := s.Producer(), s.Producer(), make(chan error, 1)
		defer p.Close()
		other.Close()
		release := s.HoldAcquirer(func() {
			go func() { said <- p.TryAcquire(500) }()
			synctest.Wait()
		})
		require.Empty(t, said)
		require.ErrorIs(t, other.TryAcquire(1000), bus.ErrInvalid)
		release()
		require.NoError(t, <-said)
	})
}

// The hop has had no place, so that there is none for the shard at which somebody waits.
func TestAHopAboveTheWindowLeavesNoCreditBehind(t *testing.T) {
	for _, key := range keysApart(2) {
		onShards(t, key, 2, func(t *testing.T, b *bus.Bus) {
			gate := bustest.NewGate()
			front, s := bustest.Stage(t, b, "front", bus.StageConfig{}, ack), bustest.Stage(t, b, "s", lasting(4), gate.Handler(ack))
			p, other, said := s.Producer(), s.Producer(), make(chan error, 1)
			require.NoError(t, p.TryAcquire(4))
			require.NoError(t, front.TryPublish(&bus.Envelope{Key: key, Slip: bus.Via("s")}))
			comeToRest()
			go func() { said <- other.Acquire(t.Context(), 1) }()
			comeToRest()
			gate.Open()
			comeToRest()
			require.Equal(t, 4, checkCredit(t, s).InHand)
			p.Close()
			require.NoError(t, <-said)
			other.Close()
			comeToRest()
			require.Equal(t, 4, checkCredit(t, s).Free)
		})
	}
}

// It is in no shard's books then. What is acquired afterwards travels as ever.
func TestACreditOnItsWayBetweenShardsIsTakenBackToo(t *testing.T) {
	for name, hold := range map[string]func(*bus.Bus, *bus.Stage){
		"pause":   func(b *bus.Bus, _ *bus.Stage) { b.Pause(bus.Hold{}) },
		"suspend": func(_ *bus.Bus, s *bus.Stage) { s.Suspend(bus.Hold{}) },
	} {
		for _, key := range keysApart(2) {
			onShards(t, name, 2, func(t *testing.T, b *bus.Bus) {
				s := bustest.Stage(t, b, "s", lasting(4), ack)
				p := s.Producer()
				defer p.Close()
				require.NoError(t, p.TryAcquire(4))
				p.CarryCredit(key, func() { hold(b, s) })
				require.Zero(t, p.Credits())
				b.Resume("")
				s.Resume("")
				require.NoError(t, p.TryAcquire(4))
				p.CarryCredit(key, func() {})
				require.Equal(t, 4, p.Credits())
				require.Zero(t, checkCredit(t, s).Free)
			})
		}
	}
}

// Whoever comes by at a shard that is not suspended yet serves those who wait there.
func TestCreditsThatASuspensionTakesBackServeNobody(t *testing.T) {
	for i := range 64 {
		bustest.Run(t, bus.Config{Shards: 8}, func(t *testing.T, b *bus.Bus) {
			bustest.Start(t, b)
			s := bustest.Stage(t, b, "s", lasting(8), ack)
			holder, other, said := s.Producer(), s.Producer(), make(chan error, 1)
			defer holder.Close()
			require.NoError(t, holder.TryAcquire(8))
			go func() { said <- other.Publish(t.Context(), &bus.Envelope{Key: strconv.Itoa(i)}) }()
			comeToRest()
			var wg sync.WaitGroup
			var suspended atomic.Bool
			looks := make(chan struct{})
			wg.Go(func() {
				for close(looks); !suspended.Load(); runtime.Gosched() {
					other.Blocked()
				}
			})
			<-looks
			s.Suspend(bus.Hold{})
			suspended.Store(true)
			wg.Wait()
			comeToRest()
			require.Empty(t, said)
			s.Resume("")
			require.NoError(t, <-said)
		})
	}
}

// They come first, and would get the room that is made for it.
func TestALargeTryAcquireLetsNobodyInWhoWaits(t *testing.T) {
	for _, shards := range []int{0, 2} {
		onShards(t, strconv.Itoa(shards), shards, func(t *testing.T, b *bus.Bus) {
			gate := bustest.NewGate()
			defer gate.Open()
			s := bustest.Stage(t, b, "s", lasting(0), gate.Handler(ack))
			window := checkCredit(t, s).Window
			require.NoError(t, s.TryPublish(&bus.Envelope{}))
			go func() { _ = s.Producer().Acquire(t.Context(), window) }()
			comeToRest()
			for range 50 {
				go func() { _ = s.Publish(t.Context(), &bus.Envelope{}) }()
			}
			comeToRest()
			before := checkCredit(t, s)
			require.Positive(t, before.Waiting)
			p := s.Producer()
			require.ErrorIs(t, p.TryAcquire(1000), bus.ErrNoCredit)
			p.Close()
			require.ErrorIs(t, p.TryAcquire(1000), bus.ErrInvalid)
			comeToRest()
			after := checkCredit(t, s)
			require.Equal(t, before.Waiting, after.Waiting)
			require.Equal(t, before.Used, after.Used)
		})
	}
}

func TestAPublishThatAPauseOvertakesLeavesNoCreditsInHand(t *testing.T) {
	for _, shards := range []int{0, 2} {
		onShards(t, "with a lane, "+strconv.Itoa(shards), shards, func(t *testing.T, b *bus.Bus) {
			p := bustest.Stage(t, b, "s", lasting(64), ack).Producer()
			defer p.Close()
			b.Pause(bus.Hold{})
			require.NoError(t, p.PublishPastGates(t.Context(), &bus.Envelope{}))
			require.Zero(t, p.Credits())
		})
	}
	bustest.Run(t, bus.Config{Shards: 2, Tracer: doorTracer{}}, func(t *testing.T, b *bus.Bus) {
		bustest.Start(t, b)
		c := lasting(64)
		c.Order = bus.InOrder // has no lanes
		p := bustest.Stage(t, b, "s", c, ack).Producer()
		defer p.Close()
		time.AfterFunc(time.Second, func() { b.Pause(bus.Hold{}) })
		require.NoError(t, p.Publish(t.Context(), &bus.Envelope{Payload: time.Minute}))
		require.Zero(t, p.Credits())
	})
}

// The sum of the other shards would be counters that have gone down, which Prometheus counts anew from 0.
func TestAReadingThatTheEndOfCreditOvertakesHasNoCounts(t *testing.T) {
	onShards(t, "2", 2, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", credit(4), ack)
		for _, key := range keysApart(2) {
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: key}))
		}
		synctest.Wait()
		require.EqualValues(t, 2, checkCredit(t, s).Granted)
		s.BlockInPart(1)
		var c bus.CreditState
		s.ReadCredit(&c)
		require.False(t, c.On, "%+v", c)
		require.Zero(t, c.Granted)
		require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Full = bus.Block }))
		bustest.Drain(t, b)
	})
}
