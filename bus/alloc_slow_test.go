package bus_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/internal/invariant"
	"github.com/sedabus/seda/retry"
	"github.com/sedabus/seda/shedder"
)

// slowLoad is bursts of envelopes through a stage and a plain one after it, with handlers
// that take their time: so each envelope is a claim of its own.
type slowLoad struct {
	name    string
	allocs  float64 // an envelope
	bus     bus.Config
	stage   bus.StageConfig
	keys    int
	fail    error                                                  // of each first attempt
	inside  func(*bus.Stage, context.Context, *bus.Envelope) error // what the handler does with the next stage and a new envelope
	onDone  func(bus.Result)
	publish func(*bus.Stage, context.Context, *bus.Envelope) error
}

const slowService = 100 * time.Microsecond

type idleTracer struct{}

func (idleTracer) Publish(context.Context, string, *bus.Envelope) {}
func (idleTracer) Handle(ctx context.Context, _ string, _ *bus.Envelope, _ time.Duration) (context.Context, func(error)) {
	return ctx, func(error) {}
}

func slowLoads(t *testing.T) []slowLoad {
	t.Helper()
	type stage = bus.StageConfig
	sheds := bus.Config{NewShedder: func(string) *shedder.Shedder {
		s, err := shedder.New(shedder.Config{Adaptive: shedder.AdaptiveConfig{MinTarget: time.Minute}})
		require.NoError(t, err)
		return s
	}}
	call := func(s *bus.Stage, ctx context.Context, e *bus.Envelope) error {
		_, err := s.Call(ctx, e)
		return err
	}
	later := func(s *bus.Stage, ctx context.Context, e *bus.Envelope) error {
		_, err := s.PublishAfter(ctx, time.Millisecond, e)
		return err
	}
	return []slowLoad{
		{name: "plain"},
		{name: "keys", stage: stage{Concurrency: 16}, keys: 32},
		{name: "by key", stage: stage{Order: bus.ByKey, Concurrency: 4}, keys: 32},
		{name: "hot key", stage: stage{Order: bus.ByKey, Concurrency: 16}, keys: 1},
		{name: "in order", stage: stage{Order: bus.InOrder}},
		{name: "classes", stage: stage{Classes: []bus.Class{{Name: "a"}, {Name: "b"}}, Concurrency: 16}, keys: 32},
		{name: "topic", stage: stage{Delivery: bus.PubSub}},
		{name: "blocked", stage: stage{Capacity: 8}},
		{name: "credit", stage: stage{Capacity: 8, Full: bus.Credit}},
		{name: "evicted", stage: stage{Capacity: 8, Full: bus.DropOldest}},
		{name: "few permits", bus: bus.Config{MaxHandlers: 2}, stage: stage{Concurrency: 3}},
		{name: "shedder", bus: sheds},
		{name: "timeout", stage: stage{HandlerTimeout: time.Second}},
		{name: "discarded", fail: bus.Discard("no")},
		{name: "drop hook", fail: bus.Discard("no"), bus: bus.Config{Hooks: bus.Hooks{Drop: func([]bus.DropInfo) {}}}},
		{name: "callback", onDone: func(bus.Result) {}},
		{name: "retry at once", stage: stage{Retry: retry.Policy{MaxAttempts: 2}}, fail: errors.New("no")},
		{name: "retry later", allocs: 1, fail: bus.RetryAfter(time.Millisecond)},
		{name: "published for later", allocs: 1, publish: later},
		{name: "tracer", allocs: 1, bus: bus.Config{Tracer: idleTracer{}}},
		{name: "journal", allocs: 1, bus: bus.Config{Journal: quietJournal{}}},
		{name: "timeout and a publish", allocs: 1, stage: stage{HandlerTimeout: time.Second}, inside: (*bus.Stage).Publish},
		{name: "call from inside", allocs: 1, inside: call},
		{name: "call", allocs: 1, publish: call},
		{name: "call of a topic", allocs: 1, stage: stage{Delivery: bus.PubSub}, publish: call},
		{name: "pull", allocs: 1, stage: stage{Pull: true}},
		{name: "pull with all", allocs: 1, bus: sheds, stage: stage{Pull: true, Lease: time.Minute, Order: bus.ByKey}, keys: 2},
	}
}

func (l *slowLoad) build(t *testing.T, b *bus.Bus) *bus.Stage {
	t.Helper()
	sleep := func(context.Context, *bus.Envelope) error { time.Sleep(slowService); return nil }
	next := bustest.Stage(t, b, "next", bus.StageConfig{}, sleep)
	s, err := b.Stage("s", l.stage)
	require.NoError(t, err)
	bustest.Start(t, b)
	switch {
	case l.stage.Pull:
		for range 4 {
			go func() { // ends with the bus
				for got, err := s.Receive(t.Context()); err == nil; got, err = s.Receive(t.Context()) {
					time.Sleep(slowService)
					_ = got.Ack() // else the bus would not drain
				}
			}()
		}
	case l.stage.Delivery == bus.PubSub:
		for _, name := range []string{"a", "b"} {
			_, err := s.Subscribe(name, bus.StageConfig{}, bus.LagWait, sleep)
			require.NoError(t, err)
		}
	case l.inside != nil:
		other := new(bus.Envelope)
		require.NoError(t, s.Handle(func(ctx context.Context, _ *bus.Envelope) error {
			time.Sleep(slowService)
			return l.inside(next, ctx, other)
		}))
	default:
		require.NoError(t, s.Handle(func(_ context.Context, e *bus.Envelope) error {
			if time.Sleep(slowService); e.Attempt() == 1 {
				return l.fail
			}
			return nil
		}))
	}
	return s
}

func (l *slowLoad) measure(t *testing.T, b *bus.Bus) {
	const burst, rounds = 40, 100
	s, via, publish := l.build(t, b), bus.Via("next"), l.publish
	if publish == nil {
		publish = (*bus.Stage).Publish
	}
	es := make([]bus.Envelope, cmp.Or(l.keys, 1))
	for i := range es {
		if es[i].Slip, es[i].OnDone = via, l.onDone; l.keys > 0 {
			es[i].Key = strconv.Itoa(i)
		}
	}
	bursts := func() {
		for range rounds {
			for i := range burst {
				require.NoError(t, publish(s, t.Context(), &es[i%len(es)]))
			}
			time.Sleep(2 * burst * slowService)
		}
	}
	const within = 0.02
	each := testing.AllocsPerRun(1, bursts) / (burst * rounds)
	if each > l.allocs+within { // executors are made once, but some only late
		each = testing.AllocsPerRun(1, bursts) / (burst * rounds)
	}
	require.InDelta(t, l.allocs, each, within)
	bustest.Drain(t, b)
}

func TestAllocsWithSlowHandlers(t *testing.T) {
	if invariant.Enabled {
		t.Skip("the race detector and the assertions allocate")
	}
	for _, l := range slowLoads(t) {
		for _, l.bus.Shards = range []int{0, 4} {
			t.Run(fmt.Sprint(l.name, "/", l.bus.Shards), func(t *testing.T) { bustest.Run(t, l.bus, l.measure) })
		}
	}
}

// sleepsFor is a handler that takes so long.
func sleepsFor(d time.Duration) bus.Handler {
	return func(context.Context, *bus.Envelope) error { time.Sleep(d); return nil }
}

// burstsTakeNothing requires that es, published in turn in bursts of that size, allocate nothing.
func burstsTakeNothing(t *testing.T, s *bus.Stage, es []bus.Envelope, burst int) {
	t.Helper()
	if invariant.Enabled {
		t.Skip("the race detector and the assertions allocate")
	}
	const n, within = 2000, 0.01
	bursts := func() {
		for i := range n {
			require.NoError(t, s.Publish(t.Context(), &es[i%len(es)]))
			if (i+1)%burst == 0 {
				time.Sleep(4 * time.Duration(burst) * slowService)
			}
		}
	}
	for range 6 { // executors are made once, but some only late
		bursts()
	}
	require.Less(t, testing.AllocsPerRun(4, bursts)/n, within)
}

// A thief that comes to a key ends at once, and the next burst has another one started.
func TestAllocsOfThievesThatComeToAKey(t *testing.T) {
	for name, classes := range map[string][]bus.Class{"plain": nil, "classes": {{Name: "a"}, {Name: "b"}}} {
		t.Run(name, func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
				s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: 4, Classes: classes}, sleepsFor(slowService))
				bustest.Stage(t, b, "next", bus.StageConfig{}, sleepsFor(slowService))
				bustest.Start(t, b)
				es := make([]bus.Envelope, 32)
				for i := range es {
					if es[i].Slip = bus.Via("next"); classes != nil || i%2 == 0 {
						es[i].Key = strconv.Itoa(i)
					}
				}
				burstsTakeNothing(t, s, es, 5)
				bustest.Drain(t, b)
			})
		})
	}
}

// Room that comes free at the end of a jam is told from stage to stage, back to its beginning.
// On many shards more parts have to be told at once than a list on the stack holds.
func TestAllocsOfAJamOverSeveralStages(t *testing.T) {
	for _, shards := range []int{0, 4, 8} {
		t.Run(fmt.Sprint(shards), func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
				s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: 16}, sleepsFor(slowService))
				topic, err := b.Stage("topic", bus.StageConfig{Delivery: bus.PubSub, Capacity: 8})
				require.NoError(t, err)
				_, err = topic.Subscribe("last", bus.StageConfig{Capacity: 8}, bus.LagWait, sleepsFor(3*slowService))
				require.NoError(t, err)
				bustest.Start(t, b)
				burstsTakeNothing(t, s, []bus.Envelope{{Slip: bus.Via("topic")}}, 40)
				bustest.Drain(t, b)
			})
		})
	}
}

// Stages that wait for each other in a line are no ring, and nobody has to look for one.
func TestAllocsOfALineThatItsLastStageHoldsUp(t *testing.T) {
	narrow := bus.StageConfig{Capacity: 16}
	last := bus.StageConfig{Capacity: 16, Concurrency: 1}
	for _, shards := range []int{0, 4} {
		for _, end := range []string{"last", "topic"} {
			t.Run(fmt.Sprint(shards, "/", end), func(t *testing.T) {
				bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
					s := bustest.Stage(t, b, "s", narrow, sleepsFor(slowService))
					bustest.Stage(t, b, "second", narrow, sleepsFor(slowService))
					bustest.Stage(t, b, "third", narrow, sleepsFor(slowService))
					bustest.Stage(t, b, "last", last, sleepsFor(3*slowService))
					topic := must(b.Stage("topic", bus.StageConfig{Delivery: bus.PubSub, Capacity: 16}))
					must(topic.Subscribe("last", last, bus.LagWait, sleepsFor(3*slowService)))
					bustest.Start(t, b)
					burstsTakeNothing(t, s, []bus.Envelope{{Slip: bus.Via("second", "third", end)}}, 100)
					bustest.Drain(t, b)
				})
			})
		}
	}
}
