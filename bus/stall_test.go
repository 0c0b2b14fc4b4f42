package bus_test

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shard"
)

// A handler that blocks in the loop of a shard is seen: which shard, which stage, for
// how long; the State hook is told once when it begins and once when it ends.
func TestStallIsSeen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var told []string
		b := newBus(t, bus.Config{Shards: 3, Stall: 200 * time.Millisecond, Hooks: bus.Hooks{State: func(i bus.StateInfo) {
			mu.Lock()
			defer mu.Unlock()
			if i.Stage != "" {
				told = append(told, i.Stage+" "+i.State)
			}
		}}})
		s := addStage(t, b, "slow", bus.StageConfig{}, func(context.Context, *bus.Envelope) error {
			time.Sleep(2 * time.Second)
			return nil
		})
		beside := addStage(t, b, "beside", bus.StageConfig{Blocking: true}, func(context.Context, *bus.Envelope) error {
			time.Sleep(2 * time.Second)
			return nil
		})
		require.NoError(t, b.Start())
		require.NoError(t, beside.Publish(t.Context(), &bus.Envelope{Key: "other"}))
		time.Sleep(time.Second)
		for _, st := range b.AppendShards(nil) {
			require.Empty(t, st.Stage, "it does not run in the loop")
		}
		require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: "one"}))
		time.Sleep(time.Second)
		busy := 0
		for i, st := range b.AppendShards(nil) {
			require.Equal(t, i, st.Shard)
			if st.Stage == "" {
				continue
			}
			busy++
			require.Equal(t, bus.ShardStats{Shard: i, Stage: "slow", Busy: time.Second, Stalled: true, Stalls: 1}, st)
		}
		require.Equal(t, 1, busy)
		var st bus.StageStats
		stalls := func(s *bus.Stage) [2]int {
			s.ReadStats(&st)
			return [2]int{st.Stalled, int(st.Stalls)}
		}
		require.Equal(t, [2]int{1, 1}, stalls(s))
		require.Equal(t, [2]int{}, stalls(beside))
		time.Sleep(2 * time.Second)
		require.Equal(t, [2]int{0, 1}, stalls(s))
		time.Sleep(time.Second)
		finish(t, b)
		mu.Lock()
		defer mu.Unlock()
		require.Equal(t, []string{"slow stalled", "slow unstalled"}, told)
	})
}

// Handlers that hold up their shard all the time are told of once, and counted.
func TestStallsAreToldOfOnce(t *testing.T) {
	var told []string
	c := bus.Config{Shards: 1, Hooks: bus.Hooks{State: func(i bus.StateInfo) {
		if i.Stage != "" {
			told = append(told, i.Stage+" "+i.State)
		}
	}}}
	bustest.Run(t, c, func(t *testing.T, b *bus.Bus) {
		slow := func(context.Context, *bus.Envelope) error { time.Sleep(300 * time.Millisecond); return nil }
		first := bustest.Stage(t, b, "first", bus.StageConfig{}, slow)
		bustest.Stage(t, b, "then", bus.StageConfig{}, slow)
		bustest.Start(t, b)
		for range 20 {
			require.NoError(t, first.Publish(t.Context(), &bus.Envelope{Slip: bus.Via("then")}))
		}
		time.Sleep(time.Minute)
		require.EqualValues(t, 20, readStage(first).Stalls)
		require.ElementsMatch(t, []string{"first stalled", "then stalled", "first unstalled", "then unstalled"}, told)
	})
}

// Fewer shards than the number of one that a handler holds up let the others have its
// work, and then it holds nothing up any more.
func TestAHeldUpShardIsGivenUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const shards, all = 4, 400
		b := newBus(t, bus.Config{Shards: shards})
		key := "" // of the last shard
		for i := 0; key == "" || shard.NewLayout(shards).Of(shard.Hash(key)) != shards-1; i++ {
			key = fmt.Sprint(i)
		}
		hangs := addStage(t, b, "hangs", bus.StageConfig{}, func(context.Context, *bus.Envelope) error {
			time.Sleep(time.Hour)
			return nil
		})
		other := addStage(t, b, "other", bus.StageConfig{}, ack)
		require.NoError(t, b.Start())
		require.NoError(t, hangs.Publish(t.Context(), &bus.Envelope{Key: key}))
		for i := range all {
			require.NoError(t, other.Publish(t.Context(), &bus.Envelope{Key: fmt.Sprint(i)}))
		}
		time.Sleep(time.Minute)
		var st bus.StageStats
		other.ReadStats(&st)
		require.Less(t, st.Completed, uint64(all))
		hangs.ReadStats(&st)
		require.Equal(t, 1, st.Stalled)
		setShards(t, b, shards-1)
		time.Sleep(time.Second)
		other.ReadStats(&st)
		require.EqualValues(t, all, st.Completed)
		hangs.ReadStats(&st)
		require.Zero(t, st.Stalled)
		time.Sleep(time.Hour)
		finish(t, b)
	})
}

// The detector ends with the bus, and a handler may return later.
func TestNoShardStaysStalledOnAClosedBus(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 1}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error {
			time.Sleep(time.Minute)
			return nil
		})
		bustest.Start(t, b)
		require.NoError(t, s.TryPublish(&bus.Envelope{}))
		time.Sleep(time.Second)
		require.Equal(t, 1, caseStats(s).Stalled)
		_ = b.Close()
		time.Sleep(time.Hour)
		require.Zero(t, caseStats(s).Stalled)
		require.Equal(t, []bus.ShardStats{{Stalls: 1}}, b.AppendShards(nil))
	})
}

// B092: with AutoShards the number of shards follows GOMAXPROCS while the bus is at
// work, until somebody sets a number.
func TestB092_ShardsFollowProcs(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	for _, blocking := range []bool{false, true} {
		runtime.GOMAXPROCS(2)
		synctest.Test(t, func(t *testing.T) {
			b := newBus(t, bus.Config{Shards: bus.AutoShards})
			s := addStage(t, b, "s", bus.StageConfig{Blocking: blocking}, func(context.Context, *bus.Envelope) error {
				time.Sleep(10 * time.Millisecond)
				return nil
			})
			require.NoError(t, b.Start())
			require.Equal(t, 2, b.Shards())
			follow := func(procs int) {
				for range 200 {
					require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
				}
				time.Sleep(200 * time.Millisecond) // no executor is started from here on
				runtime.GOMAXPROCS(procs)
				time.Sleep(time.Second)
			}
			follow(5)
			require.Equal(t, 5, b.Shards())
			require.Equal(t, 5, s.Config().Concurrency)
			setShards(t, b, 3)
			follow(4)
			require.Equal(t, 3, b.Shards())
			finish(t, b)
		})
	}
}

// A number that is set stays, although the detector looks while the change is going on.
func TestANumberOfShardsIsNotUndoneByFollowing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, bus.Config{Shards: bus.AutoShards, Stall: time.Millisecond})
		n := b.Shards() + 1
		s := addStage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error {
			time.Sleep(time.Second) // for so long the detector looks
			return nil
		})
		slow := bus.Local[int]{Move: func(*int, func(string) *int) { time.Sleep(50 * time.Millisecond) }}
		require.NoError(t, slow.Attach(addStage(t, b, "state", bus.StageConfig{Concurrency: 1}, ack)))
		require.NoError(t, b.Start())
		require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
		synctest.Wait()
		require.NoError(t, b.Tune(func(c *bus.Config) { c.Shards = n }))
		time.Sleep(time.Minute)
		require.Equal(t, n, b.Shards())
		finish(t, b)
	})
}

// No hop timeout ends the wait of a handler for a goroutine that publishes without its context.
func TestAPublishWithAnotherContextShowsAsAStall(t *testing.T) {
	onShards(t, "two shards", 2, func(t *testing.T, b *bus.Bus) {
		full := bustest.Stage(t, b, "full", bus.StageConfig{Capacity: 1}, acknowledge)
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error {
			return publishByProxy(full, context.Background(), &bus.Envelope{})
		})
		full.Suspend(bus.Hold{})
		put(t, full, 1)
		put(t, s, 1)
		time.Sleep(time.Minute)
		require.Equal(t, 1, caseStats(full).Waiters)
		require.Equal(t, 1, caseStats(s).Stalled)
		full.Resume("")
		time.Sleep(time.Second)
		require.EqualValues(t, 3, bustest.Drain(t, b).Stats.Completed)
	})
}

// A handler that begins just while the detector finds all shards idle is seen all the same.
// With many shards its look takes long enough to be met now and then.
func TestAStallThatBeginsDuringTheDetectorsLookIsSeen(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(max(2, runtime.GOMAXPROCS(0))))
	const shards, stall = 1024, time.Minute
	rounds := 3000
	if underRace {
		rounds /= 20
	}
	bustest.Run(t, bus.Config{Shards: shards, Stall: stall}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
			if e.Payload != nil {
				time.Sleep(2 * stall)
			}
			return nil
		})
		bustest.Start(t, b)
		key := keyOnShard(0, shards) // which is looked at first
		var spun atomic.Int64
		for i := range rounds {
			require.NoError(t, s.TryPublish(&bus.Envelope{Key: key})) // arms the detector
			time.Sleep(stall / 2)
			for range i % 100 * 100 {
				spun.Add(1)
			}
			require.NoError(t, s.TryPublish(&bus.Envelope{Key: key, Payload: "slow"}))
			time.Sleep(4 * stall)
		}
		require.EqualValues(t, rounds, readStage(s).Stalls)
	})
}

// The detector takes a stall back at its next look. Who has the loop until then is not to blame.
func TestTheStageAfterAStallIsNotShownAsStalled(t *testing.T) {
	onShards(t, "1 shard", 1, func(t *testing.T, b *bus.Bus) {
		first, second := bustest.NewGate(), bustest.NewGate()
		defer first.Open()
		defer second.Open()
		slow := bustest.Stage(t, b, "slow", bus.StageConfig{}, first.Handler(nil))
		next := bustest.Stage(t, b, "next", bus.StageConfig{}, second.Handler(nil))
		require.NoError(t, slow.TryPublish(&bus.Envelope{}))
		time.Sleep(time.Second + time.Millisecond)
		require.NoError(t, next.TryPublish(&bus.Envelope{}))
		require.True(t, b.AppendShards(nil)[0].Stalled)
		first.Open()
		synctest.Wait()
		require.Equal(t, []bus.ShardStats{{Stage: "next", Stalls: 1}}, b.AppendShards(nil))
	})
}

func TestAStageHoldsUpNoShardOnceAnotherHasTheLoop(t *testing.T) {
	onShards(t, "1 shard", 1, func(t *testing.T, b *bus.Bus) {
		first, second := bustest.NewGate(), bustest.NewGate()
		defer first.Open()
		defer second.Open()
		slow := bustest.Stage(t, b, "slow", bus.StageConfig{}, first.Handler(nil))
		next := bustest.Stage(t, b, "next", bus.StageConfig{}, second.Handler(nil))
		require.NoError(t, slow.TryPublish(&bus.Envelope{}))
		time.Sleep(time.Second + time.Millisecond)
		require.NoError(t, next.TryPublish(&bus.Envelope{}))
		require.Equal(t, 1, caseStats(slow).Stalled)
		first.Open()
		synctest.Wait()
		require.Zero(t, caseStats(slow).Stalled, "it has no handler running")
		require.Zero(t, caseStats(next).Stalled)
		second.Open()
		bustest.Drain(t, b)
	})
}

// A hook that raises an alert may take seconds. Who follows the states would else see a stall for good, or miss one.
func TestTheStatesOfAStallDoNotOvertakeASlowHook(t *testing.T) {
	for _, slow := range []string{"stalled", "unstalled"} {
		t.Run(slow, func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: 1}, func(t *testing.T, b *bus.Bus) {
				gate := make(chan struct{}, 2)
				s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error { <-gate; return nil })
				bustest.Start(t, b)
				var mu sync.Mutex
				var told []string
				defer b.WatchStates(func(i bus.StateInfo) {
					if i.State == slow {
						time.Sleep(10 * time.Second)
					}
					mu.Lock()
					defer mu.Unlock()
					told = append(told, i.State)
				})()
				toldAfterAWhile := func() []string {
					time.Sleep(time.Minute)
					mu.Lock()
					defer mu.Unlock()
					return slices.Clone(told)
				}
				require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
				time.Sleep(time.Second)
				gate <- struct{}{}
				want := []string{"stalled", "unstalled"}
				if slow == "unstalled" {
					time.Sleep(3 * time.Second)
					require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
					require.Equal(t, []string{"stalled", "unstalled", "stalled"}, toldAfterAWhile())
					gate <- struct{}{}
					want = slices.Repeat(want, 2)
				}
				require.Equal(t, want, toldAfterAWhile())
				bustest.Drain(t, b)
			})
		})
	}
}

// Else neither the hooks nor the log would ever hear of it.
func TestAStallThatIsOverBeforeASlowHookReturnsIsToldAfterwards(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 1}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error {
			time.Sleep(time.Second)
			return nil
		})
		bustest.Start(t, b)
		told := make(chan string, 8)
		defer b.WatchStates(func(i bus.StateInfo) {
			if told <- i.State; i.State == "unstalled" {
				time.Sleep(10 * time.Second)
			}
		})()
		for range 2 {
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
			time.Sleep(4 * time.Second)
		}
		time.Sleep(time.Minute)
		require.Len(t, told, 4)
		require.Equal(t, []string{"stalled", "unstalled", "stalled", "unstalled"}, []string{<-told, <-told, <-told, <-told})
		bustest.Drain(t, b)
	})
}
