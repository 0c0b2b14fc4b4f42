package bus_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
)

// The shedder is asked at the publish, and again when the hop arrives.
func TestGuardsCountAHopOnceWithShedInside(t *testing.T) {
	const offered = 1000 // in a second, of which the stage gets 100 done
	for _, guards := range []shedder.Guards{{MaxShare: .25}, {FloorRate: 750}} {
		for _, shards := range []int{0, 4} {
			bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
				shed, err := shedder.New(shedder.Config{Guards: guards})
				require.NoError(t, err)
				var calls atomic.Int64
				bustest.Stage(t, b, "slow", bus.StageConfig{Shedder: shed, ShedInside: true, Concurrency: 1, Blocking: true},
					func(context.Context, *bus.Envelope) error {
						calls.Add(1)
						time.Sleep(10 * time.Millisecond)
						return nil
					})
				first := bustest.Stage(t, b, "first", bus.StageConfig{}, func(context.Context, *bus.Envelope) error { return nil })
				bustest.Start(t, b)
				for range offered {
					_ = first.TryPublish(&bus.Envelope{Slip: bus.Via("slow")})
					time.Sleep(time.Second / offered)
				}
				bustest.Drain(t, b)
				require.InDelta(t, 790, calls.Load(), 40, "three quarters, and what the guards' bursts let in: %+v", guards)
			})
		}
	}
}

// If only arrivals used it up, it would let everything in until the first of them has come.
func TestTheFloorDoesNotOpenTheDoorWhileHopsAreOnTheirWay(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		refuse := &judge{admit: func(*shedder.Request) shedder.Verdict { return shedder.Verdict{Action: shedder.Refuse} }}
		shed, err := shedder.New(shedder.Config{Policy: refuse, Guards: shedder.Guards{FloorRate: 100}})
		require.NoError(t, err)
		bustest.Stage(t, b, "last", bus.StageConfig{Shedder: shed, ShedInside: true}, func(context.Context, *bus.Envelope) error { return nil })
		first := bustest.Stage(t, b, "first", bus.StageConfig{Concurrency: 1000}, func(context.Context, *bus.Envelope) error {
			time.Sleep(500 * time.Millisecond)
			return nil
		})
		bustest.Start(t, b)
		for range 2000 {
			_ = first.TryPublish(&bus.Envelope{Slip: bus.Via("last")})
			time.Sleep(time.Millisecond)
		}
		st := bustest.Drain(t, b).Stats
		require.InDelta(t, 210, st.Completed, 2, "two seconds' worth, and the burst")
		require.LessOrEqual(t, st.DeadLettered, uint64(1))
	})
}

// If work earned its share only when it arrives, the hops would use the share up before the door could.
func TestMaxShareIsUsedAtTheDoorWithShedInside(t *testing.T) {
	const offered = 600
	for _, lump := range []int{1, 600} {
		for _, shards := range []int{0, 4} {
			bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
				refuse := &judge{admit: func(*shedder.Request) shedder.Verdict { return shedder.Verdict{Action: shedder.Refuse} }}
				shed, err := shedder.New(shedder.Config{Policy: refuse, Guards: shedder.Guards{MaxShare: .75}})
				require.NoError(t, err)
				bustest.Stage(t, b, "last", bus.StageConfig{Shedder: shed, ShedInside: true}, func(context.Context, *bus.Envelope) error { return nil })
				first := bustest.Stage(t, b, "first", bus.StageConfig{Concurrency: 1000, Blocking: true}, func(context.Context, *bus.Envelope) error {
					time.Sleep(500 * time.Millisecond)
					return nil
				})
				bustest.Start(t, b)
				for range offered / lump {
					for range lump {
						_ = first.TryPublish(&bus.Envelope{Slip: bus.Via("last")})
					}
					time.Sleep(time.Duration(lump) * time.Millisecond)
				}
				st := bustest.Drain(t, b).Stats
				require.Zero(t, st.DeadLettered, "%d at once, %d shards", lump, shards)
				require.InDelta(t, offered/4, st.Completed, 1, "%d at once, %d shards", lump, shards)
			})
		}
	}
}

// The door cannot save up more than a hundred requests' share. The rest is not lost.
func TestMaxShareOfABurstIsLeftForItsHops(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		hops := &judge{admit: func(r *shedder.Request) (v shedder.Verdict) {
			if r.Hop {
				v.Action = shedder.Refuse
			}
			return v
		}}
		shed, err := shedder.New(shedder.Config{Policy: hops, Guards: shedder.Guards{MaxShare: .75}})
		require.NoError(t, err)
		bustest.Stage(t, b, "last", bus.StageConfig{Shedder: shed, ShedInside: true}, func(context.Context, *bus.Envelope) error { return nil })
		first := bustest.Stage(t, b, "first", bus.StageConfig{}, func(context.Context, *bus.Envelope) error { return nil })
		bustest.Start(t, b)
		first.Suspend(bus.Hold{By: "test"})
		for range 1000 {
			require.NoError(t, first.TryPublish(&bus.Envelope{Slip: bus.Via("last")}))
		}
		first.Resume("test")
		require.InDelta(t, 250, bustest.Drain(t, b).Stats.Completed, 1)
	})
}
