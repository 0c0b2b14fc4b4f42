package bus_test

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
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

// contest is 25 producers that publish one at a time, as fast as they can, to a stage with
// Credit whose calls take a millisecond in the mean.
type contest struct {
	shards   int
	stage    bus.StageConfig
	first    bus.ProducerConfig
	key      func(producer, n int) string // nil is none
	acquires bool
	warm     uint64 // calls that are not counted; default 1,000
}

const contestants = 25

var heavy = bus.ProducerConfig{Weight: 3 * (contestants - 1)}

func ownKey(producer, _ int) string { return strconv.Itoa(producer) }
func newKey(producer, n int) string { return strconv.Itoa(n*contestants + producer) }

// run returns each producer's share of the calls, and how many handlers were at work in the mean.
func (c contest) run(t *testing.T) (shares []float64, busy float64) {
	t.Helper()
	const calls = 2000
	warm := cmp.Or(c.warm, 1000)
	shares = make([]float64, contestants)
	c.stage.Full = bus.Credit
	bustest.Run(t, bus.Config{Shards: c.shards}, func(t *testing.T, b *bus.Bus) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var mu sync.Mutex
		var n uint64
		var began time.Time
		s := bustest.Stage(t, b, "s", c.stage, func(_ context.Context, e *bus.Envelope) error {
			mu.Lock()
			n++
			took := time.Duration(rand.New(rand.NewPCG(n, 1)).ExpFloat64() * float64(time.Millisecond))
			switch {
			case n <= warm:
				began = time.Now()
			case n <= warm+calls:
				shares[e.Payload.(int)] += 1. / calls
				busy = calls / (1000 * time.Since(began).Seconds())
			default:
				cancel()
			}
			mu.Unlock()
			time.Sleep(took)
			return nil
		})
		bustest.Start(t, b)
		var wg sync.WaitGroup
		for i, own := range append([]bus.ProducerConfig{c.first}, make([]bus.ProducerConfig, contestants-1)...) {
			p, err := s.NewProducer(own)
			require.NoError(t, err)
			wg.Go(func() { c.publish(ctx, p, i) })
		}
		wg.Wait()
	})
	return shares, busy
}

func (c contest) publish(ctx context.Context, p *bus.Producer, i int) {
	defer p.Close()
	for n := 0; ; n++ {
		e := &bus.Envelope{Payload: i}
		if c.key != nil {
			e.Key = c.key(i, n)
		}
		if (c.acquires && p.Acquire(ctx, 1) != nil) || p.Publish(ctx, e) != nil {
			return
		}
	}
}

// The first producer is due three quarters of the credits, on whichever shards it and the others wait.
func TestWeightsAndClassesShareOutTheCreditsOfAllShards(t *testing.T) {
	eight := bus.StageConfig{Concurrency: 8}
	for name, c := range map[string]struct {
		contest
		least float64
	}{
		"weight":   {contest{shards: 16, stage: eight, first: heavy}, .65},
		"acquired": {contest{shards: 4, stage: eight, first: heavy, acquires: true}, .6},
		"keys":     {contest{shards: 4, stage: eight, first: heavy, key: newKey}, .4},
		"class": {contest{
			shards: 4, stage: bus.StageConfig{Concurrency: 32, Classes: highAndLow(25)}, first: bus.ProducerConfig{Class: "high"},
		}, .65},
	} {
		t.Run(name, func(t *testing.T) {
			shares, busy := c.run(t)
			require.Greater(t, shares[0], c.least)
			require.Less(t, shares[0], .8)
			require.Greater(t, busy, .9*float64(c.stage.Concurrency))
		})
	}
}

// What only one handler can do gets no credits that would leave the others idle, whatever its weight.
func TestAHeavyProducerOfOneShardLeavesTheOthersAtWork(t *testing.T) {
	for name, key := range map[string]func(int, int) string{"no key": nil, "one key": ownKey} {
		t.Run(name, func(t *testing.T) {
			shares, busy := contest{shards: 4, first: heavy, key: key}.run(t)
			require.Greater(t, busy, 3.6)
			require.Greater(t, shares[0], .17, "of the quarter that its shard does")
		})
	}
}

// An Acquire has no key, but its credit is for one.
func TestAHeavyProducerThatAcquiresForOneKeyLeavesTheOthersAtWork(t *testing.T) {
	_, busy := contest{shards: 4, stage: bus.StageConfig{Concurrency: 8, Capacity: 64}, first: heavy, key: ownKey, acquires: true}.run(t)
	require.Greater(t, busy, 6.)
}

// Readers of partitions: each acquires, and publishes with a key of its own.
func TestProducersThatAcquireForAKeyEachKeepAllShardsAtWork(t *testing.T) {
	for concurrency, least := range map[int]float64{0: 11, 32: 14} { // the keys are on 12 shards
		t.Run(fmt.Sprint("concurrency ", concurrency), func(t *testing.T) {
			shares, busy := contest{
				shards: 16, stage: bus.StageConfig{Concurrency: concurrency, Order: bus.ByKey}, key: ownKey, acquires: true,
				warm: 4000, // who runs first may fill the first window with its key, and the others of its shard wait for that
			}.run(t)
			require.Greater(t, busy, least)
			require.Greater(t, slices.Min(shares), .005)
		})
	}
}

// Who acquires several credits at a time has more than these at work: else it would wait for all of its calls before each Acquire.
func TestAnAcquireOfSeveralIsNotHeldToAsManyCreditsBesideABusyShard(t *testing.T) {
	const lot, warm, calls = 8, 500, 1500
	bustest.Run(t, bus.Config{Shards: 2}, func(t *testing.T, b *bus.Bus) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var n, acquired atomic.Uint64
		c := bus.StageConfig{Full: bus.Credit, Concurrency: 16, Credit: bus.CreditConfig{Window: 48}}
		s := bustest.Stage(t, b, "s", c, func(_ context.Context, e *bus.Envelope) error {
			i := n.Add(1)
			if i > warm+calls {
				cancel()
			} else if i > warm && e.Payload == 1 {
				acquired.Add(1)
			}
			time.Sleep(time.Duration(rand.New(rand.NewPCG(i, 1)).ExpFloat64() * float64(time.Millisecond)))
			return nil
		})
		bustest.Start(t, b)
		single, several := s.Producer(), s.Producer()
		defer several.Close()
		var wg sync.WaitGroup
		wg.Go(func() { contest{}.publish(ctx, single, 0) })
		for several.Acquire(ctx, lot) == nil {
			for range lot {
				require.NoError(t, several.Publish(t.Context(), &bus.Envelope{Payload: 1}))
			}
		}
		wg.Wait()
		require.Greater(t, float64(acquired.Load())/calls, .28, "its share of the calls")
	})
}

// What shards save up for those who acquire there comes together for one of them, also when the one before has given up.
func TestAcquiresOnSeveralShardsDoNotWaitBesideEnoughCredits(t *testing.T) {
	const window = 48
	c := bus.StageConfig{Full: bus.Credit, Concurrency: 8 * window, Credit: bus.CreditConfig{Window: window, Exclusive: -1, Lease: time.Hour}}
	for seed := range uint64(100) {
		bustest.Run(t, bus.Config{Shards: 8}, func(t *testing.T, b *bus.Bus) {
			r, soon, late := rand.New(rand.NewPCG(seed, 1)), make(chan struct{}), make(chan struct{})
			defer close(soon)
			defer close(late)
			s := bustest.Stage(t, b, "s", c, func(_ context.Context, e *bus.Envelope) error {
				<-e.Payload.(chan struct{})
				return nil
			})
			bustest.Start(t, b)
			ps, busy := [...]*bus.Producer{s.Producer(), s.Producer(), s.Producer(), s.Producer()}, s.Producer()
			defer busy.Close()
			for range window / 4 {
				require.NoError(t, ps[0].Publish(t.Context(), &bus.Envelope{Payload: late}))
			}
			for range window - window/4 {
				require.NoError(t, busy.Publish(t.Context(), &bus.Envelope{Payload: soon}))
			}
			var free atomic.Int64 // ReadCredit would let each shard look for credits
			var wants [len(ps)]atomic.Int64
			var giveUp [len(ps)]context.CancelFunc
			for i, most := range [...]int{16, 4, 4, 4} {
				ctx, cancel := context.WithCancel(t.Context())
				t.Cleanup(ps[i].Close)
				n := 2 + r.IntN(most)
				wants[i].Store(int64(n))
				giveUp[i] = cancel
				go func() {
					defer wants[i].Store(0)
					if err := ps[i].Acquire(ctx, n); err != nil {
						assert.ErrorIs(t, err, bus.ErrNoCredit)
						return
					}
					free.Add(-int64(n))
				}()
				synctest.Wait()
			}
			for range 20 {
				if r.IntN(5) == 0 {
					giveUp[r.IntN(len(ps))]()
				} else {
					free.Add(1)
					soon <- struct{}{}
				}
				synctest.Wait()
				if most := max(wants[0].Load(), wants[1].Load(), wants[2].Load(), wants[3].Load()); most > 0 {
					require.Less(t, free.Load(), most, "free credits, seed %d", seed)
				}
			}
			for _, cancel := range giveUp {
				cancel()
			}
			synctest.Wait()
		})
	}
}
