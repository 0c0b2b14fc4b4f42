package bus_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

func TestTheFirstWindowIsForAllShardsThatShareTheHandlers(t *testing.T) {
	for _, shards := range []int{0, 2, 4, 8} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{Full: bus.Credit, Concurrency: 16}, ack)
			bustest.Start(t, b)
			require.Equal(t, 16+64, checkCredit(t, s).Window, "%d shards", shards)
		})
	}
}
