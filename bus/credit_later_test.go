package bus_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
)

// publishForLater publishes n envelopes for a second from now, and returns their ids.
func publishForLater(t *testing.T, s *bus.Stage, n int, deadline time.Time) (ids []uint64) {
	t.Helper()
	for range n {
		e := &bus.Envelope{}
		e.SetDeadline(deadline)
		id, err := s.PublishAfter(t.Context(), time.Second, e)
		require.NoError(t, err)
		ids = append(ids, id)
	}
	return ids
}

func creditsOf(s *bus.Stage) (c bus.CreditState) {
	synctest.Wait()
	s.ReadCredit(&c)
	return c
}

// No call ends in a topic, by which its window would be found anew.
func TestWindowOfATopicLosesItsRoomForLater(t *testing.T) {
	for _, shards := range []int{0, 2} {
		for _, end := range []string{"due", "cancelled", "expired"} {
			t.Run(fmt.Sprint(shards, end), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					b := newBus(t, bus.Config{Shards: shards})
					s := addStage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub, Full: bus.Credit}, nil)
					_, err := s.Subscribe("sub", bus.StageConfig{}, bus.LagDrop, func(context.Context, *bus.Envelope) error { return nil })
					require.NoError(t, err)
					require.NoError(t, b.Start())
					for range 4 {
						require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
					}
					usual := creditsOf(s).Window
					endLater(t, s, end)
					require.Equal(t, usual, creditsOf(s).Window)
					finish(t, b)
				})
			})
		}
	}
}

// endLater publishes for later, and sees to it that all of that ends so.
func endLater(t *testing.T, s *bus.Stage, end string, meanwhile ...func()) {
	t.Helper()
	var deadline time.Time
	if end == "expired" {
		deadline = time.Now().Add(time.Second / 2)
	}
	ids := publishForLater(t, s, 300, deadline)
	for _, f := range meanwhile {
		f()
	}
	if end == "cancelled" {
		for _, id := range ids {
			require.True(t, s.CancelDelayed(id))
			synctest.Wait()
		}
	}
	time.Sleep(2 * time.Second)
}

func TestRoomForLaterIsNotGrantedWhenThatWorkIsDropped(t *testing.T) {
	for _, shards := range []int{0, 2} {
		for _, end := range []string{"cancelled", "expired"} {
			t.Run(fmt.Sprint(shards, end), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					b, gate := newBus(t, bus.Config{Shards: shards}), make(chan struct{})
					s := addStage(t, b, "work", bus.StageConfig{Full: bus.Credit}, func(context.Context, *bus.Envelope) error {
						<-gate
						return nil
					})
					require.NoError(t, b.Start())
					usual := creditsOf(s).Window
					ctx, stop := context.WithCancel(t.Context())
					var wg sync.WaitGroup
					endLater(t, s, end, func() {
						wg.Go(func() {
							for s.Publish(ctx, &bus.Envelope{}) == nil {
								continue
							}
						})
						synctest.Wait()
					})
					got := creditsOf(s)
					stop()
					wg.Wait()
					close(gate)
					finish(t, b)
					require.Equal(t, usual, got.Window)
					require.LessOrEqual(t, got.Used, usual+shards)
				})
			})
		}
	}
}
