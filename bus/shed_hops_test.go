package bus_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/retry"
	"github.com/sedabus/seda/shedder"
)

func ofClass(class string, via ...string) *bus.Envelope {
	return &bus.Envelope{Meta: &bus.Meta{Class: class}, Slip: bus.Via(via...)}
}

// aboutAsLong takes the mean time, give or take all of it.
func aboutAsLong(mean time.Duration) bus.Handler {
	var mu sync.Mutex
	r := rand.New(rand.NewPCG(1, 2))
	return func(context.Context, *bus.Envelope) error {
		mu.Lock()
		d := time.Duration(r.Int64N(int64(2 * mean)))
		mu.Unlock()
		time.Sleep(d)
		return nil
	}
}

// A store that users ask directly, and that a pipeline feeds with twice what it can do.
func TestAHighClassIsNotRefusedForLowWorkThatCameByHops(t *testing.T) {
	for _, before := range []time.Duration{time.Millisecond, 3 * storeTakes} {
		sheddingEverywhere(t, before.String(), func(t *testing.T, b *bus.Bus) {
			store := bustest.Stage(t, b, "store", bus.StageConfig{Concurrency: 8, Blocking: true, Classes: highAndLow(0)}, aboutAsLong(storeTakes))
			entry := bustest.Stage(t, b, "entry", bus.StageConfig{Concurrency: 128, Blocking: true}, aboutAsLong(before))
			low := ofClass("low", "store")
			for i := range 4_000 {
				if i%6 == 0 {
					require.NoError(t, store.TryPublish(ofClass("high")), "publish %d", i)
				} else if err := entry.TryPublish(low); err != nil {
					require.ErrorIs(t, err, bus.ErrShed)
				}
				time.Sleep(storeTakes / 16)
			}
			st := bustest.Drain(t, b).Stats
			require.Greater(t, st.Refused[reason.Shed], uint64(1_000))
			require.Zero(t, st.DeadLettered)
		})
	}
}

func TestOnlyWhatCanBePushedOutIsEvictable(t *testing.T) {
	onShards(t, "", 0, func(t *testing.T, b *bus.Bus) {
		policy, gate := &asked{}, bustest.NewGate()
		s := bustest.Stage(t, b, "s", bus.StageConfig{Classes: highAndLow(0), Shedder: shell(t, policy)}, gate.Handler(nil))
		before := bustest.Stage(t, b, "before", bus.StageConfig{}, acknowledge)
		evictable := func() int {
			synctest.Wait()
			require.NoError(t, s.TryPublish(ofClass("high")))
			return policy.asks[len(policy.asks)-1].Evictable
		}
		require.Zero(t, evictable())
		for range 3 {
			require.NoError(t, before.TryPublish(ofClass("low", "s")))
		}
		require.Zero(t, evictable())
		for range 2 {
			require.NoError(t, s.TryPublish(ofClass("low")))
		}
		require.Equal(t, 2, evictable())
		gate.Open()
		require.EqualValues(t, 8, bustest.Drain(t, b).Stats.Completed)
	})
}

func TestAnAdmittedPublishPassesHopsAtTheBoundForHalfOfTheirTime(t *testing.T) {
	for _, shards := range []int{0, 4} {
		onShards(t, "", shards, func(t *testing.T, b *bus.Bus) {
			all := &judge{bound: 2, admit: func(*shedder.Request) shedder.Verdict { return shedder.Verdict{} }}
			gate := bustest.NewGate()
			c := bus.StageConfig{Concurrency: 1, Blocking: true, HopTimeout: 10 * time.Second, Shedder: shell(t, all)}
			s := bustest.Stage(t, b, "s", c, gate.Handler(nil))
			before := bustest.Stage(t, b, "before", bus.StageConfig{Concurrency: 1}, acknowledge)
			for range 8 {
				require.NoError(t, before.TryPublish(&bus.Envelope{Slip: bus.Via("s")}))
				synctest.Wait()
			}
			var st bus.StageStats
			before.ReadStats(&st)
			require.Positive(t, st.Parked)

			time.Sleep(4 * time.Second)
			require.NoError(t, s.TryPublish(&bus.Envelope{}), "a thousand places are free")
			require.NoError(t, s.Producer().Publish(t.Context(), &bus.Envelope{}))
			time.Sleep(2 * time.Second)
			require.ErrorIs(t, s.TryPublish(&bus.Envelope{}), bus.ErrFull)
			gate.Open()
			require.EqualValues(t, 10, bustest.Drain(t, b).Stats.Completed)
		})
	}
}

func TestShedInsideLeavesToTheDoorWhatThatCanForesee(t *testing.T) {
	for _, before := range []time.Duration{time.Millisecond, 3 * storeTakes} {
		sheddingEverywhere(t, before.String(), func(t *testing.T, b *bus.Bus) {
			bustest.Stage(t, b, "store", bus.StageConfig{Concurrency: 8, Blocking: true, ShedInside: true}, aboutAsLong(storeTakes))
			entry := bustest.Stage(t, b, "entry", bus.StageConfig{Concurrency: 128, Blocking: true}, aboutAsLong(before))
			e := &bus.Envelope{Slip: bus.Via("store")}
			for range 4_000 {
				_ = entry.TryPublish(e)
				time.Sleep(storeTakes / 16)
			}
			st := bustest.Drain(t, b).Stats
			require.Greater(t, st.Completed, uint64(1_900))
			require.Greater(t, st.Refused[reason.Shed], uint64(1_500))
			require.Less(t, st.DeadLettered, uint64(100))
		})
	}
}

// A third of the work gets one key, which can do a tenth of it.
func TestShedInsideLetsOtherKeysPassOneThatAHandlerMadeHot(t *testing.T) {
	sheddingEverywhere(t, "", func(t *testing.T, b *bus.Bus) {
		bustest.Stage(t, b, "store", bus.StageConfig{Concurrency: 16, Order: bus.ByKey, Blocking: true, ShedInside: true}, aboutAsLong(storeTakes))
		var n atomic.Int64
		entry := bustest.Stage(t, b, "entry", bus.StageConfig{Concurrency: 16, Blocking: true}, func(_ context.Context, e *bus.Envelope) error {
			time.Sleep(time.Millisecond)
			if n.Add(1)%3 == 0 {
				e.Rekey("hot")
			}
			return nil
		})
		const all = 6_000
		inTime := 0
		for i := range all {
			began := time.Now()
			_ = entry.TryPublish(&bus.Envelope{Key: fmt.Sprint(i), Slip: bus.Via("store"), OnDone: func(r bus.Result) {
				if r.End == bus.Completed && time.Since(began) < 25*storeTakes {
					inTime++
				}
			}})
			time.Sleep(storeTakes / 10)
		}
		st := bustest.Drain(t, b).Stats
		require.Positive(t, st.DeadLettered)
		require.Greater(t, inTime, all*2/3*95/100)
	})
}

func TestAModestSenderIsNotRefusedForOneThatComesByALongerWay(t *testing.T) {
	sheddingEverywhere(t, "", func(t *testing.T, b *bus.Bus) {
		store := bustest.Stage(t, b, "store", bus.StageConfig{Concurrency: 8, Blocking: true}, aboutAsLong(storeTakes))
		entry := bustest.Stage(t, b, "entry", bus.StageConfig{Concurrency: 128, Blocking: true}, aboutAsLong(3*storeTakes))
		modest := &bus.Envelope{Meta: &bus.Meta{Sender: "modest"}}
		greedy := &bus.Envelope{Meta: &bus.Meta{Sender: "greedy"}, Slip: bus.Via("store")}
		const all = 4_000
		refused := 0
		for i := range all {
			if i%6 != 0 {
				_ = entry.TryPublish(greedy)
			} else if store.TryPublish(modest) != nil {
				refused++
			}
			time.Sleep(storeTakes / 16)
		}
		require.Less(t, refused, all/6/5)
		require.Greater(t, bustest.Drain(t, b).Stats.Completed, uint64(all/2*95/100))
	})
}

func TestShedInsideKnowsThatARetryComesBeforeItsFollowers(t *testing.T) {
	sheddingEverywhere(t, "by key", func(t *testing.T, b *bus.Bus) {
		c := bus.StageConfig{Concurrency: 16, Order: bus.ByKey, Blocking: true, ShedInside: true, Retry: retry.Policy{MaxAttempts: 2}}
		s := bustest.Stage(t, b, "store", c, func(_ context.Context, e *bus.Envelope) error {
			time.Sleep(storeTakes)
			if e.Payload != nil && e.Attempt() == 1 {
				return errors.New("once")
			}
			return nil
		})
		for i := range 50 {
			require.NoError(t, s.TryPublish(&bus.Envelope{Key: fmt.Sprint(i)}))
			time.Sleep(storeTakes)
		}
		first := &bus.Envelope{Key: "hot", Payload: "fails"}
		first.SetDeadline(time.Now().Add(5 * storeTakes))
		require.NoError(t, s.TryPublish(first))
		for range 10 {
			require.NoError(t, s.TryPublish(&bus.Envelope{Key: "hot"}))
		}
		require.EqualValues(t, 61, bustest.Drain(t, b).Stats.Completed)
	})
}

// The retries of a flood hold nearly all credits. They do not count against that flood, which is published to the stage itself.
func TestAModestSenderThatHopsIsNotRefusedForRetriesThatPause(t *testing.T) {
	for _, shards := range []int{0, 8} {
		onShards(t, fmt.Sprint(shards, " shards"), shards, func(t *testing.T, b *bus.Bus) {
			c := bus.StageConfig{
				Capacity: 32, Concurrency: 8, Blocking: true, Full: bus.Credit, Shedder: shedder.Default("store"),
				Retry: retry.Policy{MaxAttempts: 3, Kind: retry.Constant, Base: 50 * time.Millisecond},
			}
			work := aboutAsLong(time.Millisecond)
			store := bustest.Stage(t, b, "store", c, func(ctx context.Context, e *bus.Envelope) error {
				if err := work(ctx, e); e.Meta.Sender == "modest" {
					return err
				}
				return errors.New("down")
			})
			entry := bustest.Stage(t, b, "entry", bus.StageConfig{}, acknowledge)
			flood, modest := &bus.Envelope{Meta: &bus.Meta{Sender: "flood"}}, &bus.Meta{Sender: "modest"}
			const all = 400
			refused := 0
			for i := range all {
				for range 15 {
					_ = store.TryPublish(flood)
					time.Sleep(time.Millisecond / 24)
				}
				if entry.TryPublish(&bus.Envelope{Meta: modest, Key: fmt.Sprint(i), Slip: bus.Via("store")}) != nil {
					refused++
				}
			}
			require.Less(t, refused, all/3)
		})
	}
}

// The store's calls run in the turn of the stage before, whose backlog does not move meanwhile, although the store has room.
func TestNothingPilesUpBeforeAStageThatRunsAlong(t *testing.T) {
	onShards(t, "", 2, func(t *testing.T, b *bus.Bus) {
		c := bus.StageConfig{Order: bus.ByKey, Shedder: shedder.Default("store")}
		bustest.Stage(t, b, "store", c, aboutAsLong(time.Millisecond))
		entry := bustest.Stage(t, b, "entry", bus.StageConfig{}, acknowledge)
		const all, settled = 6_000, 3_000
		sum := 0
		for i := range all {
			_ = entry.TryPublish(&bus.Envelope{Key: fmt.Sprint(i), Slip: bus.Via("store")})
			time.Sleep(time.Millisecond / 6)
			if i >= settled && i%10 == 0 {
				sum += readStage(entry).Depth
			}
		}
		require.Less(t, sum/((all-settled)/10), 15, "the mean depth of the stage before")
	})
}
