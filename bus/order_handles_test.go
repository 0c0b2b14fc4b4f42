package bus_test

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
)

// What was accepted first is handled first, by whichever way it has come.
func TestInOrderHoldsOverAllProducers(t *testing.T) {
	const n = 600
	for _, shards := range []int{0, 4} {
		for _, kind := range []string{"plain", "shedder", "credit", "topic"} {
			onShards(t, fmt.Sprintf("%s/%d", kind, shards), shards, func(t *testing.T, b *bus.Bus) {
				var got []int
				note := bus.Typed(func(_ context.Context, i int, _ *bus.Envelope) error {
					got = append(got, i)
					return nil
				})
				s := inOrderStage(t, b, kind, note)
				ps := []*bus.Producer{s.Producer(), s.Producer(), s.Producer()}
				for i := range n {
					e := bus.Envelope{Payload: i}
					switch way := i % 4; way {
					case 0, 1:
						require.NoError(t, ps[way].Publish(t.Context(), &e))
					case 2:
						batch := ps[way].Begin(1)
						*batch.Next() = e
						_, err := batch.Publish(t.Context())
						require.NoError(t, err)
					default:
						require.NoError(t, s.Publish(t.Context(), &e))
					}
				}
				bustest.Drain(t, b)
				require.Len(t, got, n)
				require.True(t, slices.IsSorted(got), "out of order")
			})
		}
	}
}

func inOrderStage(t *testing.T, b *bus.Bus, kind string, h bus.Handler) *bus.Stage {
	t.Helper()
	c := bus.StageConfig{Order: bus.InOrder}
	switch kind {
	case "shedder":
		c.Shedder = shedder.Default("s")
		b.SetShedding(false)
	case "credit":
		c.Full = bus.Credit
	case "topic":
		topic := bustest.Stage(t, b, "topic", bus.StageConfig{Order: bus.InOrder, Delivery: bus.PubSub}, nil)
		must(topic.Subscribe("s", c, bus.LagWait, h))
		return topic
	}
	return bustest.Stage(t, b, "s", c, h)
}
