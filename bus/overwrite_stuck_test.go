package bus_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/retry"
)

func TestRetryOfOneWhoseKeyWasWrittenLeavesNoKeyHeld(t *testing.T) {
	for _, shards := range []int{0, 1} {
		onShards(t, fmt.Sprint(shards, " shards"), shards, func(t *testing.T, b *bus.Bus) {
			c := bus.StageConfig{Order: bus.ByKey, Batch: 1, Retry: retry.Policy{MaxAttempts: 2, Kind: retry.Constant, Base: time.Millisecond}}
			s := bustest.Stage(t, b, "s", c, func(_ context.Context, e *bus.Envelope) error {
				if e.Key = "other"; e.Attempt() == 1 {
					return errors.New("once more")
				}
				return nil
			})
			for range 3 {
				require.NoError(t, s.TryPublish(&bus.Envelope{Key: "k"}))
			}
			time.Sleep(time.Second)
			require.EqualValues(t, 3, bustest.RequireBalanced(t, b).Completed)
		})
	}
}

// The watchdog holds the key that it finds in the envelope, which is mended before the retry.
func TestRetryOfOneThatTheWatchdogSawOverwrittenLeavesNoKeyHeld(t *testing.T) {
	const n = 300
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		c := bus.StageConfig{Order: bus.ByKey, Concurrency: 1, Retry: retry.Policy{MaxAttempts: 2, Kind: retry.Constant, Base: time.Millisecond}}
		s := bustest.Stage(t, b, "s", c, func(_ context.Context, e *bus.Envelope) error {
			if time.Sleep(40); e.Payload == n-10 && e.Attempt() == 1 {
				*e = bus.Envelope{Key: "other"}
				time.Sleep(10 * time.Millisecond)
				panic("gone")
			}
			return nil
		})
		for i := range n {
			require.NoError(t, s.TryPublish(&bus.Envelope{Key: "k", Payload: i, OnDone: func(bus.Result) {}}))
		}
		time.Sleep(time.Second)
		require.NoError(t, s.TryPublish(&bus.Envelope{Key: "other"}))
		time.Sleep(time.Second)
		require.EqualValues(t, n+1, bustest.RequireBalanced(t, b).Completed)
	})
}

func TestHandlerThatPutsBackAnEarlierAttemptIsNotRetriedForEver(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		var first bus.Envelope
		calls := 0
		s := bustest.Stage(t, b, "s", bus.StageConfig{Retry: retry.Policy{MaxAttempts: 3}}, func(_ context.Context, e *bus.Envelope) error {
			if calls++; calls == 1 {
				first = *e
			}
			if *e = first; calls == 100 {
				return nil
			}
			return errors.New("once more")
		})
		require.NoError(t, s.TryPublish(&bus.Envelope{}))
		synctest.Wait()
		require.Equal(t, 2, calls)
		require.EqualValues(t, 1, bustest.RequireBalanced(t, b).DeadLettered)
	})
}

func TestRetryOfOneWhoseKeyWasWrittenAfterAReshardLeavesNoKeyHeld(t *testing.T) {
	onShards(t, "2 shards", 2, func(t *testing.T, b *bus.Bus) {
		moved := make(chan struct{})
		c := bus.StageConfig{Order: bus.ByKey, Batch: 1, Retry: retry.Policy{MaxAttempts: 2, Kind: retry.Constant, Base: time.Millisecond}}
		s := bustest.Stage(t, b, "s", c, func(_ context.Context, e *bus.Envelope) error {
			if e.Payload == 0 && e.Attempt() == 1 {
				<-moved // the move reads the key
				e.Key = "other"
				return errors.New("once more")
			}
			return nil
		})
		for i := range 3 {
			require.NoError(t, s.TryPublish(&bus.Envelope{Key: "k", Payload: i}))
		}
		synctest.Wait()
		require.NoError(t, b.Tune(func(c *bus.Config) { c.Shards = 5 }))
		close(moved)
		time.Sleep(time.Minute)
		require.EqualValues(t, 3, bustest.RequireBalanced(t, b).Completed)
	})
}

// The key was held in two slots. When the stage got more of these, what followed it was lost, in half of the runs.
func TestNothingIsLostBehindAKeyThatAHandlerHasWritten(t *testing.T) {
	if underRace {
		t.Skip("to write the key is a race with the watchdog, which reads it")
	}
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2)) // so that there are slots to add
	const lives, n = 16, 300
	handle := func(_ context.Context, e *bus.Envelope) error {
		switch time.Sleep(time.Microsecond); {
		case e.Payload == "write":
			e.Key = "held"
			time.Sleep(time.Minute)
		case e.Payload == "pause" && e.Attempt() == 1:
			return bus.RetryAfter(time.Minute)
		}
		return nil
	}
	for range lives {
		var takes atomic.Int64
		bustest.Run(t, bus.Config{Journal: journalOfPace(&takes)}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{Order: bus.ByKey, Concurrency: 3}, handle)
			bustest.Start(t, b)
			beforeOthers := func(key, payload string) {
				require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: key, Payload: payload}))
				for i := range n {
					require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: fmt.Sprint(i)}))
				}
			}
			beforeOthers("held", "pause")
			beforeOthers("held", "follow")
			beforeOthers("writer", "write")
			time.Sleep(time.Second)
			takes.Store(int64(time.Millisecond))
			beforeOthers("last", "")
			time.Sleep(time.Hour)
			require.EqualValues(t, 4*(n+1), bustest.RequireBalanced(t, b).Completed)
		})
	}
}
