package bus_test

import (
	"context"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// These tests let a bus come to rest and look at what has moved without asking it: a reading of a
// stage serves those who were forgotten there.

// comeToRest gives the watchdog time for some looks.
func comeToRest() {
	synctest.Sleep(20 * time.Millisecond)
}

// publishApart publishes on a goroutine of its own, and says when that was accepted.
func publishApart(t *testing.T, s *bus.Stage, e bus.Envelope) *atomic.Bool {
	t.Helper()
	var in atomic.Bool
	go func() { in.Store(s.Publish(t.Context(), &e) == nil) }()
	comeToRest()
	return &in
}

// makeQuick lets a stage find out that its handler takes no time.
func makeQuick(t *testing.T, s *bus.Stage) {
	t.Helper()
	p := s.Producer()
	defer p.Close()
	for range 20 {
		publishAtOnce(t, p, 16, bus.Envelope{})
		synctest.Wait()
	}
}

// publishAtOnce publishes a batch of n with the key and the slip of e.
func publishAtOnce(t *testing.T, p *bus.Producer, n int, e bus.Envelope) {
	t.Helper()
	batch := p.Begin(n)
	for range n {
		next := batch.Next()
		next.Key, next.Slip = e.Key, e.Slip
	}
	_, err := batch.Publish(t.Context())
	require.NoError(t, err)
}

// lasting is credit with leases that outlast the test.
func lasting(window int) bus.StageConfig {
	c := credit(window)
	c.Blocking, c.Credit.Lease = true, time.Hour
	return c
}

func TestAFewHopsThatComeTogetherGetAHandlerEach(t *testing.T) {
	for _, shards := range []int{0, 1, 3} {
		onShards(t, strconv.Itoa(shards), shards, func(t *testing.T, b *bus.Bus) {
			gate := bustest.NewGate()
			front := bustest.Stage(t, b, "front", bus.StageConfig{Concurrency: 1}, ack)
			bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: 8, Blocking: true}, gate.Handler(ack))
			makeQuick(t, front)
			publishAtOnce(t, front.Producer(), 5, bus.Envelope{Slip: bus.Via("s")})
			comeToRest()
			require.Equal(t, 5, gate.Waiting())
			gate.Open()
			bustest.Drain(t, b)
		})
	}
}

func TestAParkedCopyGetsTheCreditsOfAProducerThatIsClosed(t *testing.T) {
	for _, shards := range []int{0, 1} {
		onShards(t, strconv.Itoa(shards), shards, func(t *testing.T, b *bus.Bus) {
			gate, c := bustest.NewGate(), lasting(4)
			c.Concurrency = 8
			topic := bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub}, nil)
			s := bustest.Stage(t, b, "s", c, gate.Handler(ack))
			require.NoError(t, topic.SubscribeStage(s, bus.LagWait))
			p := s.Producer()
			require.NoError(t, p.TryAcquire(3))
			for range 4 {
				publishApart(t, topic, bus.Envelope{})
			}
			require.Less(t, gate.Waiting(), 4)
			p.Close()
			comeToRest()
			require.Equal(t, 4, gate.Waiting())
			gate.Open()
			bustest.Drain(t, b)
		})
	}
}

func TestANewcomerToTheLineCallsBackWhatOthersMayNoLongerKeep(t *testing.T) {
	onShards(t, "0", 0, func(t *testing.T, b *bus.Bus) {
		gate, c := bustest.NewGate(), lasting(8)
		c.Concurrency = 8
		s := bustest.Stage(t, b, "s", c, gate.Handler(ack))
		p := s.Producer()
		require.NoError(t, p.TryPublish(&bus.Envelope{}))
		for range 7 {
			publishApart(t, s, bus.Envelope{})
		}
		require.Positive(t, p.Credits())
		for range 3 { // half of the window is less than one for each then
			other := s.Producer()
			go func() { _ = other.Acquire(t.Context(), 1) }()
		}
		comeToRest()
		require.Zero(t, p.Credits())
		gate.Open()
		bustest.Drain(t, b)
	})
}

// The executor of a quick stage runs the handler of the next one, and so makes no more room.
// It may have found out that it is quick by that very envelope.
func TestAStageWhoseExecutorIsHeldUpInTheNextOneFillsUp(t *testing.T) {
	for i, c := range []struct{ shards, before int }{{1, 20}, {2, 20}, {1, 0}, {2, 0}} {
		onShards(t, strconv.Itoa(i), c.shards, func(t *testing.T, b *bus.Bus) {
			const capacity = 32
			gate := bustest.NewGate()
			front := bustest.Stage(t, b, "front", bus.StageConfig{Capacity: capacity}, ack)
			bustest.Stage(t, b, "s", bus.StageConfig{}, gate.Handler(ack))
			e := bus.Envelope{Key: "k"}
			p := front.Producer()
			for range c.before {
				publishAtOnce(t, p, 8, e)
				synctest.Wait()
			}
			p.Close()
			publishApart(t, front, bus.Envelope{Key: e.Key, Slip: bus.Via("s")})
			require.Equal(t, 1, gate.Waiting())
			for i := range capacity {
				require.True(t, publishApart(t, front, e).Load(), "publish %d", i)
			}
			gate.Open()
			bustest.Drain(t, b)
		})
	}
}

// parkCopies has n copies come to one shard of s, all with the same key.
func parkCopies(t *testing.T, b *bus.Bus, s *bus.Stage, key string, n int) (topic *bus.Stage) {
	t.Helper()
	topic = bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub}, nil)
	require.NoError(t, topic.SubscribeStage(s, bus.LagWait))
	for range n {
		publishApart(t, topic, bus.Envelope{Key: key})
	}
	return topic
}

func TestParkedCopiesGetAllPlacesThatAnotherShardGivesBackAtOnce(t *testing.T) {
	for i, key := range keysApart(2) { // one of them is not the producer's
		onShards(t, strconv.Itoa(i), 2, func(t *testing.T, b *bus.Bus) {
			gate, c := bustest.NewGate(), lasting(8)
			c.Spread = true
			s := bustest.Stage(t, b, "s", c, gate.Handler(ack))
			p := s.Producer()
			require.NoError(t, p.TryAcquire(6))
			topic := parkCopies(t, b, s, key, 8)
			require.Equal(t, 6, p.Return(6))
			comeToRest()
			require.Zero(t, lagging(topic))
			gate.Open()
			bustest.Drain(t, b)
		})
	}
}

func TestCopiesGetThePlacesThatAProducerHasLeasedOnAnotherShard(t *testing.T) {
	onShards(t, "2", 2, func(t *testing.T, b *bus.Bus) {
		const capacity = 64
		gate, keys := bustest.NewGate(), keysApart(2)
		s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: capacity, Blocking: true}, gate.Handler(ack))
		p := s.Producer()
		defer p.Close()
		require.NoError(t, p.TryPublish(&bus.Envelope{Key: keys[0]}))
		var st bus.StageStats
		parkCopies(t, b, s, keys[1], capacity+1).ReadStats(&st) // one is in the handler
		require.Zero(t, st.Lagging)
		gate.Open()
		bustest.Drain(t, b)
	})
}

func TestACreditThatIsTooLittleForAnAcquireGoesToWhoWaitsOnAnotherShard(t *testing.T) {
	onShards(t, "2", 2, func(t *testing.T, b *bus.Bus) {
		gate, e := bustest.NewGate(), bus.Envelope{Key: keysApart(2)[1]} // the first producer is on shard 0
		s := bustest.Stage(t, b, "s", lasting(2), gate.Handler(ack))
		publishApart(t, s, e)
		publishApart(t, s, e)
		in := publishApart(t, s, e)
		ctx, cancel := context.WithCancel(t.Context())
		p := s.Producer()
		go func() { _ = p.Acquire(ctx, 2) }()
		comeToRest()
		gate.Pass(1)
		comeToRest()
		require.True(t, in.Load())
		cancel()
		gate.Open()
		bustest.Drain(t, b)
	})
}

// lagging is how many copies of the topic are parked. Its subscribers are not asked for that.
func lagging(topic *bus.Stage) int {
	var st bus.StageStats
	topic.ReadStats(&st)
	return st.Lagging
}

func TestANewcomerCallsBackForParkedCopiesWhatOthersMayNoLongerKeep(t *testing.T) {
	for _, shards := range []int{0, 1} {
		onShards(t, strconv.Itoa(shards), shards, func(t *testing.T, b *bus.Bus) {
			gate := bustest.NewGate()
			s := bustest.Stage(t, b, "s", lasting(8), gate.Handler(ack))
			p := s.Producer()
			defer p.Close()
			require.NoError(t, p.TryPublish(&bus.Envelope{}))
			topic := parkCopies(t, b, s, "", 8)
			require.Positive(t, lagging(topic))
			for range 3 { // half of the window is less than one for each then
				other := s.Producer()
				defer other.Close()
				require.ErrorIs(t, other.TryAcquire(1), bus.ErrNoCredit)
			}
			comeToRest()
			require.Zero(t, lagging(topic))
			gate.Open()
			bustest.Drain(t, b)
		})
	}
}

// A stage that is suspended grants no credit, but takes copies in.
func TestACreditThatASuspendedStageCannotGrantGoesToACopyOnAnotherShard(t *testing.T) {
	onShards(t, "2", 2, func(t *testing.T, b *bus.Bus) {
		keys := keysApart(2)
		gates := map[string]*bustest.Gate{keys[0]: bustest.NewGate(), keys[1]: bustest.NewGate()}
		s := bustest.Stage(t, b, "s", lasting(4), func(ctx context.Context, e *bus.Envelope) error {
			return gates[e.Key].Handler(ack)(ctx, e)
		})
		for _, key := range []string{keys[0], keys[0], keys[1], keys[1], keys[0]} { // the last one waits
			publishApart(t, s, bus.Envelope{Key: key})
		}
		s.Suspend(bus.Hold{})
		topic := parkCopies(t, b, s, keys[1], 2) // one gets the place above the window
		require.Equal(t, 1, lagging(topic))
		gates[keys[0]].Open()
		comeToRest()
		require.Zero(t, lagging(topic))
		gates[keys[1]].Open()
		s.Resume("")
		bustest.Drain(t, b)
	})
}

// Who finds a quick part full waits for its own places, and asks no other. Then they do not come.
func TestWhoWaitsAtAQuickShardThatStopsGetsThePlacesLeasedOnAnother(t *testing.T) {
	for _, how := range []string{"held up", "suspended"} {
		onShards(t, how, 2, func(t *testing.T, b *bus.Bus) {
			const capacity = 64
			keys, gates := keysApart(2), []*bustest.Gate{bustest.NewGate(), bustest.NewGate()}
			s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: capacity}, func(ctx context.Context, e *bus.Envelope) error {
				if gate, ok := e.Payload.(*bustest.Gate); ok {
					return gate.Handler(ack)(ctx, e)
				}
				return nil
			})
			for range 4 {
				require.NoError(t, s.TryPublish(&bus.Envelope{Key: keys[1]}))
				synctest.Wait()
			}
			p := s.Producer()
			defer p.Close()
			require.NoError(t, p.TryPublish(&bus.Envelope{Key: keys[0], Payload: gates[0]}))
			require.NoError(t, s.TryPublish(&bus.Envelope{Key: keys[1], Payload: gates[1]}))
			var in atomic.Int32
			for range capacity {
				synctest.Wait()
				go func() {
					if s.Publish(t.Context(), &bus.Envelope{Key: keys[1]}) == nil {
						in.Add(1)
					}
				}()
			}
			synctest.Wait()
			require.Less(t, int(in.Load()), capacity)
			if how == "suspended" {
				s.Suspend(bus.Hold{})
				gates[1].Open()
			}
			comeToRest()
			require.EqualValues(t, capacity, in.Load())
			gates[0].Open()
			gates[1].Open()
			s.Resume("")
			bustest.Drain(t, b)
		})
	}
}
