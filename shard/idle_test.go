package shard_test

import (
	"math/rand/v2"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/shard"
)

// An idle runtime does nothing at all: no timer, no turn, no processor time.
func TestIdleCostsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rt := start(t, shard.Config[int]{Shards: 64, Idle: shard.Idle{Spin: 100, Yield: 10}, Stall: time.Millisecond, Handle: func(*shard.Shard[int], *int) {}})
		prod := rt.Producer()
		for i := range 1000 {
			require.NoError(t, prod.Push(t.Context(), hashOf(i), i))
		}
		synctest.Wait()
		var a, b shard.Stats
		rt.ReadStats(&a)
		time.Sleep(time.Second) // the stall detector has its last round
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		time.Sleep(time.Hour)
		runtime.ReadMemStats(&after)
		require.Less(t, after.Mallocs-before.Mallocs, uint64(10_000), "something runs")
		rt.ReadStats(&b)
		require.EqualValues(t, 1000, b.Total.Handled)
		require.Equal(t, a.Total, b.Total)
		for _, s := range b.Shards {
			require.True(t, s.Parked)
			require.Zero(t, s.Busy)
		}
		require.NoError(t, prod.Push(t.Context(), hashOf(1), 1))
		closeAll(t, rt)
	})
}

// A slow shard holds back what comes from outside, not what is inside.
func TestBrakeHoldsBackWhatComesFromOutside(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const transit, items = 50, 2000
		slow, fast := uint64(0), uint64(0)
		l := shard.NewLayout(2)
		for k := 0; slow == 0 || fast == 0; k++ {
			if l.Of(hashOf(k)) == 0 {
				slow = hashOf(k)
			} else {
				fast = hashOf(k)
			}
		}
		rt := start(t, shard.Config[item]{Shards: 2, Transit: transit, Lane: 16, Mailbox: 16, Handle: func(s *shard.Shard[item], it *item) {
			if it.hops == 0 {
				require.NoError(t, s.Send(slow, item{hops: 1}))
				return
			}
			time.Sleep(time.Millisecond)
		}})
		go func() {
			prod := rt.Producer()
			for i := range items {
				if i%2 == 0 {
					require.NoError(t, prod.Push(t.Context(), fast, item{}))
				} else {
					require.NoError(t, rt.Push(t.Context(), fast, item{}))
				}
			}
		}()
		var st shard.Stats
		for range items / 2 {
			time.Sleep(time.Millisecond)
			synctest.Wait() // readings are exact when nothing moves
			rt.ReadStats(&st)
			require.LessOrEqual(t, st.Inside, transit+16+64*4)
			require.LessOrEqual(t, st.Pending-st.Inside, 32, "what waits outside")
		}
		require.GreaterOrEqual(t, st.Inside, transit/2, "the slow shard never lacks work")
		require.Positive(t, st.Total.Brakes)
		time.Sleep(2 * items * time.Millisecond)
		closeAll(t, rt)
		rt.ReadStats(&st)
		require.EqualValues(t, 2*items, st.Total.Handled)
	})
}

// stuckUnless ends the program with what went wrong, unless the test goes on: it
// calls moved with its steps. A step takes microseconds, and as long as it likes on a
// machine that has others to do; for a minute it takes only if somebody sleeps.
func stuckUnless(t *testing.T, what string) (moved func(step int)) {
	t.Helper()
	timer := time.AfterFunc(time.Minute, func() { panic(what) })
	t.Cleanup(func() { timer.Stop() })
	return func(step int) {
		if step%64 == 0 {
			timer.Reset(time.Minute)
		}
	}
}

// What comes from outside in the moment in which a loop goes to sleep, while too much is
// inside, is handled once that is less. Turn holds the loop up in that moment.
func TestBrakeWakesALoopThatWentToSleep(t *testing.T) {
	for _, byProducer := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			var handled atomic.Int64
			idle := 0
			asleep, inside := make(chan struct{}), make(chan struct{})
			rt := start(t, shard.Config[item]{Shards: 2, Transit: 1, Handle: func(s *shard.Shard[item], it *item) {
				switch it.hops {
				case 1:
					require.NoError(t, s.Keep(item{hops: 2}))
				case 2:
					<-inside
				}
				handled.Add(1)
			}, Turn: func(s *shard.Shard[item]) bool {
				if s.Index() == 1 && handled.Load() > 0 {
					if idle++; idle == 2 { // the first turn without work
						<-asleep
					}
				}
				return false
			}})
			prod := rt.Producer()
			push := rt.TryPush
			if byProducer {
				push = prod.TryPush
			}
			var keys [2]uint64 // of each shard
			for k := 0; keys[0] == 0 || keys[1] == 0; k++ {
				keys[rt.Layout().Of(hashOf(k))] = hashOf(k)
			}
			synctest.Wait()
			require.NoError(t, push(keys[1], item{}))
			synctest.Wait() // handled, and the loop is on its way to sleep
			require.NoError(t, rt.TryPush(keys[0], item{hops: 1}))
			synctest.Wait()
			require.NoError(t, push(keys[1], item{}))
			close(asleep)
			synctest.Wait()
			close(inside)
			synctest.Wait()
			require.EqualValues(t, 4, handled.Load())
			closeAll(t, rt)
		})
	}
}

// Alarms that go off while the loop is going to sleep.
func TestNoAlarmIsLost(t *testing.T) {
	back := make(chan struct{}, 1)
	rt := start(t, shard.Config[int]{Shards: 2, Handle: func(s *shard.Shard[int], v *int) {
		if *v >= 0 {
			s.After(time.Duration(*v)*50, s.Key(), -1)
			return
		}
		back <- struct{}{}
	}})
	moved := stuckUnless(t, "an alarm was lost")
	for i := range 5000 {
		moved(i)
		require.NoError(t, rt.Push(t.Context(), hashOf(i), i%100))
		<-back
	}
	closeAll(t, rt)
}

// Pushes that hit the moment in which a loop lets go of a lane.
func TestNoPushIsOverlooked(t *testing.T) {
	var handled atomic.Int64
	rt := start(t, shard.Config[int]{Shards: 1, Handle: func(*shard.Shard[int], *int) { handled.Add(1) }})
	moved := stuckUnless(t, "a push was overlooked")
	prod := rt.Producer()
	rnd, sum := rand.New(rand.NewPCG(1, 2)), 0
	for i := range 100_000 {
		moved(i)
		require.NoError(t, prod.Push(t.Context(), 1, i))
		for range rnd.IntN(1500) { // nanoseconds, while the loop comes to its end
			sum++
		}
		require.NoError(t, prod.Push(t.Context(), 1, i))
		for handled.Load() < int64(2*i+2) {
			runtime.Gosched()
		}
	}
	require.Positive(t, sum)
	closeAll(t, rt)
}

// Wake-ups: one item at a time, each to a loop that is going to sleep or sleeps.
func TestNoWakeUpIsLost(t *testing.T) {
	moved := stuckUnless(t, "a wake-up was lost")
	for _, idle := range []shard.Idle{{}, {Spin: 50}, {Yield: 3}} {
		back := make(chan int, 1)
		rt := start(t, shard.Config[int]{Shards: 3, Idle: idle, Handle: func(s *shard.Shard[int], v *int) {
			if *v%3 == 0 {
				s.Forward(hashOf(*v+1), *v+1)
				return
			}
			back <- *v
		}})
		prod := rt.Producer()
		for i := range 20_000 {
			moved(i)
			if i%2 == 0 {
				require.NoError(t, prod.Push(t.Context(), hashOf(i), i*3))
			} else {
				require.NoError(t, rt.Push(t.Context(), hashOf(i), i*3))
			}
			<-back
			for range i % 50 {
				runtime.Gosched()
			}
		}
		closeAll(t, rt)
	}
}

// A loop that looks for work finds what has fallen due. Its alarm is set only when it
// parks, and on a busy machine its yields take seconds.
func TestALoopThatLooksFindsWhatIsDue(t *testing.T) {
	for _, idle := range []shard.Idle{{Spin: 4}, {Yield: 4}} {
		synctest.Test(t, func(t *testing.T) {
			var self atomic.Pointer[shard.Runtime[int]] // the loop runs before New has returned
			var st shard.Stats
			turns := 0
			rt := start(t, shard.Config[int]{
				Shards: 1, Idle: idle,
				Turn: func(s *shard.Shard[int]) bool {
					if turns++; turns == 1 {
						s.After(time.Millisecond, 0, 0)
						time.Sleep(time.Second)
					}
					return false
				},
				Handle: func(*shard.Shard[int], *int) { self.Load().ReadStats(&st) },
			})
			self.Store(rt)
			time.Sleep(time.Minute)
			closeAll(t, rt)
			require.Len(t, st.Shards, 1)
			require.Zero(t, st.Total.Parks)
		})
	}
}

// Close waits for all loops to park, so none spins or yields any more. Nothing but time would show it from outside.
func TestALoopDoesNotLookForWorkAfterAClose(t *testing.T) {
	for _, idle := range []shard.Idle{{Spin: 4}, {Yield: 4}} {
		synctest.Test(t, func(t *testing.T) {
			rt := start(t, shard.Config[int]{Shards: 1, Idle: idle, Handle: func(*shard.Shard[int], *int) {}})
			closeAll(t, rt)
			synctest.Wait()
			require.False(t, shard.FindsByLooking(rt))
		})
	}
}
