package bus_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// besideLater is a stage of eight handlers that take 10 ms each.
func besideLater(t *testing.T, b *bus.Bus, name string, full bus.FullPolicy) *bus.Stage {
	t.Helper()
	return bustest.Stage(t, b, name, bus.StageConfig{Full: full, Concurrency: 8, Blocking: true}, takesTime(10*time.Millisecond))
}

func takesTime(d time.Duration) bus.Handler {
	return func(context.Context, *bus.Envelope) error {
		time.Sleep(d)
		return nil
	}
}

// putOff publishes n envelopes of that many keys, which are due when the test has seen what it wants.
func putOff(t *testing.T, s *bus.Stage, n, keys int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	for i := range n {
		id, err := s.PublishAfter(ctx, time.Hour, &bus.Envelope{Key: fmt.Sprint(i % keys)})
		require.NoError(t, err, "publish %d for later", i)
		time.AfterFunc(time.Minute, func() { s.CancelDelayed(id) })
	}
}

// keepPublishing lets a goroutine for each envelope publish it for a second, and returns how often each has.
func keepPublishing(t *testing.T, s *bus.Stage, envelopes ...bus.Envelope) []int {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	got := make([]int, len(envelopes))
	var wg sync.WaitGroup
	for i, e := range envelopes {
		wg.Go(func() {
			for next := e; s.Publish(ctx, &next) == nil; next = e {
				got[i]++
			}
		})
	}
	wg.Wait()
	return got
}

func TestAShardGetsPlacesAlthoughPublishesForLaterWaitThere(t *testing.T) {
	for _, full := range []bus.FullPolicy{bus.Block, bus.Credit} {
		t.Run(full.String(), func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
				s := besideLater(t, b, "s", full)
				bustest.Start(t, b)
				putOff(t, s, 990, 1)
				keyed := make([]bus.Envelope, 32)
				for i := range keyed {
					keyed[i].Key = fmt.Sprint(i)
				}
				keepPublishing(t, s, keyed...)
				for key, n := range keepPublishing(t, s, keyed...) {
					assert.Greater(t, n, 5, "key %d; 25 is its share", key)
				}
				time.Sleep(time.Minute)
			})
		})
	}
}

func TestTheRoomForPublishesForLaterIsNoPartOfTheWindowForOthers(t *testing.T) {
	for name, test := range map[string]func(t *testing.T, s *bus.Stage){
		"it grows for an Acquire": func(t *testing.T, s *bus.Stage) {
			putOff(t, s, 300, 300)
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			p := s.Producer()
			defer p.Close()
			assert.NoError(t, p.Acquire(ctx, 100))
		},
		"hops of a ring do not keep it": func(t *testing.T, s *bus.Stage) {
			round := bus.Envelope{Slip: bus.Via("slow", "s")}
			for _, window := range []int{bus.CreditNone, 0} { // a ring is known once hops have had to wait in it
				keepPublishing(t, s, round)
				require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Credit.Window = window }))
			}
			keepPublishing(t, s, round)
			time.Sleep(10 * time.Second)
			putOff(t, s, 300, 300)
			assert.NoError(t, s.TryPublish(&round))
		},
		"a slow branch has no share of it": func(t *testing.T, s *bus.Stage) {
			putOff(t, s, 300, 300)
			both := []bus.Envelope{{Slip: bus.Via("healthy")}, {Slip: bus.Via("slow")}}
			keepPublishing(t, s, both...)
			assert.Greater(t, keepPublishing(t, s, both...)[0], 500, "760 is what the slow one leaves")
		},
	} {
		for _, shards := range []int{0, 4} {
			t.Run(fmt.Sprint(name, "/", shards), func(t *testing.T) {
				bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
					s := besideLater(t, b, "s", bus.Credit)
					besideLater(t, b, "healthy", bus.Credit)
					bustest.Stage(t, b, "slow", bus.StageConfig{Full: bus.Credit, Concurrency: 8, Blocking: true}, takesTime(200*time.Millisecond))
					bustest.Start(t, b)
					test(t, s)
					time.Sleep(time.Minute)
				})
			})
		}
	}
}

// The windows of all shards shrink as these fall due, also of one that has more than its share of them.
func TestNoCopyIsDroppedBesidePublishesForLaterWhileCreditsAreFree(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 8}, func(t *testing.T, b *bus.Bus) {
		const letters, copies = 200, 400
		var mended atomic.Bool
		var got atomic.Int64
		topic := bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub}, nil)
		_, err := topic.Subscribe("s", bus.StageConfig{Full: bus.Credit, Concurrency: 8, Blocking: true}, bus.LagDrop, func(context.Context, *bus.Envelope) error {
			time.Sleep(40 * time.Millisecond)
			if !mended.Load() {
				return errFails
			}
			got.Add(1)
			return nil
		})
		require.NoError(t, err)
		bustest.Start(t, b)
		publish := func(n int) {
			for i := range n {
				require.NoError(t, topic.Publish(t.Context(), &bus.Envelope{Key: fmt.Sprint(i)}))
				time.Sleep(10 * time.Millisecond)
			}
			time.Sleep(time.Second)
		}
		publish(letters)
		mended.Store(true)
		require.Equal(t, letters, redrive(t, b, bus.RedriveOptions{Rate: 50}).Redriven)
		publish(copies)
		require.EqualValues(t, letters+copies, got.Load(), "six of eight handlers were needed")
	})
}
