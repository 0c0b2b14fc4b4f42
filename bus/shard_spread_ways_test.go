package bus_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// spreadWay lets n envelopes of one key come to s.
type spreadWay func(t *testing.T, b *bus.Bus, s *bus.Stage, n int)

// requireSpread asks that each shard handles its part of a hot key. Another stage has work on all of them:
// an idle shard would steal, wherever the work has come in.
func requireSpread(t *testing.T, c bus.StageConfig, way spreadWay) {
	t.Helper()
	const shards = 4
	c.Spread = true
	for service, n := range map[time.Duration]int{5 * time.Microsecond: 8192, time.Millisecond: 1024} {
		onShards(t, fmt.Sprint(c.Full, " ", service), shards, func(t *testing.T, b *bus.Bus) {
			s := newSleeper(t, b, "s", c, service)
			saturate(newSleeper(t, b, "beside", bus.StageConfig{}, 3*service).Publish, 0)
			time.Sleep(10 * service)
			began := time.Now()
			way(t, b, s.Stage, n)
			for calls := 0; calls < n; calls, _ = s.counts() {
				time.Sleep(10 * service)
				busy := float64(n) * float64(service) / float64(time.Since(began))
				require.Greater(t, busy, .6*shards/2, "handlers at work at best, with half of each shard; %d calls so far", calls)
			}
			st := bustest.Drain(t, b).Stats
			require.Equal(t, st.Accepted, st.Completed)
		})
	}
}

func TestBatchesOfAHotKeyAreSpreadOverBusyShards(t *testing.T) {
	const size = 4
	for _, full := range []bus.FullPolicy{bus.Block, bus.Credit} {
		requireSpread(t, bus.StageConfig{Full: full, Capacity: 1 << 16}, func(t *testing.T, _ *bus.Bus, s *bus.Stage, n int) {
			t.Helper()
			p := s.Producer()
			defer p.Close()
			for range n / size {
				if full == bus.Credit {
					require.NoError(t, p.Acquire(t.Context(), size))
				}
				_, err := hotBatch(p, size).Publish(t.Context())
				require.NoError(t, err)
			}
		})
	}
}

func hotBatch(p *bus.Producer, n int) *bus.Batch {
	batch := p.Begin(n)
	for range n {
		batch.Next().Key = "hot"
	}
	return batch
}

func TestABatchThatIsSpreadHasItsOwnVerdicts(t *testing.T) {
	const size, rounds = 64, 64 // a run for each shard
	bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
		s := newSleeper(t, b, "s", bus.StageConfig{Spread: true}, 0)
		bustest.Start(t, b)
		s.warm()
		p := s.Producer()
		defer p.Close()
		for late := range rounds {
			batch := p.Begin(size)
			for i := range size {
				if e := batch.Next(); i == late {
					e.SetDeadline(time.Now().Add(-time.Second))
				}
			}
			accepted, err := batch.Publish(t.Context())
			require.ErrorIs(t, err, bus.ErrExpired)
			require.Equal(t, size-1, accepted)
			require.Len(t, batch.Errs(), size)
			require.ErrorIs(t, batch.Errs()[late], bus.ErrExpired)
			require.Zero(t, batch.Len())
			time.Sleep(time.Millisecond)
		}
		require.EqualValues(t, 2000+rounds*(size-1), bustest.Drain(t, b).Stats.Completed)
	})
}

func publishHot(t *testing.T, to *bus.Stage, n int, via ...string) {
	t.Helper()
	e := bus.Envelope{Key: keyOnShard(0, 4), Slip: bus.Via(via...)}
	for range n {
		require.NoError(t, to.Publish(t.Context(), &e))
	}
}

func TestCopiesOfAHotKeyAreSpreadOverBusyShards(t *testing.T) {
	for _, full := range []bus.FullPolicy{bus.Block, bus.Credit} {
		requireSpread(t, bus.StageConfig{Full: full}, func(t *testing.T, b *bus.Bus, s *bus.Stage, n int) {
			t.Helper()
			topic, err := b.Stage("topic", bus.StageConfig{Delivery: bus.PubSub})
			require.NoError(t, err)
			require.NoError(t, topic.SubscribeStage(s, bus.LagWait))
			publishHot(t, topic, n)
		})
	}
}

func TestHopsOfAHotKeyToAFullStageAreSpreadOverBusyShards(t *testing.T) {
	for _, full := range []bus.FullPolicy{bus.Block, bus.Credit} {
		requireSpread(t, bus.StageConfig{Full: full}, func(t *testing.T, b *bus.Bus, s *bus.Stage, n int) {
			t.Helper()
			require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Capacity = min(n/8, 256) }))
			var last uint64
			front := bustest.Stage(t, b, "front", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
				if e.ID() <= last {
					t.Errorf("%d is started after %d", e.ID(), last)
				}
				last = e.ID()
				return nil
			})
			publishHot(t, front, n, "s")
		})
	}
}

func TestCopiesStayOnTheirShardWhereDealingWouldHarm(t *testing.T) {
	const burst = 200
	for name, c := range map[string]struct {
		service        time.Duration
		lag            bus.Lag
		maxHandlers    int
		stalled, dealt bool
	}{
		"slow":                  {service: time.Millisecond, dealt: true},
		"slow, would drop":      {service: time.Millisecond, lag: bus.LagDrop, dealt: true},
		"brief":                 {service: time.Microsecond, dealt: true},
		"brief, would drop":     {service: time.Microsecond, lag: bus.LagDrop},
		"quicker than a move":   {service: quickCall},
		"under MaxHandlers":     {service: time.Millisecond, maxHandlers: 4},
		"beside a stalled loop": {service: time.Millisecond, stalled: true},
	} {
		t.Run(name, func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: 4, MaxHandlers: c.maxHandlers}, func(t *testing.T, b *bus.Bus) {
				s := newSleeper(t, b, "s", bus.StageConfig{Spread: true, Capacity: 20 * burst}, c.service)
				topic, err := b.Stage("topic", bus.StageConfig{Delivery: bus.PubSub})
				require.NoError(t, err)
				require.NoError(t, topic.SubscribeStage(s.Stage, c.lag))
				bustest.Start(t, b)
				publishHot(t, topic, burst) // to learn how long calls take
				if c.stalled {
					require.NoError(t, newSleeper(t, b, "stalls", bus.StageConfig{}, 10*time.Second).TryPublish(&bus.Envelope{Key: keyOnShard(2, 4)}))
				}
				time.Sleep(time.Second)
				s.Suspend(bus.Hold{By: "test"}) // so that a line forms, however quick it is
				publishHot(t, topic, 4*burst)
				time.Sleep(time.Microsecond)
				used := slices.DeleteFunc(readShards(t, s.Stage), func(st bus.StageStats) bool { return st.Depth == 0 })
				require.NotEmpty(t, used)
				require.Equal(t, c.dealt, len(used) > 1)
				s.Resume("test")
				st := bustest.Drain(t, b).Stats
				require.Equal(t, st.Accepted, st.Completed)
			})
		})
	}
}
