package bus_test

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/retry"
	"github.com/sedabus/seda/shedder"
)

// The stage sheds, so the budget is in force. The lost batch is far less than it allows for, but comes all at once.
func TestTheBatchOfAConsumerThatDiesIsDeliveredAgain(t *testing.T) {
	const consumers, batch, envelopes, call = 2, 100, 12000, 10 * time.Millisecond
	for _, shards := range []int{0, 4} {
		bustest.Run(t, bus.Config{Shards: shards, NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{Pull: true, Lease: 5 * call, Retry: retry.Policy{MaxAttempts: 2}}, nil)
			bustest.Start(t, b)
			var dies atomic.Bool
			var running sync.WaitGroup
			for range consumers {
				running.Go(func() {
					got := make([]*bus.Lease, batch)
					for n, err := s.ReceiveBatch(t.Context(), got); err == nil; n, err = s.ReceiveBatch(t.Context(), got) {
						if time.Sleep(call); dies.Swap(false) {
							continue
						}
						for _, l := range got[:n] {
							assert.NoError(t, l.Ack())
						}
					}
				})
			}
			for i := range envelopes {
				if i == envelopes*3/4 {
					dies.Store(true)
				}
				_ = s.TryPublish(&bus.Envelope{}) // some are shed
				time.Sleep(call / (consumers * batch) * 2 / 3)
			}
			bustest.Drain(t, b)
			running.Wait()
			st := readStage(s)
			assert.Zero(t, st.DeadLettered, "%d shards", shards)
			assert.EqualValues(t, batch, st.Retried, "%d shards", shards)
		})
	}
}
