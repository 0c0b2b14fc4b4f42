package bus_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/reason"
)

// balancesNow is RequireBalanced that lets the test go on, and with it a journal that sleeps.
func balancesNow(t *testing.T, b *bus.Bus) {
	t.Helper()
	synctest.Wait()
	var st bus.Stats
	b.ReadStats(&st)
	assert.NoError(t, st.Check())
}

func TestTheAccountBalancesWhileTheJournalIsToldOfWhatExpiredInATopic(t *testing.T) {
	for _, c := range []struct{ shards, batch int }{{0, 1}, {0, 8}, {2, 8}} {
		bustest.Run(t, bus.Config{Shards: c.shards, Journal: &tardyJournal{op: bus.OpSettle}}, func(t *testing.T, b *bus.Bus) {
			topic := topicOf(t, b, bus.StageConfig{Batch: c.batch})
			subscribe(t, topic, "s", bus.StageConfig{}, bus.LagWait, ack)
			bustest.Start(t, b)
			topic.Suspend(bus.Hold{For: time.Second})
			for range 4 {
				e := &bus.Envelope{}
				e.SetDeadline(time.Now().Add(time.Millisecond))
				require.NoError(t, topic.TryPublish(e))
			}
			time.Sleep(1500 * time.Millisecond)
			balancesNow(t, b)
			require.EqualValues(t, 4, bustest.Drain(t, b).Stats.Dropped[reason.Expired])
		})
	}
}
