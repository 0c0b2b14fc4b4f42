package bus_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/internal/memtest"
	"github.com/sedabus/seda/retry"
)

// knownSlow is when handlers are known to be slow. Until then a shard waits for its own credits.
const knownSlow = 10 * time.Millisecond

// heldUp adds a stage with Credit in which no work ends before the gate is opened.
func heldUp(t *testing.T, b *bus.Bus, c bus.StageConfig) (*bus.Stage, *bustest.Gate) {
	t.Helper()
	gate := bustest.NewGate()
	c.Full, c.Blocking = bus.Credit, true
	return bustest.Stage(t, b, "s", c, gate.Handler(nil)), gate
}

// One shard has more than its part of the window, which the capacity cuts for a while.
func TestAHigherCapacityOpensTheWindowAndNoMore(t *testing.T) {
	const window = 12
	for _, shards := range []int{0, 2, 4} {
		for _, hot := range []string{"a", "b", "c", "d"} {
			for _, way := range []string{"publishes", "hops"} {
				onShards(t, fmt.Sprint(shards, hot, way), shards, func(t *testing.T, b *bus.Bus) {
					s, gate := heldUp(t, b, bus.StageConfig{Credit: bus.CreditConfig{Window: window}})
					defer gate.Open()
					for range window - 2 {
						require.NoError(t, s.TryPublish(&bus.Envelope{Key: hot}))
					}
					require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Capacity = 4 }))
					door, slip, escapes := s, bus.Slip{}, 0
					if way == "hops" {
						door, slip, escapes = newSleeper(t, b, "front", bus.StageConfig{}, 0).Stage, bus.Via("s"), max(1, shards)
					}
					for i := range 3 * window {
						go func() { _ = door.Publish(t.Context(), &bus.Envelope{Key: fmt.Sprint(i), Slip: slip}) }()
					}
					time.Sleep(knownSlow)
					require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Capacity = 64 }))
					time.Sleep(knownSlow)
					var st bus.StageStats
					s.ReadStats(&st) // the first look, which may let in what was forgotten
					require.EqualValues(t, window+escapes, st.Entered)
				})
			}
		}
	}
}

// Who waits has called back what was granted ahead when it came, and would get later ones only when their lease ends.
func TestNoCreditsAreGrantedAheadWhileOthersWait(t *testing.T) {
	const window = 32
	for _, shards := range []int{0, 4} {
		onShards(t, fmt.Sprint(shards), shards, func(t *testing.T, b *bus.Bus) {
			s, gate := heldUp(t, b, bus.StageConfig{
				Classes: []bus.Class{{Name: "only"}}, Credit: bus.CreditConfig{Window: bus.CreditNone, Exclusive: -1},
			})
			defer gate.Open()
			p, served := s.Producer(), make(chan error, window)
			defer p.Close()
			go func() { served <- p.Acquire(t.Context(), 1) }()
			synctest.Wait()
			for range window - 1 {
				go func() { served <- s.Publish(t.Context(), &bus.Envelope{}) }()
			}
			synctest.Wait()
			require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Credit.Window = window }))
			time.Sleep(knownSlow)
			require.Len(t, served, window)
			for range window {
				require.NoError(t, <-served)
			}
		})
	}
}

func TestAWaitForCreditsEndsWithThePolicy(t *testing.T) {
	for _, shards := range []int{0, 2} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", credit(bus.CreditNone), ack)
			bustest.Start(t, b)
			p, done := s.Producer(), make(chan error, 1)
			defer p.Close()
			go func() { done <- p.Publish(t.Context(), &bus.Envelope{}) }()
			time.Sleep(time.Second)
			require.True(t, p.Blocked().Waits)
			require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Full = bus.Block }))
			require.NoError(t, <-done)
			time.Sleep(time.Hour)
			require.False(t, p.Blocked().Waits)
			require.Equal(t, time.Second, p.Blocked().Total)
		})
	}
}

func TestAnAcquireThatNoWindowCanHaveDoesNotWaitForOne(t *testing.T) {
	for _, shards := range []int{0, 1} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", credit(bus.CreditNone), ack)
			bustest.Start(t, b)
			p := s.Producer()
			defer p.Close()
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()
			require.ErrorIs(t, p.Acquire(ctx, math.MaxInt), bus.ErrInvalid)
		})
	}
}

// The shard of the key has borrowed all credits, and the shares of the new reserve are uneven: one part has a place
// too many at first, and another one too few.
func TestWaitingPublishersGetNoneOfAHopReserveThatIsTuned(t *testing.T) {
	for _, c := range []struct {
		shards   int
		from, to bus.CreditConfig
	}{
		{0, bus.CreditConfig{Window: 131, HopReserve: 96}, bus.CreditConfig{Window: 48, HopReserve: 13}},
		{2, bus.CreditConfig{Window: 131, HopReserve: 96}, bus.CreditConfig{Window: 48, HopReserve: 13}},
		{8, bus.CreditConfig{Window: 61, HopReserve: 24}, bus.CreditConfig{Window: 48, HopReserve: 13}},
		{4, bus.CreditConfig{Window: 61, HopReserve: 24}, bus.CreditConfig{Window: 64, HopReserve: 25}},
	} {
		for _, hot := range []string{"a", "b", "c", "d", "e", "f"} {
			onShards(t, fmt.Sprint(c.shards, hot), c.shards, func(t *testing.T, b *bus.Bus) {
				s, gate := heldUp(t, b, bus.StageConfig{Capacity: 131, Credit: c.from})
				defer gate.Open()
				var waiting sync.WaitGroup
				defer waiting.Wait()
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				for range 64 {
					waiting.Go(func() { _ = s.Publish(ctx, &bus.Envelope{Key: hot}) })
				}
				time.Sleep(knownSlow)
				var was, st bus.StageStats
				s.ReadStats(&was)
				require.EqualValues(t, c.from.Window-c.from.HopReserve, was.Entered)
				require.NoError(t, s.Tune(func(s *bus.StageConfig) { s.Credit = c.to }))
				time.Sleep(knownSlow)
				s.ReadStats(&st)
				require.EqualValues(t, max(int(was.Entered), c.to.Window-c.to.HopReserve), st.Entered)
			})
		}
	}
}

// crowdAt has n publishers wait at s, and returns what sends those away who still do.
func crowdAt(t *testing.T, s *bus.Stage, n int) (leave func()) {
	t.Helper()
	var waiting sync.WaitGroup
	ctx, cancel := context.WithCancel(t.Context())
	for range n {
		waiting.Go(func() { _ = s.Publish(ctx, &bus.Envelope{}) })
	}
	time.Sleep(knownSlow)
	return func() {
		cancel()
		waiting.Wait()
	}
}

func requireHeld(t *testing.T, s *bus.Stage, want int) {
	t.Helper()
	time.Sleep(knownSlow)
	var st bus.StageStats
	s.ReadStats(&st)
	require.Equal(t, want, st.Depth+st.InFlight)
}

func requireAllCreditsFree(t *testing.T, s *bus.Stage, window int) {
	t.Helper()
	requireHeld(t, s, 0)
	var c bus.CreditState
	s.ReadCredit(&c)
	require.Zero(t, c.Used)
	require.Equal(t, window, c.Free)
}

// Publishers wait under Block at a full stage. Each call fails once, so that those from before the change wait again.
func TestAChangeToCreditCountsTheCallsThatRun(t *testing.T) {
	const running, capacity = 4, 12
	for _, shards := range []int{0, 2, 4} {
		for _, batch := range []int{1, 8} {
			for _, to := range []struct{ window, concurrency int }{{8, running}, {12, running}, {24, running}, {24, 1}} {
				onShards(t, fmt.Sprint(shards, batch, to), shards, func(t *testing.T, b *bus.Bus) {
					gate := bustest.NewGate()
					defer gate.Open()
					c := bus.StageConfig{Capacity: capacity, Concurrency: running, Batch: batch, Blocking: true, Retry: retry.Policy{MaxAttempts: 2}}
					s := bustest.Stage(t, b, "s", c, gate.Handler(func(_ context.Context, e *bus.Envelope) error {
						if e.Attempt() == 1 {
							return errors.New("once")
						}
						return nil
					}))
					leave := crowdAt(t, s, 64)
					defer leave()
					requireHeld(t, s, capacity+running)
					require.NoError(t, s.Tune(func(c *bus.StageConfig) {
						c.Full, c.Credit.Window, c.Capacity, c.Concurrency = bus.Credit, to.window, max(capacity, to.window), to.concurrency
					}))
					requireHeld(t, s, max(capacity+running, to.window))
					var st bus.CreditState
					s.ReadCredit(&st)
					require.Equal(t, max(capacity+running, to.window), st.Used)
					gate.Pass(3 * capacity)
					requireHeld(t, s, to.window)
					gate.Open()
					requireAllCreditsFree(t, s, to.window)
				})
			}
		}
	}
}

func TestAChangeToCreditCountsWhatConsumersHave(t *testing.T) {
	const window = 8
	for _, shards := range []int{0, 2} {
		onShards(t, fmt.Sprint(shards), shards, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{Pull: true, Retry: retry.Policy{MaxAttempts: 2}}, nil)
			receive := func() *bus.Lease {
				l, err := s.Receive(t.Context())
				require.NoError(t, err)
				return l
			}
			crowdAt(t, s, 2)()
			acked, nacked := receive(), receive()
			require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Full, c.Credit.Window = bus.Credit, window }))
			crowdAt(t, s, 2*window)()
			requireHeld(t, s, window)
			require.NoError(t, acked.Ack())
			require.NoError(t, nacked.Nack(nil))
			for range window - 1 {
				require.NoError(t, receive().Ack())
			}
			requireAllCreditsFree(t, s, window)
		})
	}
}

// The calls have all credits, and hang: as many places would be missing for as long. Each fails once, so that it waits again.
func TestAChangeFromCreditFreesThePlacesOfTheCallsThatRun(t *testing.T) {
	const running = 4
	for _, shards := range []int{0, 2, 4} {
		for _, batch := range []int{1, 8} {
			for _, capacity := range []int{2, running, 12} {
				onShards(t, fmt.Sprint(shards, batch, capacity), shards, func(t *testing.T, b *bus.Bus) {
					gate := bustest.NewGate()
					defer gate.Open()
					c := bus.StageConfig{Capacity: 12, Concurrency: running, Batch: batch, Blocking: true, Full: bus.Credit, Retry: retry.Policy{MaxAttempts: 2}}
					c.Credit.Window = running
					s := bustest.Stage(t, b, "s", c, gate.Handler(func(_ context.Context, e *bus.Envelope) error {
						if e.Attempt() == 1 {
							return errors.New("once")
						}
						return nil
					}))
					leave := crowdAt(t, s, 64)
					defer leave()
					requireHeld(t, s, running)
					require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Full, c.Capacity = bus.Block, capacity }))
					requireHeld(t, s, capacity+running)
					gate.Open()
					requireAllPlacesFree(t, b, s)
				})
			}
		}
	}
}

func TestAChangeFromCreditFreesThePlacesOfWhatConsumersHave(t *testing.T) {
	for _, shards := range []int{0, 2} {
		onShards(t, fmt.Sprint(shards), shards, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: 2, Pull: true, Full: bus.Credit, Retry: retry.Policy{MaxAttempts: 2}}, nil)
			crowdAt(t, s, 2)()
			acked, nacked := must(s.Receive(t.Context())), must(s.Receive(t.Context()))
			require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Full = bus.Reject }))
			for range 2 {
				require.NoError(t, s.TryPublish(&bus.Envelope{}))
			}
			require.ErrorIs(t, s.TryPublish(&bus.Envelope{}), bus.ErrFull)
			require.NoError(t, acked.Ack())
			require.NoError(t, nacked.Nack(nil))
			for range 3 {
				require.NoError(t, must(s.Receive(t.Context())).Ack())
			}
			requireAllPlacesFree(t, b, s)
		})
	}
}

func requireAllPlacesFree(t *testing.T, b *bus.Bus, s *bus.Stage) {
	t.Helper()
	requireHeld(t, s, 0)
	b.CallBack()
	time.Sleep(time.Minute)
	require.NoError(t, b.CheckRest())
}

// Each change to Credit makes new books, of more than a kilobyte.
func TestCreditThatWasSwitchedOffKeepsNoMemoryUntilItsLeaseEnds(t *testing.T) {
	const changes, allowed = 1000, 400 << 10
	runInBothModes(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, ack)
		bustest.Start(t, b)
		p := s.Producer()
		before := memtest.Live()
		for range changes {
			require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Full, c.Credit.Lease = bus.Credit, time.Hour }))
			require.NoError(t, p.TryAcquire(1))
			require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Full, c.Credit = bus.Block, bus.CreditConfig{} }))
			time.Sleep(time.Second)
		}
		require.Less(t, memtest.Live()-before, int64(allowed))
		p.Close()
		bustest.Drain(t, b)
	})
}
