package bus_test

import (
	"context"
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
)

// It would end the process with the first call that ends, on a goroutine of the bus.
func TestZeroShedderIsRefused(t *testing.T) {
	b := newBus(t, bus.Config{NewShedder: func(string) *shedder.Shedder { return &shedder.Shedder{} }})
	for _, c := range []bus.StageConfig{{}, {Shedder: &shedder.Shedder{}}} {
		_, err := b.Stage("s", c)
		require.ErrorIs(t, err, bus.ErrInvalid)
		require.ErrorContains(t, err, "shedder.New")
	}
	require.Empty(t, b.Stages())
	finish(t, b)
}

// The bound is doubled while work waits for its key, which must not make one below 0 of the largest.
func TestTheLargestBoundKeepsNoHopOut(t *testing.T) {
	for _, shards := range []int{0, 4} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			const n = 20
			unlimited, err := shedder.NewFixed(math.MaxInt)
			require.NoError(t, err)
			gate := bustest.NewGate()
			first := bustest.Stage(t, b, "first", bus.StageConfig{}, acknowledge)
			c := bus.StageConfig{Order: bus.ByKey, Concurrency: 8, Blocking: true, Shedder: shell(t, unlimited)}
			bustest.Stage(t, b, "keyed", c, func(ctx context.Context, _ *bus.Envelope) error { return gate.Wait(ctx) })
			bustest.Start(t, b)
			for range n {
				require.NoError(t, first.TryPublish(&bus.Envelope{Key: "k", Slip: bus.Via("keyed")}))
				time.Sleep(time.Millisecond)
			}
			time.Sleep(time.Minute) // beyond the HopTimeout
			gate.Open()
			require.EqualValues(t, n, bustest.Drain(t, b).Stats.Completed, "%d shards", shards)
		})
	}
}
