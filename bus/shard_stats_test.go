package bus_test

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
)

// A reading is held up between two shards, while all that waits in the first is handled
// and the second fills up with the same places.
func TestAReadingCountsNoPlaceTwice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const capacity = 20
		keys := [...]string{keyOnShard(0, 2), keyOnShard(1, 2)}
		gates := map[string]chan struct{}{keys[0]: make(chan struct{}), keys[1]: make(chan struct{})}
		readOn := make(chan struct{})
		journal := journalFunc(func(entries []bus.Entry) error {
			// A reading settles what a claim has finished before a call that takes long.
			if slices.ContainsFunc(entries, func(e bus.Entry) bool { return e.Op == bus.OpSettle && e.Envelope.Payload == "quick" }) {
				<-readOn
			}
			return nil
		})
		b := newBus(t, bus.Config{Shards: 2, Journal: &journal})
		s := addStage(t, b, "s", bus.StageConfig{Capacity: capacity, Batch: 2, Full: bus.Reject}, func(_ context.Context, e *bus.Envelope) error {
			if e.Payload != "quick" {
				<-gates[e.Key]
			}
			return nil
		})
		fill := func(key string) {
			for range 2 { // the first call gives its place back
				for s.TryPublish(&bus.Envelope{Key: key}) == nil {
				}
				synctest.Wait()
			}
		}
		require.NoError(t, b.Start())
		s.Suspend(bus.Hold{By: "test"})
		require.NoError(t, s.TryPublish(&bus.Envelope{Key: keys[1], Payload: "quick"}))
		require.NoError(t, s.TryPublish(&bus.Envelope{Key: keys[1]}))
		s.Resume("test")
		fill(keys[0])

		var st bus.StageStats
		read := make(chan struct{})
		go func() {
			defer close(read)
			s.ReadStats(&st)
		}()
		synctest.Wait()
		close(gates[keys[0]])
		synctest.Wait()
		fill(keys[1])
		close(readOn)
		<-read
		after := readStage(s)
		require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Capacity = capacity / 2 }))
		lowered := readStage(s)
		close(gates[keys[1]])
		finish(t, b)

		require.Equal(t, after.Entered, st.Entered, "the reading has seen both shards full")
		require.Equal(t, capacity, st.Depth)
		require.Equal(t, capacity, st.MaxDepth)
		require.Equal(t, capacity, after.Depth)
		require.Equal(t, capacity, lowered.Depth, "what is above a lowered capacity is there")
	})
}
