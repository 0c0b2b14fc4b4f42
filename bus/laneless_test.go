package bus_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// Beside quick handlers a Producer without a lane takes the short way of a plain publish.
func TestProducersWithoutLanesKeepOneOrderBesideQuickHandlers(t *testing.T) {
	for _, full := range []bus.FullPolicy{bus.Block, bus.Credit} {
		for _, shards := range []int{0, 4} {
			bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
				const each = 1500
				var got, want []int
				s := bustest.Stage(t, b, "s", bus.StageConfig{Order: bus.InOrder, Full: full}, func(_ context.Context, e *bus.Envelope) error {
					time.Sleep(quickCall)
					got = append(got, e.Payload.(int))
					return nil
				})
				bustest.Start(t, b)
				producers := []*bus.Producer{s.Producer(), s.Producer()}
				for i := range 2 * each {
					require.NoError(t, producers[i%2].Publish(t.Context(), &bus.Envelope{Payload: i}))
					want = append(want, i)
				}
				if full == bus.Credit { // whose they were is not lost on that way
					var st bus.CreditState
					s.ReadCredit(&st)
					spent := 0
					for _, p := range st.Producers {
						if p.Spent == each {
							spent++
						}
					}
					require.Equal(t, 2, spent, "%+v", st.Producers)
				}
				bustest.Drain(t, b)
				require.Equal(t, want, got)
			})
		}
	}
}
