package bus_test

import (
	"context"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

func TestStatisticsCountWhatWaitsForItsKey(t *testing.T) {
	for name, c := range map[string]struct {
		shards int
		cfg    bus.StageConfig
		want   int
	}{
		"by key":               {0, bus.StageConfig{Order: bus.ByKey}, 9},
		"by key, with shards":  {2, bus.StageConfig{Order: bus.ByKey}, 9},
		"in order":             {0, bus.StageConfig{Order: bus.InOrder}, 0},
		"unordered":            {0, bus.StageConfig{}, 0},
		"unordered, in shards": {2, bus.StageConfig{}, 9},
		"classes, in shards":   {2, bus.StageConfig{Classes: []bus.Class{{Name: "a"}, {Name: "b"}}}, 9},
	} {
		t.Run(name, func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: c.shards}, func(t *testing.T, b *bus.Bus) {
				gate := bustest.NewGate()
				hangs := gate.Handler(nil)
				c.cfg.Concurrency, c.cfg.Blocking = 8, true
				s := bustest.Stage(t, b, "s", c.cfg, func(ctx context.Context, e *bus.Envelope) error {
					if e.Key == "0" {
						return hangs(ctx, e)
					}
					return nil
				})
				bustest.Start(t, b)
				for i := range 40 {
					require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: strconv.Itoa(i % 4)}))
					synctest.Sleep(100 * time.Millisecond)
				}
				assert.Equal(t, c.want, readStage(s).BehindKeys)
				gate.Open()
				bustest.Drain(t, b)
				assert.Zero(t, readStage(s).BehindKeys)
			})
		})
	}
}

func TestStatisticsCountEachConsumerThatWaitsOnce(t *testing.T) {
	for _, shards := range []int{0, 4} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{Pull: true}, nil)
			bustest.Start(t, b)
			ctx, leave := context.WithCancel(t.Context())
			for range 3 {
				go func() { _, _ = s.Receive(ctx) }()
			}
			synctest.Wait()
			assert.Equal(t, 3, readStage(s).Receivers)
			leave()
			synctest.Wait()
			assert.Zero(t, readStage(s).Receivers)
		})
	}
}
