package bus_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// fork is a door, a stage behind it that sends on to two others, and callers who come by chance, half
// for each. All have Credit. One branch is slow for a while.
type fork struct {
	shards, window int
	slow           time.Duration
	far            bool // the door takes 10 ms, and has many handlers
	order          bus.Order
}

const (
	forkFalls    = 200 * time.Millisecond
	forkRecovers = 1200 * time.Millisecond
)

func (f fork) build(t *testing.T, b *bus.Bus) *bus.Stage {
	t.Helper()
	began := time.Now()
	add := func(name string, window, handlers int, usual, during time.Duration) *bus.Stage {
		c := credit(window)
		c.Concurrency, c.Blocking, c.Order = handlers, true, f.order
		return bustest.Stage(t, b, name, c, func(context.Context, *bus.Envelope) error {
			took := usual
			if at := time.Since(began); at >= forkFalls && at < forkRecovers {
				took = during
			}
			time.Sleep(took)
			return nil
		})
	}
	handlers, takes := 4, time.Millisecond
	if f.far {
		handlers, takes = 64, 10*time.Millisecond
	}
	door := add("door", f.window, handlers, takes, takes)
	add("fork", f.window, 4, time.Millisecond, time.Millisecond)
	add("healthy", 0, 4, time.Millisecond, time.Millisecond)
	add("slow", 0, 3, time.Millisecond, f.slow)
	bustest.Start(t, b)
	return door
}

// run returns the shares of the calls that took less than 20 ms: for the healthy branch while the other
// is slow, and for that one when it has had the time to catch up.
func (f fork) run(t *testing.T) (beside, after float64) {
	t.Helper()
	var sent, quick [2]atomic.Int64
	bustest.Run(t, bus.Config{Shards: f.shards}, func(t *testing.T, b *bus.Bus) {
		door, began, r := f.build(t, b), time.Now(), rand.New(rand.NewPCG(1, 2))
		var callers sync.WaitGroup
		for i := 0; time.Since(began) < 2*forkRecovers; i++ {
			time.Sleep(time.Duration(r.ExpFloat64() * float64(time.Millisecond)))
			way, at := r.IntN(2), time.Since(began)
			counts := [...]bool{at >= forkFalls && at < forkRecovers, at >= 2*forkRecovers-forkFalls}[way]
			e := &bus.Envelope{Key: strconv.Itoa(i), Slip: bus.Via("fork", [...]string{"healthy", "slow"}[way])}
			callers.Go(func() {
				_, err := door.Call(t.Context(), e)
				if counts {
					sent[way].Add(1)
				}
				if counts && err == nil && time.Since(began)-at < 20*time.Millisecond {
					quick[way].Add(1)
				}
			})
		}
		callers.Wait()
	})
	share := func(way int) float64 { return float64(quick[way].Load()) / float64(sent[way].Load()) }
	return share(0), share(1)
}

// Hundreds wait at the door for the slow branch, and would take every credit that it gives back.
func TestCallsPassThoseWhoWaitForASlowBranch(t *testing.T) {
	for _, f := range []fork{
		{slow: 30 * time.Millisecond},
		{slow: 100 * time.Millisecond, window: 16},
		{slow: 30 * time.Millisecond, shards: 2},
		{slow: 200 * time.Millisecond, shards: 16},
		{slow: time.Second, shards: 4, order: bus.ByKey},
		{slow: time.Second, window: 64, order: bus.ByKey},
		{slow: 10 * time.Millisecond, far: true},
	} {
		t.Run(fmt.Sprint(f), func(t *testing.T) {
			beside, after := f.run(t)
			require.Greater(t, beside, 0.97, "of the calls for the healthy branch")
			require.Greater(t, after, 0.97, "of those for the other one, when it has recovered")
		})
	}
}

// No door knows of a hop that a handler pushes.
func TestAWindowGrowsForASlowBranchOnlySoFar(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		gate := bustest.NewGate()
		defer gate.Open()
		c := credit(0)
		c.Concurrency = 4
		first := bustest.Stage(t, b, "first", c, func(_ context.Context, e *bus.Envelope) error {
			e.Push("fork")
			return nil
		})
		s := bustest.Stage(t, b, "fork", c, pause(time.Millisecond))
		bustest.Stage(t, b, "slow", bus.StageConfig{Capacity: 1, Concurrency: 1}, gate.Handler(nil))
		bustest.Start(t, b)
		for range 200 {
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
			time.Sleep(time.Millisecond)
		}
		usual := checkCredit(t, s).Window
		for range 200 {
			_ = first.TryPublish(&bus.Envelope{Slip: bus.Via("slow")})
			time.Sleep(time.Millisecond)
		}
		grown := checkCredit(t, s).Window
		require.Greater(t, grown, 2*usual)
		require.LessOrEqual(t, grown, 3*usual)
		gate.Open()
		time.Sleep(time.Second)
		require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
		time.Sleep(time.Second)
		require.LessOrEqual(t, checkCredit(t, s).Window, usual)
	})
}

// A lump gets in before its edge is clogged, and is there for long after the window has shrunk.
func TestALumpForASlowBranchLeavesCreditsForTheOthers(t *testing.T) {
	for _, shards := range []int{0, 2, 8} {
		t.Run(fmt.Sprint(shards, " shards"), func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
				c := bus.StageConfig{Concurrency: 16, Blocking: true, Full: bus.Credit}
				s := bustest.Stage(t, b, "s", c, takesTime(time.Millisecond))
				bustest.Stage(t, b, "slow", bus.StageConfig{Concurrency: 1, Capacity: 4, Blocking: true}, takesTime(10*time.Millisecond))
				bustest.Start(t, b)
				call := func() time.Duration {
					began := time.Now()
					_, err := s.Call(t.Context(), &bus.Envelope{})
					require.NoError(t, err)
					return time.Since(began)
				}
				call()
				p := s.Producer()
				require.NoError(t, p.Acquire(t.Context(), 600))
				for range 600 {
					require.NoError(t, p.TryPublish(&bus.Envelope{Slip: bus.Via("slow")}))
				}
				p.Close()
				for range 100 {
					time.Sleep(100 * time.Millisecond)
					assert.Less(t, call(), 20*time.Millisecond)
				}
				require.Less(t, checkCredit(t, s).Window, 256, "when the lump is gone")
			})
		})
	}
}

// warmFork returns a stage that has found its window, and the window. It pushes what has a payload to a slow branch.
func warmFork(t *testing.T, b *bus.Bus, egressCap int) (s *bus.Stage, usual int) {
	t.Helper()
	c := bus.StageConfig{Concurrency: 4, EgressCap: egressCap, Blocking: true, Full: bus.Credit}
	s = bustest.Stage(t, b, "s", c, func(_ context.Context, e *bus.Envelope) error {
		if time.Sleep(time.Millisecond); e.Payload != nil {
			e.Push("slow")
		}
		return nil
	})
	bustest.Stage(t, b, "slow", bus.StageConfig{Concurrency: 1, Capacity: 4, Blocking: true}, takesTime(10*time.Millisecond))
	bustest.Start(t, b)
	for range 300 {
		require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
		time.Sleep(time.Millisecond)
	}
	return s, checkCredit(t, s).Window
}

func TestPublishesForLaterAreNoLump(t *testing.T) {
	const later = 300
	for _, shards := range []int{0, 4} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			s, usual := warmFork(t, b, 0)
			for range later {
				_, err := s.PublishAfter(t.Context(), time.Second, &bus.Envelope{})
				require.NoError(t, err)
			}
			for range 300 {
				_ = s.TryPublish(&bus.Envelope{Payload: true})
				time.Sleep(time.Millisecond)
			}
			assert.LessOrEqual(t, checkCredit(t, s).Window-later, 3*usual, "on %d shards", shards)
			time.Sleep(5 * time.Second)
		})
	}
}

// No claim ends while what is parked leaves. Each burst would find the room of the last one, and add to it.
func TestTheRoomForALumpGoesWithWhatIsParked(t *testing.T) {
	for _, shards := range []int{0, 4} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			s, usual := warmFork(t, b, 512)
			p := s.Producer()
			require.NoError(t, p.Acquire(t.Context(), 200))
			for range 200 {
				require.NoError(t, p.TryPublish(&bus.Envelope{Slip: bus.Via("slow")}))
			}
			p.Close()
			time.Sleep(5 * time.Second)
			assert.LessOrEqual(t, checkCredit(t, s).Window, 3*usual, "on %d shards", shards)
		})
	}
}
