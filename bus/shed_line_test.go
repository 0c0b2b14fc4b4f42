package bus_test

import (
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
)

// Twice the capacity is asked for, an eighth of that by other keys. One in eight of those may share the hot key's slot or shard.
func TestAHotKeyLeavesPlacesToOthers(t *testing.T) {
	const quick, warm, settled, all = 10 * time.Microsecond, 1000, 5000, 9000
	for name, c := range map[string]struct {
		takes            time.Duration
		shards, capacity int
		full             bus.FullPolicy
		later            bool
	}{
		"in a slot":            {quick, 0, 128, bus.Reject, false},
		"in a slot of a shard": {quick, 2, 128, bus.Reject, false},
		"in a shard":           {quick, 8, 128, bus.Reject, false},
		"in a later stage":     {quick, 0, 128, bus.Reject, true},
		"in a window":          {time.Millisecond, 0, 1024, bus.Credit, false},
	} {
		t.Run(name, func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: c.shards}, func(t *testing.T, b *bus.Bus) {
				cfg := bus.StageConfig{Order: bus.ByKey, Concurrency: 8, Capacity: c.capacity, Full: c.full, Shedder: shedder.Default("store")}
				if c.full == bus.Credit {
					cfg.Concurrency, cfg.Credit.Window = 64, 128
				}
				door, slip := bustest.Stage(t, b, "store", cfg, pause(c.takes)), bus.Slip{}
				if c.later {
					cfg.Shedder = nil
					door, slip = bustest.Stage(t, b, "entry", cfg, acknowledge), bus.Via("store")
				}
				bustest.Start(t, b)
				passed := 0
				for i := range all {
					e, cold := &bus.Envelope{Key: "hot", Slip: slip}, i < warm || i%8 == 7
					if cold {
						e.Key = strconv.Itoa(i)
					}
					if door.TryPublish(e) == nil && cold && i >= settled {
						passed++
					}
					if cold {
						time.Sleep(4 * c.takes / time.Duration(cfg.Concurrency))
					}
				}
				bustest.Drain(t, b)
				require.Greater(t, float64(passed)/((all-settled)/8), 0.75)
			})
		})
	}
}
