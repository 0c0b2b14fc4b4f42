package bus_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// The shard of the producer borrows all places, and the handlers are too brief for the other one to steal.
func TestPublishesUseTheShardThatAFloodHasLeftNoPlaces(t *testing.T) {
	const (
		call   = time.Microsecond
		lump   = 48
		rounds = 300
		times  = 4
		gap    = lump * call / 3
	)
	bustest.Run(t, bus.Config{Shards: 2}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Full: bus.Reject}, pause(call))
		bustest.Start(t, b)
		p := s.Producer()
		defer p.Close()
		flood := func(ways ...func(*bus.Envelope) error) (accepted int) {
			for i := range rounds {
				for _, publish := range ways {
					for j := 0; j < lump && publish(&bus.Envelope{}) == nil; j++ {
						accepted++
					}
				}
				time.Sleep(gap - call/10*time.Duration(i%7)) // out of step with the claims
			}
			return accepted
		}
		flood(s.TryPublish)
		accepted := 0
		for range times {
			flood(p.TryPublish)
			accepted += flood(s.TryPublish, p.TryPublish)
		}
		require.Greater(t, float64(accepted)/float64(times*rounds*gap/call), 1.6, "shards at work")
	})
}
