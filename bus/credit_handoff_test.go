package bus_test

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// In real time: a handler that sleeps gives its processor away, and in virtual time no other takes any.
func TestCreditsAreSharedAsDueWhileHandlersHaveAllProcessors(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	const producers, warm, calls = 8, 500, 400
	const patience = 50_000 // calls, after which a producer that has had none counts as starved
	for name, c := range map[string]struct {
		classes   []bus.Class
		producers [2]bus.ProducerConfig // the first is due three quarters
	}{
		"weights": {producers: [2]bus.ProducerConfig{{Weight: 3}, {}}},
		"classes": {[]bus.Class{{Name: "high"}, {Name: "low", MinShare: 25}}, [2]bus.ProducerConfig{{Class: "high"}, {Class: "low"}}},
	} {
		for _, shards := range []int{0, 1} {
			t.Run(fmt.Sprint(name, "/", shards), func(t *testing.T) {
				b := bustest.New(t, bus.Config{Shards: shards})
				ctx, stop := context.WithCancel(t.Context())
				var served []int // from when all compete: one that the runtime has not begun is due nothing
				seen, early := map[any]bool{}, 0
				config := bus.StageConfig{Full: bus.Credit, Credit: bus.CreditConfig{Window: 16}, Classes: c.classes}
				s := bustest.Stage(t, b, "s", config, func(_ context.Context, e *bus.Envelope) error {
					for began := time.Now(); time.Since(began) < 150*time.Microsecond; {
						continue
					}
					if seen[e.Payload] = true; len(seen) < producers {
						if early++; early == patience {
							stop()
						}
						return nil
					}
					if served = append(served, e.Payload.(int)%2); len(served) == warm+calls {
						stop()
					}
					return nil
				})
				bustest.Start(t, b)
				var wg sync.WaitGroup
				for i := range producers {
					p := must(s.NewProducer(c.producers[i%2]))
					wg.Go(func() {
						defer p.Close()
						for ctx.Err() == nil {
							_ = p.Publish(ctx, &bus.Envelope{Payload: i}) // the last one is cancelled
						}
					})
				}
				wg.Wait()
				bustest.Drain(t, b)
				require.Less(t, early, patience, "only the producers %v were served", seen)
				second := 0
				for _, who := range served[warm : warm+calls] {
					second += who
				}
				require.InDelta(t, calls/4, second, calls/10)
			})
		}
	}
}
