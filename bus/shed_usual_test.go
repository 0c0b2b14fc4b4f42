package bus_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
)

// While a fallback answers, calls end well and at once. Those after it are not those of a dependency that got slow.
func TestLumpsMayWaitAsBeforeAfterATimeOfQuickCalls(t *testing.T) {
	const service, lump = 10 * time.Millisecond, 40
	for _, shards := range []int{0, 2} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			var takes atomic.Int64
			c := bus.StageConfig{Concurrency: 4, Blocking: true, Shedder: shedder.Default("s")}
			s := bustest.Stage(t, b, "s", c, func(context.Context, *bus.Envelope) error {
				time.Sleep(time.Duration(takes.Load()))
				return nil
			})
			bustest.Start(t, b)
			refused := func(lumps int, each time.Duration) (n int) { // at half of the capacity
				takes.Store(int64(each))
				for range lumps {
					for range lump {
						if err := s.TryPublish(&bus.Envelope{}); err != nil {
							require.ErrorIs(t, err, bus.ErrRejected)
							n++
						}
					}
					time.Sleep(lump / 2 * service)
				}
				return n
			}
			refused(150, service)
			require.Zero(t, refused(20, service), "%d shards", shards)
			refused(300, service/200)
			refused(30, service)
			require.Zero(t, refused(20, service), "%d shards", shards)
			bustest.Drain(t, b)
		})
	}
}
