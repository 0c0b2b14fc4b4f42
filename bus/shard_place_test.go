package bus_test

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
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
		require.Equal(t, 512, s.read().Depth)
	})
}
