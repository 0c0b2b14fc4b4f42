package bus_test

import (
	"context"
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// offerKeys offers count envelopes with keys by chance, one each gap, and returns how many of the second half were refused.
func offerKeys(s *bus.Stage, count int, gap time.Duration, envelope func(i int) bus.Envelope) (refused int) {
	keys := rand.New(rand.NewPCG(1, 2))
	for i := range count {
		e := envelope(i)
		if e.Key = strconv.Itoa(keys.Int()); s.TryPublish(&e) != nil && i >= count/2 {
			refused++
		}
		time.Sleep(gap)
	}
	return refused
}

func TestAnOverloadedBranchDoesNotHoldUpTheOthers(t *testing.T) {
	const shards = 2
	for _, way := range []bus.Slip{bus.Via("slow"), bus.Via("between", "slow")} {
		onShards(t, way.String(), shards, func(t *testing.T, b *bus.Bus) {
			router := newSleeper(t, b, "router", bus.StageConfig{}, shortCall/2)
			newSleeper(t, b, "between", bus.StageConfig{}, shortCall/2)
			newSleeper(t, b, "slow", bus.StageConfig{}, longCall)
			offerKeys(router.Stage, 2000, longCall/8/shards, func(i int) bus.Envelope {
				if i%4 == 0 {
					return bus.Envelope{Slip: way}
				}
				return bus.Envelope{Payload: nap{d: shortCall / 2, at: time.Now()}}
			})
			require.Less(t, router.waited(0.9), 2*longCall)
		})
	}
}

// The shards are busy for 55 % of their time.
func TestARouterWithASlowBranchShedsNothingBelowItsCapacity(t *testing.T) {
	const shards = 8
	onShards(t, "eight shards", shards, func(t *testing.T, b *bus.Bus) {
		router := newSleeper(t, b, "router", bus.StageConfig{Shedder: shell(t, nil)}, shortCall/2)
		newSleeper(t, b, "slow", bus.StageConfig{}, 10*time.Millisecond)
		require.Zero(t, offerKeys(router.Stage, 8000, time.Millisecond/shards, func(i int) (e bus.Envelope) {
			if i%20 == 0 {
				e.Slip = bus.Via("slow")
			}
			return e
		}))
	})
}

func TestASerialStageFeedsKeysToAllShardsOfASlowOne(t *testing.T) {
	const shards = 8
	onShards(t, "eight shards", shards, func(t *testing.T, b *bus.Bus) {
		front := newSleeper(t, b, "front", bus.StageConfig{Concurrency: 1, Full: bus.Credit}, shortCall)
		newSleeper(t, b, "slow", bus.StageConfig{}, longCall)
		require.Zero(t, offerKeys(front.Stage, 3000, longCall*3/2/shards, func(int) bus.Envelope { return bus.Envelope{Slip: bus.Via("slow")} }))
	})
}

func TestHopsThatArePushedToAFullSlowBranchDoNotPileUp(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 1}, func(t *testing.T, b *bus.Bus) {
		bustest.Start(t, b)
		newSleeper(t, b, "slow", bus.StageConfig{Capacity: 16, HopTimeout: 50 * longCall}, longCall)
		saturate(bustest.Stage(t, b, "router", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
			if time.Sleep(shortCall); e.Key == "0" {
				e.Push("slow")
			}
			return nil
		}).Publish, 2)
		time.Sleep(time.Second)
		var st bus.Stats
		b.ReadStats(&st)
		require.Zero(t, st.DeadLettered)
	})
}

// All work goes on to the slow stage, after two calls each. So the queue forms where the shedder is.
func TestRetriesMakeNoBranchOfALine(t *testing.T) {
	onShards(t, "two shards", 2, func(t *testing.T, b *bus.Bus) {
		slow := newSleeper(t, b, "slow", bus.StageConfig{}, longCall)
		front := bustest.Stage(t, b, "front", bus.StageConfig{Shedder: shell(t, nil)}, func(_ context.Context, e *bus.Envelope) error {
			if time.Sleep(shortCall / 2); e.Attempt() == 1 {
				return bus.RetryAfter(0)
			}
			return nil
		})
		offerKeys(front, 3000, longCall/4, func(int) bus.Envelope { return bus.Envelope{Slip: bus.Via("slow")} })
		require.Less(t, slow.read().Depth, 10)
	})
}
