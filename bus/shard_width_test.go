package bus_test

import (
	"context"
	"fmt"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

func deliveredByShard(t *testing.T, s *bus.Stage) (out []uint64) {
	t.Helper()
	parts := readShards(t, s)
	for i := range parts {
		out = append(out, parts[i].Delivered)
	}
	return out
}

// As many handlers run at once as a Concurrency says, below the number of shards and above, also
// after a change; and no two for one key.
func TestAllOfAConcurrencyIsUsedWithKeys(t *testing.T) {
	const shards, keys = 4, 200
	for _, order := range []bus.Order{bus.Unordered, bus.ByKey} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			w := watchKeys(t, keys)
			s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: 4 * shards, Order: order}, func(ctx context.Context, e *bus.Envelope) error {
				time.Sleep(time.Second)
				return w.handle(ctx, e)
			})
			bustest.Start(t, b)
			publishKeys(t, s, keys, 3, bus.Slip{})()
			time.Sleep(time.Second / 2)
			for _, n := range []int{4 * shards, 1, 4 * shards, shards - 1, shards, shards + 1} {
				require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Concurrency = n }))
				time.Sleep(2 * time.Second)
				require.Equal(t, n, readStage(s).InFlight, order)
			}
		})
	}
}

// What has no key stays on its shard at a hop.
func TestAHopWithoutAKeyStaysOnItsShard(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
		first := bustest.Stage(t, b, "first", bus.StageConfig{}, ack)
		next := bustest.Stage(t, b, "next", bus.StageConfig{}, ack)
		bustest.Start(t, b)
		p := first.Producer() // of one shard
		defer p.Close()
		for _, n := range []int{1, 100} {
			for range n {
				require.NoError(t, p.Publish(t.Context(), &bus.Envelope{Slip: bus.Via("next")}))
			}
			synctest.Wait()
		}
		require.Contains(t, deliveredByShard(t, first), uint64(101))
		require.Equal(t, deliveredByShard(t, first), deliveredByShard(t, next))
	})
}

// The work of a hot key goes to all shards from where it has other keys, or none.
func TestRekeySpreadsAHotKey(t *testing.T) {
	const shards, all = 4, 1024
	for name, key := range map[string]func(any) string{"none": func(any) string { return "" }, "others": func(v any) string { return fmt.Sprint(v) }} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			first := bustest.Stage(t, b, "first", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
				e.Rekey(key(e.Payload))
				return nil
			})
			next := bustest.Stage(t, b, "next", bus.StageConfig{}, ack)
			bustest.Start(t, b)
			for i := range all {
				require.NoError(t, first.Publish(t.Context(), &bus.Envelope{Key: "hot", Payload: i, Slip: bus.Via("next")}))
			}
			synctest.Wait()
			for _, n := range deliveredByShard(t, next) {
				require.InDelta(t, all/shards, n, all/shards/2, name)
			}
		})
	}
}

// However much a hot key has waiting, another stage of its shard waits for one slow call.
func TestHotKeyStarvesNoOtherStage(t *testing.T) {
	const each = time.Millisecond
	bustest.Run(t, bus.Config{Shards: 2}, func(t *testing.T, b *bus.Bus) {
		hot := bustest.Stage(t, b, "hot", bus.StageConfig{}, func(context.Context, *bus.Envelope) error {
			time.Sleep(each)
			return nil
		})
		cold := bustest.Stage(t, b, "cold", bus.StageConfig{}, ack)
		bustest.Start(t, b)
		for range 1000 {
			require.NoError(t, hot.TryPublish(&bus.Envelope{Key: "one"}))
		}
		for range 20 {
			time.Sleep(10*each + each/3)
			began := time.Now()
			_, err := cold.Call(t.Context(), &bus.Envelope{Key: "one"})
			require.NoError(t, err)
			require.LessOrEqual(t, time.Since(began), each)
		}
	})
}

// B092: a CPU quota reaches the bus as GOMAXPROCS, never as the processors of the node. The
// numbers are what Go makes of each quota on 64 processors.
func TestB092_AutoShardsUnderAQuota(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	for quota, procs := range map[string]int{"0.5 or 1.5": 2, "the same, rounded down by a library": 1, "4": 4, "none": 64} {
		runtime.GOMAXPROCS(procs)
		synctest.Test(t, func(t *testing.T) {
			b := newBus(t, bus.Config{Shards: bus.AutoShards})
			s := addStage(t, b, "s", bus.StageConfig{}, ack)
			require.NoError(t, b.Start())
			must(s.Call(t.Context(), &bus.Envelope{Key: "a"}))
			require.Equal(t, procs, b.Shards(), "quota %s", quota)
			require.Equal(t, procs, readStage(s).Concurrency, "quota %s", quota)
			finish(t, b)
		})
	}
}

// A change of GOMAXPROCS that cannot be followed is told, once.
func TestB092_ShardsThatCannotFollowSaySo(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	told := make(chan string, 100)
	c := bus.Config{Shards: bus.AutoShards, Hooks: bus.Hooks{State: func(i bus.StateInfo) {
		if i.State == "shards fixed" && len(told) < cap(told) {
			told <- i.Why
		}
	}}}
	bustest.Run(t, c, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error {
			time.Sleep(time.Second)
			return nil
		})
		require.NoError(t, new(bus.Local[int]).Attach(s))
		bustest.Start(t, b)
		runtime.GOMAXPROCS(3)
		require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
		time.Sleep(time.Minute)
		require.Len(t, told, 1)
		require.Contains(t, <-told, "Local.Move is nil")
		now := b.Config()
		require.False(t, now.ShardsFollow())
		require.Equal(t, 2, b.Shards())
	})
}

// A full claim would have all places of the stage.
func TestHandlersBesideTheLoopsShareWorkWithoutAKey(t *testing.T) {
	const service = 10 * time.Microsecond
	for name, shards := range map[string]int{"none": 0, "two": 2, "eight": 8} {
		onShards(t, name, shards, func(t *testing.T, b *bus.Bus) {
			s := newSleeper(t, b, "s", bus.StageConfig{Capacity: 64, Concurrency: 8, Blocking: true}, service)
			saturate(s.Producer().Publish, 0)
			require.Greater(t, s.busy(service), 6.)
		})
	}
}
