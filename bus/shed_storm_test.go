package bus_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
)

// Clients that try again at once ask for hundreds of times the capacity. Here one sender asks 30 times as often as the other.
func TestSendersKeepTheirSharesInAStormOfRetries(t *testing.T) {
	const service, steps, calls = time.Millisecond, 10, 1000
	for _, shards := range []int{0, 2} {
		for _, load := range []int{130, 500} {
			t.Run(fmt.Sprintf("%d shards, %d times", shards, load), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					b := bustest.New(t, bus.Config{Shards: shards})
					var done [2]atomic.Int64
					c := bus.StageConfig{Capacity: 64, Concurrency: 2, Shedder: shedder.Default("s")}
					s := bustest.Stage(t, b, "s", c, bus.Typed(func(_ context.Context, who int, _ *bus.Envelope) error {
						time.Sleep(2 * service)
						done[who].Add(1)
						return nil
					}))
					bustest.Start(t, b)
					senders := [2]*bus.Meta{{Sender: "slower"}, {Sender: "quicker"}}
					for i := range calls * load {
						if i == calls*load/2 {
							done[0].Store(0)
							done[1].Store(0)
						}
						who := min(i%31, 1)
						if err := s.TryPublish(&bus.Envelope{Payload: who, Meta: senders[who]}); err != nil {
							require.ErrorIs(t, err, bus.ErrRejected)
						}
						if i%(load/steps) == 0 {
							time.Sleep(service / steps)
						}
					}
					slower, all := done[0].Load(), done[0].Load()+done[1].Load()
					bustest.Drain(t, b)
					require.Greater(t, all, int64(calls/2*9/10))
					require.Greater(t, slower, all/5)
				})
			})
		}
	}
}
