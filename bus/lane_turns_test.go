package bus_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

func TestModestProducersKeepTheirShortWaitBesideOneThatFloods(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		var longest time.Duration
		s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: 200}, func(_ context.Context, e *bus.Envelope) error {
			if since, ok := e.Payload.(time.Time); ok {
				longest = max(longest, time.Since(since))
			}
			time.Sleep(time.Millisecond)
			return nil
		})
		bustest.Start(t, b)
		creditSink{s, t}.busy(9, func(ctx context.Context, i int, p *bus.Producer) {
			var e bus.Envelope
			if i > 0 {
				time.Sleep(14 * time.Millisecond)
				e.Payload = time.Now()
			}
			_ = p.Publish(ctx, &e)
		})
		bustest.Drain(t, b)
		require.Less(t, longest, 25*time.Millisecond)
	})
}

// The first producer fills the stage, which takes 100 ms to work off. Then seven others come.
func TestNoLaneOfAFullStageWaitsFarLongerThanAQueueWould(t *testing.T) {
	for name, pause := range map[string]time.Duration{"busy": 0, "seldom": time.Second} {
		for _, full := range []bus.FullPolicy{bus.Block, bus.Credit} {
			t.Run(name+"/"+full.String(), func(t *testing.T) {
				bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
					var longest time.Duration
					c := bus.StageConfig{Capacity: 100, Full: full, Credit: bus.CreditConfig{Window: 100}}
					s := bustest.Stage(t, b, "s", c, bus.Typed(func(_ context.Context, since time.Time, _ *bus.Envelope) error {
						longest = max(longest, time.Since(since))
						time.Sleep(time.Millisecond)
						return nil
					}))
					bustest.Start(t, b)
					ctx, cancel := context.WithTimeout(t.Context(), time.Second)
					defer cancel()
					produce := func(pause time.Duration) {
						p := s.Producer()
						defer p.Close()
						for p.Publish(ctx, &bus.Envelope{Payload: time.Now()}) == nil {
							time.Sleep(pause)
						}
					}
					var wg sync.WaitGroup
					wg.Go(func() { produce(0) })
					time.Sleep(10 * time.Millisecond)
					for range 7 {
						wg.Go(func() { produce(pause) })
					}
					wg.Wait()
					bustest.Drain(t, b)
					require.Less(t, longest, 450*time.Millisecond, "late after three times as long, and then worked off")
				})
			})
		}
	}
}
