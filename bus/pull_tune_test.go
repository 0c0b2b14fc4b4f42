package bus_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

func TestAStageForPullingShowsClaimsOfOneWhateverIsSet(t *testing.T) {
	for _, shards := range []int{0, 2} {
		onShards(t, fmt.Sprint(shards), shards, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{Pull: true, Batch: 8}, nil)
			shown := func() int {
				var st bus.StageStats
				s.ReadStats(&st)
				return st.Batch
			}
			require.Equal(t, 1, shown(), "before the first delivery")
			for _, batch := range []int{8, 16, 0} {
				require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Batch, c.Capacity = batch, c.Capacity+1 }))
				require.Equal(t, batch, s.Config().Batch)
				require.Equal(t, 1, shown(), "tuned to %d", batch)
				require.NoError(t, s.TryPublish(&bus.Envelope{}))
				l, err := s.TryReceive()
				require.NoError(t, err)
				require.NoError(t, l.Ack())
				require.Equal(t, 1, shown(), "after a delivery")
			}
		})
	}
}
