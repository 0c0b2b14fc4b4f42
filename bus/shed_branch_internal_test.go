package bus

import (
	"context"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/shedder"
)

// Now and then a publish finds no hop parked at the bottleneck, while the stage before has much set aside for it.
// Taken for one that goes elsewhere, it would double the bound of that stage for good.
func TestAStraightLineIsNotTakenForAFork(t *testing.T) {
	for _, shards := range []int{0, 4} {
		synctest.Test(t, func(t *testing.T) {
			b, err := New(Config{Shards: shards})
			require.NoError(t, err)
			s := handledStage(t, b, "s", StageConfig{Shedder: shedder.Default("s")}, func(context.Context, *Envelope) error { return nil })
			handledStage(t, b, "last", StageConfig{Capacity: 8, Concurrency: 4, Blocking: true}, func(context.Context, *Envelope) error {
				time.Sleep(time.Millisecond)
				return nil
			})
			require.NoError(t, b.Start())
			var publishers sync.WaitGroup
			for range 4 {
				publishers.Go(func() {
					for i := range 800 {
						_ = s.TryPublish(&Envelope{Key: strconv.Itoa(i), Slip: Via("last")}) // most are shed
						if i%4 == 0 {
							time.Sleep(time.Millisecond)
						}
					}
				})
			}
			publishers.Wait()
			r, err := b.Shutdown(t.Context())
			require.NoError(t, err)
			require.NoError(t, r.Stats.Check())
			require.False(t, s.workers()[0].door.forks.Load(), "%d shards", shards)
		})
	}
}
