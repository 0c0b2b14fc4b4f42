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
	time.Sleep(20 * time.Millisecond)
	synctest.Wait()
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
func TestAStageWhoseExecutorIsHeldUpInTheNextOneFillsUp(t *testing.T) {
	for _, shards := range []int{1, 2} {
		onShards(t, strconv.Itoa(shards), shards, func(t *testing.T, b *bus.Bus) {
			const capacity = 32
			gate := bustest.NewGate()
			front := bustest.Stage(t, b, "front", bus.StageConfig{Capacity: capacity}, ack)
			bustest.Stage(t, b, "s", bus.StageConfig{}, gate.Handler(ack))
			e := bus.Envelope{Key: "k"}
			p := front.Producer()
			for range 20 {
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
			var st bus.StageStats
			topic.ReadStats(&st)
			require.Zero(t, st.Lagging)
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
