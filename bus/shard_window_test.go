package bus_test

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// The change comes at the instant at which handlers end, and their shards borrow from each other.
func TestLoweringAWindowLetsNoMoreIn(t *testing.T) {
	const wide, narrow = 20, 10
	bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
		c := credit(wide)
		c.Concurrency = 4
		s := newSleeper(t, b, "s", c, time.Millisecond)
		bustest.Start(t, b)
		for range 3 {
			saturate(s.Producer().Publish, 0)
		}
		for i := range 100 {
			time.Sleep(5 * time.Millisecond)
			require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Credit.Window = []int{narrow, wide}[i%2] }))
			synctest.Wait()
			st := s.read()
			require.LessOrEqual(t, st.Depth+st.InFlight, wide, "after change %d", i)
		}
	})
}

// While the places are dealt out, the parts seem to have fewer together than the stage has.
func TestAnAcquireOutlastsAChangeOfShards(t *testing.T) {
	const capacity, n = 64, 48
	for _, window := range []int{0, capacity} {
		t.Run(fmt.Sprint("window ", window), func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: 1}, func(t *testing.T, b *bus.Bus) {
				c := credit(window)
				c.Capacity = capacity
				s := newSleeper(t, b, "s", c, time.Millisecond)
				bustest.Start(t, b)
				s.Suspend(bus.Hold{})
				p, got := s.Producer(), make(chan error, 1)
				defer p.Close()
				go func() { got <- p.Acquire(t.Context(), n) }()
				for _, shards := range []int{4, 2, 8, 1, 3} {
					synctest.Wait()
					require.NoError(t, b.Tune(func(c *bus.Config) { c.Shards = shards }))
				}
				s.Resume("")
				require.NoError(t, <-got)
			})
		})
	}
}

// Neither the settings before nor those after let so many in.
func TestAWindowOpensNoFurtherThanACapacityThatIsLoweredWithIt(t *testing.T) {
	for name, open := range map[string]func(*bus.StageConfig){
		"wider": func(c *bus.StageConfig) { c.Credit.Window = 64 },
		"none":  func(c *bus.StageConfig) { c.Full, c.Credit = bus.Block, bus.CreditConfig{} },
	} {
		t.Run(name, func(t *testing.T) {
			inBothModes(t, func(t *testing.T, b *bus.Bus) {
				gate := bustest.NewGate()
				defer gate.Open()
				c := bus.StageConfig{Full: bus.Credit, Capacity: 64, Blocking: true, Credit: bus.CreditConfig{Window: 4}}
				s := bustest.Stage(t, b, "s", c, gate.Handler(nil))
				ctx, cancel := context.WithCancel(t.Context())
				var publishers sync.WaitGroup
				for i := range 64 {
					publishers.Go(func() { _ = s.Publish(ctx, &bus.Envelope{Key: strconv.Itoa(i)}) })
				}
				synctest.Wait()
				require.NoError(t, s.Tune(func(c *bus.StageConfig) { open(c); c.Capacity = 8 }))
				synctest.Wait()
				var st bus.StageStats
				s.ReadStats(&st)
				cancel()
				publishers.Wait()
				require.LessOrEqual(t, st.Depth, 8)
				require.GreaterOrEqual(t, st.Depth+st.InFlight, 8)
				gate.Open()
				bustest.Drain(t, b)
			})
		})
	}
}

// What is left to hops is shut to publishes as well. And an Acquire waits on that fits the settings before and after.
func TestAHopReserveEndsTogetherWithALowerCapacity(t *testing.T) {
	for _, window := range []int{64, 63} {
		t.Run(fmt.Sprint("window ", window), func(t *testing.T) {
			inBothModes(t, func(t *testing.T, b *bus.Bus) {
				gate := bustest.NewGate()
				defer gate.Open()
				c := bus.StageConfig{Full: bus.Credit, Capacity: 64, Blocking: true, Credit: bus.CreditConfig{Window: window, HopReserve: 48}}
				s := bustest.Stage(t, b, "s", c, gate.Handler(nil))
				var waiting sync.WaitGroup
				for i := range 64 {
					waiting.Go(func() { assert.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: strconv.Itoa(i)})) })
				}
				synctest.Wait()
				waiting.Go(func() {
					p := s.Producer()
					defer p.Close()
					assert.NoError(t, p.Acquire(t.Context(), 10))
				})
				synctest.Wait()
				var was, st bus.StageStats
				s.ReadStats(&was)
				require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Capacity, c.Credit.Window, c.Credit.HopReserve = 20, 64, -1 }))
				synctest.Wait()
				s.ReadStats(&st)
				assert.LessOrEqual(t, st.Depth, max(was.Depth, 20))
				gate.Open()
				waiting.Wait()
				bustest.Drain(t, b)
			})
		})
	}
}

// flooded is a stage with a HopReserve whose handlers stand, and a stage before it.
type flooded struct {
	front, back *bus.Stage
	end         chan struct{} // lets one call end
}

const floodedWindow, floodedReserve = 64, 48

func newFlooded(t *testing.T, b *bus.Bus) *flooded {
	f := &flooded{end: make(chan struct{})}
	c := bus.StageConfig{Full: bus.Credit, Capacity: floodedWindow, Concurrency: 4 * floodedWindow, Blocking: true}
	c.Credit = bus.CreditConfig{Window: floodedWindow, HopReserve: floodedReserve}
	f.back = bustest.Stage(t, b, "back", c, func(context.Context, *bus.Envelope) error {
		<-f.end
		return nil
	})
	f.front = bustest.Stage(t, b, "front", bus.StageConfig{}, ack)
	return f
}

// inside is how many envelopes have a credit.
func (f *flooded) inside() int {
	time.Sleep(time.Second) // those who wait are woken in lots
	var st bus.StageStats
	f.back.ReadStats(&st)
	return st.Depth + st.InFlight
}

func TestAFloodLeavesHopsTheirReserve(t *testing.T) {
	for _, shards := range []int{0, 2, 4} {
		for _, keys := range []int{1, 100} {
			onShards(t, fmt.Sprint(shards, " shards, ", keys, " keys"), shards, func(t *testing.T, b *bus.Bus) {
				f := newFlooded(t, b)
				var waiting sync.WaitGroup
				defer bustest.Drain(t, b)
				defer waiting.Wait()
				defer close(f.end)
				for i := range 200 {
					waiting.Go(func() { assert.NoError(t, f.back.Publish(t.Context(), &bus.Envelope{Key: strconv.Itoa(i % keys)})) })
				}
				require.Equal(t, floodedWindow-floodedReserve, f.inside())
				require.ErrorIs(t, f.back.TryPublish(&bus.Envelope{Key: "other"}), bus.ErrNoCredit)

				for range floodedReserve { // all to one shard
					require.NoError(t, f.front.TryPublish(&bus.Envelope{Key: "hop", Slip: bus.Via("back")}))
				}
				require.Equal(t, floodedWindow, f.inside())

				for range 2 * floodedWindow { // what the hops had is not for publishes
					f.end <- struct{}{}
					time.Sleep(time.Second)
				}
				require.Equal(t, floodedWindow-floodedReserve, f.inside())
			})
		}
	}
}

// Places come back on one shard, where they are of the reserve. The hops wait at the other, beside a long call.
func TestWaitingHopsGetTheReserveOfAnotherShard(t *testing.T) {
	const window, reserve, short = 16, 12, 5
	for _, publishers := range []int{0, 1} {
		onShards(t, fmt.Sprint(publishers, " publishers"), 2, func(t *testing.T, b *bus.Bus) {
			keys, ends := keysApart(2), [2]chan struct{}{make(chan struct{}), make(chan struct{})}
			c := bus.StageConfig{Full: bus.Credit, Capacity: window, Concurrency: 8, Blocking: true, HopTimeout: time.Minute}
			c.Credit = bus.CreditConfig{Window: window, HopReserve: reserve}
			back := bustest.Stage(t, b, "back", c, func(_ context.Context, e *bus.Envelope) error {
				<-ends[slices.Index(keys, e.Key)]
				return nil
			})
			front := bustest.Stage(t, b, "front", bus.StageConfig{}, ack)
			var waiting sync.WaitGroup
			defer bustest.Drain(t, b)
			defer waiting.Wait()
			defer close(ends[0])
			defer close(ends[1])
			for _, key := range slices.Concat(slices.Repeat(keys[1:], short), slices.Repeat(keys[:1], window)) {
				require.NoError(t, front.TryPublish(&bus.Envelope{Key: key, Slip: bus.Via("back")}))
				synctest.Wait()
			}
			for range publishers {
				waiting.Go(func() { assert.NoError(t, back.Publish(t.Context(), &bus.Envelope{Key: keys[1]})) })
			}
			time.Sleep(time.Second)
			for range short {
				ends[1] <- struct{}{}
				time.Sleep(time.Second)
			}
			var st bus.StageStats
			front.ReadStats(&st) // a reading of back would let its shards look
			assert.EqualValues(t, short+window, st.Hopped)
		})
	}
}

// The shard of the key still has the places that it borrowed under the settings before.
func TestAFloodLeavesHopsTheirReserveAfterAChange(t *testing.T) {
	for name, c := range map[string]struct {
		before, after bus.CreditConfig
		moreShards    int
	}{
		"set":    {before: bus.CreditConfig{Window: 64}, after: bus.CreditConfig{Window: 64, HopReserve: 48}},
		"raised": {before: bus.CreditConfig{Window: 64, HopReserve: 8}, after: bus.CreditConfig{Window: 64, HopReserve: 48}},
		"window": {before: bus.CreditConfig{Window: 64, HopReserve: 24}, after: bus.CreditConfig{Window: 32, HopReserve: 24}},
		"shards": {before: bus.CreditConfig{Window: 64, HopReserve: 24}, after: bus.CreditConfig{Window: 64, HopReserve: 24}, moreShards: 2},
	} {
		for _, shards := range []int{0, 2, 4} {
			onShards(t, fmt.Sprint(name, " on ", shards), shards, func(t *testing.T, b *bus.Bus) {
				s := newSleeper(t, b, "s", bus.StageConfig{Full: bus.Credit, Capacity: 64, Blocking: true, Credit: c.before}, time.Second)
				flood := func() (n int) {
					for s.TryPublish(&bus.Envelope{Key: "hot"}) == nil {
						n++
					}
					time.Sleep(time.Hour)
					return n
				}
				require.Equal(t, c.before.Window-c.before.HopReserve, flood())
				require.NoError(t, s.Tune(func(now *bus.StageConfig) { now.Credit = c.after }))
				if shards > 0 {
					require.NoError(t, b.Tune(func(now *bus.Config) { now.Shards += c.moreShards }))
				}
				require.Equal(t, c.after.Window-c.after.HopReserve, flood())
				bustest.Drain(t, b)
			})
		}
	}
}

func TestWaitingPublishersLeaveAReserveThatComesWithNewPlaces(t *testing.T) {
	const capacity, window = 48, 96
	for _, before := range []bus.FullPolicy{bus.Credit, bus.Block} {
		for _, reserve := range []int{24, 72} {
			for _, shards := range []int{0, 2, 3, 8} {
				onShards(t, fmt.Sprint(before, " to ", reserve, " on ", shards), shards, func(t *testing.T, b *bus.Bus) {
					c := bus.StageConfig{Full: before, Capacity: capacity, Blocking: true, Credit: bus.CreditConfig{Window: capacity}}
					s := newSleeper(t, b, "s", c, time.Minute)
					held := func() int {
						time.Sleep(time.Second)
						var st bus.StageStats
						s.ReadStats(&st)
						return int(st.Accepted)
					}
					var wg sync.WaitGroup
					for range 2 * window {
						wg.Go(func() { assert.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: "hot"})) })
					}
					was := held()
					require.NoError(t, s.Tune(func(now *bus.StageConfig) {
						now.Full, now.Capacity, now.Credit = bus.Credit, 2*window, bus.CreditConfig{Window: window, HopReserve: reserve}
					}))
					assert.Equal(t, max(was, window-reserve), held())
					wg.Wait()
					bustest.Drain(t, b)
				})
			}
		}
	}
}

// Publishers borrow without the lock of the part that is getting its settings.
func TestPublishesLeaveTheReserveWhileItMovesWithTheWindow(t *testing.T) {
	const open = 16 // to publishes, by both settings
	settings := [...]bus.CreditConfig{{Window: 96, HopReserve: 96 - open}, {Window: 24, HopReserve: 24 - open}}
	onShards(t, "on 4", 4, func(t *testing.T, b *bus.Bus) {
		s := newSleeper(t, b, "s", bus.StageConfig{Full: bus.Credit, Capacity: 96, Blocking: true, Credit: settings[0]}, time.Second)
		var accepted atomic.Int64
		var over atomic.Bool
		var wg sync.WaitGroup
		wg.Go(func() {
			for !over.Load() {
				if s.TryPublish(&bus.Envelope{Key: "hot"}) == nil {
					accepted.Add(1)
				}
			}
		})
		for i := 1; i <= repeats(5_000); i++ {
			assert.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Credit = settings[i%2] }))
		}
		over.Store(true)
		wg.Wait()
		require.LessOrEqual(t, accepted.Load(), int64(open))
		bustest.Drain(t, b)
	})
}
