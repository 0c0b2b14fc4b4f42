package bus_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
)

// What waits for the branch has a quarter of the places of the fork, which is more than the share of any shard.
func TestABurstForOneBranchThatLeavesRoomIsNotRefused(t *testing.T) {
	const burst = 256
	for _, shards := range []int{0, 16} {
		t.Run(fmt.Sprint(shards, " shards"), func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: shards, NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
				fork := bustest.Stage(t, b, "fork", bus.StageConfig{Capacity: 4 * burst}, pause(time.Microsecond))
				bustest.Stage(t, b, "quick", bus.StageConfig{}, ack)
				bustest.Stage(t, b, "slow", bus.StageConfig{Capacity: 16, Concurrency: 16, Blocking: true}, pause(100*time.Millisecond))
				bustest.Start(t, b)
				for range burst {
					require.NoError(t, fork.TryPublish(&bus.Envelope{Slip: bus.Via("quick")}))
					require.NoError(t, fork.TryPublish(&bus.Envelope{Slip: bus.Via("slow")}))
					time.Sleep(100 * time.Microsecond)
				}
				require.EqualValues(t, 2*burst, bustest.Drain(t, b).Stats.Completed)
			})
		})
	}
}

// What a low class has set aside is not ahead of a high one, on whichever shard it waits.
func TestAHighClassHasPlacesForABranchThatALowOneHasFilled(t *testing.T) {
	const capacity = 256
	for _, shards := range []int{0, 4, 16} {
		t.Run(fmt.Sprint(shards, " shards"), func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: shards, NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
				gate := bustest.NewGate()
				fork := bustest.Stage(t, b, "fork", bus.StageConfig{Capacity: capacity, Classes: highAndLow(0)}, pause(time.Microsecond))
				bustest.Stage(t, b, "up", bus.StageConfig{}, ack)
				bustest.Stage(t, b, "down", bus.StageConfig{Capacity: 16, Concurrency: 16, Blocking: true, Classes: highAndLow(0)}, gate.Handler(nil))
				bustest.Start(t, b)
				publish := func(class, branch string) error {
					time.Sleep(100 * time.Microsecond)
					return fork.TryPublish(&bus.Envelope{Meta: &bus.Meta{Class: class}, Slip: bus.Via(branch)})
				}
				var low, high error
				for range capacity {
					require.NoError(t, publish("low", "up"))
					low = publish("low", "down")
				}
				for range capacity / 8 {
					high = errors.Join(high, publish("high", "down"))
				}
				gate.Open()
				bustest.Drain(t, b)
				require.ErrorIs(t, low, bus.ErrShed)
				require.NoError(t, high)
			})
		})
	}
}
