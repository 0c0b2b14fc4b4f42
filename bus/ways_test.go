package bus_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// A junction is a first stage whose envelopes go n ways, each by chance: to so many
// next stages, or to the shards of one.
type junction struct {
	name        string
	branches    bool // n next stages, else one on n shards
	shards      int  // with branches
	first, next bus.StageConfig
	// What sends an envelope its way, before it is published and in the first stage; nil is nothing.
	before, within func(e *bus.Envelope, w *oneWay)
}

type oneWay struct {
	key, stage string
	slip       bus.Slip
}

func slipOnly(e *bus.Envelope, w *oneWay)   { e.Slip = w.slip }
func slipAndKey(e *bus.Envelope, w *oneWay) { e.Slip, e.Key = w.slip, w.key }

var junctions = []junction{
	{name: "slips", branches: true, before: slipOnly},
	{name: "slips on shards", branches: true, shards: 2, before: slipOnly},
	{name: "pushed", branches: true, within: func(e *bus.Envelope, w *oneWay) { e.Push(w.stage) }},
	{name: "new keys", before: slipOnly, within: func(e *bus.Envelope, w *oneWay) { e.Rekey(w.key) }},
	{name: "spread", next: bus.StageConfig{Spread: true}, before: slipOnly},
	{name: "from one shard", first: bus.StageConfig{Concurrency: 1}, next: bus.StageConfig{Order: bus.ByKey}, before: slipAndKey},
}

func (j *junction) config(n int) bus.Config {
	if j.branches {
		return bus.Config{Shards: j.shards}
	}
	return bus.Config{Shards: n}
}

// build returns the first stage, and what publishes so many envelopes to it.
func (j *junction) build(tb testing.TB, b *bus.Bus, n int, last func(stage string) bus.Handler) (first *bus.Stage, publish func(int)) {
	tb.Helper()
	first = bustest.Stage(tb, b, "first", j.first, func(_ context.Context, e *bus.Envelope) error {
		if w, ok := e.Payload.(*oneWay); ok && j.within != nil {
			j.within(e, w)
		}
		return nil
	})
	if !j.branches {
		n = 1
	}
	var ways [256]oneWay
	for i := range ways {
		if ways[i] = ways[i%n]; i < n {
			name := "next" + strconv.Itoa(i)
			bustest.Stage(tb, b, name, j.next, last(name))
			ways[i] = oneWay{stage: name, slip: bus.Via(name)}
		}
		ways[i].key = strconv.Itoa(i)
	}
	bustest.Start(tb, b)
	return first, func(count int) {
		p, dice, e := first.Producer(), rand.NewPCG(1, 2), new(bus.Envelope)
		defer p.Close()
		for range count {
			w := &ways[uint8(dice.Uint64())]
			if e.Payload = w; j.before != nil {
				j.before(e, w)
			}
			if err := p.Publish(context.Background(), e); err != nil {
				tb.Fatal(err)
			}
		}
	}
}

func TestClaimsStayWholeHoweverManyWaysTheyGo(t *testing.T) {
	const count = 4000
	for _, j := range junctions {
		j.first.Capacity, j.next.Capacity = count, 64*count // no way runs out of room
		for _, n := range []int{5, 64} {
			t.Run(fmt.Sprintf("%s/%d", j.name, n), func(t *testing.T) {
				bustest.Run(t, j.config(n), func(t *testing.T, b *bus.Bus) {
					var mu sync.Mutex
					latest := map[*oneWay]uint64{}
					first, publish := j.build(t, b, n, func(stage string) bus.Handler {
						return bus.Typed(func(_ context.Context, w *oneWay, e *bus.Envelope) error {
							mu.Lock()
							defer mu.Unlock()
							assert.Equal(t, w.stage, stage)
							if e.Key != "" {
								assert.Greater(t, e.ID(), latest[w], "the order of key %s", e.Key)
							}
							latest[w] = e.ID()
							return nil
						})
					})
					first.Suspend(bus.Hold{By: "test"})
					publish(count)
					first.Resume("test")
					time.Sleep(time.Second)
					assert.Less(t, first.Claims(), count/20)
					require.EqualValues(t, count, bustest.RequireBalanced(t, b).Completed)
				})
			})
		}
	}
}

// BenchmarkWays is what an envelope takes through a junction whose handlers do nothing.
func BenchmarkWays(b *testing.B) {
	for _, j := range junctions {
		for _, n := range []int{2, 4, 8, 16, 64} {
			b.Run(fmt.Sprintf("%s/%d", j.name, n), func(b *testing.B) {
				on := bustest.New(b, j.config(n))
				_, publish := j.build(b, on, n, func(string) bus.Handler { return ack })
				b.ReportAllocs()
				b.ResetTimer()
				publish(b.N)
				bustest.Drain(b, on)
			})
		}
	}
}

// If it asked for room on behalf of the second envelope, the stage would wake itself without end, and no time would pass.
func TestAStageRestsWhileItsFirstEnvelopeCannotStart(t *testing.T) {
	onShards(t, "sharded", 1, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Order: bus.ByKey, Capacity: 64, Batch: 8}, ack)
		full := bustest.Stage(t, b, "full", bus.StageConfig{Capacity: 1}, ack)
		full.Suspend(bus.Hold{By: "test"})
		for i := range 64 {
			e := bus.Envelope{Slip: bus.Via("full")}
			if i >= 6 {
				e.Slip = bus.Via("s")
			}
			require.NoError(t, s.TryPublish(&e))
			time.Sleep(time.Microsecond)
		}
		full.Resume("test")
		require.EqualValues(t, 64, bustest.Drain(t, b).Stats.Completed)
	})
}

func TestANewKeyGoesItsOwnWayAmongOthersWithTheSameSlip(t *testing.T) {
	const count = 200
	onShards(t, "sharded", 4, func(t *testing.T, b *bus.Bus) {
		first := bustest.Stage(t, b, "first", bus.StageConfig{Batch: 16}, bus.Typed(func(_ context.Context, i int, e *bus.Envelope) error {
			if i%2 == 1 {
				e.Rekey("one")
			}
			return nil
		}))
		bustest.Stage(t, b, "next", bus.StageConfig{}, aloneByKey(t, func(context.Context, *bus.Envelope) error {
			time.Sleep(time.Microsecond)
			return nil
		}))
		first.Suspend(bus.Hold{By: "test"})
		slip := bus.Via("next")
		for i := range count {
			require.NoError(t, first.TryPublish(&bus.Envelope{Payload: i, Key: strconv.Itoa(i), Slip: slip}))
		}
		first.Resume("test")
		require.EqualValues(t, count, bustest.Drain(t, b).Stats.Completed)
	})
}
