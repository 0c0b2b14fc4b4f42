package bus_test

import (
	"context"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/internal/memtest"
	"github.com/sedabus/seda/retry"
	"github.com/sedabus/seda/shedder"
)

func TestClaimsFollowTheServiceTime(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: 1}, bus.Typed(func(_ context.Context, d time.Duration, _ *bus.Envelope) error {
			time.Sleep(d)
			return nil
		}))
		bustest.Start(t, b)
		for _, phase := range []struct {
			takes time.Duration
			claim int
		}{{quickCall, 128}, {5 * time.Microsecond, 64}, {time.Millisecond, 1}, {time.Microsecond, 128}} {
			for range 1000 {
				require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Payload: phase.takes}))
			}
			time.Sleep(time.Minute)
			var st bus.StageStats
			s.ReadStats(&st)
			require.Equal(t, phase.claim, st.Batch, "at %v", phase.takes)
		}
	})
}

func TestEachPublishOfALargeClaimHasTheEndOfItsOwnCopies(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		const n = 2000
		topic := bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub, Capacity: n}, nil)
		for _, every := range []int{7, 331} {
			_, err := topic.Subscribe(strconv.Itoa(every), bus.StageConfig{}, bus.LagWait, bus.Typed(func(_ context.Context, i slowClone, _ *bus.Envelope) error {
				if time.Sleep(quickCall); int(i)%every == 0 {
					return bus.DeadLetter("its turn")
				}
				return nil
			}))
			require.NoError(t, err)
		}
		bustest.Start(t, b)
		var right atomic.Int64
		for i := range n {
			require.NoError(t, topic.Publish(t.Context(), &bus.Envelope{Payload: slowClone(i), OnDone: func(r bus.Result) {
				if (r.End == bus.DeadLettered) == (i%7 == 0 || i%331 == 0) {
					right.Add(1)
				}
			}}))
		}
		require.Equal(t, 128, bustest.Drain(t, b).Stats.Stages[0].Batch)
		require.EqualValues(t, n, right.Load())
	})
}

// slowClone lets a topic take some virtual time.
type slowClone int

func (c slowClone) ClonePayload() any {
	time.Sleep(quickCall)
	return c
}

func TestShortQueuesTakeLittleMemory(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		const n = 200
		c := bus.StageConfig{Order: bus.ByKey, Retry: retry.Policy{MaxAttempts: 2}}
		s := bustest.Stage(t, b, "s", c, func(_ context.Context, e *bus.Envelope) error {
			if time.Sleep(time.Millisecond); e.Attempt() == 1 {
				return bus.RetryAfter(5 * time.Second)
			}
			return nil
		})
		bustest.Start(t, b)
		before := memtest.Live()
		for i := range n {
			p := s.Producer()
			t.Cleanup(p.Close)
			for range 2 {
				require.NoError(t, p.Publish(t.Context(), &bus.Envelope{Key: strconv.Itoa(i)}))
			}
			time.Sleep(2 * time.Millisecond)
		}
		synctest.Wait()
		each := (memtest.Live() - before) / n
		t.Logf("%d bytes", each)
		require.Less(t, each, int64(8<<10), "a producer, a retry and its follower")
	})
}

func TestAClaimThatCrawlsIsSharedOut(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		bustest.Start(t, b)
		s := newSleeper(t, b, "s", bus.StageConfig{Concurrency: 8}, quickCall)
		s.warm()
		batch := s.Producer().Begin(64)
		for range 64 {
			*batch.Next() = *napOf(900 * time.Microsecond) // one ends between any two looks of the watchdog
		}
		_, err := batch.Publish(t.Context())
		require.NoError(t, err)
		time.Sleep(time.Second)
		require.Less(t, s.waited(1), 10*time.Millisecond)
	})
}

func TestASmallFullStageUsesAllItsHandlers(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		bustest.Start(t, b)
		const service = 2 * time.Microsecond
		s := newSleeper(t, b, "s", bus.StageConfig{Concurrency: 8, Capacity: 16}, service)
		s.warm()
		saturate(s.Publish, 0)
		require.InEpsilon(t, 8, s.busy(service), .1)
	})
}

// dawdler is a policy that admits all, and takes a millisecond to hear of an end.
type dawdler struct{ shedder.Passive }

func (dawdler) Done(*shedder.Done)                     { time.Sleep(time.Millisecond) }
func (dawdler) Admit(*shedder.Request) shedder.Verdict { return shedder.Verdict{} }

func TestTellingTheShedderIsNoServiceTime(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		sh, err := shedder.New(shedder.Config{Policy: dawdler{}})
		require.NoError(t, err)
		s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: 1, Shedder: sh}, ack)
		bustest.Start(t, b)
		s.Suspend(bus.Hold{By: "test"})
		for range 200 {
			require.NoError(t, s.TryPublish(&bus.Envelope{}))
		}
		s.Resume("test")
		time.Sleep(time.Second)
		var st bus.StageStats
		s.ReadStats(&st)
		require.Equal(t, 64, st.Batch)
	})
}

func TestOneSmallClaimDoesNotHalveThoseOfQuickHandlers(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: 1}, bus.Typed(func(_ context.Context, d time.Duration, _ *bus.Envelope) error {
			time.Sleep(d)
			return nil
		}))
		bustest.Start(t, b)
		claimAfter := func(n int, takes, pause time.Duration) int {
			for range n {
				require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Payload: takes}))
				time.Sleep(pause)
			}
			time.Sleep(time.Minute)
			var st bus.StageStats
			s.ReadStats(&st)
			return st.Batch
		}
		require.Equal(t, 128, claimAfter(1000, quickCall, 0))
		require.Equal(t, 128, claimAfter(1, 5*time.Microsecond, 0))
		require.Equal(t, 64, claimAfter(5, 5*time.Microsecond, time.Second), "several do")
	})
}

// An autoscaler sets any Concurrency, whatever the number of shards is.
func TestClaimsOfClassesStayLargeWithMoreHandlersThanShards(t *testing.T) {
	onShards(t, "no keys", 2, func(t *testing.T, b *bus.Bus) {
		const n = 9000
		classes := []bus.Class{{Name: "high", MinShare: 50}, {Name: "normal", MinShare: 20}, {Name: "low", MinShare: 10}}
		s := newSleeper(t, b, "s", bus.StageConfig{Capacity: n, Concurrency: 4, Classes: classes}, quickCall)
		s.Suspend(bus.Hold{By: "test"})
		for i := range n {
			require.NoError(t, s.TryPublish(&bus.Envelope{Meta: &bus.Meta{Class: classes[i%3].Name}}))
		}
		s.Resume("test")
		time.Sleep(time.Second)
		require.Less(t, s.Claims(), n/50)
	})
}
