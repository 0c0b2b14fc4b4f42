package bus_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// impatient are the ways into s that do not wait. Each returns a function that tries one, and says whether it got in.
func impatient() map[string]func(t *testing.T, b *bus.Bus, s *bus.Stage) func() bool {
	e := bus.Envelope{Key: "k"}
	fails := func(context.Context, *bus.Envelope) error { return errors.New("no") }
	return map[string]func(t *testing.T, b *bus.Bus, s *bus.Stage) func() bool{
		"TryPublish": func(_ *testing.T, _ *bus.Bus, s *bus.Stage) func() bool {
			return func() bool { return s.TryPublish(&e) == nil }
		},
		"beyond MaxWaiters": func(t *testing.T, _ *bus.Bus, s *bus.Stage) func() bool {
			require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.MaxWaiters = 1 }))
			return func() bool { return s.Publish(t.Context(), &e) == nil }
		},
		"Producer": func(t *testing.T, _ *bus.Bus, s *bus.Stage) func() bool {
			p := s.Producer()
			require.NoError(t, p.TryPublish(&e))
			return func() bool {
				defer p.Close()
				if s.Config().Full == bus.Credit {
					return p.TryAcquire(4) == nil
				}
				return p.TryPublish(&e) == nil
			}
		},
		"dead letter": func(t *testing.T, b *bus.Bus, _ *bus.Stage) func() bool {
			from := bustest.Stage(t, b, "from", bus.StageConfig{DeadLetterTo: "s", Blocking: true}, fails)
			return func() bool {
				require.NoError(t, from.TryPublish(&e))
				synctest.Wait()
				return b.Letters().Stats().Count == 0
			}
		},
		"copy": func(t *testing.T, b *bus.Bus, s *bus.Stage) func() bool {
			topic, err := b.Stage("topic", bus.StageConfig{Delivery: bus.PubSub})
			require.NoError(t, err)
			require.NoError(t, topic.SubscribeStage(s, bus.LagDetach))
			return func() bool {
				require.NoError(t, topic.TryPublish(&e))
				synctest.Wait()
				return len(topic.Subscribers()) == 1
			}
		},
	}
}

// Where handlers are fast, some wait although there is room: for a lot of places, or for those of their own shard.
func TestNobodyIsTurnedAwayForThoseWhoWaitBesideRoom(t *testing.T) {
	const service = 10 * time.Microsecond
	for _, c := range []struct {
		shards, burst int
		into          string
		after         time.Duration
	}{{0, 66, "s", 12 * service}, {4, 24, "s", 0}, {4, 24, "up", 0}} {
		for _, full := range []bus.FullPolicy{bus.Block, bus.Credit} {
			for name, prepare := range impatient() {
				onShards(t, fmt.Sprint(c.shards, "/", c.into, "/", full, "/", name), c.shards, func(t *testing.T, b *bus.Bus) {
					config := bus.StageConfig{Capacity: 64, Full: full, Blocking: true, Batch: 4, Order: bus.ByKey}
					if full == bus.Credit {
						config.Credit.Window = 64
					}
					s := bustest.Stage(t, b, "s", config, takesTime(service))
					into := s
					if c.into == "up" {
						into = bustest.Stage(t, b, "up", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
							e.Push("s")
							return nil
						})
					}
					try := prepare(t, b, s)
					for range 4 {
						require.NoError(t, s.TryPublish(&bus.Envelope{Key: "k"}))
					}
					time.Sleep(6 * service) // it has proved fast
					require.NoError(t, s.TryPublish(&bus.Envelope{Key: "k"}))
					time.Sleep(service / 2)
					go func() {
						for range c.burst {
							assert.NoError(t, into.Publish(t.Context(), &bus.Envelope{Key: "k"}))
						}
					}()
					synctest.Sleep(c.after)
					assert.True(t, try())
					time.Sleep(time.Second)
				})
			}
		}
	}
}
