package bus_test

import (
	"context"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shard"
)

// keyCounts is the state of the tests: how often each key was handled.
func keyCounts() *bus.Local[map[string]int] {
	return &bus.Local[map[string]int]{
		New: func() map[string]int { return map[string]int{} },
		Move: func(from *map[string]int, to func(string) *map[string]int) {
			for key, n := range *from {
				if there := to(key); there != from {
					(*there)[key] += n
					delete(*from, key)
				}
			}
		},
	}
}

// A counter for each key, kept without a lock on the key's shard, is exact after the
// number of shards, and the homes of the stage, have changed over and over under
// load: 1,000 times, which with the race detector takes SEDA_LONG. It is exact in every
// call, too: a count that came late would be added, and not show in the end.
func TestLocalIsExactOverReshards(t *testing.T) {
	changes, keys := 30, 40
	if !underRace || os.Getenv("SEDA_LONG") != "" {
		changes = 1000
	}
	b := newBus(t, bus.Config{Shards: 4})
	state := keyCounts()
	calls := make([]atomic.Int64, keys)
	var behind atomic.Int64
	s := addStage(t, b, "s", bus.StageConfig{Capacity: 200, HopTimeout: time.Hour}, func(ctx context.Context, e *bus.Envelope) error {
		counts := *state.Get(ctx)
		counts[e.Key]++
		if v, _ := e.Payload.(numbered); calls[v.key].Add(1) != int64(counts[e.Key]) {
			behind.Add(1)
		}
		return nil
	})
	require.NoError(t, state.Attach(s))
	require.NoError(t, b.Start())
	published := 0
	for i := range changes {
		wait := publishKeys(t, s, keys, 5, bus.Slip{})
		published += 5
		setShards(t, b, 1+(i*5)%8)
		if i%7 == 3 {
			require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Concurrency = 1 }))
			require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Concurrency = 0 }))
		}
		wait()
	}
	finish(t, b)
	require.Zero(t, behind.Load(), "calls that did not find the count of their key")
	total := map[string]int{}
	for _, v := range state.All {
		for key, n := range *v {
			require.Zero(t, total[key], "%s is on two shards", key)
			total[key] = n
		}
	}
	require.Len(t, total, keys)
	for key, n := range total {
		require.Equal(t, published, n, key)
	}
}

// State that was saved is put back before the start, to where the handlers of each key find it.
func TestLocalIsRestoredByKey(t *testing.T) {
	for name, c := range map[string]struct {
		shards, later int
		stage         bus.StageConfig
	}{
		"no shards":          {},
		"all shards":         {shards: 4},
		"fewer homes":        {shards: 8, stage: bus.StageConfig{Concurrency: 3}},
		"by key":             {shards: 5, stage: bus.StageConfig{Order: bus.ByKey}},
		"in order":           {shards: 4, stage: bus.StageConfig{Order: bus.InOrder}},
		"moved before start": {shards: 4, later: 7},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newBus(t, bus.Config{Shards: c.shards})
				addStage(t, b, "first", bus.StageConfig{Concurrency: 1}, ack) // so that s does not begin at shard 0
				state := keyCounts()
				var handled atomic.Int64
				s := addStage(t, b, "s", c.stage, func(ctx context.Context, e *bus.Envelope) error {
					handled.Add(1)
					assert.Equal(t, e.Payload, (*state.Get(ctx))[e.Key], "key %q", e.Key)
					return nil
				})
				require.Nil(t, state.Of("a"), "not attached")
				require.NoError(t, state.Attach(s))
				saved := map[string]int{}
				for i := range 50 {
					saved[strconv.Itoa(i)] = 1 + i
				}
				if c.stage.Order != bus.Unordered {
					saved[""] = 99
				}
				for key, n := range saved {
					(*state.Of(key))[key] = n
				}
				require.NotNil(t, state.Of(""))
				if c.later > 0 {
					setShards(t, b, c.later)
				}
				require.NoError(t, b.Start())
				for key, n := range saved {
					require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: key, Payload: n}))
				}
				finish(t, b)
				assert.EqualValues(t, len(saved), handled.Load())
			})
		})
	}
}

// What would break the state is refused with the reason, and changes nothing.
func TestLocalRefusals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, bus.Config{Shards: 4})
		gate := make(chan struct{})
		s := addStage(t, b, "s", bus.StageConfig{HopTimeout: time.Second}, func(context.Context, *bus.Envelope) error {
			<-gate
			return nil
		})
		other := addStage(t, b, "beside", bus.StageConfig{Blocking: true}, ack)
		state := keyCounts()
		require.ErrorIs(t, state.Attach(other), bus.ErrConflict)
		require.ErrorIs(t, state.Attach(nil), bus.ErrInvalid)
		require.NoError(t, state.Attach(s))
		require.ErrorContains(t, state.Attach(s), "attached to stage \"s\" already")
		require.Nil(t, state.Get(t.Context()), "not in a handler")
		require.NoError(t, b.Start())

		five := func(c *bus.StageConfig) { c.Concurrency = 5 }
		require.ErrorIs(t, s.Tune(five), bus.ErrConflict)
		_, err := s.CheckTune(five)
		require.ErrorIs(t, err, bus.ErrConflict)
		require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: "a"}))
		synctest.Wait()
		began := time.Now()
		err = b.Tune(func(c *bus.Config) { c.Shards = 2 })
		require.ErrorIs(t, err, bus.ErrConflict)
		require.ErrorContains(t, err, "has not returned")
		require.Less(t, time.Since(began), 2*time.Second)
		require.Equal(t, 4, b.Shards())
		close(gate)
		setShards(t, b, 2)

		fixed := keyCounts()
		fixed.Move = nil
		require.NoError(t, fixed.Attach(s))
		require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Capacity++ }), "that moves nothing")
		three := func(c *bus.Config) { c.Shards = 3 }
		require.ErrorContains(t, b.Tune(three), "Local.Move is nil")
		_, err = b.CheckTune(three)
		require.ErrorContains(t, err, "Local.Move is nil")
		finish(t, b)
	})
}

// Without shards a stage of one handler has a single value.
func TestLocalWithoutShards(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, bus.Config{})
		var state bus.Local[int]
		s := addStage(t, b, "s", bus.StageConfig{}, func(ctx context.Context, _ *bus.Envelope) error {
			*state.Get(ctx)++
			return nil
		})
		require.NoError(t, state.Attach(s))
		err := s.Tune(func(c *bus.StageConfig) { c.Concurrency = 2 })
		require.ErrorIs(t, err, bus.ErrConflict)
		require.ErrorContains(t, err, "more handlers need Config.Shards")
		require.NoError(t, b.Start())
		for range 100 {
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
		}
		finish(t, b)
		for _, v := range state.All {
			require.Equal(t, 100, *v)
		}
	})
}

// A context gives no value once its call has returned, and none of another stage. A call
// that the end of the bus has abandoned keeps its value.
func TestLocalIsOnlyForACallUnderWay(t *testing.T) {
	for _, c := range []struct {
		shards  int
		timeout time.Duration
	}{{0, 0}, {0, time.Hour}, {4, 0}, {4, time.Hour}} {
		synctest.Test(t, func(t *testing.T) {
			b := newBus(t, bus.Config{Shards: c.shards})
			var state bus.Local[int]
			kept, gate := make(chan context.Context, 1), make(chan struct{})
			var before, after *int
			s := addStage(t, b, "s", bus.StageConfig{HandlerTimeout: c.timeout}, func(ctx context.Context, _ *bus.Envelope) error {
				before = state.Get(ctx)
				kept <- context.WithoutCancel(ctx)
				<-gate
				after = state.Get(ctx)
				return nil
			})
			other := addStage(t, b, "other", bus.StageConfig{}, func(ctx context.Context, _ *bus.Envelope) error {
				assert.Nil(t, state.Get(ctx), "of another stage")
				return nil
			})
			require.NoError(t, state.Attach(s))
			require.NoError(t, b.Start())
			must(other.Call(t.Context(), &bus.Envelope{}))
			for _, abandoned := range []bool{false, true} {
				require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: "a"}))
				ctx := <-kept
				if abandoned {
					_ = b.Close()
				}
				gate <- struct{}{}
				synctest.Wait()
				require.NotNil(t, before)
				require.Same(t, before, after)
				require.Nil(t, state.Get(ctx), "it has returned; abandoned: %t", abandoned)
			}
			bustest.RequireBalanced(t, b)
		})
	}
}

// A Move or New that ends its goroutine, as a failed requirement in a test does, holds up
// neither the stage nor the bus.
func TestLocalThatCallsGoexit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, bus.Config{Shards: 4})
		s := addStage(t, b, "s", bus.StageConfig{}, ack)
		state := &bus.Local[int]{
			New:  func() int { runtime.Goexit(); return 0 },
			Move: func(*int, func(string) *int) { runtime.Goexit() },
		}
		require.NoError(t, state.Attach(s))
		require.NoError(t, b.Start())
		setShards(t, b, 2)
		_, err := s.Call(t.Context(), &bus.Envelope{Key: "a"})
		require.NoError(t, err)
		finish(t, b)
	})
}

// Handlers that are slow but return, under lasting load and never all at the same moment, do
// not keep the state from moving.
func TestLocalMovesBetweenSlowHandlers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const shards, each = 4, 400 * time.Millisecond
		b := newBus(t, bus.Config{Shards: shards})
		s := addStage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error {
			time.Sleep(each)
			return nil
		})
		require.NoError(t, keyCounts().Attach(s))
		require.NoError(t, b.Start())
		for i := range shards {
			for range 200 {
				require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: keyOnShard(i, shards)}))
			}
			time.Sleep(each / shards)
		}
		err := b.Tune(func(c *bus.Config) { c.Shards = 2 })
		finish(t, b)
		require.NoError(t, err)
	})
}

func keyOnShard(i, shards int) string {
	for l, n := shard.NewLayout(shards), 0; ; n++ {
		if key := strconv.Itoa(n); l.Of(shard.Hash(key)) == i {
			return key
		}
	}
}

// A stage with state does not stand for all the time that a change waits for a handler of another
// one, which may be waiting for it.
func TestLocalRunsWhileAnotherStageIsWaitedFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, bus.Config{Shards: 4})
		first := addStage(t, b, "first", bus.StageConfig{Concurrency: 1}, ack)
		second := addStage(t, b, "second", bus.StageConfig{Concurrency: 1}, func(ctx context.Context, _ *bus.Envelope) error {
			time.Sleep(10 * time.Millisecond)
			_, err := first.Call(ctx, &bus.Envelope{})
			return err
		})
		require.NoError(t, keyCounts().Attach(first))
		require.NoError(t, keyCounts().Attach(second))
		require.NoError(t, b.Start())
		require.NoError(t, second.Publish(t.Context(), &bus.Envelope{}))
		synctest.Wait()
		began := time.Now()
		err := b.Tune(func(c *bus.Config) { c.Shards = 2 })
		took := time.Since(began)
		finish(t, b)
		require.NoError(t, err)
		require.Less(t, took, 100*time.Millisecond)
	})
}

func TestShardsStayWhileAChangeWaitsForState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, bus.Config{Shards: 4})
		s := addStage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error {
			time.Sleep(time.Minute)
			return nil
		})
		require.NoError(t, keyCounts().Attach(s))
		require.NoError(t, b.Start())
		require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: keyOnShard(3, 4)}))
		synctest.Wait()
		refused := make(chan error)
		go func() { refused <- b.Tune(func(c *bus.Config) { c.Shards = 2 }) }()
		time.Sleep(4 * time.Second)
		var st bus.StageStats
		s.ReadStats(&st)
		shards, err := b.Shards(), <-refused
		time.Sleep(time.Minute)
		finish(t, b)
		require.ErrorIs(t, err, bus.ErrConflict)
		require.Equal(t, 4, shards)
		require.Equal(t, 1, st.Stalled)
	})
}

// In a stage with an Order envelopes without a key share the empty one: its state moves with it.
func TestLocalOfTheEmptyKeyMovesWithIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, bus.Config{Shards: 1})
		state := keyCounts()
		s := addStage(t, b, "s", bus.StageConfig{Order: bus.ByKey}, func(ctx context.Context, e *bus.Envelope) error {
			counts := *state.Get(ctx)
			counts[e.Key]++
			e.Reply(counts[e.Key])
			return nil
		})
		require.NoError(t, state.Attach(s))
		require.NoError(t, b.Start())
		for n := 1; n <= 16; n++ {
			setShards(t, b, n)
			count, _, err := s.CallAs[int](t.Context(), &bus.Envelope{})
			require.NoError(t, err)
			require.Equal(t, n, count)
		}
		finish(t, b)
	})
}

// A Move that takes its time keeps no publisher waiting, and hides nothing from the end of the bus.
func TestLocalWithASlowMove(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, bus.Config{Shards: 1})
		s := addStage(t, b, "s", bus.StageConfig{}, ack)
		state := &bus.Local[int]{Move: func(*int, func(string) *int) { time.Sleep(time.Minute) }}
		require.NoError(t, state.Attach(s))
		require.NoError(t, b.Start())
		s.Suspend(bus.Hold{})
		require.NoError(t, s.TryPublish(&bus.Envelope{Key: "a"}))
		changed, published := make(chan error), make(chan error, 1)
		go func() { changed <- b.Tune(func(c *bus.Config) { c.Shards = 2 }) }()
		synctest.Wait()
		go func() { published <- s.TryPublish(&bus.Envelope{Key: "b"}) }()
		synctest.Wait()
		answered := len(published) == 1
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		r, err := b.Shutdown(ctx)
		require.NoError(t, <-changed)
		require.NoError(t, <-published)
		assert.True(t, answered, "TryPublish has waited")
		assert.ErrorIs(t, err, bus.ErrNotDrained)
		assert.EqualValues(t, 2, r.Stats.Abandoned)
		require.NoError(t, r.Stats.Check())
		bustest.RequireBalanced(t, b)
	})
}

// The hook that is told of a panic in New or Move may change settings, like any other.
func TestPanicHookOfALocalMayTune(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s *bus.Stage
		b := newBus(t, bus.Config{Shards: 1, Hooks: bus.Hooks{Panic: func(p bus.PanicInfo) {
			assert.Equal(t, "local", p.Where)
			assert.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Capacity++ }))
		}}})
		s = addStage(t, b, "s", bus.StageConfig{Capacity: 10}, ack)
		state := &bus.Local[int]{New: func() int { panic("new") }, Move: func(*int, func(string) *int) { panic("move") }}
		require.NoError(t, state.Attach(s))
		require.NoError(t, b.Start())
		setShards(t, b, 2)
		require.Equal(t, 13, s.Config().Capacity, "two values were made, one was moved")
		finish(t, b)
	})
}

func TestAllAfterAShutdownWaitsForAMoveUnderWay(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 1}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, ack)
		l := &bus.Local[int]{New: func() int { return 1 }, Move: func(from *int, _ func(string) *int) {
			*from--
			time.Sleep(time.Minute)
			*from++
		}}
		require.NoError(t, l.Attach(s))
		bustest.Start(t, b)
		go func() { _ = b.Tune(func(c *bus.Config) { c.Shards = 2 }) }()
		time.Sleep(time.Second)
		finish(t, b)
		for _, n := range l.All {
			assert.Equal(t, 1, *n)
		}
		time.Sleep(time.Hour)
	})
}

// The change waits for the handler, and the handler for the change.
func TestAHandlerOfALocalThatTunesGetsAChangeOfShardsRefused(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
		other := bustest.Stage(t, b, "other", bus.StageConfig{}, ack)
		s := bustest.Stage(t, b, "s", bus.StageConfig{HopTimeout: time.Minute}, func(context.Context, *bus.Envelope) error {
			time.Sleep(time.Second)
			return other.Tune(func(c *bus.StageConfig) { c.Capacity = 7 })
		})
		require.NoError(t, keyCounts().Attach(s))
		bustest.Start(t, b)
		require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
		synctest.Wait()
		began := time.Now()
		require.ErrorIs(t, b.Tune(func(c *bus.Config) { c.Shards = 2 }), bus.ErrConflict)
		require.WithinDuration(t, began.Add(time.Minute), time.Now(), time.Second)
		synctest.Wait()
		require.Equal(t, 7, other.Config().Capacity)
		require.NoError(t, b.Tune(func(c *bus.Config) { c.Shards = 2 }))
		require.EqualValues(t, 1, bustest.Drain(t, b).Stats.Completed)
	})
}

func TestAStageWhoseStateCannotMoveKeepsItsSettingsAndGoesOn(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
		gate := bustest.NewGate()
		s := bustest.Stage(t, b, "s", bus.StageConfig{HopTimeout: 10 * time.Millisecond}, gate.Handler(nil))
		require.NoError(t, keyCounts().Attach(s))
		bustest.Start(t, b)
		for range 8 {
			require.NoError(t, s.TryPublish(&bus.Envelope{Key: "k"}))
		}
		synctest.Wait()
		was := s.Config()
		require.ErrorIs(t, s.Tune(func(c *bus.StageConfig) { c.Concurrency, c.Capacity = 2, 16 }), bus.ErrConflict)
		require.Equal(t, was, s.Config())
		gate.Open()
		require.EqualValues(t, 8, bustest.Drain(t, b).Stats.Completed)
	})
}

// An operator who changes the shards registers nothing, and has to learn which other setting is in the way.
func TestRefusalOfFewerShardsForALocalSaysWhatToDo(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: 3}, ack)
		require.NoError(t, keyCounts().Attach(s))
		bustest.Start(t, b)
		two := func(c *bus.Config) { c.Shards = 2 }
		err := b.Tune(two)
		require.ErrorIs(t, err, bus.ErrConflict)
		assert.NotContains(t, err.Error(), "registration")
		require.ErrorContains(t, err, "give it no more, or 0 to follow the shards")
		require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Concurrency = 0 }))
		require.NoError(t, b.Tune(two))
		finish(t, b)
	})
}

// These run one at a time, whatever their settings seem to say.
func TestLocalOfStagesThatAreSerialAllTheSame(t *testing.T) {
	for _, c := range []struct {
		shards int
		stage  bus.StageConfig
	}{{0, bus.StageConfig{Blocking: true}}, {0, bus.StageConfig{Order: bus.InOrder, Concurrency: 8}}, {4, bus.StageConfig{Order: bus.InOrder, Concurrency: 8}}} {
		onShards(t, fmt.Sprint(c.shards, c.stage.Order), c.shards, func(t *testing.T, b *bus.Bus) {
			state, unattached := keyCounts(), keyCounts()
			s := bustest.Stage(t, b, "s", c.stage, func(ctx context.Context, e *bus.Envelope) error {
				assert.Nil(t, unattached.Get(ctx))
				(*state.Get(ctx))[e.Key]++
				time.Sleep(time.Millisecond)
				return nil
			})
			require.NoError(t, state.Attach(s))
			for i := range 30 {
				require.NoError(t, s.TryPublish(&bus.Envelope{Key: fmt.Sprint(i % 3)}))
				if c.shards > 0 {
					setShards(t, b, 1+i%5)
				}
			}
			require.EqualValues(t, 30, bustest.Drain(t, b).Stats.Completed)
			require.Equal(t, map[string]int{"0": 10, "1": 10, "2": 10}, *state.Of("0"))
			for range state.All {
				break
			}
			for range unattached.All {
				t.Error("it has no values")
			}
		})
	}
}

func TestAChangeWaitsForNoHandlerOfAClosedBus(t *testing.T) {
	onShards(t, "sharded", 4, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{HopTimeout: time.Hour}, sleepsFor(time.Minute))
		require.NoError(t, keyCounts().Attach(s))
		put(t, s, 1)
		synctest.Wait()
		tuned := make(chan error, 1)
		go func() { tuned <- b.Tune(func(c *bus.Config) { c.Shards = 2 }) }()
		synctest.Wait()
		began := time.Now()
		require.ErrorIs(t, b.Close(), bus.ErrNotDrained)
		require.ErrorIs(t, <-tuned, bus.ErrClosed)
		require.Less(t, time.Since(began), time.Second)
		time.Sleep(time.Minute)
	})
}

func TestWhatBelongsToNoKeyLeavesAShardThatIsGivenUp(t *testing.T) {
	onShards(t, "sharded", 4, func(t *testing.T, b *bus.Bus) {
		state := bus.Local[int]{New: func() int { return 1 }, Move: func(from *int, to func(string) *int) {
			n := *from
			*from = 0
			*to("") += n
		}}
		require.NoError(t, state.Attach(bustest.Stage(t, b, "s", bus.StageConfig{}, ack)))
		setShards(t, b, 1)
		require.Equal(t, 4, *state.Of(""))
	})
}
