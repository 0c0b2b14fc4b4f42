package bus_test

import (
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
