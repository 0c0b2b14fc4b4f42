package bus_test

import (
	"context"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
)

// storing is a handler that takes storeTakes.
func storing(context.Context, *bus.Envelope) error {
	time.Sleep(storeTakes)
	return nil
}

// warmStore adds a stage of so many handlers that wait, whose shedder knows them.
func warmStore(t *testing.T, b *bus.Bus, c bus.StageConfig, h bus.Handler) *bus.Stage {
	t.Helper()
	c.Blocking, c.Shedder = true, shedder.Default("store")
	s := bustest.Stage(t, b, "store", c, h)
	for i := range 64 {
		_, err := s.Call(t.Context(), &bus.Envelope{Key: strconv.Itoa(i)})
		require.NoError(t, err)
	}
	synctest.Wait()
	return s
}

// A publisher is quicker than the goroutines that it starts.
func TestALumpThatFindsIdleHandlersIsNotTakenForAQueue(t *testing.T) {
	for _, shards := range []int{0, 4} {
		onShards(t, strconv.Itoa(shards), shards, func(t *testing.T, b *bus.Bus) {
			store := warmStore(t, b, bus.StageConfig{Concurrency: 32}, storing)
			p := store.Producer()
			defer p.Close()
			for range 4 {
				for range 30 {
					e := dueIn(storeTakes*3/2, bus.Slip{})
					e.Key = ""
					assert.NoError(t, p.TryPublish(e))
				}
				time.Sleep(2 * storeTakes)
			}
		})
	}
}

// What was admitted for later is spread over the shards, delayed or in the handlers of a wide stage.
func TestAShedderExpectsWhatIsUnderWayOnAllShards(t *testing.T) {
	const way = 30 * storeTakes
	for _, delayed := range []bool{true, false} {
		onShards(t, "delayed "+strconv.FormatBool(delayed), 4, func(t *testing.T, b *bus.Bus) {
			store := warmStore(t, b, bus.StageConfig{Concurrency: 4}, storing)
			wide := bustest.Stage(t, b, "wide", bus.StageConfig{Concurrency: 1024, Blocking: true},
				func(context.Context, *bus.Envelope) error { time.Sleep(way); return nil })
			for i := range 32 {
				assert.NoError(t, wide.TryPublish(&bus.Envelope{Key: strconv.Itoa(i)}))
			}
			time.Sleep(2 * way)
			admitted := 0
			for range 400 { // the store does 120 while they are under way, and 64 may wait in a burst
				var err error
				if delayed {
					_, err = store.PublishAfter(t.Context(), way, &bus.Envelope{})
				} else {
					err = wide.TryPublish(&bus.Envelope{Slip: bus.Via("store")})
				}
				if err == nil {
					admitted++
				}
				synctest.Wait()
			}
			assert.InDelta(t, 160, admitted, 40)
			time.Sleep(10 * way)
		})
	}
}

func TestHopsPassAStuckKeyOnItsShard(t *testing.T) {
	onShards(t, "2", 2, func(t *testing.T, b *bus.Bus) {
		free := make(chan struct{})
		defer close(free)
		var done atomic.Int64
		warmStore(t, b, bus.StageConfig{Concurrency: 4, Order: bus.ByKey}, func(ctx context.Context, e *bus.Envelope) error {
			if e.Key == "stuck" {
				<-free
			}
			defer done.Add(1)
			return storing(ctx, e)
		})
		entry := bustest.Stage(t, b, "entry", bus.StageConfig{Concurrency: 8, Blocking: true, Spread: true}, storing)
		for range 300 {
			_ = entry.TryPublish(&bus.Envelope{Key: "stuck", Slip: bus.Via("store")}) // shed from the bound on
			time.Sleep(storeTakes / 2)
		}
		done.Store(0)
		for i := range 20 {
			assert.NoError(t, entry.TryPublish(&bus.Envelope{Key: strconv.Itoa(i), Slip: bus.Via("store")}))
			time.Sleep(3 * storeTakes)
		}
		assert.EqualValues(t, 20, done.Load())
	})
}

// Each lump is as much as may wait in a burst, and they come twice as often as they can be done.
func TestHandlersStayBusyUnderAnOverloadOfLumps(t *testing.T) {
	onShards(t, "0", 0, func(t *testing.T, b *bus.Bus) {
		const handlers, rounds, lumps = 16, 8, 8
		store := warmStore(t, b, bus.StageConfig{Concurrency: handlers}, storing)
		for range 1000 { // an even overload spends the budget for bursts
			_ = store.TryPublish(&bus.Envelope{})
			time.Sleep(storeTakes / handlers / 4)
		}
		admitted := 0
		for i := range 2 * lumps {
			for range 2 * rounds * handlers {
				if store.TryPublish(&bus.Envelope{}) == nil && i >= lumps {
					admitted++
				}
			}
			time.Sleep(rounds * storeTakes)
		}
		assert.Greater(t, float64(admitted)/(lumps*rounds*handlers), 0.85)
		time.Sleep(time.Second)
	})
}

func TestAClassThatComesInLumpsGetsItsMinimumShare(t *testing.T) {
	onShards(t, "0", 0, func(t *testing.T, b *bus.Bus) {
		high, low := &bus.Meta{Class: "high"}, &bus.Meta{Class: "low"}
		var all, ofLow atomic.Int64
		c := bus.StageConfig{Concurrency: 4, Classes: []bus.Class{{Name: "high"}, {Name: "low", MinShare: 20}}}
		store := warmStore(t, b, c, func(ctx context.Context, e *bus.Envelope) error {
			if all.Add(1); e.Meta == low {
				ofLow.Add(1)
			}
			return storing(ctx, e)
		})
		for i := range 1600 { // twice what can be done of the high class alone
			if i == 800 {
				all.Store(0)
				ofLow.Store(0)
			}
			_ = store.TryPublish(&bus.Envelope{Meta: high})
			for k := 0; k < 16 && i%80 == 0; k++ {
				_ = store.TryPublish(&bus.Envelope{Meta: low})
			}
			time.Sleep(storeTakes / 8)
		}
		assert.Greater(t, float64(ofLow.Load())/float64(all.Load()), 0.15)
		time.Sleep(time.Second)
	})
}

// Who has passed the edge and waits for a credit is in the way of all branches. So the stage has
// to know of the healthy one before the first lump for the slow one takes its whole window.
func TestALumpForASlowBranchClogsItsEdgeAtOnce(t *testing.T) {
	onShards(t, "0", 0, func(t *testing.T, b *bus.Bus) {
		wide := bus.StageConfig{Concurrency: 4, Blocking: true, Full: bus.Credit, Credit: bus.CreditConfig{Window: 16}}
		bustest.Stage(t, b, "healthy", wide, storing)
		entry := bustest.Stage(t, b, "entry", wide, storing)
		slow := bustest.Stage(t, b, "slow", bus.StageConfig{Capacity: 1}, storing)
		_, err := entry.Call(t.Context(), &bus.Envelope{Slip: bus.Via("healthy")})
		require.NoError(t, err)
		slow.Suspend(bus.Hold{By: "test"})
		defer slow.Resume("test")
		for range 16 {
			_ = entry.TryPublish(&bus.Envelope{Slip: bus.Via("slow")}) // as many as there are credits
		}
		time.Sleep(10 * storeTakes)
		var refused *bus.RejectedError
		require.ErrorAs(t, entry.TryPublish(&bus.Envelope{Slip: bus.Via("slow")}), &refused)
		assert.Equal(t, "slow", refused.At)
	})
}

// The publisher is held up for 4 ms in each 30, and then makes up for it.
func TestGapsInAnOverloadLeaveNoHandlersIdle(t *testing.T) {
	const handlers, service, gap, every, length = 16, time.Millisecond, 4 * time.Millisecond, 30 * time.Millisecond, 600 * time.Millisecond
	for name, slip := range map[string][]string{"at the door": {"store"}, "further on": {"parse", "store"}} {
		sheddingEverywhere(t, name, func(t *testing.T, b *bus.Bus) {
			var done atomic.Int64
			bustest.Stage(t, b, "parse", bus.StageConfig{Concurrency: 4 * handlers, Blocking: true}, pause(service/2))
			bustest.Stage(t, b, "store", bus.StageConfig{Concurrency: handlers, Blocking: true}, func(context.Context, *bus.Envelope) error {
				time.Sleep(service)
				done.Add(1)
				return nil
			})
			door, _ := b.Lookup(slip[0])
			begin := time.Now()
			time.AfterFunc(length/2, func() { done.Store(0) })
			for at := time.Duration(0); at < length; at += service / handlers / 2 {
				time.Sleep(time.Until(begin.Add(max(at, at.Truncate(every)+gap))))
				_ = door.TryPublish(&bus.Envelope{Slip: bus.Via(slip[1:]...)}) // half are refused
			}
			assert.Greater(t, float64(done.Load())/float64(handlers*length/2/service), 0.98)
		})
	}
}
