package tune_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/retry"
	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/api"
)

// While a dependency is down a stage is full and refuses, and its handlers are idle.
func TestAStageSaysThatItWaitsForDelays(t *testing.T) {
	for name, c := range map[string]struct {
		config         bus.StageConfig
		failing, later int
		want           string
	}{
		"full of retries":            {bus.StageConfig{}, 100, 0, api.WaitsForDelays},
		"a few retries":              {bus.StageConfig{}, 3, 0, ""},
		"full of later publishes":    {bus.StageConfig{}, 0, 100, api.WaitsForDelays},
		"in order behind a retry":    {bus.StageConfig{Order: bus.InOrder}, 3, 0, api.WaitsForDelays},
		"in order beside later ones": {bus.StageConfig{Order: bus.InOrder}, 0, 3, ""},
		"a fixed window of retries":  {bus.StageConfig{Full: bus.Credit, Credit: bus.CreditConfig{Window: 8}}, 8, 0, api.WaitsForDelays},
		"an adaptive one of retries": {bus.StageConfig{Full: bus.Credit, Capacity: 10000}, 1000, 0, api.WaitsForDelays},
		"later ones on top of it":    {bus.StageConfig{Full: bus.Credit, Capacity: 10000}, 0, 1000, ""},
	} {
		for _, shards := range []int{0, 2} {
			bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
				c.config.Capacity, c.config.Retry = max(100, c.config.Capacity), retry.Policy{MaxAttempts: 2, Kind: retry.Constant, Base: time.Minute}
				s := bustest.Stage(t, b, "store", c.config, func(context.Context, *bus.Envelope) error {
					time.Sleep(time.Millisecond / 2)
					return errors.New("down")
				})
				bustest.Start(t, b)
				a := newAPI(t, b, tune.Options{})
				defer a.Close()
				for range c.failing {
					_ = s.TryPublish(&bus.Envelope{}) // until the window is used up
					time.Sleep(time.Millisecond)
				}
				for range c.later {
					_, err := s.PublishAfter(t.Context(), time.Minute, &bus.Envelope{})
					require.NoError(t, err)
				}
				time.Sleep(time.Second)
				assert.Equal(t, c.want, fetch[api.StageDetail](t, a, "/v1/stages/store").Stage.WaitsFor, "%s, %d shards", name, shards)
				if c.want != "" {
					assert.Contains(t, fetch[api.Advice](t, a, "/v1/stages/store/advice").Why, "to become due", name)
				}
				bustest.Drain(t, b)
			})
		}
	}
}
