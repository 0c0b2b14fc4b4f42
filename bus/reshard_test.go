package bus_test

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// keyWatch checks that each key is handled one at a time and in order.
type keyWatch struct {
	t    *testing.T
	last []atomic.Int64
	busy []atomic.Int32
}

func watchKeys(t *testing.T, keys int) *keyWatch {
	return &keyWatch{t: t, last: make([]atomic.Int64, keys), busy: make([]atomic.Int32, keys)}
}

// numbered is a payload: the n-th of a key, from 1 on.
type numbered struct{ key, n int }

func (w *keyWatch) handle(_ context.Context, e *bus.Envelope) error {
	v, _ := e.Payload.(numbered)
	if w.busy[v.key].Add(1) != 1 {
		w.t.Errorf("key %d is in two handlers at once", v.key)
	}
	if was := w.last[v.key].Swap(int64(v.n)); was != int64(v.n-1) {
		w.t.Errorf("key %d: %d came after %d", v.key, v.n, was)
	}
	w.busy[v.key].Add(-1)
	return nil
}

// publishKeys publishes each times for each key, in order, by four goroutines.
func publishKeys(t *testing.T, s *bus.Stage, keys, each int, slip bus.Slip) (wait func()) {
	t.Helper()
	var wg sync.WaitGroup
	for p := range 4 {
		wg.Go(func() {
			handle := s.Producer()
			defer handle.Close()
			for n := 1; n <= each; n++ {
				for key := p; key < keys; key += 4 {
					e := &bus.Envelope{Key: fmt.Sprint("key-", key), Payload: numbered{key, n}, Slip: slip}
					publish := handle.Publish
					if p == 0 {
						publish = s.Publish
					}
					if err := publish(t.Context(), e); err != nil {
						t.Error(err)
						return
					}
				}
			}
		})
	}
	return wg.Wait
}

// The number of shards changes while work with keys goes through three stages:
// every key stays in order and one at a time, and nothing is lost.
func TestReshardKeepsOrder(t *testing.T) {
	const keys, each = 60, 100
	for _, order := range []bus.Order{bus.Unordered, bus.ByKey} {
		t.Run(order.String(), func(t *testing.T) {
			b := newBus(t, bus.Config{Shards: 4})
			var watches []*keyWatch
			var first *bus.Stage
			for i, name := range []string{"a", "b", "c"} {
				w := watchKeys(t, keys)
				watches = append(watches, w)
				s := addStage(t, b, name, bus.StageConfig{Order: order, Capacity: 100 + 50*i}, w.handle)
				if i == 0 {
					first = s
				}
			}
			require.NoError(t, b.Start())
			first.Suspend(bus.Hold{}) // or all may be over before the first change
			wait := publishKeys(t, first, keys, each, bus.Via("b", "c"))
			done := make(chan struct{})
			go func() { wait(); close(done) }()
			changes := 0
			for running := true; running; changes++ {
				if changes == 2 {
					first.Resume("")
				}
				select {
				case <-done:
					running = false
				default:
					n := []int{7, 2, 1, 8, 3, 4}[changes%6]
					require.NoError(t, b.Tune(func(c *bus.Config) { c.Shards = n }))
					require.Equal(t, n, b.Shards())
				}
				if changes%256 == 255 {
					runtime.Gosched() // on one processor the runtime can leave it to this loop for minutes, if it collects garbage often
				}
			}
			require.EqualValues(t, keys*each, finish(t, b).Stats.Completed)
			require.Greater(t, changes, 2)
			for _, w := range watches {
				for key := range keys {
					require.EqualValues(t, each, w.last[key].Load())
				}
			}
		})
	}
}

// What was published for later waits for its time on the shard that its key had then. It passes
// nothing that has come to the key's new shard before that time.
func TestALaterPublishKeepsItsTurnOverAReshard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const keys = 20
		b := newBus(t, bus.Config{Shards: 2})
		s := addStage(t, b, "s", bus.StageConfig{}, watchKeys(t, keys).handle)
		require.NoError(t, b.Start())
		s.Suspend(bus.Hold{})
		nthAfter := func(n int) {
			for key := range keys {
				_, err := s.PublishAfter(t.Context(), time.Duration(n)*time.Second, &bus.Envelope{Key: fmt.Sprint("key-", key), Payload: numbered{key, n}})
				require.NoError(t, err)
			}
		}
		nthAfter(2)
		setShards(t, b, 5)
		nthAfter(1)
		time.Sleep(time.Minute)
		s.Resume("")
		require.EqualValues(t, 2*keys, finish(t, b).Stats.Completed)
	})
}

// Else what has waited longest at the last shard would come after the newest of all others, at each change anew.
func TestWhatShardsBringTogetherIsLinedUpByAge(t *testing.T) {
	classes := []bus.Class{{Name: "high"}, {Name: "low"}}
	for name, tc := range map[string]struct {
		c    bus.StageConfig
		keys bool
	}{
		"no keys": {},
		"keys":    {keys: true},
		"by key":  {bus.StageConfig{Order: bus.ByKey}, true},
		"classes": {bus.StageConfig{Classes: classes}, true},
	} {
		onShards(t, name, 4, func(t *testing.T, b *bus.Bus) {
			const total = 200
			var got [2][]int
			tc.c.Concurrency = 4
			s := bustest.Stage(t, b, "s", tc.c, bus.Typed(func(_ context.Context, i int, _ *bus.Envelope) error {
				got[i%2] = append(got[i%2], i)
				return nil
			}))
			s.Suspend(bus.Hold{By: "test"})
			for i := range total {
				e := bus.Envelope{Payload: i}
				if tc.keys {
					e.Key = fmt.Sprint(i % 31)
				}
				if tc.c.Classes != nil {
					e.Meta = &bus.Meta{Class: classes[i%2].Name}
				}
				require.NoError(t, s.TryPublish(&e))
				time.Sleep(10 * time.Millisecond)
			}
			require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Concurrency = 1 }))
			s.Resume("test")
			require.EqualValues(t, total, bustest.Drain(t, b).Stats.Completed)
			require.IsIncreasing(t, got[0])
			require.IsIncreasing(t, got[1])
		})
	}
}
