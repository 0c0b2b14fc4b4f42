package bus_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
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
	"github.com/sedabus/seda/retry"
	"github.com/sedabus/seda/shedder"
)

// Rings of all kinds of stages are filled behind handlers that wait, made larger and smaller, and must
// then run empty by themselves: no hop times out, and nobody reads statistics, which may set a ring going.
// To see some runs again: SEDA_RINGS=first:count.
func TestRandomRingsRunEmpty(t *testing.T) {
	first, n := 0, scaled(repeats(100), 20_000)
	if some := os.Getenv("SEDA_RINGS"); some != "" {
		_, err := fmt.Sscanf(some, "%d:%d", &first, &n)
		require.NoError(t, err)
	}
	for seed := first; seed < first+n; seed++ {
		t.Run(strconv.Itoa(seed), func(t *testing.T) { runRings(t, uint64(seed)) })
	}
}

// In one of 200 schedules a busy part is of the ring only until another takes over what their stage
// owes. It will not look again when it stands.
func TestARingThatFallsApartIsLookedAtAgain(t *testing.T) {
	rounds := scaled(300, 3000)
	if underRace {
		rounds /= 30
	}
	for range rounds {
		runRings(t, 7617)
	}
}

// In one of three schedules a part of a subscriber, at which nothing waits, is the one that is moved. It has to look again.
func TestARingIsLookedAtAgainByEachPartOfASubscriber(t *testing.T) {
	for range 20 {
		runRings(t, 92686)
	}
}

type dice struct {
	mu sync.Mutex
	r  *rand.Rand
}

func (d *dice) below(n int) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.r.IntN(n)
}

func (d *dice) pick(of ...int) int      { return of[d.below(len(of))] }
func (d *dice) chance(percent int) bool { return d.below(100) < percent }

// sinkKey is where all hops go in a run with a sink, so that some parts only send and one only receives.
const sinkKey = "0"

type randomRings struct {
	dice      // of the settings and steps
	work dice // of the handlers

	b       *bus.Bus
	stages  []*bus.Stage
	names   []string
	gates   [4]atomic.Pointer[chan struct{}] // by key; nil is open
	pending atomic.Int64
	pulling sync.WaitGroup

	keys                    int
	rekey, push, fail, slow int  // percent of the calls
	sink, ends              bool // see sinkKey; its work goes no further than its slip
}

func runRings(t *testing.T, seed uint64) {
	t.Helper()
	r := new(randomRings)
	r.r, r.work.r = rand.New(rand.NewPCG(seed, 1)), rand.New(rand.NewPCG(seed, 2))
	c := bus.Config{Shards: r.pick(0, 2, 2, 3, 4, 8)}
	if r.chance(15) {
		c.MaxHandlers = r.pick(2, 5, 20)
	}
	r.names = []string{"a", "b", "c", "d"}[:r.pick(1, 1, 2, 2, 3, 4)]
	r.rekey, r.push, r.fail, r.slow = r.pick(0, 50, 100), r.pick(0, 50, 100), r.pick(0, 0, 10), r.pick(0, 30, 100)
	r.sink, r.ends, r.keys = r.chance(60), r.chance(70), r.pick(2, 8, 64)
	bustest.Run(t, c, func(t *testing.T, b *bus.Bus) {
		r.b = b
		for _, name := range r.names {
			r.stages = append(r.stages, r.stage(t, name))
		}
		bustest.Start(t, b)
		ctx, stop := context.WithCancel(t.Context())
		defer r.pulling.Wait()
		defer stop()
		for _, s := range r.stages {
			for i := 0; i < 2 && s.Config().Pull; i++ {
				r.pulling.Go(func() { r.consume(ctx, s) })
			}
		}
		for range r.pick(1, 3, 6) {
			r.fill()
			r.letGo()
			require.Zero(t, r.pending.Load(), "envelopes stand still")
			bustest.RequireBalanced(t, b)
		}
	})
}

func (r *randomRings) settings() bus.StageConfig {
	c := bus.StageConfig{
		Capacity: r.pick(1, 2, 4, 8, 20), Concurrency: r.pick(0, 1, 2, 8, 16), Blocking: r.chance(60),
		HopTimeout: 1000 * time.Hour, EgressCap: r.pick(0, 0, 1, 8), Retry: retry.Policy{MaxAttempts: 3},
	}
	if r.chance(50) {
		c.Retry.Kind, c.Retry.Base = retry.Constant, time.Millisecond
	}
	switch {
	case r.chance(20):
		if c.Full = bus.Credit; r.chance(50) {
			c.Credit.Window = 1 + r.below(c.Capacity)
		}
	case r.chance(30):
		c.Full = bus.Reject
	}
	switch {
	case r.chance(20):
		c.Order = bus.ByKey
	case r.chance(10):
		c.Spread = r.b.Shards() > 0
	}
	if r.chance(10) && c.Order == bus.Unordered {
		c.Classes = []bus.Class{{Name: "x"}, {Name: "y"}}
	}
	if r.chance(10) {
		c.Shedder = must(shedder.New(shedder.Config{}))
	}
	return c
}

func (r *randomRings) stage(t *testing.T, name string) *bus.Stage {
	t.Helper()
	switch c := r.settings(); {
	case len(r.stages) > 0 && r.chance(15):
		s := must(r.b.Stage(name, bus.StageConfig{Delivery: bus.PubSub, Capacity: c.Capacity, HopTimeout: c.HopTimeout}))
		require.NoError(t, s.SubscribeStage(r.stages[0], bus.LagWait))
		return s
	case r.chance(10):
		return must(r.b.Stage(name, bus.StageConfig{Pull: true, Capacity: c.Capacity, HopTimeout: c.HopTimeout, Retry: c.Retry}))
	default:
		return bustest.Stage(t, r.b, name, c, r.handle)
	}
}

func (r *randomRings) handle(_ context.Context, e *bus.Envelope) error {
	key, _ := strconv.Atoi(e.Key)
	if gate := r.gates[key%len(r.gates)].Load(); gate != nil {
		<-*gate
	}
	if r.work.chance(r.slow) {
		time.Sleep(time.Duration(r.work.below(2000)) * time.Microsecond)
	}
	switch {
	case e.Attempt() == 1 && r.work.chance(r.fail):
		return assert.AnError
	case r.sink && r.ends && e.Key == sinkKey:
		return nil
	case r.sink:
		e.Rekey(sinkKey)
	case r.work.chance(r.rekey):
		e.Rekey(strconv.Itoa(r.work.below(r.keys)))
	}
	if left, _ := e.Payload.(*atomic.Int32); r.work.chance(r.push) && left.Add(-1) >= 0 {
		e.Push(r.names[r.work.below(len(r.names))])
	}
	return nil
}

func (r *randomRings) consume(ctx context.Context, s *bus.Stage) {
	for l, err := s.Receive(ctx); err == nil; l, err = s.Receive(ctx) {
		if err := r.handle(ctx, l.Envelope()); err != nil {
			_ = l.Nack(err)
		} else {
			_ = l.Ack()
		}
	}
}

// fill makes random steps. Settings that do not fit a stage are refused, which is a step as well.
func (r *randomRings) fill() {
	if r.chance(70) {
		for _, s := range r.stages {
			resizeWithWindow(s, r.pick(4, 8, 20))
		}
	}
	if r.sink {
		r.shut(0)
	}
	for range r.pick(10, 40) {
		if r.step(r.stages[r.below(len(r.stages))]); r.chance(70) {
			synctest.Wait()
		}
	}
}

func (r *randomRings) step(s *bus.Stage) {
	switch x := r.below(100); {
	case x < 30:
		r.publish(s)
	case x < 42:
		r.shut(r.below(len(r.gates)))
	case x < 54:
		if i := r.below(len(r.gates)); i > 0 || !r.sink || r.chance(20) {
			r.open(i)
		}
	case x < 86:
		r.tune(s, x-54)
	case x < 89:
		s.Suspend(bus.Hold{})
	case x < 93:
		s.Resume("")
	default:
		time.Sleep(time.Duration(r.pick(100, 3000, 50_000)) * time.Microsecond)
	}
}

func (r *randomRings) tune(s *bus.Stage, x int) {
	switch {
	case x < 22:
		resizeWithWindow(s, r.pick(1, 1, 2, 5, 14, 40))
	case x < 26:
		n := r.pick(1, 2, 8, 16)
		_ = s.Tune(func(c *bus.StageConfig) { c.Concurrency = n })
	case x < 29:
		n := r.pick(1, 2, 3, 8)
		_ = r.b.Tune(func(c *bus.Config) { c.Shards = n })
	default:
		n := r.below(100)
		_ = s.Tune(func(c *bus.StageConfig) {
			if c.Full == bus.Credit {
				c.Credit.Window = 1 + n%c.Capacity
			}
		})
	}
}

func resizeWithWindow(s *bus.Stage, n int) {
	_ = s.Tune(func(c *bus.StageConfig) { c.Capacity, c.Credit.Window = n, min(c.Credit.Window, n) })
}

func (r *randomRings) publish(s *bus.Stage) {
	toSink := r.sink && r.chance(40)
	for range r.pick(3, 30) {
		pushes := new(atomic.Int32)
		pushes.Store(int32(r.pick(1, 3, 8)))
		e := &bus.Envelope{Payload: pushes, OnDone: func(bus.Result) { r.pending.Add(-1) }}
		if r.chance(90) {
			e.Key = strconv.Itoa(r.below(r.keys))
		}
		if toSink {
			e.Key = sinkKey
		}
		if r.push < 100 {
			via := make([]string, r.pick(1, 3, 6))
			for i := range via {
				via[i] = r.names[r.below(len(r.names))]
			}
			e.Slip = bus.Via(via...)
		}
		if s.TryPublish(e) == nil {
			r.pending.Add(1)
		}
		if r.chance(30) {
			synctest.Wait()
		}
	}
}

func (r *randomRings) shut(i int) {
	gate := make(chan struct{})
	r.gates[i].CompareAndSwap(nil, &gate)
}

func (r *randomRings) open(i int) {
	if gate := r.gates[i].Swap(nil); gate != nil {
		close(*gate)
	}
}

// letGo ends all that holds work up, and waits for longer than that takes.
func (r *randomRings) letGo() {
	if r.chance(50) {
		for _, s := range r.stages {
			resizeWithWindow(s, 1)
		}
	}
	for _, i := range r.r.Perm(len(r.gates)) {
		if r.open(i); r.chance(50) {
			time.Sleep(10 * time.Millisecond)
		}
	}
	for _, s := range r.stages {
		s.Resume("")
	}
	synctest.Sleep(time.Minute)
}
