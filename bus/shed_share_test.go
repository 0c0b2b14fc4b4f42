package bus_test

import (
	"context"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
)

// The high class alone asks for one and a half times what can be done, and the low one for as much again.
func TestALowClassGetsItsShareOfAnOverloadAndLittleMore(t *testing.T) {
	for name, before := range map[string]time.Duration{"published alike": 0, "by a longer way": 3 * storeTakes} {
		sheddingEverywhere(t, name, func(t *testing.T, b *bus.Bus) {
			var counts atomic.Bool
			var all, low atomic.Int64
			serve := aboutAsLong(storeTakes)
			c := bus.StageConfig{Concurrency: 8, Blocking: true, Classes: highAndLow(5)}
			store := bustest.Stage(t, b, "store", c, func(ctx context.Context, e *bus.Envelope) error {
				if counts.Load() {
					if all.Add(1); e.Meta.Class == "low" {
						low.Add(1)
					}
				}
				return serve(ctx, e)
			})
			lowAt, lowOne := store, ofClass("low")
			if before > 0 {
				lowAt = bustest.Stage(t, b, "entry", bus.StageConfig{Concurrency: 128, Blocking: true}, aboutAsLong(before))
				lowOne = ofClass("low", "store")
			}
			for i := range 6_000 {
				counts.Store(i >= 3_000) // the low class has had more at first
				_ = store.TryPublish(ofClass("high"))
				_ = lowAt.TryPublish(lowOne)
				time.Sleep(storeTakes / 12)
			}
			synctest.Wait()
			counts.Store(false)
			percent := 100 * float64(low.Load()) / float64(all.Load())
			require.Greater(t, percent, 4.0)
			require.Less(t, percent, 15.0)
			bustest.Drain(t, b)
		})
	}
}

// The shedder admits so few of the low class that most shards have none of it most of the time.
func TestWhatIsAdmittedOnAShareIsStartedOnEveryShard(t *testing.T) {
	sheddingEverywhere(t, "a fifth", func(t *testing.T, b *bus.Bus) {
		var all, low atomic.Int64
		serve := aboutAsLong(storeTakes)
		c := bus.StageConfig{Concurrency: 8, Blocking: true, Classes: highAndLow(20)}
		store := bustest.Stage(t, b, "store", c, func(ctx context.Context, e *bus.Envelope) error {
			if all.Add(1); e.Meta.Class == "low" {
				low.Add(1)
			}
			return serve(ctx, e)
		})
		for i := range 4_000 {
			if i == 2_000 { // the low class has had more at first
				all.Store(0)
				low.Store(0)
			}
			for _, class := range []string{"high", "high", "low"} {
				_ = store.TryPublish(ofClass(class))
			}
			time.Sleep(storeTakes / 8)
		}
		require.InDelta(t, 18, 100*float64(low.Load())/float64(all.Load()), 3)
		bustest.Drain(t, b)
	})
}

// So it is with what waits for room in a next stage: a part has a line for each part of that.
func TestWhatIsAdmittedOnAShareGetsRoomInAFullNextStage(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 8, NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
		var all, low atomic.Int64
		serve := aboutAsLong(time.Millisecond)
		entry := bustest.Stage(t, b, "entry", bus.StageConfig{Classes: highAndLow(50)}, aboutAsLong(40*time.Nanosecond))
		c := bus.StageConfig{Capacity: 64, Concurrency: 32, Blocking: true, Classes: highAndLow(50)}
		bustest.Stage(t, b, "store", c, func(ctx context.Context, e *bus.Envelope) error {
			if all.Add(1); e.Meta.Class == "low" {
				low.Add(1)
			}
			return serve(ctx, e)
		})
		bustest.Start(t, b)
		r := rand.New(rand.NewPCG(3, 4))
		for i := range 10_000 {
			if i == 5_000 { // the low class has had more at first
				all.Store(0)
				low.Store(0)
			}
			_ = entry.TryPublish(ofClass([]string{"high", "low"}[r.IntN(2)], "store"))
			time.Sleep(time.Duration(r.ExpFloat64() * float64(time.Millisecond/80)))
		}
		require.Greater(t, 100*float64(low.Load())/float64(all.Load()), 24.0)
		bustest.Drain(t, b)
	})
}

// What a class has had while no higher one wanted it is not taken from its minimum share in the next overload.
func TestAMinimumShareDoesNotPayForEarlierTimes(t *testing.T) {
	for _, before := range []time.Duration{time.Millisecond, 200 * time.Microsecond} { // half the capacity, and 2.5 times
		bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
			var lows atomic.Int64
			s := bustest.Stage(t, b, "s", bus.StageConfig{
				Concurrency: 2, Blocking: true, Shedder: shedder.Default("s"), Classes: []bus.Class{{Name: "high"}, {Name: "low", MinShare: 10}},
			}, func(ctx context.Context, e *bus.Envelope) error {
				if e.Meta.Class == "low" {
					lows.Add(1)
				}
				return takeAMillisecond(ctx, e)
			})
			bustest.Start(t, b)
			every := func(d time.Duration, class string) func(context.Context) {
				return func(context.Context) {
					_ = s.TryPublish(&bus.Envelope{Meta: &bus.Meta{Class: class}}) // many are shed
					time.Sleep(d)
				}
			}
			repeatFor(t, 500*time.Millisecond, every(before, "low"))
			overload := []func(context.Context){every(time.Millisecond, "low"), every(200*time.Microsecond, "high")}
			repeatFor(t, 150*time.Millisecond, overload...)
			lows.Store(0)
			repeatFor(t, 200*time.Millisecond, overload...)
			require.Greater(t, lows.Load(), int64(20), "of 400, after one every %v", before)
		})
	}
}

// Quick handlers change classes only from one claim to the next.
func TestWhatIsAdmittedOnAShareOutlastsTheClaimsOfAFlood(t *testing.T) {
	const service, calls = 5 * time.Microsecond, 12_000
	for _, c := range []struct{ shards, handlers int }{{0, 1}, {0, 8}, {4, 1}, {4, 8}} {
		bustest.Run(t, bus.Config{Shards: c.shards, NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
			var low atomic.Int64
			serve := aboutAsLong(service)
			sc := bus.StageConfig{Concurrency: c.handlers, Blocking: true, Classes: highAndLow(20)}
			s := bustest.Stage(t, b, "s", sc, func(ctx context.Context, e *bus.Envelope) error {
				if e.Meta.Class == "low" {
					low.Add(1)
				}
				return serve(ctx, e)
			})
			bustest.Start(t, b)
			for i := range calls {
				if i == calls/2 { // the low class has had more at first
					low.Store(0)
				}
				for _, class := range []string{"high", "high", "high", "low"} {
					_ = s.TryPublish(ofClass(class)) // most are shed
				}
				time.Sleep(service / time.Duration(c.handlers))
			}
			require.InDelta(t, 17, 100*float64(low.Load())/(calls/2), 6, "%+v", c)
			bustest.Drain(t, b)
		})
	}
}
