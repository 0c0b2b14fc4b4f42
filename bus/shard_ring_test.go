package bus_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shard"
)

// Rings move on in sharded mode as well, also where most shards have no place of a
// stage.
func TestFullRingsInShardsKeepMoving(t *testing.T) {
	n := 200
	if underRace {
		n /= 4
	}
	for _, full := range []bus.FullPolicy{bus.Block, bus.Reject, bus.Credit} {
		for _, capacity := range []int{1, 3, 9} {
			for _, shards := range []int{1, 4, 8} {
				t.Run(fmt.Sprintf("%v/%d places/%d shards", full, capacity, shards), func(t *testing.T) {
					bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
						c := bus.StageConfig{Capacity: capacity, Full: full, HopTimeout: 24 * time.Hour}
						r := newRing(t, b, 3, 12, c, func() {})
						door := bustest.Stage(t, b, "door", bus.StageConfig{EgressCap: 100}, ack)
						bustest.Start(t, b)
						for i := range n {
							e := &bus.Envelope{Key: fmt.Sprint(i % 23), Slip: r.slips[i%3], OnDone: r.ends.done}
							require.NoError(t, door.TryPublish(e))
						}
						time.Sleep(time.Hour)
						require.Equal(t, n, r.ends.count(bus.Completed), "the ring stands still")
					})
				})
			}
		}
	}
}

// A ring moves on although a stage of it was given a lower capacity, while what it has too
// much waits on a shard that there is no more.
func TestLoweredRingInGivenUpShards(t *testing.T) {
	layout := shard.NewLayout(2)
	bustest.Run(t, bus.Config{Shards: 2}, func(t *testing.T, b *bus.Bus) {
		c := bus.StageConfig{Capacity: 8, HopTimeout: 24 * time.Hour}
		y := bustest.Stage(t, b, "y", c, ack)
		c.EgressCap = 8
		x := bustest.Stage(t, b, "x", c, ack)
		bustest.Start(t, b)
		y.Suspend(bus.Hold{})
		var ends endLog
		for i, n := 0, 0; n < 16; i++ {
			if key := fmt.Sprint(i); layout.Of(shard.Hash(key)) == 1 {
				require.NoError(t, x.Publish(t.Context(), &bus.Envelope{Key: key, Slip: bus.Via("y", "x", "y"), OnDone: ends.done}))
				n++
			}
		}
		synctest.Wait()
		require.NoError(t, x.Tune(func(c *bus.StageConfig) { c.Capacity = 1 }))
		require.NoError(t, b.Tune(func(c *bus.Config) { c.Shards = 1 }))
		y.Resume("")
		time.Sleep(time.Hour)
		require.Equal(t, 16, ends.count(bus.Completed), "the ring stands still")
	})
}

// A Producer's work is all in one part, which has one handler of its own, and the others as thieves.
func TestARingAboveALoweredBoundKeepsTheLoopsOfOtherShardsAtWork(t *testing.T) {
	const shards, service, span = 8, time.Millisecond, 40 * time.Millisecond
	for _, full := range []bus.FullPolicy{bus.Block, bus.Credit} {
		onShards(t, full.String(), shards, func(t *testing.T, b *bus.Bus) {
			var calls atomic.Uint64
			var busy atomic.Int64
			c := bus.StageConfig{Full: full, Capacity: 512, Concurrency: shards, Credit: bus.CreditConfig{Window: 512}}
			s := bustest.Stage(t, b, "s", c, func(context.Context, *bus.Envelope) error { // calls that end together would hide it
				d := time.Duration(float64(service) * (0.5 + rand.New(rand.NewPCG(calls.Add(1), 1)).Float64()))
				time.Sleep(d)
				busy.Add(int64(d))
				return nil
			})
			p := s.Producer()
			for range 400 {
				require.NoError(t, p.Publish(t.Context(), &bus.Envelope{Slip: bus.Via("s")}))
			}
			p.Close()
			require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Capacity = 32 }))
			time.Sleep(span / 4)
			before := busy.Load()
			time.Sleep(span)
			assert.Greater(t, float64(busy.Load()-before)/float64(span)/shards, 0.9)
			bustest.Drain(t, b)
		})
	}
}

// Hops are parked on the books of one shard and wait at another, which is empty, and lets none in while
// its stage has more than its capacity. That it has for as long as they wait. No part has both.
func TestARingAcrossShardsGetsBelowALoweredCapacity(t *testing.T) {
	for _, ring := range [][]string{{"a"}, {"a", "b"}, {"a", "b", "c"}} {
		t.Run(fmt.Sprint(len(ring), " stages"), func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: 2}, func(t *testing.T, b *bus.Bus) {
				const hops = 8
				layout, far := shard.NewLayout(2), keyOnShard(1, 2)
				sending, receiving := bustest.NewGate(), bustest.NewGate()
				defer sending.Open()
				defer receiving.Open()
				send, receive := sending.Handler(nil), receiving.Handler(nil)
				c := bus.StageConfig{Capacity: 8, Concurrency: 2 * hops, Blocking: true, HopTimeout: 24 * time.Hour}
				for i, name := range ring {
					bustest.Stage(t, b, name, c, func(ctx context.Context, e *bus.Envelope) error {
						if e.Key == far {
							return receive(ctx, e)
						}
						e.Rekey(far)
						e.Push(ring[(i+1)%len(ring)])
						return send(ctx, e)
					})
				}
				bustest.Start(t, b)
				for _, s := range b.Stages() {
					for i, n := 0, 0; n < hops; i++ {
						if key := fmt.Sprint(i); layout.Of(shard.Hash(key)) == 0 {
							require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: key}))
							n++
						}
					}
					for synctest.Wait(); s.TryPublish(&bus.Envelope{Key: far}) == nil; {
						synctest.Wait()
					}
				}
				sending.Open()
				for _, capacity := range []int{14, 1} { // the first gives places to what is parked
					synctest.Wait()
					for _, s := range b.Stages() {
						require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Capacity = capacity }))
					}
				}
				receiving.Open()
				time.Sleep(time.Hour)
				require.Zero(t, bustest.RequireBalanced(t, b).Pending, "the ring stands still")
			})
		})
	}
}

// All that is set aside for a next stage waits in one line. Its first may have a key that is in a long call, and
// the edge is at its cap for as long as the ring stands.
func TestARingMovesOnBehindAKeyInALongCall(t *testing.T) {
	for range 20 { // the order of that line goes by which keys share a slot, which is left to chance
		bustest.Run(t, bus.Config{Shards: 1}, func(t *testing.T, b *bus.Bus) {
			const n = 16
			over := make(chan struct{})
			defer close(over)
			c := bus.StageConfig{Capacity: n, Concurrency: 2, Blocking: true, HopTimeout: 24 * time.Hour}
			s := bustest.Stage(t, b, "s", c, func(_ context.Context, e *bus.Envelope) error {
				if e.Key == "long" {
					<-over
				} else {
					time.Sleep(time.Millisecond + time.Duration(e.Key[0])*7*time.Microsecond)
				}
				return nil
			})
			bustest.Start(t, b)
			s.Suspend(bus.Hold{})
			var ended atomic.Int32
			for i := range n {
				e := &bus.Envelope{Key: fmt.Sprint(i), Slip: bus.Via("s", "s", "s", "s"), OnDone: func(bus.Result) { ended.Add(1) }}
				if i == 6 || i == 7 {
					e.Key = "long"
				}
				require.NoError(t, s.TryPublish(e))
			}
			resizeWithWindow(s, 1)
			s.Resume("")
			time.Sleep(time.Hour)
			require.EqualValues(t, n-2, ended.Load(), "the other keys stand still")
		})
	}
}

// The other shard has borrowed all places, for publishes whose hops then wait beside the long call.
func TestACreditRingMovesOnBesideALongCallInAPartThatHasLentItsPlaces(t *testing.T) {
	var keys [2][]string // by shard
	for i := 0; len(keys[0]) < 2 || len(keys[1]) < 8; i++ {
		at := shard.NewLayout(2).Of(shard.Hash(fmt.Sprint(i)))
		keys[at] = append(keys[at], fmt.Sprint(i))
	}
	long, beside, other := keys[0][0], keys[0][1], keys[1]
	for i := range 16 {
		shards, reserve, window := i&2, -(i & 1), 2+i/4
		t.Run(fmt.Sprint(shards, " shards, reserve ", reserve, ", window ", window), func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
				over := make(chan struct{})
				defer close(over)
				c := bus.StageConfig{Full: bus.Credit, Capacity: 8, Concurrency: 16, Blocking: true, HopTimeout: 24 * time.Hour}
				c.Credit = bus.CreditConfig{Window: 8, HopReserve: reserve}
				s := bustest.Stage(t, b, "s", c, func(_ context.Context, e *bus.Envelope) error {
					if e.Key == long {
						<-over
						return nil
					}
					time.Sleep(time.Millisecond)
					e.Rekey(beside)
					if left := e.Payload.(int); left > 0 {
						e.Payload = left - 1
						e.Push("s")
					}
					return nil
				})
				bustest.Start(t, b)
				require.NoError(t, s.TryPublish(&bus.Envelope{Key: long}))
				const n = 40
				for i := range n {
					go func() { _ = s.Publish(t.Context(), &bus.Envelope{Key: other[i%8], Payload: 3}) }()
				}
				time.Sleep(time.Microsecond)
				resizeWithWindow(s, window)
				time.Sleep(time.Hour)
				require.EqualValues(t, n, bustest.RequireBalanced(t, b).Completed)
			})
		})
	}
}
