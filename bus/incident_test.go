package bus_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/shedder"
)

func TestASuspendedBranchGetsNoOtherShed(t *testing.T) {
	for _, c := range []struct {
		shards, capacity int
		gap              time.Duration
	}{{0, 64, 5 * time.Millisecond}, {0, 256, time.Millisecond}, {4, 64, 5 * time.Millisecond}, {4, 256, time.Millisecond}} {
		bustest.Run(t, bus.Config{Shards: c.shards, NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
			stages := map[string]*sleeper{}
			for _, name := range []string{"first", "router", "good", "bad"} {
				stages[name] = newSleeper(t, b, name, bus.StageConfig{Concurrency: 4, Blocking: true, Capacity: c.capacity}, 3*time.Millisecond)
			}
			bustest.Start(t, b)
			time.AfterFunc(time.Second, func() { stages["bad"].Suspend(bus.Hold{}) })
			const n = 2000
			for range n {
				for _, branch := range []string{"good", "bad"} {
					_ = stages["first"].TryPublish(&bus.Envelope{Slip: bus.Via("router", branch)}) // or it is shed
					time.Sleep(c.gap)
				}
			}
			assert.InDelta(t, n, stages["good"].read().Completed, n/50, "%+v", c)
			stages["bad"].Resume("")
		})
	}
}

// Hops that were parked at a stage when it moved do not make it a stuck branch afterwards.
func TestABranchThatMovedWithParkedHopsIsNotShed(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 4, NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
		stages := map[string]*sleeper{}
		for _, name := range []string{"first", "router", "good", "bad"} {
			c := bus.StageConfig{Concurrency: 4, Blocking: true, Capacity: 64, HopTimeout: time.Minute}
			stages[name] = newSleeper(t, b, name, c, 3*time.Millisecond)
		}
		bustest.Start(t, b)
		publish := func(n int, branches ...string) {
			for i := range n * len(branches) {
				_ = stages["first"].TryPublish(&bus.Envelope{Slip: bus.Via("router", branches[i%len(branches)])}) // or it is shed
				time.Sleep(5 * time.Millisecond)
			}
		}
		publish(200, "good", "bad")
		stages["good"].Suspend(bus.Hold{})
		publish(200, "good")
		require.Positive(t, stages["router"].read().Parked)
		setShards(t, b, 2)
		stages["good"].Resume("")
		publish(500, "good", "bad")
		before := stages["good"].read().Completed
		stages["bad"].Suspend(bus.Hold{})
		const n = 1000
		publish(n, "good", "bad")
		assert.InDelta(t, n, stages["good"].read().Completed-before, n/50)
		stages["bad"].Resume("")
	})
}

func TestTheEgressCapHolds(t *testing.T) {
	// steady wants all of 500 envelopes through s, and a next stage that takes ten seconds for them.
	steady := func(t *testing.T, b *bus.Bus, s *bus.Stage) {
		const n = 500
		newSleeper(t, b, "next", serial(4), 20*time.Millisecond)
		for i := range n {
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: fmt.Sprint(i), Slip: bus.Via("next")}))
		}
		time.Sleep(time.Minute)
		require.EqualValues(t, n, bustest.RequireBalanced(t, b).Completed)
	}
	onShards(t, "for all shards together", 16, func(t *testing.T, b *bus.Bus) {
		steady(t, b, newSleeper(t, b, "s", bus.StageConfig{Concurrency: 32, Blocking: true}, time.Millisecond).Stage)
	})
	for _, shards := range []int{0, 4} {
		for _, order := range []bus.Order{bus.Unordered, bus.ByKey} {
			onShards(t, fmt.Sprint("for retries, ", order, ", shards ", shards), shards, func(t *testing.T, b *bus.Bus) {
				steady(t, b, bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: 4, Order: order}, func(_ context.Context, e *bus.Envelope) error {
					if e.Attempt() == 1 {
						return bus.RetryAfter(time.Second)
					}
					return nil
				}))
			})
		}
	}
}

func TestWhatExpiresWhileParkedIsNoLetter(t *testing.T) {
	onShards(t, "unsharded", 0, func(t *testing.T, b *bus.Bus) {
		s, next := newSleeper(t, b, "s", serial(8), 0), newSleeper(t, b, "next", serial(1), 0)
		next.Suspend(bus.Hold{})
		e := bus.Envelope{Slip: bus.Via("next")}
		e.SetDeadline(time.Now().Add(time.Second))
		for range 5 {
			require.NoError(t, s.Publish(t.Context(), &e))
		}
		time.Sleep(time.Minute)
		next.Resume("")
		require.EqualValues(t, 5, bustest.Drain(t, b).Stats.Dropped[reason.Expired])
	})
}

func TestShedInsideSparesAHealthyBranch(t *testing.T) {
	for _, shards := range []int{0, 4} {
		bustest.Run(t, bus.Config{Shards: shards, NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
			stages := map[string]*sleeper{}
			for _, name := range []string{"first", "router", "good", "bad"} {
				c := bus.StageConfig{Concurrency: 4, Blocking: true, Capacity: 64, ShedInside: name == "router"}
				stages[name] = newSleeper(t, b, name, c, 3*time.Millisecond)
			}
			bustest.Start(t, b)
			time.AfterFunc(time.Second, func() { stages["bad"].Suspend(bus.Hold{}) })
			const n = 1000
			accepted := 0
			for range n {
				for _, branch := range []string{"good", "bad"} {
					if stages["first"].TryPublish(&bus.Envelope{Slip: bus.Via("router", branch)}) == nil && branch == "good" {
						accepted++
					}
					time.Sleep(5 * time.Millisecond)
				}
			}
			assert.InDelta(t, n, stages["good"].read().Completed, n/50, "shards %d, accepted %d", shards, accepted)
			stages["bad"].Resume("")
		})
	}
}

func TestLowWorkThatIsSetAsideIsNotAheadOfHigh(t *testing.T) {
	for _, forks := range []bool{false, true} {
		bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
			s := newSleeper(t, b, "s", twoClasses(bus.StageConfig{Concurrency: 4, Capacity: 256, Shedder: shedder.Default("s")}), 3*time.Millisecond)
			newSleeper(t, b, "next", serial(2), 5*time.Millisecond)
			bustest.Start(t, b)
			shed := 0
			for i := range 5000 {
				time.Sleep(time.Millisecond)
				e := bus.Envelope{Slip: bus.Via("next"), Meta: &bus.Meta{Class: "low"}}
				switch {
				case i == 1001 && forks:
					e.Slip = bus.Slip{} // a single one that ends here
				case i%20 == 0:
					e.Meta.Class = "high"
				}
				if s.TryPublish(&e) != nil && i%20 == 0 {
					shed++
				}
			}
			assert.Zero(t, shed, "of 250 of the high class; one went another way: %v", forks)
		})
	}
}

func TestTheEgressCapHoldsForRetriesBesideARing(t *testing.T) {
	for _, ring := range []bool{false, true} {
		onShards(t, fmt.Sprint("after a ring: ", ring), 0, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: 4, Capacity: 500}, func(_ context.Context, e *bus.Envelope) error {
				time.Sleep(time.Millisecond)
				if e.Payload != nil && e.Attempt() == 1 {
					return bus.RetryAfter(time.Second)
				}
				return nil
			})
			newSleeper(t, b, "other", serial(4), time.Millisecond)
			newSleeper(t, b, "next", serial(4), 20*time.Millisecond)
			for i := 0; ring && i < 600; i++ {
				require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Slip: bus.Via("other", "s")}))
			}
			time.Sleep(time.Hour)
			for range 500 {
				require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Payload: 1, Slip: bus.Via("next")}))
			}
			time.Sleep(time.Minute)
			assert.Zero(t, bustest.RequireBalanced(t, b).DeadLettered)
		})
	}
}

// Hops that handlers push are not held back by the egress cap, and can keep an edge at it for good.
func TestPushedHopsDoNotStarveASlipOfTheSameStage(t *testing.T) {
	for _, tc := range []struct {
		order   bus.Order
		retry   bool
		shards  int
		workers int
	}{{workers: 1}, {workers: 1, retry: true}, {workers: 4, shards: 2}, {workers: 4, order: bus.ByKey}, {workers: 4, order: bus.ByKey, shards: 2}} {
		onShards(t, fmt.Sprintf("%+v", tc), tc.shards, func(t *testing.T, b *bus.Bus) {
			newSleeper(t, b, "next", serial(4), 2*time.Millisecond)
			c := bus.StageConfig{Concurrency: tc.workers, Capacity: 64, Order: tc.order, Blocking: true}
			s := bustest.Stage(t, b, "s", c, func(_ context.Context, e *bus.Envelope) error {
				if e.Payload == nil {
					e.Push("next")
				} else if tc.retry && e.Attempt() == 1 {
					return bus.RetryAfter(time.Second)
				}
				return nil
			})
			flood := func() {
				saturate(func(ctx context.Context, e *bus.Envelope) error { e.Key = "flood"; return s.Publish(ctx, e) }, 0)
			}
			if tc.retry {
				time.AfterFunc(time.Millisecond, flood)
			} else {
				flood()
				time.Sleep(time.Second)
			}
			ctx, cancel := context.WithCancel(t.Context())
			time.AfterFunc(30*time.Second, cancel)
			for key := range 8 {
				_, err := s.Call(ctx, &bus.Envelope{Key: fmt.Sprint(key), Payload: 1, Slip: bus.Via("next")})
				assert.NoError(t, err)
			}
		})
	}
}
