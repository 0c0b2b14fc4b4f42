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
)

// Three keys come twice as often as a handler is done, and others in lumps that idle handlers can start at once.
func TestHotKeysNeitherWaitLongNorKeepOthersOut(t *testing.T) {
	for _, workers := range []int{64, 256} {
		sheddingEverywhere(t, fmt.Sprint(workers, " handlers"), func(t *testing.T, b *bus.Bus) {
			var wait atomic.Int64
			c := bus.StageConfig{Capacity: 300, Concurrency: workers, Order: bus.ByKey, Blocking: true, Full: bus.Reject}
			s := bustest.Stage(t, b, "store", c, func(ctx context.Context, e *bus.Envelope) error {
				if at, hot := e.Payload.(time.Time); hot {
					wait.Store(int64(time.Since(at)))
				}
				return pause(storeTakes)(ctx, e)
			})
			refused := 0
			for i := range 400 {
				for k := range 6 {
					_ = s.TryPublish(&bus.Envelope{Key: fmt.Sprint("hot", k%3), Payload: time.Now()})
					synctest.Wait()
				}
				for k := range 8 * (i % 2) {
					if s.TryPublish(&bus.Envelope{Key: fmt.Sprint(i, " ", k)}) != nil {
						refused++
					}
				}
				time.Sleep(storeTakes + 1)
			}
			last := time.Duration(wait.Load())
			bustest.Drain(t, b)
			require.Less(t, refused, 16, "of 1,600")
			require.LessOrEqual(t, last, 22*storeTakes, "a burst for one handler")
		})
	}
}
