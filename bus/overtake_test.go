package bus_test

import (
	"context"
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

// requireOrderBehind publishes three envelopes of one key to the stage that first makes, which gets them in one claim,
// and wants them in order at the next one. Who hands the first of them on is held up, as by the scheduler.
func requireOrderBehind(t *testing.T, first func(*testing.T, *bus.Bus) *bus.Stage) {
	t.Helper()
	var was atomic.Bool
	holdUp := &advanceJournal{func() {
		if !was.Swap(true) {
			time.Sleep(time.Second)
		}
	}}
	bustest.Run(t, bus.Config{Journal: holdUp}, func(t *testing.T, b *bus.Bus) {
		var got []any
		bustest.Stage(t, b, "next", bus.StageConfig{Order: bus.InOrder}, func(_ context.Context, e *bus.Envelope) error {
			got = append(got, e.Payload)
			return nil
		})
		s := first(t, b)
		bustest.Start(t, b)
		s.Suspend(bus.Hold{})
		for i := range 3 {
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: "k", Payload: i, Slip: bus.Via("next")}))
		}
		s.Resume("")
		time.Sleep(time.Minute)
		bustest.Drain(t, b)
		require.Equal(t, []any{0, 1, 2}, got)
	})
}

func TestARetryDoesNotOvertakeWhatCameBeforeIt(t *testing.T) {
	requireOrderBehind(t, func(t *testing.T, b *bus.Bus) *bus.Stage {
		return bustest.Stage(t, b, "s", bus.StageConfig{Order: bus.ByKey, Concurrency: 2, Batch: 8}, func(_ context.Context, e *bus.Envelope) error {
			if e.Payload == 1 && e.Attempt() == 1 {
				return bus.RetryAfter(time.Millisecond)
			}
			return nil
		})
	})
}

func TestWhatTravelsOnFromATopicKeepsItsOrder(t *testing.T) {
	requireOrderBehind(t, func(t *testing.T, b *bus.Bus) *bus.Stage {
		topic := bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub}, nil)
		late := must(topic.Subscribe("late", bus.StageConfig{Batch: 8}, bus.LagWait, func(context.Context, *bus.Envelope) error { return nil }))
		late.Suspend(bus.Hold{}) // it is the last for the first envelope, and the other one for the rest
		must(topic.Subscribe("slow", bus.StageConfig{Batch: 1}, bus.LagWait, func(_ context.Context, e *bus.Envelope) error {
			if e.Payload == 1 {
				late.Resume("")
			}
			time.Sleep(10 * time.Millisecond)
			return nil
		}))
		require.NoError(t, topic.Tune(func(c *bus.StageConfig) { c.Batch = 8 }))
		return topic
	})
}

func TestWhatTravelsOnFromATopicOfATopicKeepsItsOrder(t *testing.T) {
	requireOrderBehind(t, func(t *testing.T, b *bus.Bus) *bus.Stage {
		c := bus.StageConfig{Delivery: bus.PubSub, Batch: 8}
		outer := bustest.Stage(t, b, "topic", c, nil)
		inner := must(outer.Subscribe("inner", c, bus.LagWait, nil))
		late := must(inner.Subscribe("late", bus.StageConfig{Batch: 8}, bus.LagWait, ack))
		late.Suspend(bus.Hold{})
		must(inner.Subscribe("slow", bus.StageConfig{Batch: 1}, bus.LagWait, func(_ context.Context, e *bus.Envelope) error {
			if e.Payload == 1 {
				late.Resume("")
			}
			time.Sleep(10 * time.Millisecond)
			return nil
		}))
		return outer
	})
}

func TestATopicWaitsWhileWhatTravelsOnIsHeldUp(t *testing.T) {
	disk := journalFunc(func(entries []bus.Entry) error {
		if entries[0].Op == bus.OpAdvance { // a time for each call would be shared, and hold nothing up
			time.Sleep(time.Duration(len(entries)) * 5 * time.Millisecond)
		}
		return nil
	})
	for _, order := range []bus.Order{bus.Unordered, bus.InOrder} {
		bustest.Run(t, bus.Config{Journal: &disk}, func(t *testing.T, b *bus.Bus) {
			topic := bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub, Capacity: 8, Order: order}, nil)
			for _, name := range []string{"one", "other"} {
				s := newSleeper(t, b, name, bus.StageConfig{Concurrency: 4, Capacity: 8}, time.Millisecond)
				require.NoError(t, topic.SubscribeStage(s.Stage, bus.LagWait))
			}
			next := newSleeper(t, b, "next", bus.StageConfig{}, 0)
			bustest.Start(t, b)
			saturate(topic.Publish, 0, "next")
			assert.Less(t, mostHeld(topic), 120)
			const could = 2000 // they come in lumps of up to 64
			before, _ := next.counts()
			time.Sleep(could * 5 * time.Millisecond)
			after, _ := next.counts()
			assert.Greater(t, float64(after-before)/could, 0.95)
		})
	}
}

// The move has to fall into a claim, so this takes real time and many.
func TestKeysKeepTheirOrderWhileTheNextStageMoves(t *testing.T) {
	const keys, publishers = 31, 4
	b := newBus(t, bus.Config{Shards: 8})
	var last [publishers * keys]int
	var wrong atomic.Int64
	s := addStage(t, b, "s", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
		n, _ := e.Payload.(int)
		if n < last[n%len(last)] {
			wrong.Add(1)
		}
		last[n%len(last)] = n
		return nil
	})
	next := addStage(t, b, "next", bus.StageConfig{Capacity: 64}, func(context.Context, *bus.Envelope) error { return nil })
	require.NoError(t, b.Start())
	n := scaled(600_000, 20_000_000)
	if underRace {
		n /= 100
	}
	var wg sync.WaitGroup
	for p := range publishers {
		wg.Go(func() {
			e := bus.Envelope{Slip: bus.Via("next")}
			for i := p; i < n; i += publishers {
				e.Key, e.Payload = strconv.Itoa(i%keys), i
				assert.NoError(t, s.Publish(t.Context(), &e))
				if i%201 == 0 {
					assert.NoError(t, next.Tune(func(c *bus.StageConfig) { c.Concurrency = []int{2, 3, 8, 1, 5}[i%5] }))
				}
			}
		})
	}
	wg.Wait()
	finish(t, b)
	require.Zero(t, wrong.Load())
}

func TestAnAppendedHeaderStaysWithItsEnvelope(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, bus.Typed(func(_ context.Context, user string, e *bus.Envelope) error {
			e.Headers = append(e.Headers, bus.Header{Name: "user", Value: user})
			return nil
		}))
		bustest.Stage(t, b, "next", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
			time.Sleep(time.Second)
			user, _ := e.Header("user")
			assert.Equal(t, e.Payload, user)
			return nil
		})
		bustest.Start(t, b)
		e := bus.Envelope{Slip: bus.Via("next"), Headers: make([]bus.Header, 1, 2)}
		for _, e.Payload = range []any{"alice", "bob"} {
			require.NoError(t, s.Publish(t.Context(), &e))
		}
	})
}
