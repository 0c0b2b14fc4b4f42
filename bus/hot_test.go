package bus_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/shard"
)

// The statistics name the key and the shard that make most of the work.
func TestHotKeyIsNamed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, bus.Config{Shards: 4})
		s := addStage(t, b, "s", bus.StageConfig{}, ack)
		none := addStage(t, b, "none", bus.StageConfig{}, ack)
		require.NoError(t, b.Start())
		for i := range 20_000 {
			e := &bus.Envelope{Key: "hot"}
			if i%10 < 3 {
				e.Key = fmt.Sprint("k", i%1000)
			}
			require.NoError(t, s.Publish(t.Context(), e))
			require.NoError(t, none.Publish(t.Context(), &bus.Envelope{}))
		}
		synctest.Wait()
		var st bus.StageStats
		s.ReadStats(&st)
		require.Equal(t, "hot", st.HotKey)
		require.InDelta(t, 0.7, st.HotKeyShare, 0.15)
		require.Equal(t, shard.NewLayout(4).Of(shard.Hash("hot")), st.HotShard)
		require.InDelta(t, 0.775, st.HotShardShare, 0.1)
		none.ReadStats(&st)
		require.Empty(t, st.HotKey)
		require.Zero(t, st.HotKeyShare)
		finish(t, b)
	})
}

func TestAShardThatIsGivenUpIsNotHot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, bus.Config{Shards: 4})
		s := addStage(t, b, "s", bus.StageConfig{}, ack)
		require.NoError(t, b.Start())
		for i := range 200 {
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: fmt.Sprint(i)}))
		}
		synctest.Wait()
		setShards(t, b, 1)
		st := caseStats(s)
		require.Zero(t, st.HotShard)
		require.InDelta(t, 1, st.HotShardShare, 0)
		finish(t, b)
	})
}

// A shard that gets hot after days of even work is named within seconds, and a few
// deliveries make none hot.
func TestHotShardIsOfLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const shards = 4
		b := newBus(t, bus.Config{Shards: shards})
		s := addStage(t, b, "s", bus.StageConfig{}, ack)
		require.NoError(t, b.Start())
		publish := func(n int, key func(int) string) {
			for i := range n {
				require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: key(i)}))
			}
			synctest.Wait()
		}
		var st bus.StageStats
		even := func(i int) string { return fmt.Sprint("k", i%1000) }
		publish(40_000, even)
		s.ReadStats(&st)
		require.InDelta(t, 1./shards, st.HotShardShare, 0.05)
		for range 3 {
			publish(2000, func(int) string { return "hot" })
			time.Sleep(15 * time.Second)
			s.ReadStats(&st)
		}
		require.Equal(t, shard.NewLayout(shards).Of(shard.Hash("hot")), st.HotShard)
		require.InDelta(t, 1, st.HotShardShare, 0)
		for range 5 {
			publish(500, even)
			time.Sleep(15 * time.Second)
			s.ReadStats(&st)
		}
		require.InDelta(t, 1./shards, st.HotShardShare, 0.1, "it has cooled down")
		publish(1, func(int) string { return "hot" })
		time.Sleep(time.Hour)
		s.ReadStats(&st)
		require.Less(t, st.HotShardShare, 0.4, "one delivery in an hour")
		finish(t, b)
	})
}

// A stage with Spread has all shards at work on one key, however the work comes, and
// the stage behind it has the key again.
func TestSpreadSharesAHotKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const shards, all = 4, 80
		b := newBus(t, bus.Config{Shards: shards})
		first := addStage(t, b, "first", bus.StageConfig{}, ack)
		var in, most atomic.Int32
		wide := addStage(t, b, "wide", bus.StageConfig{Spread: true}, func(context.Context, *bus.Envelope) error {
			most.Store(max(most.Load(), in.Add(1)))
			time.Sleep(time.Millisecond)
			in.Add(-1)
			return nil
		})
		last := addStage(t, b, "last", bus.StageConfig{}, ack)
		require.NoError(t, b.Start())
		began := time.Now()
		p := wide.Producer()
		for range all {
			require.NoError(t, first.Publish(t.Context(), &bus.Envelope{Key: "hot", Slip: bus.Via("wide", "last")}))
			require.NoError(t, wide.Publish(t.Context(), &bus.Envelope{Key: "hot", Slip: bus.Via("last")}))
			require.NoError(t, p.Publish(t.Context(), &bus.Envelope{Key: "hot", Slip: bus.Via("last")}))
		}
		p.Close()
		require.EqualValues(t, 3*all, finish(t, b).Stats.Completed)
		require.EqualValues(t, shards, most.Load())
		require.Less(t, time.Since(began), 3*all*time.Millisecond/2)
		for i, st := range readShards(t, last) {
			require.Equal(t, i == shard.NewLayout(shards).Of(shard.Hash("hot")), st.Delivered > 0)
		}
		_, err := b.Stage("x", bus.StageConfig{Spread: true, Order: bus.ByKey})
		require.Error(t, err)
	})
}

// What another key on the shard of a hot one waits for is bounded: by what was in the
// stage before it, which is never more than the capacity.
func TestHotKeyStarvesNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const capacity, each = 30, time.Millisecond
		b := newBus(t, bus.Config{Shards: 2})
		var came atomic.Int64
		s := addStage(t, b, "s", bus.StageConfig{Capacity: capacity}, func(_ context.Context, e *bus.Envelope) error {
			if e.Key != "hot" {
				came.Store(time.Now().UnixNano())
			}
			time.Sleep(each)
			return nil
		})
		require.NoError(t, b.Start())
		cold := ""
		for i := 0; cold == ""; i++ { // one on the same shard
			if l, k := shard.NewLayout(2), fmt.Sprint(i); l.Of(shard.Hash(k)) == l.Of(shard.Hash("hot")) {
				cold = k
			}
		}
		stop, done := make(chan struct{}), make(chan struct{})
		go func() {
			defer close(done)
			for {
				select {
				case <-stop:
					return
				default:
					_ = s.Publish(t.Context(), &bus.Envelope{Key: "hot"})
				}
			}
		}()
		for range 20 {
			time.Sleep(100 * time.Millisecond)
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: cold}))
			accepted := time.Now()
			time.Sleep(2 * capacity * each)
			require.LessOrEqual(t, time.Unix(0, came.Load()).Sub(accepted), (capacity+1)*each)
		}
		close(stop)
		<-done
		finish(t, b)
	})
}

// The share of a key is one of all work, however long the shards have been at it, and of late:
// neither old samples nor a shard that is given up have a say for ever.
func TestHotKeyIsWeighedByTheWorkOfItsShard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const shards = 4
		b := newBus(t, bus.Config{Shards: shards})
		s := addStage(t, b, "s", bus.StageConfig{}, ack)
		require.NoError(t, b.Start())
		var keys [shards]string
		for i := range keys {
			keys[i] = keyOnShard(i, shards)
		}
		var st bus.StageStats
		publish := func(n int, key func(int) string) {
			for i := range n {
				require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: key(i)}))
			}
			time.Sleep(15 * time.Second)
			s.ReadStats(&st)
		}
		many := 600_000 // the sketch of the hot shard fades several times
		if underRace {
			many /= 20
		}
		publish(many, func(i int) string { return keys[min(i%10, shards-1)] })
		require.Equal(t, keys[shards-1], st.HotKey)
		require.InDelta(t, 0.7, st.HotKeyShare, 0.1)
		setShards(t, b, 1)
		for range 3 {
			publish(max(2000, many/30), func(int) string { return "new" }) // one claim in eight is a sample, and they may be large
		}
		require.Equal(t, "new", st.HotKey)
		require.Greater(t, st.HotKeyShare, 0.7)
		finish(t, b)
	})
}

// Samples at a fixed step would meet the same key every time.
func TestKeysThatTakeTurnsAreNotHot(t *testing.T) {
	for _, keys := range []int{2, 8, 16} {
		onShards(t, fmt.Sprint(keys), 1, func(t *testing.T, b *bus.Bus) {
			s := addStage(t, b, "s", bus.StageConfig{}, ack)
			for i := range 800 {
				require.NoError(t, s.TryPublish(&bus.Envelope{Key: fmt.Sprint(i % keys)}))
				synctest.Wait()
			}
			var st bus.StageStats
			s.ReadStats(&st)
			require.InDelta(t, 1/float64(keys), st.HotKeyShare, 0.05)
			finish(t, b)
		})
	}
}

// One key must not stand for its whole claim while there are few of those.
func TestKeysThatComeInABurstAreNotHot(t *testing.T) {
	onShards(t, "bursts", 1, func(t *testing.T, b *bus.Bus) {
		s := addStage(t, b, "s", bus.StageConfig{Batch: 64}, ack)
		for burst := range 5 {
			s.Suspend(bus.Hold{By: "test"})
			for i := range 1000 {
				require.NoError(t, s.TryPublish(&bus.Envelope{Key: fmt.Sprint(burst, " ", i)}))
			}
			s.Resume("test")
			time.Sleep(15 * time.Second)
			require.Less(t, caseStats(s).HotKeyShare, 0.1, "burst %d", burst)
		}
		finish(t, b)
	})
}
