package bus_test

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
)

// With one processor, since with more a producer that has run may still be on its way back into the line.
func TestAConsumerThatAcksBatchesLeavesProducersTheirShares(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	for name, c := range map[string]struct {
		classes   []bus.Class
		producers []bus.ProducerConfig
		due       []float64
	}{
		"weights": {nil, []bus.ProducerConfig{{Weight: 3}, {}}, []float64{.75, .25}},
		"classes": {[]bus.Class{{Name: "high"}, {Name: "low", MinShare: 20}}, []bus.ProducerConfig{{Class: "high"}, {Class: "low"}}, []float64{.8, .2}},
	} {
		for _, shards := range []int{0, 4} {
			onShards(t, fmt.Sprint(name, "/", shards), shards, func(t *testing.T, b *bus.Bus) {
				const batch, warm, rounds = 40, 4, 25
				s := must(b.Stage("s", bus.StageConfig{
					Pull: true, MaxOutstanding: batch, Full: bus.Credit, Credit: bus.CreditConfig{Window: 2 * batch}, Classes: c.classes,
				}))
				ctx, stop := context.WithCancel(t.Context())
				var wg sync.WaitGroup
				for i, config := range c.producers {
					p := must(s.NewProducer(config))
					wg.Go(func() {
						defer p.Close()
						for ctx.Err() == nil {
							_ = p.Publish(ctx, &bus.Envelope{Payload: i, Meta: &bus.Meta{Class: config.Class}}) // the last one is cancelled
						}
					})
				}
				got, leases := make([]float64, len(c.due)), make([]*bus.Lease, batch)
				for round := range warm + rounds {
					synctest.Wait()
					n := must(s.ReceiveBatch(ctx, leases))
					time.Sleep(5 * time.Millisecond)
					for _, l := range leases[:n] {
						if round >= warm {
							got[l.Envelope().Payload.(int)] += 1.0 / (batch * rounds)
						}
						require.NoError(t, l.Ack())
					}
				}
				stop()
				wg.Wait()
				require.InDeltaSlice(t, c.due, got, .1)
			})
		}
	}
}
