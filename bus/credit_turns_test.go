package bus_test

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

func TestTheFirstWindowIsForAllShardsThatShareTheHandlers(t *testing.T) {
	for _, shards := range []int{0, 2, 4, 8} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{Full: bus.Credit, Concurrency: 16}, ack)
			bustest.Start(t, b)
			require.Equal(t, 16+64, checkCredit(t, s).Window, "%d shards", shards)
		})
	}
}

func TestTheFirstWindowDoesNotGrowWithShardsThatHaveAHandlerEach(t *testing.T) {
	for _, shards := range []int{0, 8, 16} {
		onShards(t, strconv.Itoa(shards), shards, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{Full: bus.Credit, Concurrency: 8}, ack)
			require.Equal(t, 8+64, checkCredit(t, s).Window)
			bustest.Drain(t, b)
		})
	}
}

// Each producer has a shard, which sees only one of the ways; the credits are those of all.
func TestASlowBranchDoesNotTakeTheCreditsOfOtherShards(t *testing.T) {
	for _, other := range []bus.Slip{{}, bus.Via("quick")} {
		bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
			gate := bustest.NewGate()
			s := bustest.Stage(t, b, "s", credit(32), ack)
			bustest.Stage(t, b, "quick", bus.StageConfig{}, ack)
			bustest.Stage(t, b, "stuck", bus.StageConfig{Capacity: 4, Blocking: true}, gate.Handler(nil))
			bustest.Start(t, b)
			defer gate.Open()
			quick, slow := s.Producer(), s.Producer()
			defer quick.Close()
			defer slow.Close()
			require.NoError(t, quick.TryPublish(&bus.Envelope{Slip: other}))
			var err error
			for synctest.Wait(); err == nil; synctest.Wait() {
				err = slow.TryPublish(&bus.Envelope{Slip: bus.Via("stuck")})
			}
			var refusal *bus.RejectedError
			require.ErrorAs(t, err, &refusal)
			require.Equal(t, "stuck", refusal.At)
			require.LessOrEqual(t, checkCredit(t, s).Used, 32/4)
		})
	}
}

func TestClassesTakeTheirTurnsAtACloggedEdge(t *testing.T) {
	for low, want := range map[bus.Class]string{
		{Name: "low", Strict: true}: "hhhhhhhhllllllll",
		{Name: "low", MinShare: 25}: "hhhhlhhhlhllllll",
	} {
		bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
			gate := bustest.NewGate()
			c := credit(4)
			c.Classes = []bus.Class{{Name: "high"}, low}
			var order strings.Builder
			var mu sync.Mutex
			s := bustest.Stage(t, b, "s", c, func(_ context.Context, e *bus.Envelope) error {
				if e.Meta != nil {
					time.Sleep(time.Millisecond)
					mu.Lock()
					defer mu.Unlock()
					order.WriteByte(e.Meta.Class[0])
				}
				return nil
			})
			bustest.Stage(t, b, "slow", bus.StageConfig{Capacity: 1}, gate.Handler(nil))
			bustest.Start(t, b)
			defer gate.Open()
			require.NoError(t, s.TryPublish(&bus.Envelope{}))
			for synctest.Wait(); s.TryPublish(&bus.Envelope{Slip: bus.Via("slow")}) == nil; {
				synctest.Wait()
			}
			// With no credits, who is let through waits for one and keeps the rest at the edge.
			window := func(n int) {
				require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Credit.Window = n }))
				synctest.Wait()
			}
			window(bus.CreditNone)
			for _, class := range []string{"low", "high"} {
				for range 8 {
					go func() {
						_ = s.Publish(t.Context(), &bus.Envelope{Meta: &bus.Meta{Class: class}, Slip: bus.Via("slow")})
					}()
					synctest.Wait()
				}
			}
			window(1)
			gate.Open()
			time.Sleep(time.Second)
			mu.Lock()
			defer mu.Unlock()
			require.Equal(t, want, order.String())
		})
	}
}

// What it acquires on its shard it spends on others, so that its own always seems to have too little.
func TestAProducerThatAcquiresForKeysLeavesCreditsToOtherShards(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
		c := credit(28)
		c.Concurrency = 8
		var calls atomic.Int64
		s := bustest.Stage(t, b, "s", c, func(context.Context, *bus.Envelope) error {
			time.Sleep(5*time.Millisecond + time.Duration(calls.Add(1)*7919%10000)*time.Microsecond)
			return nil
		})
		bustest.Start(t, b)
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		var got [8]int
		var all sync.WaitGroup
		for i := range got {
			p := s.Producer()
			all.Go(func() {
				defer p.Close()
				for (i >= 4 || p.Acquire(ctx, 1) == nil) && p.Publish(ctx, &bus.Envelope{Key: strconv.Itoa(got[i]*len(got) + i)}) == nil {
					got[i]++
				}
			})
		}
		all.Wait()
		require.Less(t, slices.Max(got[:4]), 4*slices.Min(got[4:]), "%v", got)
	})
}
