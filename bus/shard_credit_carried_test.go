package bus_test

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// Each credit that is carried to a shard passes those who wait there, so that it always owes them its next one.
func TestCreditsThatAreCarriedBetweenShardsStarveNoOtherShard(t *testing.T) {
	const call = 5 * time.Millisecond
	bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
		c := bus.StageConfig{Full: bus.Credit, Capacity: 4, Concurrency: 4, Blocking: true}
		s := bustest.Stage(t, b, "s", c, func(context.Context, *bus.Envelope) error {
			time.Sleep(call)
			return nil
		})
		bustest.Start(t, b)
		flood, stop := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		for first := range 12 {
			wg.Go(func() {
				p := s.Producer()
				defer p.Close()
				for i := first; p.Acquire(flood, 1) == nil; i++ {
					_ = p.Publish(flood, &bus.Envelope{Key: "0-" + strconv.Itoa(i%3)}) // three shards; refused at the end only
				}
			})
		}
		for i := range 16 {
			time.Sleep(10 * call)
			ctx, cancel := context.WithTimeout(t.Context(), 200*call)
			assert.NoError(t, s.Publish(ctx, &bus.Envelope{Key: strconv.Itoa(i)}), "key %d", i)
			cancel()
		}
		stop()
		wg.Wait()
		bustest.Drain(t, b)
	})
}

// A publish keeps the credit that it is about to spend from being called back. That must end if it is refused.
func TestARefusedPublishKeepsNoCreditThatWasNotAcquired(t *testing.T) {
	ways := map[string]func(context.Context, *bus.Producer) error{
		"single": func(ctx context.Context, p *bus.Producer) error { return p.Publish(ctx, &bus.Envelope{}) },
		"batch": func(ctx context.Context, p *bus.Producer) error {
			batch := p.Begin(4)
			for range 4 {
				batch.Next()
			}
			_, err := batch.Publish(ctx)
			return err
		},
	}
	for name, publish := range ways {
		for key := range 4 { // the credits are on the shard of the refused publish, or on another one
			for _, acquired := range []int{0, 1} {
				t.Run(fmt.Sprintf("%s, key %d, %d acquired", name, key, acquired), func(t *testing.T) {
					refuseBesideCredits(t, publish, strconv.Itoa(key), acquired)
				})
			}
		}
	}
}

func refuseBesideCredits(t *testing.T, publish func(context.Context, *bus.Producer) error, key string, acquired int) {
	t.Helper()
	const window = 64
	bustest.Run(t, bus.Config{Shards: 2}, func(t *testing.T, b *bus.Bus) {
		c := bus.StageConfig{Full: bus.Credit, Credit: bus.CreditConfig{Window: window, Exclusive: -1}}
		s := bustest.Stage(t, b, "s", c, func(context.Context, *bus.Envelope) error { return nil })
		bustest.Start(t, b)
		p, other := s.Producer(), s.Producer()
		defer p.Close()
		defer other.Close()
		require.NoError(t, other.TryAcquire(1))
		other.Return(window)
		require.NoError(t, p.Publish(t.Context(), &bus.Envelope{Key: key}))
		require.NoError(t, p.Publish(t.Context(), &bus.Envelope{Key: key}))
		require.Positive(t, p.Credits(), "granted ahead")
		if acquired > 0 {
			require.NoError(t, p.TryAcquire(acquired))
		}
		over, cancel := context.WithCancel(t.Context())
		cancel()
		require.ErrorIs(t, publish(over, p), context.Canceled)

		began := time.Now()
		require.NoError(t, other.Acquire(t.Context(), window-acquired))
		require.Less(t, time.Since(began), 10*time.Millisecond, "it has waited for the lease")
		require.ErrorIs(t, s.TryPublish(&bus.Envelope{}), bus.ErrNoCredit)
		require.Equal(t, acquired, p.Credits())
		bustest.Drain(t, b)
	})
}

// After one with a deadline the envelopes go one by one, and not all to the shard that their credits were carried to.
func TestABatchThatIsSpreadKeepsNoCreditThatWasNotAcquired(t *testing.T) {
	const window, size = 1024, 8
	bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
		c := bus.StageConfig{Full: bus.Credit, Spread: true, Credit: bus.CreditConfig{Window: window, Exclusive: -1}}
		s := bustest.Stage(t, b, "s", c, func(context.Context, *bus.Envelope) error {
			time.Sleep(40 * time.Nanosecond)
			return nil
		})
		bustest.Start(t, b)
		p, other := s.Producer(), s.Producer()
		defer p.Close()
		defer other.Close()
		require.NoError(t, other.TryAcquire(1))
		other.Return(1)
		require.NoError(t, p.Publish(t.Context(), &bus.Envelope{}))
		for range 2 {
			time.Sleep(10 * time.Microsecond)
			require.NoError(t, p.TryAcquire(1))
			p.Return(1)
			batch := p.Begin(size)
			batch.Next().SetDeadline(time.Now().Add(time.Millisecond))
			for range size - 1 {
				batch.Next()
			}
			_, err := batch.Publish(t.Context())
			require.NoError(t, err)
		}
		began := time.Now()
		require.NoError(t, other.Acquire(t.Context(), window))
		require.Less(t, time.Since(began), 10*time.Millisecond, "it has waited for the lease")
		bustest.Drain(t, b)
	})
}

// The stage hears late of what a lane has spent. That credit must not pass for an acquired one, whose place another takes.
func TestACreditThatWasJustSpentKeepsNoOtherFromBeingCalledBack(t *testing.T) {
	const window = 256
	for key := range 4 { // some are on another shard than what has no key
		bustest.Run(t, bus.Config{Shards: 2}, func(t *testing.T, b *bus.Bus) {
			gate := bustest.NewGate()
			c := bus.StageConfig{Full: bus.Credit, Credit: bus.CreditConfig{Window: window, Exclusive: -1}}
			s := bustest.Stage(t, b, "s", c, gate.Handler(nil))
			bustest.Start(t, b)
			p, other := s.Producer(), s.Producer()
			defer p.Close()
			defer other.Close()
			keyed := &bus.Envelope{Key: strconv.Itoa(key)}
			require.NoError(t, p.Publish(t.Context(), keyed))
			require.NoError(t, p.Publish(t.Context(), &bus.Envelope{}))
			synctest.Wait()
			require.NoError(t, p.TryAcquire(1))
			require.NoError(t, p.Publish(t.Context(), &bus.Envelope{}))
			over, cancel := context.WithCancel(t.Context())
			cancel()
			require.ErrorIs(t, p.Publish(over, keyed), context.Canceled)
			gate.Open()

			began := time.Now()
			require.NoError(t, other.Acquire(t.Context(), window))
			require.Less(t, time.Since(began), 10*time.Millisecond, "with key %d it has waited for the lease", key)
			bustest.Drain(t, b)
		})
	}
}
