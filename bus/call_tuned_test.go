package bus_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// The window opens just when the Call looks for a deadlock, together with some other change.
func TestCallOfASubscriberOutlastsATuneThatLetsItsCopyIn(t *testing.T) {
	for name, change := range map[string]func(*bus.StageConfig){
		"fixed window":    func(c *bus.StageConfig) { c.Credit.Window = 2 },
		"adaptive window": func(c *bus.StageConfig) { c.Credit.Window = 0 },
		"less capacity":   func(c *bus.StageConfig) { c.Credit.Window, c.Capacity = 2, 8 },
		"more capacity":   func(c *bus.StageConfig) { c.Credit.Window, c.Capacity = 2, 4096 },
		"fewer homes":     func(c *bus.StageConfig) { c.Credit.Window, c.Concurrency = 2, 3 },
		"more handlers":   func(c *bus.StageConfig) { c.Credit.Window, c.Concurrency = 2, 16 },
		"other policy":    func(c *bus.StageConfig) { c.Full, c.Credit = bus.Block, bus.CreditConfig{} },
	} {
		withAndWithoutShards(t, name, func(t *testing.T, b *bus.Bus) {
			c := bus.StageConfig{Full: bus.Credit, Concurrency: 8, Credit: bus.CreditConfig{Window: 2}}
			s := newCallingSubscriber(t, b, c, bus.LagWait)
			s.key, s.before = "", func() {
				assert.NoError(t, s.stage.Tune(func(c *bus.StageConfig) { c.Credit.Window = bus.CreditNone }))
				time.AfterFunc(30*time.Second, func() { assert.NoError(t, s.stage.Tune(change)) })
			}
			require.NoError(t, s.topic.TryPublish(&bus.Envelope{Key: "k", Payload: "call"}))
			synctest.Sleep(time.Hour)
			bustest.Drain(t, b)
			require.NoError(t, s.err)
		})
	}
}

func TestCallOfASubscriberThatHasAllCreditsEndsWhileAStageIsTuned(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
		other := bustest.Stage(t, b, "other", bus.StageConfig{}, acknowledge)
		s := newCallingSubscriber(t, b, bus.StageConfig{Full: bus.Credit, Capacity: 1}, bus.LagWait)
		require.NoError(t, s.topic.TryPublish(&bus.Envelope{Key: "k", Payload: "call"}))
		for i := range 20 {
			synctest.Sleep(700 * time.Millisecond)
			require.NoError(t, other.Tune(func(c *bus.StageConfig) { c.Concurrency, c.Capacity = 1+i/2, 100+i }))
		}
		bustest.Drain(t, b)
		require.ErrorIs(t, s.err, context.DeadlineExceeded)
		require.Equal(t, 5*time.Second, s.took)
	})
}
