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
