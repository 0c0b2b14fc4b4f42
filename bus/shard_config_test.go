package bus_test

import (
	"context"
	"runtime"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
)

// A Concurrency that is set in a copy of another stage's settings holds.
func TestConcurrencySetInCopiedSettings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, bus.Config{Shards: 4})
		c := addStage(t, b, "model", bus.StageConfig{}, ack).Config()
		same := addStage(t, b, "same", c, ack)
		c.Concurrency = 1
		s := addStage(t, b, "serial", c, func(context.Context, *bus.Envelope) error {
			time.Sleep(time.Second)
			return nil
		})
		require.NoError(t, b.Start())
		for i := range 20 {
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: strconv.Itoa(i)}))
		}
		synctest.Wait()
		running := len(s.InFlight())
		setShards(t, b, 8)
		finish(t, b)
		require.Equal(t, 1, running)
		require.Equal(t, 1, s.Config().Concurrency)
		require.Equal(t, 8, same.Config().Concurrency)
	})
}

// So does a number of shards in a copy of the settings of a bus with AutoShards.
func TestShardsSetInCopiedSettings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		model := newBus(t, bus.Config{Shards: bus.AutoShards})
		c := model.Config()
		finish(t, model)
		c.Shards = runtime.GOMAXPROCS(0) + 1
		b := newBus(t, c)
		s := addStage(t, b, "s", bus.StageConfig{}, ack)
		require.NoError(t, b.Start())
		require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
		time.Sleep(time.Second)
		finish(t, b)
		require.Equal(t, c.Shards, b.Shards())
	})
}

// A Concurrency that is taken back follows the shards again, also if it has the same value for now.
func TestConcurrencyThatIsUnsetFollowsTheShards(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, bus.Config{Shards: 4})
		s := addStage(t, b, "s", bus.StageConfig{Concurrency: 4}, ack)
		topic := addStage(t, b, "t", bus.StageConfig{Concurrency: 1, Delivery: bus.PubSub}, nil)
		require.NoError(t, topic.SubscribeStage(s, bus.LagWait))
		require.NoError(t, b.Start())
		for _, st := range []*bus.Stage{s, topic} {
			require.NoError(t, st.Tune(func(c *bus.StageConfig) { c.Concurrency = 0 }))
		}
		for i := range 4 {
			_, err := topic.Call(t.Context(), &bus.Envelope{Key: keyOnShard(i, 4)})
			require.NoError(t, err)
		}
		parts := readShards(t, topic)
		setShards(t, b, 8)
		finish(t, b)
		require.Equal(t, 8, s.Config().Concurrency)
		for i := range parts {
			require.EqualValues(t, 1, parts[i].Accepted, "the topic on shard %d", i)
		}
	})
}
