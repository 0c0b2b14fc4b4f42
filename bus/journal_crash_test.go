package bus_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// tape is a journal that keeps all entries.
type tape struct {
	mu      sync.Mutex
	entries []bus.Entry
}

func (j *tape) Append(entries []bus.Entry) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, e := range entries {
		e.Envelope = new(e.Envelope.Clone())
		j.entries = append(j.entries, e)
	}
	return nil
}

// A parked hop has the slip and key of the stage that it waits for. Published again at the one that it comes from, it would skip that.
func TestAnAbandonedHopIsRecordedAtTheStageThatItWaitedFor(t *testing.T) {
	for _, shards := range []int{0, 2} {
		t.Run(fmt.Sprint(shards), func(t *testing.T) {
			journal := &tape{}
			bustest.Run(t, bus.Config{Shards: shards, Journal: journal}, func(t *testing.T, b *bus.Bus) {
				first := bustest.Stage(t, b, "first", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
					e.Rekey("new")
					return nil
				})
				full := bustest.Stage(t, b, "full", bus.StageConfig{Capacity: 1}, ack)
				bustest.Start(t, b)
				full.Suspend(bus.Hold{})
				const n = 3 // one has the place, and one that above the capacity
				for i := range n {
					require.NoError(t, first.TryPublish(&bus.Envelope{Payload: i, Key: "old", Slip: bus.Via("full", "last")}))
				}
				synctest.Wait()
				var st bus.StageStats
				first.ReadStats(&st)
				require.Positive(t, st.Parked)
				require.ErrorIs(t, b.Close(), bus.ErrNotDrained)
				var abandoned []string
				for _, e := range journal.entries {
					if e.End == bus.Abandoned {
						abandoned = append(abandoned, fmt.Sprint(e.Stage, " > ", e.Envelope.Slip, " as ", e.Envelope.Key))
					}
				}
				require.Equal(t, slices.Repeat([]string{"full > last as new"}, n), abandoned)
			})
		})
	}
}
