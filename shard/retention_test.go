package shard_test

import (
	"context"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/internal/memtest"
	"github.com/sedabus/seda/shard"
)

// A producer knows the shards of its last push until it pushes again.
func TestAnIdleProducerKeepsNothingThatWasMoved(t *testing.T) {
	type parcel [64]byte
	synctest.Test(t, func(t *testing.T) {
		const items = 200
		rt := start(t, shard.Config[*parcel]{Shards: 2, Handle: func(*shard.Shard[*parcel], **parcel) { time.Sleep(100 * time.Microsecond) }})
		prod := rt.Producer()
		var all []weak.Pointer[parcel]
		for i := range items {
			p, push := new(parcel), rt.TryPush
			if i%2 == 0 {
				push = prod.TryPush
			}
			all = append(all, weak.Make(p))
			require.NoError(t, push(hashOf(i), p))
		}
		require.NoError(t, rt.Resize(t.Context(), 3))
		time.Sleep(time.Minute)
		runtime.GC()
		runtime.GC()
		alive := 0
		for _, w := range all {
			if w.Value() != nil {
				alive++
			}
		}
		assert.Zero(t, alive)
		prod.Close()
		var st shard.Stats
		rt.ReadStats(&st)
		assert.EqualValues(t, items, st.Total.Handled)
		closeAll(t, rt)
	})
}

// What a producer has pushed is handled, also over a Resize, although nobody has it any more.
// Then its lanes go.
func TestAForgottenProducerLeavesNothingBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const producers, lane = 200, 1 << 12 // 64 KiB each
		rt := start(t, shard.Config[int]{Shards: 2, Lane: lane, Handle: func(*shard.Shard[int], *int) { time.Sleep(time.Millisecond) }})
		crowd := func() {
			for i := range producers {
				require.NoError(t, rt.Producer().TryPush(hashOf(i), i))
			}
			runtime.GC() // while they wait
		}
		var st shard.Stats
		base := memtest.Live()
		crowd()
		require.NoError(t, rt.Resize(t.Context(), 3))
		for range 5 {
			crowd()
			time.Sleep(time.Minute)
			assert.Less(t, memtest.Live()-base, int64(producers*lane), "a sixteenth of one crowd's lanes")
		}
		assert.Less(t, shard.OpenLanes(rt), 3*producers, "the list of lanes grows with all that ever were")
		rt.ReadStats(&st)
		assert.EqualValues(t, 6*producers, st.Total.Handled)
		closeAll(t, rt)
	})
}

// A weak pointer that is followed while the collector marks keeps its object for that cycle. With
// a large heap some reading falls into each.
func TestReadingsDoNotKeepTheLanesOfForgottenProducers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const producers, lane = 200, 1 << 12 // 64 KiB each
		rt := start(t, shard.Config[int]{Shards: 2, Lane: lane, Handle: func(*shard.Shard[int], *int) {}})
		ballast := make([]*[1]*int, 100_000) // so that marking takes a while
		for i := range ballast {
			ballast[i] = new([1]*int)
		}
		base := memtest.Live()
		var st shard.Stats
		var over atomic.Bool
		var reader sync.WaitGroup
		for range 5 {
			all := make([]*shard.Producer[int], producers)
			for i := range all {
				all[i] = rt.Producer()
				require.NoError(t, all[i].TryPush(hashOf(i), i))
			}
			synctest.Wait()
			over.Store(false)
			reader.Go(func() {
				for !over.Load() {
					rt.ReadStats(&st)
				}
			})
			clear(all)
			assert.Less(t, memtest.Live()-base, int64(2*producers*lane), "an eighth of the lanes")
			over.Store(true)
			reader.Wait()
		}
		runtime.KeepAlive(ballast)
		rt.ReadStats(&st)
		assert.EqualValues(t, 5*producers, st.Total.Handled)
		closeAll(t, rt)
	})
}

// Its lane stays for as long as a producer does.
func TestALaneKeepsNothingThatWasHandled(t *testing.T) {
	type parcel [64]byte
	type wrapped struct {
		_      int
		inside [1]*parcel
	}
	synctest.Test(t, func(t *testing.T) {
		rt := start(t, shard.Config[wrapped]{Shards: 1, Handle: func(*shard.Shard[wrapped], *wrapped) {}})
		prod, p := rt.Producer(), new(parcel)
		pushed := weak.Make(p)
		require.NoError(t, prod.TryPush(0, wrapped{inside: [1]*parcel{p}}))
		synctest.Wait()
		runtime.GC()
		assert.Nil(t, pushed.Value())
		prod.Close()
		closeAll(t, rt)
	})
}

func TestAClosedRuntimeKeepsNothingThatWasDelayed(t *testing.T) {
	type parcel [64]byte
	synctest.Test(t, func(t *testing.T) {
		rt := start(t, shard.Config[*parcel]{Shards: 1, Handle: func(s *shard.Shard[*parcel], p **parcel) { s.After(time.Hour, 0, *p) }})
		p := new(parcel)
		pushed := weak.Make(p)
		require.NoError(t, rt.TryPush(0, p))
		report, err := rt.Close(t.Context())
		require.NoError(t, err)
		assert.Equal(t, shard.Report{Delayed: 1}, report)
		runtime.GC()
		runtime.GC()
		assert.Nil(t, pushed.Value())
		runtime.KeepAlive(rt)
	})
}

func TestTheLanesOfAProducerGoWhileTheShardsSleep(t *testing.T) {
	const shards, lane = 4, 1 << 16 // 1 MiB each
	type (
		rtime    = *shard.Runtime[int]
		producer = *shard.Producer[int]
	)
	// Each returns what the program still has.
	for name, end := range map[string]func(*testing.T, rtime, producer) any{
		"closed":    func(_ *testing.T, _ rtime, p producer) any { p.Close(); return p },
		"forgotten": func(*testing.T, rtime, producer) any { return nil },
		"closed after a Resize": func(t *testing.T, rt rtime, p producer) any {
			require.NoError(t, rt.Resize(t.Context(), 1))
			p.Close()
			return p
		},
		"closed after the runtime": func(t *testing.T, rt rtime, p producer) any {
			closeAll(t, rt)
			p.Close()
			return p
		},
		"forgotten at a Resize, beside an idle one": func(t *testing.T, rt rtime, p producer) any {
			idle := rt.Producer()
			for i := range shards {
				_, err := p.PushBatch(t.Context(), hashAmong(shards, i), []int{1, 1, 1})
				require.NoError(t, err)
			}
			synctest.Wait()
			require.NoError(t, rt.Resize(t.Context(), 1))
			return idle
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				rt := start(t, shard.Config[int]{Shards: shards, Lane: lane, Handle: func(_ *shard.Shard[int], v *int) {
					time.Sleep(time.Duration(*v) * 100 * time.Microsecond)
				}})
				defer closeAll(t, rt)
				base, p := memtest.Live(), rt.Producer()
				for i := range shards {
					require.NoError(t, p.TryPush(hashAmong(shards, i), 0))
				}
				synctest.Wait()
				kept := end(t, rt, p)
				time.Sleep(time.Second)
				assert.Less(t, memtest.Live()-base, int64(8*lane), "half a lane")
				runtime.KeepAlive(kept)
			})
		})
	}
}

func TestAShardThatWasStuckAtTheCloseKeepsNothingThatWasDelayed(t *testing.T) {
	type parcel [64]byte
	synctest.Test(t, func(t *testing.T) {
		hold := make(chan struct{})
		rt := start(t, shard.Config[*parcel]{Shards: 1, Handle: func(s *shard.Shard[*parcel], p **parcel) {
			if *p == nil {
				<-hold
				return
			}
			s.After(time.Hour, 0, *p)
		}})
		p := new(parcel)
		pushed := weak.Make(p)
		require.NoError(t, rt.TryPush(0, p))
		synctest.Wait() // the alarm is set
		require.NoError(t, rt.TryPush(0, nil))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := rt.Close(ctx)
		require.ErrorIs(t, err, shard.ErrCut)
		close(hold)
		synctest.Wait()
		runtime.GC()
		runtime.GC()
		assert.Nil(t, pushed.Value())
		runtime.KeepAlive(rt)
	})
}

// A crowd of forgotten producers leaves nothing but the capacity of a list, without another producer having to come.
func TestAShardForgetsTheProducersThatWereCollected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const crowd, most = 8000, 8000 * 64
		rt := start(t, shard.Config[int]{Shards: 1, Lane: 1, Handle: func(*shard.Shard[int], *int) {}})
		defer closeAll(t, rt)
		base, all := memtest.Live(), make([]*shard.Producer[int], crowd)
		for i := range all {
			all[i] = rt.Producer()
			require.NoError(t, all[i].TryPush(1, i))
		}
		synctest.Wait()
		clear(all)
		for i := 0; i < 500 && memtest.Live()-base >= most; i++ { // cleanups run some time after a collection
			runtime.Gosched()
		}
		assert.Less(t, memtest.Live()-base, int64(most))
	})
}

func TestLanesStayKnownWhileOthersAreClosedAndCollected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const producers = 300
		hold := make(chan struct{})
		rt := start(t, shard.Config[bool]{Shards: 1, Lane: 1, Handle: func(_ *shard.Shard[bool], wait *bool) {
			if *wait {
				<-hold
			}
		}})
		defer closeAll(t, rt)
		defer close(hold)
		all := make([]*shard.Producer[bool], producers)
		for i := range all {
			all[i] = rt.Producer()
			require.NoError(t, all[i].TryPush(1, false))
		}
		synctest.Wait()
		for i := 0; i < producers; i += 3 {
			all[i].Close()
			all[i], all[i+1] = nil, nil
		}
		synctest.Wait()
		for i := 0; i < 500 && shard.OpenLanes(rt) > producers/3; i++ {
			runtime.GC()
		}
		for i := 2; i < producers; i += 3 {
			require.NoError(t, all[i].TryPush(1, true))
		}
		var st shard.Stats
		rt.ReadStats(&st)
		require.Equal(t, producers/3, st.Pending)
	})
}
