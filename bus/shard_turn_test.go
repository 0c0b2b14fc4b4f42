package bus_test

import (
	"context"
	"fmt"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

const shortCall, longCall = 100 * time.Microsecond, 4 * time.Millisecond

// timeUsed is for how long the handlers of s have run, if each call takes so long.
func timeUsed(s *sleeper, call time.Duration) time.Duration {
	synctest.Wait()
	calls, _ := s.counts()
	return time.Duration(calls) * call
}

// The first has had the shard to itself before, which gives the others no claim to more.
func TestStagesWithABacklogShareTheTimeOfAShard(t *testing.T) {
	onShards(t, "one shard", 1, func(t *testing.T, b *bus.Bus) {
		calls := []time.Duration{longCall, shortCall, time.Millisecond}
		var all []*sleeper
		for i, d := range calls {
			all = append(all, newSleeper(t, b, fmt.Sprint("s", i), bus.StageConfig{Capacity: 16}, d))
		}
		saturate(all[0].Publish, 0)
		time.Sleep(time.Second)
		saturate(all[1].Publish, 0)
		saturate(all[2].Publish, 8)
		time.Sleep(300 * time.Millisecond)
		for i, want := range []int{1100, 100, 100} {
			require.InDelta(t, time.Duration(want)*time.Millisecond, timeUsed(all[i], calls[i]), float64(2*longCall))
		}
	})
}

func TestAnOverloadedStageLeavesAQuickOneWhatItNeeds(t *testing.T) {
	for _, shards := range []int{1, 4} {
		onShards(t, fmt.Sprint(shards), shards, func(t *testing.T, b *bus.Bus) {
			saturate(newSleeper(t, b, "slow", bus.StageConfig{}, longCall).Publish, 64)
			quick := newSleeper(t, b, "quick", bus.StageConfig{Capacity: 128, Full: bus.Reject}, 0)
			for i := range 1000 {
				require.NoError(t, quick.TryPublish(&bus.Envelope{Key: strconv.Itoa(i), Payload: nap{d: shortCall, at: time.Now()}}))
				time.Sleep(5 * shortCall / time.Duration(shards))
			}
			require.LessOrEqual(t, quick.waited(0.99), longCall+time.Millisecond)
		})
	}
}

func TestThePiecesOfASlowSplitterAreHandledBetweenItsCalls(t *testing.T) {
	const count, pieces = 50, 20
	onShards(t, "two shards", 2, func(t *testing.T, b *bus.Bus) {
		next := newSleeper(t, b, "next", bus.StageConfig{Capacity: 256, Full: bus.Reject}, shortCall)
		split := bustest.Stage(t, b, "split", bus.StageConfig{}, func(ctx context.Context, _ *bus.Envelope) (err error) {
			time.Sleep(longCall)
			for i := 0; i < pieces && err == nil; i++ {
				err = next.Publish(ctx, new(bus.Envelope))
			}
			return err
		})
		for range count {
			require.NoError(t, split.TryPublish(new(bus.Envelope)))
		}
		time.Sleep(time.Second)
		require.Equal(t, count*pieces*shortCall, timeUsed(next, shortCall))
	})
}

func TestAStagePaysForACallThatHungNoLongerThanTheStallLimit(t *testing.T) {
	onShards(t, "one shard", 1, func(t *testing.T, b *bus.Bus) {
		saturate(newSleeper(t, b, "busy", bus.StageConfig{Capacity: 16}, time.Millisecond).Publish, 0)
		s := newSleeper(t, b, "s", bus.StageConfig{}, 0)
		for _, d := range []time.Duration{time.Second, 0} {
			require.NoError(t, s.TryPublish(&bus.Envelope{Payload: nap{d: d, at: time.Now()}}))
		}
		time.Sleep(3 * time.Second)
		require.InDelta(t, time.Second+b.Config().Stall, s.waited(1), float64(longCall))
	})
}

func TestAStageDoesNotPayForTheTimeThatItHasLent(t *testing.T) {
	const remote = 20 * time.Millisecond
	onShards(t, "one shard", 1, func(t *testing.T, b *bus.Bus) {
		saturate(newSleeper(t, b, "busy", bus.StageConfig{Capacity: 16}, 700*time.Microsecond).Publish, 0)
		far := newSleeper(t, b, "far", bus.StageConfig{Blocking: true}, remote)
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(ctx context.Context, _ *bus.Envelope) error {
			assert.NoError(t, callStage(far.Stage, ctx, new(bus.Envelope)))
			time.Sleep(time.Millisecond) // the other one lines up
			return nil
		})
		for range 40 {
			require.NoError(t, s.TryPublish(new(bus.Envelope)))
		}
		time.Sleep(time.Second)
		require.Equal(t, 40*remote, timeUsed(far, remote))
	})
}

// It asks for about a third of the shards' time.
func TestAQuickStageRefusesNothingThatFitsIntoItsTurns(t *testing.T) {
	const shards = 4
	for _, door := range []string{"shedder", "credit", "later shedder"} {
		for _, keyed := range []bool{false, true} {
			onShards(t, fmt.Sprint(door, "/", keyed), shards, func(t *testing.T, b *bus.Bus) {
				c := bus.StageConfig{Full: bus.Credit}
				if door != "credit" {
					c = bus.StageConfig{Shedder: shell(t, nil)}
				}
				saturate(newSleeper(t, b, "slow", bus.StageConfig{}, 3*longCall).Publish, 0)
				quick := newSleeper(t, b, "quick", c, shortCall)
				var way bus.Slip
				if door == "later shedder" {
					quick, way = newSleeper(t, b, "front", bus.StageConfig{Shedder: shell(t, nil)}, shortCall/4), bus.Via("quick")
				}
				for i := range 4000 {
					e := bus.Envelope{Slip: way}
					if keyed {
						e.Key = strconv.Itoa(i)
					}
					if err := quick.TryPublish(&e); i >= 2000 {
						require.NoError(t, err)
					}
					time.Sleep(3 * shortCall / shards)
				}
			})
		}
	}
}

// Below the capacity all is taken; above it the room for turns makes no queue.
func TestTheWindowOfASerialStageBeforeASlowWideOne(t *testing.T) {
	const shards, count = 8, 3000
	for _, percent := range []int{70, 200} {
		onShards(t, fmt.Sprint(percent), shards, func(t *testing.T, b *bus.Bus) {
			front := newSleeper(t, b, "front", bus.StageConfig{Full: bus.Credit, Concurrency: 1}, shortCall/2)
			wide := newSleeper(t, b, "wide", bus.StageConfig{Full: bus.Credit}, 0)
			for range count {
				_ = front.TryPublish(&bus.Envelope{Payload: nap{d: longCall, at: time.Now()}, Slip: bus.Via("wide")})
				time.Sleep(longCall / shards * 100 / time.Duration(percent))
			}
			calls, _ := wide.counts()
			require.Greater(t, calls, count*95/max(100, percent))
			require.Less(t, wide.waited(0.5), 7*longCall)
		})
	}
}

// The topic is quick. What it brings is a third of the work of four shards, and more than one can do.
func TestPublishesAreSpreadEvenlyWhileNoShardIsIdle(t *testing.T) {
	const shards = 4
	for _, full := range []bus.FullPolicy{bus.Reject, bus.Credit} {
		onShards(t, full.String(), shards, func(t *testing.T, b *bus.Bus) {
			saturate(newSleeper(t, b, "slow", bus.StageConfig{}, 3*longCall).Publish, 0)
			quick := newSleeper(t, b, "quick", bus.StageConfig{}, shortCall)
			topic := bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub, Full: full}, nil)
			require.NoError(t, topic.SubscribeStage(quick.Stage, bus.LagWait))
			for i := range 6000 {
				if i < 3000 {
					_ = topic.TryPublish(new(bus.Envelope))
				} else {
					require.NoError(t, topic.TryPublish(&bus.Envelope{Payload: nap{d: shortCall, at: time.Now()}}))
				}
				time.Sleep(3 * shortCall / shards)
			}
			require.Less(t, quick.waited(0.99), 4*longCall)
		})
	}
}

func TestStagesThatRunAlongHaveTheirOwnShares(t *testing.T) {
	onShards(t, "one shard", 1, func(t *testing.T, b *bus.Bus) {
		var all []*sleeper
		for _, name := range []string{"busy", "front", "middle", "last"} {
			all = append(all, newSleeper(t, b, name, bus.StageConfig{}, time.Millisecond))
		}
		for range 300 {
			require.NoError(t, all[0].TryPublish(new(bus.Envelope)))
			require.NoError(t, all[1].TryPublish(&bus.Envelope{Slip: bus.Via("middle", "last")}))
		}
		time.Sleep(400 * time.Millisecond)
		for _, s := range all {
			require.InDelta(t, 100*time.Millisecond, timeUsed(s, time.Millisecond), float64(longCall))
		}
	})
}

func TestAStageThatLendsItsShardPaysForTheRestOfItsCall(t *testing.T) {
	onShards(t, "one shard", 1, func(t *testing.T, b *bus.Bus) {
		far := newSleeper(t, b, "far", bus.StageConfig{Blocking: true}, shortCall/2)
		saturate(bustest.Stage(t, b, "s", bus.StageConfig{Capacity: 16}, func(ctx context.Context, _ *bus.Envelope) error {
			_ = callStage(far.Stage, ctx, new(bus.Envelope)) // fails at the end of the bus
			time.Sleep(longCall)
			return nil
		}).Publish, 0)
		quick := newSleeper(t, b, "quick", bus.StageConfig{Capacity: 16}, shortCall)
		saturate(quick.Publish, 0)
		time.Sleep(200 * time.Millisecond)
		require.InDelta(t, 100*time.Millisecond, timeUsed(quick, shortCall), float64(2*longCall))
	})
}

func TestWaitsThatAreOverAtOnceCostNobodyTheirTurn(t *testing.T) {
	const count = 100
	onShards(t, "one shard", 1, func(t *testing.T, b *bus.Bus) {
		callee := bustest.Stage(t, b, "callee", bus.StageConfig{}, ack)
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(ctx context.Context, _ *bus.Envelope) error {
			time.Sleep(longCall)
			return callStage(callee, ctx, new(bus.Envelope))
		})
		other := newSleeper(t, b, "other", bus.StageConfig{}, longCall/2)
		for range count {
			require.NoError(t, s.TryPublish(new(bus.Envelope)))
			require.NoError(t, other.TryPublish(new(bus.Envelope)))
		}
		time.Sleep(count * longCall)
		calls, _ := other.counts()
		require.Greater(t, calls, count*9/10)
	})
}

func TestAStageThatNeedsLittleDoesNotStandAfterARareLongCall(t *testing.T) {
	onShards(t, "one shard", 1, func(t *testing.T, b *bus.Bus) {
		for i := range 4 {
			saturate(newSleeper(t, b, fmt.Sprint("busy", i), bus.StageConfig{Capacity: 16}, 2*shortCall).Publish, 0)
		}
		s := newSleeper(t, b, "s", bus.StageConfig{}, 0)
		for i := range 100 {
			d := shortCall
			if i%40 == 39 {
				d = 5 * longCall
			}
			require.NoError(t, s.TryPublish(&bus.Envelope{Payload: nap{d: d, at: time.Now()}}))
			time.Sleep(longCall)
		}
		require.Less(t, s.waited(1), 6*longCall)
	})
}

func TestAShardThatWasIdleHasForgottenLongCalls(t *testing.T) {
	onShards(t, "one shard", 1, func(t *testing.T, b *bus.Bus) {
		s := newSleeper(t, b, "s", bus.StageConfig{}, 0)
		require.NoError(t, s.TryPublish(&bus.Envelope{Payload: nap{d: 20 * longCall, at: time.Now()}}))
		time.Sleep(time.Second)
		saturate(newSleeper(t, b, "busy", bus.StageConfig{Capacity: 16}, time.Millisecond).Publish, 0)
		time.Sleep(longCall)
		require.NoError(t, s.TryPublish(&bus.Envelope{Payload: nap{at: time.Now()}}))
		time.Sleep(time.Second)
		require.Less(t, s.waited(1), longCall)
	})
}

// By its time alone the topic would make copies far sooner than they are handled.
func TestATopicDoesNotOutrunQuickSubscribersThatDrop(t *testing.T) {
	const count = 8000
	onShards(t, "one shard", 1, func(t *testing.T, b *bus.Bus) {
		topic := bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub, Capacity: count}, nil)
		for i := range 3 {
			require.NoError(t, topic.SubscribeStage(newSleeper(t, b, fmt.Sprint("s", i), bus.StageConfig{}, 5*time.Microsecond).Stage, bus.LagDrop))
		}
		for range count {
			require.NoError(t, topic.TryPublish(new(bus.Envelope)))
		}
		time.Sleep(time.Second)
		require.EqualValues(t, count, bustest.RequireBalanced(t, b).Completed)
	})
}

func TestWorkForTheSlowStageItselfGetsNoRoomForATurn(t *testing.T) {
	onShards(t, "one shard", 1, func(t *testing.T, b *bus.Bus) {
		policy := new(asked)
		saturate(newSleeper(t, b, "slow", bus.StageConfig{}, longCall).Publish, 0)
		quick := newSleeper(t, b, "quick", bus.StageConfig{Shedder: shell(t, policy)}, shortCall)
		gathered := func(way ...string) int {
			require.NoError(t, quick.TryPublish(&bus.Envelope{Slip: bus.Via(way...)}))
			return policy.asks[len(policy.asks)-1].Gathered
		}
		for range 200 {
			gathered()
			time.Sleep(shortCall)
		}
		require.Positive(t, gathered())
		require.Zero(t, gathered("slow"))
	})
}

// The other stage has slow calls, but does not keep the shard from the overloaded one.
func TestCallsThatLendOrHaveHungLeaveNoLongQueue(t *testing.T) {
	for _, lends := range []bool{false, true} {
		onShards(t, fmt.Sprint(lends), 1, func(t *testing.T, b *bus.Bus) {
			if lends {
				far := newSleeper(t, b, "far", bus.StageConfig{Blocking: true}, 20*longCall)
				other := bustest.Stage(t, b, "other", bus.StageConfig{}, func(ctx context.Context, _ *bus.Envelope) error {
					time.Sleep(shortCall)
					return callStage(far.Stage, ctx, new(bus.Envelope))
				})
				for range 3 {
					require.NoError(t, callStage(other, t.Context(), new(bus.Envelope)))
				}
			} else {
				other := newSleeper(t, b, "other", bus.StageConfig{}, 0)
				for _, d := range []time.Duration{time.Minute, shortCall} {
					require.NoError(t, callStage(other.Stage, t.Context(), &bus.Envelope{Payload: nap{d: d}}))
				}
				time.Sleep(2 * time.Second)
			}
			quick := newSleeper(t, b, "quick", bus.StageConfig{Full: bus.Credit}, shortCall)
			saturate(quick.Publish, 0)
			time.Sleep(100 * time.Millisecond)
			require.Less(t, quick.read().Depth, 30)
		})
	}
}

// The calls come in pairs, far enough apart for the others to have had as long.
func TestAStageOfFewLongCallsDoesNotStandAfterEach(t *testing.T) {
	onShards(t, "one shard", 1, func(t *testing.T, b *bus.Bus) {
		for i := range 8 {
			saturate(newSleeper(t, b, fmt.Sprint("busy", i), bus.StageConfig{Capacity: 16}, 2*shortCall).Publish, 0)
		}
		s := newSleeper(t, b, "s", bus.StageConfig{}, 0)
		for range 8 {
			for _, pause := range []time.Duration{30 * longCall, 3 * longCall} {
				time.Sleep(pause)
				require.NoError(t, s.TryPublish(&bus.Envelope{Payload: nap{d: longCall, at: time.Now()}}))
			}
		}
		require.Less(t, s.waited(1), longCall)
	})
}

func TestAHotKeyDoesNotGetTheRoomForTheTurnsOfAllShards(t *testing.T) {
	onShards(t, "sixteen shards", 16, func(t *testing.T, b *bus.Bus) {
		saturate(newSleeper(t, b, "slow", bus.StageConfig{}, 3*longCall).Publish, 0)
		quick := newSleeper(t, b, "quick", bus.StageConfig{Shedder: shell(t, nil)}, 5*shortCall)
		for range 6000 {
			_ = quick.TryPublish(&bus.Envelope{Key: "hot"})
			time.Sleep(5 * shortCall)
		}
		require.Less(t, quick.read().Depth, 100)
	})
}

// What comes early in a slow call expires. It must not keep out what comes late enough.
func TestDeadlinesShorterThanASlowCallAreNotAllMissed(t *testing.T) {
	const count = 4000
	for _, shards := range []int{1, 4} {
		for _, full := range []bus.FullPolicy{bus.Reject, bus.Credit} {
			for load, inTime := range map[time.Duration]int{50: 30, 200: 10} { // per cent
				onShards(t, fmt.Sprint(shards, "/", full, "/", int(load)), shards, func(t *testing.T, b *bus.Bus) {
					c := bus.StageConfig{Full: full}
					if full == bus.Reject {
						c.Shedder = shell(t, nil)
					}
					quick := newSleeper(t, b, "quick", c, 2*shortCall)
					for range 100 * shards {
						require.NoError(t, callStage(quick.Stage, t.Context(), new(bus.Envelope)))
					}
					saturate(newSleeper(t, b, "slow", bus.StageConfig{}, 3*longCall).Publish, 0)
					offer := func() int {
						for range count {
							var e bus.Envelope
							e.SetDeadline(time.Now().Add(longCall))
							_ = quick.TryPublish(&e)
							time.Sleep(2 * shortCall * 100 / load / time.Duration(shards))
						}
						calls, _ := quick.counts()
						return calls
					}
					before := offer()
					require.Greater(t, offer()-before, count*inTime/100)
				})
			}
		}
	}
}

// The deadline leaves no time to wait for another call of the stage. But the one ahead will expire, and take none.
func TestOneThatWillExpireDuringASlowCallKeepsNoOtherOut(t *testing.T) {
	const count, call = 2000, 2 * time.Millisecond
	for _, shards := range []int{1, 2, 8} {
		onShards(t, fmt.Sprint(shards), shards, func(t *testing.T, b *bus.Bus) {
			s := newSleeper(t, b, "s", bus.StageConfig{Shedder: shell(t, nil)}, call)
			for range 100 * shards {
				require.NoError(t, callStage(s.Stage, t.Context(), new(bus.Envelope)))
			}
			saturate(newSleeper(t, b, "slow", bus.StageConfig{Capacity: 16}, 15*call).Publish, 0)
			var inTime atomic.Int32
			offerKeys(s.Stage, count, 2*call/time.Duration(shards)+time.Microsecond, func(i int) (e bus.Envelope) {
				deadline := time.Now().Add(call * 11 / 4)
				e.SetDeadline(deadline)
				e.OnDone = func(r bus.Result) {
					if i >= count/2 && r.End == bus.Completed && time.Now().Before(deadline) {
						inTime.Add(1)
					}
				}
				return e
			})
			require.Greater(t, int(inTime.Load()), count/2/10)
		})
	}
}
