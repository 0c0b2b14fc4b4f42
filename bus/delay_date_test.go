package bus_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// In no bubble: only outside of one are the wall clock and the monotonic one read at different moments.
func TestPublishesForOneDateKeepTheirOrder(t *testing.T) {
	const n = 100
	b := bustest.New(t, bus.Config{})
	s := bustest.Stage(t, b, "s", bus.StageConfig{Order: bus.InOrder}, ack)
	bustest.Start(t, b)
	date := time.Date(time.Now().Year()+2, time.January, 1, 9, 0, 0, 0, time.UTC)
	var published, listed []uint64
	for range n {
		published = append(published, must(s.PublishAt(t.Context(), date, &bus.Envelope{})))
	}
	for _, d := range s.Delayed() {
		listed = append(listed, d.ID)
		require.True(t, s.CancelDelayed(d.ID))
	}
	st := bustest.Drain(t, b).Stats
	require.Equal(t, published, listed)
	require.EqualValues(t, n, st.Accepted)
	require.Zero(t, st.Completed)
}
