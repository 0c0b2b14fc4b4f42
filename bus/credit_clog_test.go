package bus_test

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

func fourHandlers(window int) bus.StageConfig {
	c := credit(window)
	c.Concurrency, c.Blocking = 4, true
	return c
}

// warmUp lets s find its window, and know that not all of its work goes on.
func warmUp(t *testing.T, s *bus.Stage) {
	t.Helper()
	for i := range 400 {
		require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: strconv.Itoa(i)}))
		time.Sleep(time.Millisecond)
	}
}

// clogUp publishes to s for the stage "next", a new key each time unless there is one, until its edge is clogged.
func clogUp(t *testing.T, s *bus.Stage, key string) {
	t.Helper()
	for i := 0; ; i++ {
		e := &bus.Envelope{Key: key, Slip: bus.Via("next")}
		if key == "" {
			e.Key = strconv.Itoa(i)
		}
		if err := s.TryPublish(e); err != nil {
			var refused *bus.RejectedError
			require.ErrorAs(t, err, &refused)
			require.Equal(t, "next", refused.At)
			return
		}
		time.Sleep(5 * time.Millisecond)
	}
}

func TestWithShardsAnEdgeHasAQuarterOfTheWindow(t *testing.T) {
	for _, c := range []struct{ first, then, window int }{{2, 2, 0}, {16, 16, 0}, {2, 16, 0}, {16, 3, 0}, {2, 16, 32}} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: c.first}, func(t *testing.T, b *bus.Bus) {
				gate := bustest.NewGate()
				defer gate.Open()
				s := bustest.Stage(t, b, "fork", fourHandlers(c.window), pause(time.Millisecond))
				bustest.Stage(t, b, "next", bus.StageConfig{Capacity: 1, Concurrency: 1, Blocking: true}, gate.Handler(nil))
				bustest.Start(t, b)
				require.NoError(t, b.Tune(func(to *bus.Config) { to.Shards = c.then }))
				warmUp(t, s)
				window := checkCredit(t, s).Window
				clogUp(t, s, "")
				require.Equal(t, window/4, checkCredit(t, s).Used)
			})
		})
	}
}

func TestAKeyThatIsStuckClogsNoEdgeForOtherShards(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
		gate := bustest.NewGate()
		defer gate.Open()
		s := bustest.Stage(t, b, "fork", fourHandlers(0), pause(time.Millisecond))
		stuck := gate.Handler(nil)
		bustest.Stage(t, b, "next", fourHandlers(8), func(ctx context.Context, e *bus.Envelope) error {
			if e.Key == "stuck" {
				return stuck(ctx, e)
			}
			return nil
		})
		bustest.Start(t, b)
		warmUp(t, s)
		clogUp(t, s, "stuck")
		passed := 0
		for i := range 200 {
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
			if r, err := s.Call(ctx, &bus.Envelope{Key: strconv.Itoa(i), Slip: bus.Via("next")}); err == nil && r.Error() == nil {
				passed++
			}
			cancel()
			time.Sleep(time.Millisecond)
		}
		require.InDelta(t, 150, passed, 25, "three shards of four have nothing to do with it")
	})
}

// Those who were let through wait at a door that is full for a reason of its own.
func TestAClogEndsAlthoughOneDoorStaysFull(t *testing.T) {
	for _, shards := range []int{0, 2} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			branch, door := bustest.NewGate(), bustest.NewGate()
			defer door.Open()
			defer branch.Open()
			full := bustest.Stage(t, b, "full", fourHandlers(4), door.Handler(nil))
			s := bustest.Stage(t, b, "fork", fourHandlers(16), pause(time.Millisecond))
			bustest.Stage(t, b, "next", bus.StageConfig{Capacity: 1, Concurrency: 1, Blocking: true}, branch.Handler(nil))
			bustest.Start(t, b)
			warmUp(t, s)
			clogUp(t, s, "")
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			for range 100 {
				go func() { _ = full.Publish(ctx, &bus.Envelope{Slip: bus.Via("fork", "next")}) }()
			}
			time.Sleep(time.Second)
			branch.Open()
			time.Sleep(500 * time.Millisecond)
			for i := range 20 {
				require.NoError(t, s.TryPublish(&bus.Envelope{Key: strconv.Itoa(i), Slip: bus.Via("next")}))
				time.Sleep(5 * time.Millisecond)
			}
			require.Equal(t, 96, checkCredit(t, full).Waiting, "all wait for that door now")
		})
	}
}

func TestABranchIsKeptAtWorkAlthoughSomeEndsBeforeItsEdge(t *testing.T) {
	for _, shards := range []int{0, 4} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			var seen, done atomic.Int64
			wide, narrow := fourHandlers(0), fourHandlers(0)
			wide.Concurrency, narrow.Concurrency = 16, 2
			s := bustest.Stage(t, b, "fork", wide, func(_ context.Context, e *bus.Envelope) error {
				time.Sleep(time.Millisecond / 2)
				if seen.Add(1)%2 == 0 {
					e.Slip = bus.Slip{}
				}
				return nil
			})
			bustest.Stage(t, b, "next", narrow, func(ctx context.Context, e *bus.Envelope) error {
				done.Add(1)
				return pause(time.Millisecond)(ctx, e)
			})
			bustest.Start(t, b)
			ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
			defer cancel()
			var publishers sync.WaitGroup
			for range 32 {
				publishers.Go(func() {
					for ctx.Err() == nil {
						_ = s.Publish(ctx, &bus.Envelope{Slip: bus.Via("next")})
					}
				})
			}
			time.Sleep(250 * time.Millisecond)
			before := done.Load()
			publishers.Wait()
			require.Greater(t, done.Load()-before, int64(400), "of 500, with %d shards", shards)
		})
	}
}

func TestWhoCameWhileItsShardWasBusyDoesNotWaitForAStuckKey(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
		gate := bustest.NewGate()
		defer gate.Open()
		s := bustest.Stage(t, b, "fork", fourHandlers(0), pause(time.Millisecond))
		stuck := gate.Handler(nil)
		bustest.Stage(t, b, "next", fourHandlers(16), func(ctx context.Context, e *bus.Envelope) error {
			if e.Key == "stuck" {
				return stuck(ctx, e)
			}
			time.Sleep(5 * time.Millisecond)
			return nil
		})
		bustest.Start(t, b)
		warmUp(t, s)
		clogUp(t, s, "stuck")
		publish := func(key int) error {
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
			defer cancel()
			return s.Publish(ctx, &bus.Envelope{Key: strconv.Itoa(key), Slip: bus.Via("next")})
		}
		others := 0
		for key := range 20 {
			if publish(key) != nil {
				continue // the shard of the one that is stuck
			}
			others++
			time.Sleep(2 * time.Millisecond)
			require.NoError(t, publish(key))
			time.Sleep(20 * time.Millisecond)
		}
		require.Positive(t, others)
	})
}
