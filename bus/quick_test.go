package bus_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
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

// The bus has short ways for handlers that it has measured as quick. In virtual time a
// handler takes no time at all, which is no measurement, and with the race detector none
// is quick: so these handlers sleep for nanoseconds.
const quickCall = 40 * time.Nanosecond

const (
	rushProducers = 6
	rushKeys      = 16
	rushStages    = 3
)

// rusher is a message of a rush.
type rusher struct{ producer, key, seq int }

// rush is a pipeline of quick handlers at full load, which now and then block, fail, or
// get slower for a while.
type rush struct {
	t       *testing.T
	seed    uint64
	ordered bool
	rekeys  bool
	calls   [rushStages]atomic.Uint64
	acked   [rushStages]atomic.Int64
	inside  [rushStages][rushKeys]atomic.Bool
	last    [rushStages][rushKeys][rushProducers]int // guarded by the order of the stage
}

func rushKey(i int) string { return "abcdefghijklmnop"[i%rushKeys:] }

func (r *rush) handler(stage int) bus.Handler {
	return bus.Typed(func(_ context.Context, m rusher, e *bus.Envelope) error {
		if r.ordered {
			assert.False(r.t, r.inside[stage][m.key].Swap(true), "stage %d has key %d twice", stage, m.key)
			defer r.inside[stage][m.key].Store(false)
		}
		if err := r.work(stage); err != nil {
			return err
		}
		if r.ordered {
			last := &r.last[stage][m.key][m.producer]
			if m.seq <= *last {
				r.t.Errorf("stage %d has %+v after %d", stage, m, *last)
			}
			*last = m.seq
		}
		if r.rekeys {
			e.Rekey(rushKey(m.key + stage + 1))
		}
		r.acked[stage].Add(1)
		return nil
	})
}

func (r *rush) work(stage int) error {
	n := r.calls[stage].Add(1)
	dice := func(n, sides uint64) uint64 { return rand.NewPCG(r.seed, n*rushStages+uint64(stage)).Uint64() % sides }
	if time.Sleep(quickCall); dice(n/1500, 4) == 0 {
		time.Sleep(time.Microsecond)
	}
	switch dice(n, 5000) {
	case 0:
		time.Sleep(5 * time.Millisecond)
	case 1:
		return bus.RetryAfter(20 * time.Microsecond)
	case 2:
		return bus.RetryNow()
	case 3:
		panic("rush")
	}
	return nil
}

// produce publishes n messages: plain, by a handle or in either kind of batches.
func (r *rush) produce(s *bus.Stage, slip bus.Slip, producer, how, n int) {
	ctx, p := r.t.Context(), s.Producer()
	defer p.Close()
	seq, metas := 0, []*bus.Meta{nil, {Class: "high"}}
	next := func() bus.Envelope {
		seq++
		m := rusher{producer, seq * 7 % rushKeys, seq}
		if !r.ordered {
			return bus.Envelope{Payload: m, Slip: slip, Meta: metas[seq%2]}
		}
		return bus.Envelope{Payload: m, Slip: slip, Key: rushKey(m.key)}
	}
	for err := error(nil); seq < n && assert.NoError(r.t, err); {
		switch how {
		case 0:
			err = s.Publish(ctx, new(next()))
		case 1:
			err = p.Publish(ctx, new(next()))
		case 2:
			es := make([]bus.Envelope, min(90, n-seq))
			for i := range es {
				es[i] = next()
			}
			_, err = s.PublishBatch(ctx, es, nil)
		default:
			batch := p.Begin(min(20, n-seq))
			for e := batch.Next(); e != nil; e = batch.Next() {
				*e = next()
			}
			_, err = batch.Publish(ctx)
		}
	}
}

func (r *rush) run(each int) {
	t, rnd := r.t, rand.New(rand.NewPCG(r.seed, 1))
	pick := func(of ...int) int { return of[rnd.IntN(len(of))] }
	r.ordered, r.rekeys = r.seed%3 != 2, rnd.IntN(3) == 0
	b := newBus(t, bus.Config{Shards: []int{0, 2, 0, 32}[r.seed%4]})
	var stages []*bus.Stage
	for i := range rushStages {
		c := bus.StageConfig{
			Capacity: pick(40, 300, 0), Concurrency: pick(0, 2, 5), Retry: retry.Policy{MaxAttempts: 9},
			Full: []bus.FullPolicy{bus.Block, bus.Block, bus.Credit}[rnd.IntN(3)],
		}
		if r.ordered {
			c.Order = bus.ByKey
		} else if rnd.IntN(3) == 0 {
			c.Classes = []bus.Class{{Name: "high"}, {Name: "low", MinShare: 20}}
		}
		if r.seed%5 < 2 { // it refuses nothing, but lanes and lots go by it
			var err error
			c.Shedder, err = shedder.New(shedder.Config{Mode: shedder.Observe})
			require.NoError(t, err)
		}
		stages = append(stages, addStage(t, b, fmt.Sprint("s", i), c, r.handler(i)))
	}
	bustest.Start(t, b)
	var all sync.WaitGroup
	for producer := range rushProducers {
		how := pick(0, 1, 1, 2, 3)
		all.Go(func() { r.produce(stages[0], bus.Via("s1", "s2"), producer, how, each) })
	}
	for range 4 {
		time.Sleep(time.Duration(pick(30, 200, 3000)) * time.Microsecond)
		require.NoError(t, stages[rnd.IntN(rushStages)].Tune(func(c *bus.StageConfig) { c.Concurrency = pick(1, 3, 8) }))
		if b.Shards() > 0 && rnd.IntN(2) == 0 {
			require.NoError(t, b.Tune(func(c *bus.Config) { c.Shards = pick(2, 3, 8) }))
		}
	}
	all.Wait()
	time.Sleep(time.Second)
	for i := range r.acked {
		require.EqualValues(t, rushProducers*each, r.acked[i].Load(), "at stage %d, without the help of a shutdown", i)
	}
	require.EqualValues(t, rushProducers*each, finish(t, b).Stats.Completed)
}

func TestQuickHandlersKeepAllPromises(t *testing.T) {
	seeds := uint64(24)
	switch {
	case os.Getenv("SEDA_LONG") != "":
		seeds = 1500
	case underRace:
		seeds = 4
	}
	for seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { (&rush{t: t, seed: seed}).run(1200) })
		})
	}
}

// Each stage waits for a quick next one that is at work, or about to be, without parking anything there.
func TestAFullRingOfQuickHandlersGoesRound(t *testing.T) {
	const n = 600
	for _, shards := range []int{0, 2} {
		for _, ring := range [][]string{{"a"}, {"b", "a"}, {"b", "c", "a"}} {
			onShards(t, fmt.Sprint(shards, ring), shards, func(t *testing.T, b *bus.Bus) {
				var entry *sleeper
				for _, name := range ring {
					entry = newSleeper(t, b, name, bus.StageConfig{Capacity: 128, Concurrency: 4}, quickCall)
				}
				slip := bus.Via(slices.Repeat(ring, 3)...)
				for range n {
					require.NoError(t, entry.Publish(t.Context(), &bus.Envelope{Slip: slip}))
				}
				time.Sleep(time.Second)
				require.EqualValues(t, n, bustest.RequireBalanced(t, b).Completed)
			})
		}
	}
}
