package shard_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/shard"
)

// Handlers block while the number changes and publishers go on: each change
// returns in its time, refused, and the rest of the shards work.
func TestResizeWhileHandlersBlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hold := make(chan struct{})
		var handled, other atomic.Int64
		stuck := shardOfKey1(8)
		rt := start(t, shard.Config[int]{Shards: 8, Handle: func(s *shard.Shard[int], v *int) {
			if *v < 0 {
				<-hold
			} else if s.Index() != stuck {
				other.Add(1)
			}
			handled.Add(1)
		}})
		require.NoError(t, rt.Push(t.Context(), hashOf(1), -1))
		synctest.Wait()
		over := make(chan struct{})
		var pushed, hung atomic.Int64
		var wg sync.WaitGroup
		for range 4 {
			wg.Go(func() {
				prod := rt.Producer()
				for i := 0; ; i++ {
					select {
					case <-over:
						return
					default:
					}
					ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
					began := time.Now()
					if prod.Push(ctx, hashOf(i%40), i) == nil {
						pushed.Add(1)
					}
					if time.Since(began) > 50*time.Millisecond {
						hung.Add(1)
					}
					cancel()
					time.Sleep(100 * time.Microsecond)
				}
			})
		}
		for _, n := range []int{2, 8, 2, 16} {
			before := other.Load()
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			began := time.Now()
			err := rt.Resize(ctx, n)
			took := time.Since(began)
			cancel()
			if n == 8 {
				require.NoError(t, err)
				continue
			}
			require.Equal(t, time.Second, took)
			require.ErrorIs(t, err, shard.ErrStalled)
			require.ErrorIs(t, err, context.DeadlineExceeded)
			st, ok := errors.AsType[*shard.StalledError](err)
			require.True(t, ok)
			require.Equal(t, stuck, st.Shard)
			require.GreaterOrEqual(t, st.For, time.Second)
			require.Equal(t, 8, rt.Layout().Shards())
			require.Greater(t, other.Load(), before+100, "the other shards go on")
		}
		close(hold)
		require.NoError(t, rt.Resize(t.Context(), 2))
		require.NoError(t, rt.Resize(t.Context(), 8))
		close(over)
		wg.Wait()
		closeAll(t, rt)
		require.Zero(t, hung.Load())
		require.Equal(t, pushed.Load()+1, handled.Load())
	})
}

func shardOfKey1(shards int) int { return shard.NewLayout(shards).Of(hashOf(1)) }

// A handler that spins is one that blocks.
func TestResizeWhileAHandlerSpins(t *testing.T) {
	var stop atomic.Bool
	var handled atomic.Int64
	begun := make(chan struct{})
	rt := start(t, shard.Config[int]{Shards: 2, Handle: func(_ *shard.Shard[int], v *int) {
		if *v < 0 {
			close(begun)
			for !stop.Load() {
				handled.Load()
			}
		}
		handled.Add(1)
	}})
	require.NoError(t, rt.Push(t.Context(), hashOf(1), -1))
	<-begun
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Millisecond)
	defer cancel()
	err := rt.Resize(ctx, 3)
	st, ok := errors.AsType[*shard.StalledError](err)
	require.True(t, ok, "%v", err)
	require.Equal(t, shardOfKey1(2), st.Shard)
	for k := 2; ; k++ {
		if rt.Layout().Of(hashOf(k)) != st.Shard {
			require.NoError(t, rt.Push(t.Context(), hashOf(k), 1))
			break
		}
	}
	require.Eventually(t, func() bool { return handled.Load() == 1 }, 10*time.Second, time.Millisecond, "the other shard goes on")
	stop.Store(true)
	require.NoError(t, rt.Resize(t.Context(), 3))
	closeAll(t, rt)
	require.EqualValues(t, 2, handled.Load())
}

// Changes after changes do not let in more and more.
func TestResizesDoNotLiftTheBound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rt := start(t, shard.Config[int]{Shards: 2, Mailbox: 10, Transit: 10, Handle: func(*shard.Shard[int], *int) { time.Sleep(10 * time.Millisecond) }})
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		var wg sync.WaitGroup
		for g := range 4 {
			wg.Go(func() {
				for i := 0; rt.Push(ctx, hashOf(g*1000+i), i) == nil; i++ {
				}
			})
		}
		most, n := 0, 0
		for rt.Resize(ctx, 1+n%2) == nil {
			var st shard.Stats
			rt.ReadStats(&st)
			most = max(most, st.Pending)
			n++
		}
		wg.Wait()
		require.Greater(t, n, 10)
		require.LessOrEqual(t, most, 2*20+2)
		closeAll(t, rt)
	})
}

// What a handler has delayed to the same moment keeps its order over a change.
func TestResizeKeepsTheOrderOfDelayedItems(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var got, want []int
		rt := start(t, shard.Config[int]{Shards: 4, Handle: func(s *shard.Shard[int], v *int) {
			if *v > 0 {
				got = append(got, *v)
				return
			}
			for i := 1; i <= 20; i++ {
				s.After(time.Second, hashOf(1), i)
				s.After(time.Millisecond, hashOf(1), 100+i)
			}
		}})
		require.NoError(t, rt.Push(t.Context(), hashOf(1), 0))
		time.Sleep(500 * time.Millisecond)
		require.NoError(t, rt.Resize(t.Context(), 2))
		time.Sleep(time.Second)
		closeAll(t, rt)
		for i := 1; i <= 20; i++ {
			want = append(want, i)
		}
		require.Equal(t, want, got[20:])
	})
}

// While a change waits for what the one before has moved, handlers come and go.
func TestResizeNamesTheShardThatStallsAtItsEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rt := start(t, shard.Config[time.Duration]{Shards: 1, Handle: func(_ *shard.Shard[time.Duration], d *time.Duration) { time.Sleep(*d) }})
		push := func(to int, d time.Duration) {
			k := 0
			for shard.NewLayout(4).Of(hashOf(k)) != to {
				k++
			}
			require.NoError(t, rt.Push(t.Context(), hashOf(k), d))
		}
		push(0, time.Second)
		synctest.Wait()
		for range 20 {
			push(3, time.Second)
		}
		push(1, time.Hour)
		require.NoError(t, rt.Resize(t.Context(), 4))
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		err := rt.Resize(ctx, 2)
		time.Sleep(time.Hour)
		closeAll(t, rt)
		st, ok := errors.AsType[*shard.StalledError](err)
		require.True(t, ok, "%v", err)
		require.Equal(t, 1, st.Shard)
		require.Equal(t, time.Minute, st.For)
	})
}

// The handler that the change has stood for is over, and so is the context, before the next attempt.
func TestResizeWhoseContextEndsWhileNoHandlerRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rt := start(t, shard.Config[time.Duration]{Shards: 2, Handle: func(_ *shard.Shard[time.Duration], d *time.Duration) { time.Sleep(*d) }})
		require.NoError(t, rt.Push(t.Context(), hashOf(1), 1200*time.Microsecond))
		synctest.Wait()
		late := errors.New("no more time")
		ctx, cancel := context.WithTimeoutCause(t.Context(), 1600*time.Microsecond, late)
		defer cancel()
		err := rt.Resize(ctx, 3)
		stayed := rt.Layout().Shards()
		require.NoError(t, rt.Push(t.Context(), hashOf(1), 0))
		require.NoError(t, rt.Resize(t.Context(), 3))
		closeAll(t, rt)
		require.ErrorIs(t, err, late)
		require.NotErrorIs(t, err, shard.ErrStalled)
		require.Equal(t, 2, stayed)
	})
}

// The shard that has delayed the first is held up when that is due, and the key has another by then.
func TestResizeTakesDelayedItemsToTheShardOfTheirKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		on := func(before, after int) uint64 {
			from, to := shard.NewLayout(2), shard.NewLayout(3)
			for key := 0; ; key++ {
				if h := hashOf(key); from.Of(h) == before && to.Of(h) == after {
					return h
				}
			}
		}
		moves, stays := on(0, 2), on(0, 0)
		var got []int
		rt := start(t, shard.Config[int]{Shards: 2, Handle: func(s *shard.Shard[int], v *int) {
			switch {
			case *v == 0:
				time.Sleep(time.Minute)
			case *v < 0:
				s.After(10*time.Second, moves, -*v)
			default:
				got = append(got, *v)
			}
		}})
		require.NoError(t, rt.Push(t.Context(), moves, -1))
		time.Sleep(time.Second)
		require.NoError(t, rt.Resize(t.Context(), 3))
		require.NoError(t, rt.Push(t.Context(), moves, -2))
		require.NoError(t, rt.Push(t.Context(), stays, 0))
		time.Sleep(time.Hour)
		closeAll(t, rt)
		require.Equal(t, []int{1, 2}, got)
	})
}

// Who has waited for what the last change moved is told so, and not just of a handler that is quick.
func TestAResizeThatWaitsForThePreviousOneSaysSo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rt := start(t, shard.Config[int]{Shards: 1, Handle: func(*shard.Shard[int], *int) { time.Sleep(10 * time.Millisecond) }})
		for range 200 {
			require.NoError(t, rt.TryPush(hashOf(1), 0))
		}
		require.NoError(t, rt.Resize(t.Context(), 2))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second+3*time.Millisecond)
		defer cancel()
		err := rt.Resize(ctx, 3)
		closeAll(t, rt)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorContains(t, err, "what the previous change moved is not yet handled")
	})
}

// Both are delayed by the handler of another key, and the shard that they are for is held up until they are due.
func TestResizeKeepsTheOrderOfWhatIsDelayedForAnotherKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		on := func(i int) uint64 {
			for key, l := 0, shard.NewLayout(3); ; key++ {
				if h := hashOf(key); l.Of(h) == i {
					return h
				}
			}
		}
		from, to := on(0), on(1)
		var got []int
		rt := start(t, shard.Config[int]{Shards: 2, Handle: func(s *shard.Shard[int], v *int) {
			switch {
			case *v == 0:
				time.Sleep(time.Minute)
			case *v < 0:
				s.After(10*time.Second, to, -*v)
			default:
				got = append(got, *v)
			}
		}})
		require.NoError(t, rt.Push(t.Context(), from, -1))
		time.Sleep(time.Second)
		require.NoError(t, rt.Resize(t.Context(), 3))
		require.NoError(t, rt.Push(t.Context(), from, -2))
		require.NoError(t, rt.Push(t.Context(), to, 0))
		time.Sleep(time.Hour)
		closeAll(t, rt)
		require.Equal(t, []int{1, 2}, got)
	})
}

// Every shard goes from one slow call to the next, so that none is ever found at rest.
func TestResizeTakesAFewCallsHoweverLongTheyAre(t *testing.T) {
	for _, shards := range []int{1, 3} {
		for _, call := range []time.Duration{10 * time.Millisecond, time.Second, 3 * time.Minute} {
			synctest.Test(t, func(t *testing.T) {
				var over atomic.Bool
				rt := start(t, shard.Config[int]{Shards: shards, Handle: func(s *shard.Shard[int], v *int) {
					if !over.Load() {
						time.Sleep(call + call*time.Duration(s.Index())/7)
						_ = s.Keep(*v) // the first is never refused
					}
				}})
				for to := range shards {
					require.NoError(t, rt.Push(t.Context(), hashAmong(shards, to), 0))
				}
				time.Sleep(call * 10 / 3)
				ctx, cancel := context.WithTimeout(t.Context(), 5*call)
				defer cancel()
				err := rt.Resize(ctx, 4)
				over.Store(true)
				closeAll(t, rt)
				require.NoError(t, err, "%d shards, calls of %v", shards, call)
			})
		}
	}
}

// That older calls come back at last is no reason to stand for one that does not.
func TestResizeHardlyStandsForAHandlerThatBlocksBesideSlowOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rt := start(t, shard.Config[func()]{Shards: 4, Handle: func(_ *shard.Shard[func()], f *func()) { (*f)() }})
		for to, d := range []time.Duration{10 * time.Second, 11 * time.Second, time.Hour} {
			require.NoError(t, rt.Push(t.Context(), hashAmong(4, to), func() { time.Sleep(d) }))
			time.Sleep(time.Second)
		}
		var longest time.Duration
		var wg sync.WaitGroup
		wg.Go(func() {
			for range 200 {
				pushed := time.Now()
				_ = rt.TryPush(hashAmong(4, 3), func() { longest = max(longest, time.Since(pushed)) })
				time.Sleep(100 * time.Millisecond)
			}
		})
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		err := rt.Resize(ctx, 2)
		wg.Wait()
		time.Sleep(time.Hour)
		closeAll(t, rt)
		require.ErrorIs(t, err, shard.ErrStalled)
		require.Less(t, longest, 10*time.Millisecond)
	})
}

// Nobody can tell a call that blocks from one more slow one, until it has taken longer.
func TestResizeStandsForTwiceTheSlowestCallAtMost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const slow = 5 * time.Second
		rt := start(t, shard.Config[func()]{Shards: 2, Handle: func(_ *shard.Shard[func()], f *func()) { (*f)() }})
		for _, d := range []time.Duration{time.Second, slow, time.Minute} {
			require.NoError(t, rt.Push(t.Context(), hashAmong(2, 0), func() { time.Sleep(d) }))
		}
		time.Sleep(time.Second / 2)
		var longest time.Duration
		var wg sync.WaitGroup
		wg.Go(func() {
			for range 30 {
				pushed := time.Now()
				_ = rt.TryPush(hashAmong(2, 1), func() { longest = max(longest, time.Since(pushed)) })
				time.Sleep(time.Second)
			}
		})
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		err := rt.Resize(ctx, 4)
		wg.Wait()
		time.Sleep(time.Minute)
		closeAll(t, rt)
		require.ErrorIs(t, err, shard.ErrStalled)
		require.Less(t, longest, 2*slow+time.Second)
	})
}

// hashAmong returns the hash of a key that belongs to that one of so many shards.
func hashAmong(shards, to int) uint64 {
	for key, l := 0, shard.NewLayout(shards); ; key++ {
		if h := hashOf(key); l.Of(h) == to {
			return h
		}
	}
}
