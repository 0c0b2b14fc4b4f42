package bus_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

func windowOf(n int) func() bus.StageConfig {
	return setTo(bus.StageConfig{Full: bus.Credit, Concurrency: 2, Credit: bus.CreditConfig{Window: n}})
}

func TestLargeAcquiresAndSmallPublishesTakeTurns(t *testing.T) {
	for _, window := range []int{0, 32} {
		for _, n := range []int{12, 28} {
			underLoad(t, windowOf(window), 10*time.Millisecond, func(t *testing.T, _ *bus.Bus, r *rivals) {
				r.start(r.stage, bus.Envelope{Payload: 0, Key: "key0"})
				r.start(r.stage, bus.Envelope{Payload: 1, Key: "key7"})
				r.run(100)
				for who := 2; who < 4; who++ {
					p := r.stage.Producer()
					r.every(0, func(int) {
						_ = p.Acquire(t.Context(), n)
						for range n {
							_ = p.Publish(t.Context(), &bus.Envelope{Payload: who})
						}
					})
				}
				r.run(150)
				got := r.run(500)
				require.Greater(t, min(got[0], got[1], got[2], got[3]), int64(20), "%d of %d; handled of each: %v", n, window, got)
			})
		}
	}
}

func TestAnAcquireThatCannotBeServedIsRefused(t *testing.T) {
	answered := func(t *testing.T, s *bus.Stage, n int) {
		t.Helper()
		p := s.Producer()
		defer p.Close()
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		require.NotErrorIs(t, p.Acquire(ctx, n), context.DeadlineExceeded)
	}
	underLoad(t, windowOf(1), time.Second, func(t *testing.T, _ *bus.Bus, r *rivals) {
		for range 2 { // one of them is on a shard without a part of the window
			answered(t, r.stage, 7)
		}
	})
	underLoad(t, windowOf(16), 10*time.Millisecond, func(t *testing.T, b *bus.Bus, r *rivals) {
		bustest.Stage(t, b, "a", bus.StageConfig{Concurrency: 2, Capacity: 2}, func(context.Context, *bus.Envelope) error {
			time.Sleep(5 * r.service)
			return nil
		})
		up := bustest.Stage(t, b, "up", bus.StageConfig{}, acknowledge)
		for i := range 16 {
			require.NoError(t, r.stage.Publish(t.Context(), &bus.Envelope{Key: fmt.Sprint(i), Slip: bus.Via("a", "s", "a", "s")}))
		}
		for i := range 16 {
			require.NoError(t, up.Publish(t.Context(), &bus.Envelope{Key: fmt.Sprint(i), Slip: bus.Via("s")}))
		}
		answered(t, r.stage, 12) // the ring shows while it waits, and most is left to hops then
	})
}

func TestPublishesForLaterLeaveAnAdaptiveWindowToTheOthers(t *testing.T) {
	underLoad(t, windowOf(0), 10*time.Millisecond, func(t *testing.T, _ *bus.Bus, r *rivals) {
		began := time.Now()
		for range 300 {
			_, err := r.stage.PublishAfter(t.Context(), time.Minute, &bus.Envelope{Payload: 1})
			require.NoError(t, err)
		}
		require.Zero(t, time.Since(began))
		r.every(0, func(int) { _ = r.stage.Publish(t.Context(), &bus.Envelope{}) })
		r.run(200)
		require.Greater(t, r.run(100)[0], int64(150))
	})
}

func TestWeightsHoldWhereProducersAreWokenInLots(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		r := newRivals(t, b, windowOf(64)(), 100*time.Microsecond)
		bustest.Start(t, b)
		defer r.end(t, b)
		for i, weight := range []int{1, 4} {
			p, err := r.stage.NewProducer(bus.ProducerConfig{Weight: weight})
			require.NoError(t, err)
			r.every(0, func(int) { _ = p.Publish(t.Context(), &bus.Envelope{Payload: i}) })
			r.run(100)
		}
		got := r.run(1000)
		require.Greater(t, got[1], 2*got[0])
	})
}

func TestCreditsSpentInAnOrderedStageAreBookedBeforeTheyComeBack(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		c := windowOf(4)()
		c.Order = bus.ByKey
		r := newRivals(t, b, c, time.Millisecond)
		bustest.Start(t, b)
		for range 2 {
			p := r.stage.Producer()
			t.Cleanup(p.Close)
			require.NoError(t, p.TryAcquire(4))
			for range 4 {
				require.NoError(t, p.TryPublish(&bus.Envelope{}))
			}
			r.run(10)
		}
		var st bus.CreditState
		r.stage.ReadCredit(&st)
		require.Equal(t, []uint64{8, 8}, []uint64{st.Granted, st.Spent})
	})
}

func TestHopsAndCopiesComeBeforeAnAcquireOnAnotherShard(t *testing.T) {
	c := bus.StageConfig{Full: bus.Credit, Concurrency: 32, Blocking: true, Credit: bus.CreditConfig{Window: 32}}
	underLoad(t, setTo(c), 10*time.Millisecond, func(t *testing.T, b *bus.Bus, r *rivals) {
		up := bustest.Stage(t, b, "up", bus.StageConfig{}, acknowledge)
		topic := bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub}, nil)
		require.NoError(t, topic.SubscribeStage(r.stage, bus.LagDrop))
		_, err := r.stage.PublishAfter(t.Context(), time.Second, &bus.Envelope{}) // the credit that is missing
		require.NoError(t, err)
		r.wg.Go(func() { _ = r.stage.Producer().Acquire(t.Context(), 32) })
		r.every(0.1003, func(i int) {
			_ = up.TryPublish(&bus.Envelope{Key: fmt.Sprint("hop", i), Slip: bus.Via("s")})
			_ = topic.TryPublish(&bus.Envelope{Key: fmt.Sprint("copy", i), Payload: 1})
		})
		r.run(10)
		got := r.run(30)
		require.Greater(t, min(got[0], got[1]), int64(280), "of 300 each: %v", got)
	})
}

func TestRetriesAcrossTheEndOfCreditMakeNoPlace(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Full: bus.Credit, Capacity: 4}, func(_ context.Context, e *bus.Envelope) error {
			if time.Sleep(time.Second); e.Attempt() == 1 {
				return bus.RetryAfter(time.Minute)
			}
			return nil
		})
		bustest.Start(t, b)
		fill := func() (n int) {
			for s.TryPublish(&bus.Envelope{}) == nil {
				n++
			}
			return n
		}
		require.Equal(t, 4, fill())
		time.Sleep(time.Second / 2)
		require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Full = bus.Reject }))
		time.Sleep(time.Hour)
		s.Suspend(bus.Hold{For: time.Millisecond})
		require.Equal(t, 4, fill())
	})
}
