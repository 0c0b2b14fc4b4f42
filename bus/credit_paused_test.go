package bus_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/retry"
	"github.com/sedabus/seda/shedder"
)

// keyOutage is an ordered stage with Credit, fed by one producer that reads a source at a steady rate.
type keyOutage struct {
	keys, handlers, window int
	percent                int  // of the work is for the keys that are down
	shed                   bool // without a shedder the outage ends before the lines fill the capacity
}

func TestKeysThatAreDownDoNotTakeTheCreditsOfOthers(t *testing.T) {
	for name, k := range map[string]keyOutage{
		"one key":               {keys: 1, handlers: 8, percent: 10},
		"one handler":           {keys: 1, handlers: 1, percent: 10},
		"more keys than credit": {keys: 25, handlers: 8, percent: 10},
		"a long line to drain":  {keys: 1, handlers: 8, percent: 25},
		"down for good":         {keys: 1, handlers: 8, percent: 25, shed: true},
		"a fixed window":        {keys: 5, handlers: 8, percent: 25, shed: true, window: 128},
	} {
		for _, shards := range []int{0, 4} {
			t.Run(fmt.Sprint(name, ", ", shards, " shards"), func(t *testing.T) {
				c := bus.Config{Shards: shards}
				if k.shed {
					c.NewShedder = shedder.Default
				}
				bustest.Run(t, c, k.run)
			})
		}
	}
}

func (k keyOutage) run(t *testing.T, b *bus.Bus) {
	const envelopes, from, until, gap = 3000, 300, 1500, 4 * time.Millisecond
	var down atomic.Bool
	s := failingKeys(t, b, &down, bus.StageConfig{Capacity: 512, Concurrency: k.handlers, Credit: bus.CreditConfig{Window: k.window}})
	p := s.Producer()
	defer p.Close()

	var lag time.Duration
	rnd, start, refused := rand.New(rand.NewPCG(1, 2)), time.Now(), 0
	for i := range envelopes {
		down.Store(i >= from && (i < until || k.shed))
		key := fmt.Sprint("h", rnd.IntN(200))
		if rnd.IntN(100) < k.percent {
			key = fmt.Sprint("d", rnd.IntN(k.keys))
		}
		require.NoError(t, p.Acquire(t.Context(), 1))
		if err := p.Publish(t.Context(), &bus.Envelope{Key: key}); err != nil {
			require.ErrorIs(t, err, bus.ErrShed)
			require.Equal(t, 1, p.Return(1))
			if key[0] == 'h' {
				refused++
			}
		}
		due := start.Add(time.Duration(i) * gap)
		lag = max(lag, time.Since(due))
		time.Sleep(time.Until(due.Add(gap)))
	}
	down.Store(false)
	bustest.Drain(t, b)
	assert.Less(t, lag, 200*time.Millisecond, "how far the producer has fallen behind its source")
	assert.Zero(t, refused, "refusals of healthy keys")
}

// failingKeys starts b with a stage in which keys that begin with d fail while down is set.
func failingKeys(t *testing.T, b *bus.Bus, down *atomic.Bool, c bus.StageConfig) *bus.Stage {
	t.Helper()
	c.Full, c.Order, c.Blocking = bus.Credit, bus.ByKey, true
	c.Retry = retry.Policy{MaxAttempts: 4, Kind: retry.Constant, Base: time.Second}
	s := bustest.Stage(t, b, "deliver", c, func(_ context.Context, e *bus.Envelope) error {
		time.Sleep(time.Duration(c.Concurrency) * time.Millisecond)
		if e.Key[0] == 'd' && down.Load() {
			return assert.AnError
		}
		return nil
	})
	bustest.Start(t, b)
	return s
}

func TestTheRoomForAPausedKeyEndsWithItsLine(t *testing.T) {
	const line = 200
	for name, meanwhile := range map[string]func(*bus.Bus, *bus.Stage) error{
		"nothing": func(*bus.Bus, *bus.Stage) error { return nil },
		"reshard": func(b *bus.Bus, _ *bus.Stage) error { return b.Tune(func(c *bus.Config) { c.Shards = 2 }) },
		"another policy": func(_ *bus.Bus, s *bus.Stage) error {
			return errors.Join(s.Tune(func(c *bus.StageConfig) { c.Full = bus.Block }), s.Tune(func(c *bus.StageConfig) { c.Full = bus.Credit }))
		},
	} {
		t.Run(name, func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
				var down atomic.Bool
				s := failingKeys(t, b, &down, bus.StageConfig{Concurrency: 4})
				feed := func(key func(int) string) int {
					for i := range line {
						require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: key(i)}))
						time.Sleep(2 * time.Millisecond)
					}
					var st bus.CreditState
					s.ReadCredit(&st)
					return st.Window
				}
				healthy := func(i int) string { return fmt.Sprint("h", i) }
				usual := feed(healthy)
				down.Store(true)
				require.Greater(t, feed(func(int) string { return "d" }), line)
				require.NoError(t, meanwhile(b, s))
				down.Store(false)
				time.Sleep(time.Minute)
				assert.LessOrEqual(t, feed(healthy), 2*usual)
				bustest.Drain(t, b)
			})
		})
	}
}

// Only lines get room. If a dependency fails for all keys, the retries must still hold the producers back.
func TestRetriesOfManyKeysKeepTheirCredits(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		var down atomic.Bool
		down.Store(true)
		s, accepted := failingKeys(t, b, &down, bus.StageConfig{Concurrency: 4}), 0
		for i := range 500 {
			if s.TryPublish(&bus.Envelope{Key: fmt.Sprint("d", i)}) == nil {
				accepted++
			}
			time.Sleep(2 * time.Millisecond)
		}
		down.Store(false)
		bustest.Drain(t, b)
		assert.Less(t, accepted, 100)
	})
}

// A part that loses its home handles nothing more, and would never renew its room.
func TestTheRoomForAPausedKeyDoesNotStayBehindInAMove(t *testing.T) {
	for key := range 8 {
		bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
			var down atomic.Bool
			down.Store(true)
			s := failingKeys(t, b, &down, bus.StageConfig{Concurrency: 4})
			for range 100 {
				require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: fmt.Sprint("d", key)}))
				time.Sleep(time.Millisecond)
			}
			for _, shards := range []int{8, 4, 2, 1} {
				require.NoError(t, b.Tune(func(c *bus.Config) { c.Shards = shards }))
				time.Sleep(time.Millisecond)
			}
			down.Store(false)
			time.Sleep(time.Minute)
			assert.Less(t, windowNowOf(s), 50)
			bustest.Drain(t, b)
		})
	}
}

func windowNowOf(s *bus.Stage) int {
	var st bus.CreditState
	s.ReadCredit(&st)
	return st.Window
}

// The line is shorter than a step of the room, and the Acquire needs every other credit.
func TestALargeAcquireDoesNotWaitForAShortPausedLine(t *testing.T) {
	for _, shards := range []int{0, 4} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			var down atomic.Bool
			down.Store(true)
			s := failingKeys(t, b, &down, bus.StageConfig{Concurrency: 8})
			p := s.Producer()
			defer p.Close()
			for range 2 {
				require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: "d"}))
			}
			time.Sleep(100 * time.Millisecond)
			start := time.Now()
			require.NoError(t, p.Acquire(t.Context(), 200))
			assert.Less(t, time.Since(start), 100*time.Millisecond)
			p.Return(200)
			down.Store(false)
			bustest.Drain(t, b)
		})
	}
}

// No delivery ends and no publish waits: only the consumer that finds nothing sees the line grow.
func TestAPullStageMakesRoomForAPausedKey(t *testing.T) {
	for _, shards := range []int{0, 4} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			c := bus.StageConfig{Full: bus.Credit, Order: bus.ByKey, Pull: true, Retry: retry.Policy{MaxAttempts: 2}}
			s := bustest.Stage(t, b, "deliver", c, nil)
			bustest.Start(t, b)
			require.NoError(t, s.TryPublish(&bus.Envelope{Key: "d"}))
			l, err := s.Receive(t.Context())
			require.NoError(t, err)
			require.NoError(t, l.RetryAfter(time.Second))
			go func() {
				for l, err := s.Receive(t.Context()); err == nil; l, err = s.Receive(t.Context()) {
					assert.NoError(t, l.Ack())
				}
			}()
			refused := 0
			for range 500 {
				if time.Sleep(time.Millisecond); s.TryPublish(&bus.Envelope{Key: "d"}) != nil {
					refused++
				}
			}
			bustest.Drain(t, b)
			assert.Zero(t, refused)
		})
	}
}

// All keys are paused at once, and the producer has no end of work for them.
func TestABriefOutageOfFewKeysLeavesTheQueueShort(t *testing.T) {
	for _, shards := range []int{0, 4} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			start := time.Now()
			s := bustest.Stage(t, b, "deliver", bus.StageConfig{
				Full: bus.Credit, Order: bus.ByKey, Blocking: true, Concurrency: 8,
				Retry: retry.Policy{MaxAttempts: 4, Kind: retry.Constant, Base: 100 * time.Millisecond},
			}, func(context.Context, *bus.Envelope) error {
				time.Sleep(10 * time.Millisecond)
				if at := time.Since(start); at > time.Second && at < time.Second+50*time.Millisecond {
					return assert.AnError
				}
				return nil
			})
			bustest.Start(t, b)
			largest := 0
			for i := range 1000 {
				require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: fmt.Sprint(i % 4)}))
				largest = max(largest, windowNowOf(s))
			}
			bustest.Drain(t, b)
			assert.Less(t, largest, 100)
		})
	}
}
