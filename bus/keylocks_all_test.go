package bus_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// backlogOfKeys fills s at once with the numbers below n, which have so many keys, and both classes in turn.
func backlogOfKeys(t *testing.T, s *bus.Stage, n, keys int) {
	t.Helper()
	s.Suspend(bus.Hold{})
	for i := range n {
		require.NoError(t, s.TryPublish(keyIn(strconv.Itoa(i%keys), highAndLow(0)[i%2].Name, i)))
	}
	s.Resume("")
}

func TestQuickHandlersOfClassesAndKeysMakeLargeClaims(t *testing.T) {
	const n = 2000
	for name, c := range map[string]bus.StageConfig{"blocking": {Blocking: true}, "wider than the shards": {Concurrency: 8}} {
		onShards(t, name, 2, func(t *testing.T, b *bus.Bus) {
			c.Capacity = n
			s := bustest.Stage(t, b, "s", twoClasses(c), sleepsFor(classCall))
			backlogOfKeys(t, s, n, 63)
			bustest.Drain(t, b)
			assert.Less(t, s.Claims(), n/8)
		})
	}
}

func TestClaimsOfAHotKeyAreLargeAgainAfterASlowCall(t *testing.T) {
	const n = 2000
	onShards(t, "one shard", 1, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", twoClasses(bus.StageConfig{Concurrency: 8, Capacity: n}), func(_ context.Context, e *bus.Envelope) error {
			if e.Payload == 100 {
				time.Sleep(time.Second) // all others line up behind its key
			}
			time.Sleep(classCall)
			return nil
		})
		backlogOfKeys(t, s, n, 1)
		bustest.Drain(t, b)
		assert.Less(t, s.Claims(), n/8)
	})
}

func TestACallThatHangsAmongQuickOnesKeepsItsKeyAndNoOther(t *testing.T) {
	const n, keys = 600, 7
	for hangs := n / 2; hangs < n/2+40; hangs += 2 { // anywhere in a claim
		onShards(t, strconv.Itoa(hangs), 1, func(t *testing.T, b *bus.Bus) {
			var hung atomic.Bool
			var others atomic.Int32
			c := twoClasses(bus.StageConfig{Concurrency: 2, Capacity: n, Batch: 8})
			s := bustest.Stage(t, b, "s", c, bus.Typed(func(_ context.Context, i int, _ *bus.Envelope) error {
				switch {
				case i == hangs:
					hung.Store(true)
					time.Sleep(time.Second)
					hung.Store(false)
				case i%keys == hangs%keys:
					assert.False(t, hung.Load(), "its key is in two handlers")
				default:
					others.Add(1)
				}
				time.Sleep(classCall)
				return nil
			}))
			backlogOfKeys(t, s, n, keys)
			time.Sleep(3 * time.Millisecond)
			assert.InDelta(t, n-n/keys, others.Load(), 1)
			assert.EqualValues(t, n, bustest.Drain(t, b).Stats.Completed)
		})
	}
}

// classedKeys wants each key in one handler at a time, and the numbers that were never retried rising within each class.
type classedKeys struct {
	t       *testing.T
	retried *sync.Map
	mu      sync.Mutex
	in      map[string]bool
	last    map[string]int
}

func newClassedKeys(t *testing.T, retried *sync.Map) *classedKeys {
	t.Helper()
	return &classedKeys{t: t, retried: retried, in: map[string]bool{}, last: map[string]int{}}
}

func (w *classedKeys) call(e *bus.Envelope, takes time.Duration) {
	n, line := e.Payload.(int), e.Key+e.Meta.Class
	w.mu.Lock()
	assert.False(w.t, w.in[e.Key], "key %s is in two handlers", e.Key)
	w.in[e.Key] = true
	if _, again := w.retried.Load(n); !again {
		assert.GreaterOrEqual(w.t, n, w.last[line], "order of %s", line)
		w.last[line] = n
	}
	w.mu.Unlock()
	time.Sleep(takes)
	w.mu.Lock()
	w.in[e.Key] = false
	w.mu.Unlock()
}

// What was finished before the call that hangs is passed on by somebody else, who has to wait for the journal.
func TestKeysOfAClaimThatIsCutDownWaitUntilItsWorkHasGoneOn(t *testing.T) {
	var slowOnce atomic.Bool
	journal := journalFunc(func([]bus.Entry) error {
		if slowOnce.Swap(false) {
			time.Sleep(time.Second)
		}
		return nil
	})
	bustest.Run(t, bus.Config{Shards: 1, Journal: &journal}, func(t *testing.T, b *bus.Bus) {
		const n, hangs = 600, 300
		w := newClassedKeys(t, new(sync.Map))
		bustest.Stage(t, b, "next", bus.StageConfig{Blocking: true}, func(_ context.Context, e *bus.Envelope) error {
			w.call(e, 0)
			return nil
		})
		c := twoClasses(bus.StageConfig{Concurrency: 2, Capacity: n})
		s := bustest.Stage(t, b, "s", c, bus.Typed(func(_ context.Context, i int, e *bus.Envelope) error {
			if e.Push("next"); i == hangs {
				slowOnce.Store(true)
				time.Sleep(time.Minute)
			}
			time.Sleep(classCall)
			return nil
		}))
		bustest.Start(t, b)
		backlogOfKeys(t, s, n, 7)
		time.Sleep(time.Hour)
		assert.EqualValues(t, n, bustest.Drain(t, b).Stats.Completed)
	})
}

// unsettle does one of the things that cut claims down, or start more executors.
func unsettle(t *testing.T, r *rand.Rand, b *bus.Bus, s *bus.Stage) {
	t.Helper()
	switch r.IntN(4) {
	case 0:
		require.NoError(t, b.Tune(func(c *bus.Config) { c.Shards = 1 + r.IntN(3) }))
	case 1:
		require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Concurrency = 1 + r.IntN(12) }))
	case 2:
		s.Suspend(bus.Hold{})
		s.Resume("")
	default:
		readStage(s)
	}
}

func TestKeysOfQuickHandlersWithClassesStayApartAndInOrder(t *testing.T) {
	for seed := range uint64(scaled(4, 400)) {
		onShards(t, fmt.Sprint("seed ", seed), 2, func(t *testing.T, b *bus.Bus) {
			r, retried := rand.New(rand.NewPCG(seed, 0)), new(sync.Map)
			handler := func(odd int) bus.Handler {
				w := newClassedKeys(t, retried)
				return bus.Typed(func(_ context.Context, n int, e *bus.Envelope) error {
					if n%odd == 0 {
						w.call(e, time.Duration(n%5)*time.Millisecond)
					} else {
						w.call(e, classCall)
					}
					if n%odd == 100 && e.Attempt() == 1 {
						retried.Store(n, true)
						return bus.RetryAfter(time.Duration(n%2) * time.Microsecond)
					}
					return nil
				})
			}
			s := bustest.Stage(t, b, "s", twoClasses(bus.StageConfig{Concurrency: 8, Blocking: seed%2 == 0, Capacity: 256}), handler(401))
			bustest.Stage(t, b, "next", twoClasses(bus.StageConfig{Concurrency: 8, Capacity: 16 << r.IntN(6)}), handler(701))
			keys := 2 + r.IntN(30)
			for n := range 2000 {
				e := keyIn(strconv.Itoa(r.IntN(keys)), highAndLow(0)[r.IntN(2)].Name, n)
				e.Slip = bus.Via("next")
				require.NoError(t, s.Publish(t.Context(), e))
				if r.IntN(150) == 0 {
					time.Sleep(time.Duration(r.IntN(20)) * classCall)
					unsettle(t, r, b, s)
				}
			}
			st := bustest.Drain(t, b).Stats
			assert.Equal(t, st.Accepted, st.Completed)
		})
	}
}
