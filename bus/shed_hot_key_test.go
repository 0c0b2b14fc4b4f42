package bus_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/retry"
	"github.com/sedabus/seda/shedder"
)

// Three keys come twice as often as a handler is done, and others in lumps that idle handlers can start at once.
func TestHotKeysNeitherWaitLongNorKeepOthersOut(t *testing.T) {
	for _, workers := range []int{64, 256} {
		sheddingEverywhere(t, fmt.Sprint(workers, " handlers"), func(t *testing.T, b *bus.Bus) {
			var wait atomic.Int64
			c := bus.StageConfig{Capacity: 300, Concurrency: workers, Order: bus.ByKey, Blocking: true, Full: bus.Reject}
			s := bustest.Stage(t, b, "store", c, func(ctx context.Context, e *bus.Envelope) error {
				if at, hot := e.Payload.(time.Time); hot {
					wait.Store(int64(time.Since(at)))
				}
				return pause(storeTakes)(ctx, e)
			})
			refused := 0
			for i := range 400 {
				for k := range 6 {
					_ = s.TryPublish(&bus.Envelope{Key: fmt.Sprint("hot", k%3), Payload: time.Now()})
					synctest.Wait()
				}
				for k := range 8 * (i % 2) {
					if s.TryPublish(&bus.Envelope{Key: fmt.Sprint(i, " ", k)}) != nil {
						refused++
					}
				}
				time.Sleep(storeTakes + 1)
			}
			last := time.Duration(wait.Load())
			bustest.Drain(t, b)
			require.Less(t, refused, 16, "of 1,600")
			require.LessOrEqual(t, last, 22*storeTakes, "a burst for one handler")
		})
	}
}

// The key comes whenever all handlers are busy for a moment, and the queue is shorter than the shedder's bound.
func TestAKeyThatHangsLeavesPlacesForOthers(t *testing.T) {
	for _, every := range []int{1, 8} { // with and without the time to find it stuck
		sheddingEverywhere(t, fmt.Sprint("in one round of ", every), func(t *testing.T, b *bus.Bus) {
			const workers = 8
			over := make(chan struct{})
			c := bus.StageConfig{Capacity: 48, Concurrency: workers, Order: bus.ByKey, Blocking: true, Full: bus.Reject}
			s := bustest.Stage(t, b, "store", c, func(ctx context.Context, e *bus.Envelope) error {
				if e.Key == "hangs" {
					<-over
				}
				return pause(5*time.Millisecond)(ctx, e)
			})
			refused := 0
			for i := range 600 {
				for k := range workers - 1 {
					if s.TryPublish(&bus.Envelope{Key: fmt.Sprint(i, " ", k)}) != nil {
						refused++
					}
					synctest.Wait()
				}
				if i >= 50 && i%every == 0 {
					_ = s.TryPublish(&bus.Envelope{Key: "hangs"})
				}
				time.Sleep(10 * time.Millisecond)
			}
			close(over)
			bustest.Drain(t, b)
			require.Zero(t, refused, "of 4,200")
		})
	}
}

// All handlers are busy whenever the last key of a round comes, but only for a moment.
func TestTheLineOfAHotKeyAfterTheLastShedderIsNotHeldAgainstOthers(t *testing.T) {
	for _, shards := range []int{0, 2} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			entry := entryWithShedder(t, b)
			store := bustest.Stage(t, b, "store", bus.StageConfig{Concurrency: 4, Order: bus.ByKey, Blocking: true}, pause(storeTakes))
			bustest.Start(t, b)
			for range 450 {
				require.NoError(t, store.TryPublish(&bus.Envelope{Key: "hot"}))
			}
			try := func(key string) error {
				e := dueIn(15*storeTakes, bus.Via("store"))
				e.Key = key
				return entry.TryPublish(e)
			}
			refused := 0
			for i := range 100 {
				time.Sleep(2*storeTakes + 1)
				for k := range 4 {
					if time.Sleep(storeTakes / 7); try(fmt.Sprint(i, " ", k)) != nil {
						refused++
					}
				}
				require.ErrorIs(t, try("hot"), bus.ErrShed)
			}
			require.EqualValues(t, 850-refused, bustest.Drain(t, b).Stats.Completed)
			assert.Less(t, refused, 4, "of 400, on %d shards", shards)
		})
	}
}

// Of two handlers the hot key has one, and the other shard has the second for a moment.
func TestTheLineOfAHotKeyIsNotHeldAgainstOthersWhileItsShardWaitsForAHandler(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 2}, func(t *testing.T, b *bus.Bus) {
		entry := entryWithShedder(t, b)
		store := bustest.Stage(t, b, "store", bus.StageConfig{Concurrency: 2, Order: bus.ByKey, Blocking: true}, pause(storeTakes))
		bustest.Start(t, b)
		for range 100 {
			require.NoError(t, store.TryPublish(&bus.Envelope{Key: keyOnShard(0, 2)}))
		}
		for i := range 12 {
			time.Sleep(5*storeTakes + 1)
			require.NoError(t, store.TryPublish(&bus.Envelope{Key: keyOnShard(1, 2)}))
			for k := range 2 {
				time.Sleep(storeTakes / 7)
				e := dueIn(15*storeTakes, bus.Via("store"))
				e.Key = fmt.Sprint(i, " ", k)
				require.NoError(t, entry.TryPublish(e))
			}
		}
		require.EqualValues(t, 100+12*3, bustest.Drain(t, b).Stats.Completed)
	})
}

// The destination of one key is down: its first envelope waits for retries, and the others behind it.
func TestAShedderKeepsAKeyThatFailsFromFillingItsStage(t *testing.T) {
	for _, shards := range []int{0, 8} {
		for _, on := range []bool{false, true} {
			t.Run(fmt.Sprint(shards, " shards, shedding ", on), func(t *testing.T) {
				bustest.Run(t, bus.Config{Shards: shards, NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
					b.SetShedding(on)
					refusal := refusalBesideAFailingKey(t, b)
					if on {
						require.NoError(t, refusal)
					} else {
						require.ErrorContains(t, refusal, "if one key fills the stage, a shedder keeps room for the others")
					}
				})
			})
		}
	}
}

// refusalBesideAFailingKey returns the last refusal of a healthy key. One in seven envelopes of these fails once.
// Most handlers are idle, so that the budget of retries must cost none of them its second attempt.
func refusalBesideAFailingKey(t *testing.T, b *bus.Bus) (refusal error) {
	t.Helper()
	s := bustest.Stage(t, b, "deliver", bus.StageConfig{
		Capacity: 128, Concurrency: 8, Order: bus.ByKey, Blocking: true, Full: bus.Reject,
		Retry: retry.Policy{MaxAttempts: 3, Kind: retry.Constant, Base: 100 * time.Millisecond},
	}, func(_ context.Context, e *bus.Envelope) error {
		time.Sleep(10 * time.Millisecond)
		if e.Key == "c2" || e.Payload == true && e.Attempt() == 1 {
			return assert.AnError
		}
		return nil
	})
	bustest.Start(t, b)
	for i := range 3000 {
		key := fmt.Sprint("c", i%10)
		if err := s.TryPublish(&bus.Envelope{Key: key, Payload: i%7 == 0}); err != nil && key != "c2" {
			refusal = err
		}
		time.Sleep(5 * time.Millisecond)
	}
	bustest.Drain(t, b)
	for _, l := range b.Letters().List(bus.LetterFilter{}) {
		require.Equal(t, "c2", l.Envelope.Key, l.Reason)
	}
	return refusal
}
