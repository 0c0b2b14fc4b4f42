package bus_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
)

// pullInRounds starts the bus and a consumer, and returns what drains and ends both.
func pullInRounds(t *testing.T, b *bus.Bus, round func(context.Context)) (end func()) {
	t.Helper()
	bustest.Start(t, b)
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		for ctx.Err() == nil {
			round(ctx)
		}
	})
	return func() {
		time.Sleep(10 * time.Second)
		cancel()
		wg.Wait()
	}
}

// writeInBulk takes 100 ms for up to 40 envelopes, and returns how many there were.
func writeInBulk(ctx context.Context, s *bus.Stage) int {
	var batch [40]*bus.Lease
	n, _ := s.ReceiveBatch(ctx, batch[:])
	time.Sleep(100 * time.Millisecond)
	for _, l := range batch[:n] {
		_ = l.Ack()
	}
	return n
}

// offerEvenly tries n envelopes of twenty keys, and returns how many were refused.
func offerEvenly(s *bus.Stage, n int, every time.Duration) (refused int) {
	r := rand.New(rand.NewPCG(1, 2))
	for range n {
		if s.TryPublish(&bus.Envelope{Key: fmt.Sprint(r.IntN(20))}) != nil {
			refused++
		}
		time.Sleep(every)
	}
	return refused
}

func TestWhatComesWhileAConsumerThatPollsSleepsMayWait(t *testing.T) {
	for _, shards := range []int{0, 4} {
		for _, full := range []bus.FullPolicy{bus.Reject, bus.Credit} {
			bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
				c := bus.StageConfig{Pull: true, Full: full}
				if full == bus.Reject {
					c.Shedder = shedder.Default("s")
				}
				s, err := b.Stage("s", c)
				require.NoError(t, err)
				defer pullInRounds(t, b, func(context.Context) {
					l, err := s.TryReceive()
					if err != nil {
						time.Sleep(80 * time.Millisecond)
						return
					}
					time.Sleep(time.Millisecond)
					_ = l.Ack()
				})()
				offerEvenly(s, 200, 2*time.Millisecond)
				require.Zero(t, offerEvenly(s, 200, 2*time.Millisecond), "at half the capacity")

				offerEvenly(s, 2500, 700*time.Microsecond)
				var st bus.StageStats
				s.ReadStats(&st)
				require.Less(t, st.Depth, 30, "in an overload")
			})
		}
	}
}

func TestAQuietTimeIsNoPauseOfAConsumerNorAShortQueueAnUnfilledBatch(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s, err := b.Stage("s", bus.StageConfig{Pull: true, Full: bus.Credit, Order: bus.ByKey})
		require.NoError(t, err)
		bustest.Start(t, b)
		for range 10 {
			for i := range 10 {
				require.NoError(t, s.TryPublish(&bus.Envelope{Key: fmt.Sprint(i)}))
			}
			require.Equal(t, 10, writeInBulk(t.Context(), s))
			_, err = s.TryReceive()
			require.ErrorIs(t, err, bus.ErrEmpty)
			time.Sleep(10 * time.Second)
		}
		require.Less(t, checkCredit(t, s).Window, 40)
	})
}

func TestBatchesWithKeysDoNotDwindleBesideAShedder(t *testing.T) {
	bustest.Run(t, bus.Config{NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
		s, err := b.Stage("s", bus.StageConfig{Pull: true, Order: bus.ByKey})
		require.NoError(t, err)
		defer pullInRounds(t, b, func(ctx context.Context) { writeInBulk(ctx, s) })()
		offerEvenly(s, 6000, 2500*time.Microsecond)
		require.Less(t, offerEvenly(s, 1000, 8*time.Millisecond), 50, "at 125 of 200 a second")
	})
}

func TestABatchIsWholeAfterItsLastOneHasWaitedForRoom(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		bustest.Stage(t, b, "next", bus.StageConfig{Capacity: 4}, func(context.Context, *bus.Envelope) error {
			time.Sleep(time.Millisecond)
			return nil
		})
		s, err := b.Stage("s", bus.StageConfig{Pull: true})
		require.NoError(t, err)
		bustest.Start(t, b)
		for range 3 * 40 {
			require.NoError(t, s.TryPublish(&bus.Envelope{Slip: bus.Via("next")}))
		}
		for range 3 {
			require.Equal(t, 40, writeInBulk(t.Context(), s))
		}
	})
}
