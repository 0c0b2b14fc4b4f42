package bus_test

import (
	"context"
	"fmt"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

func setConcurrency(t *testing.T, s *bus.Stage, n int) {
	t.Helper()
	require.NoError(t, s.Tune(func(c *bus.StageConfig) {
		if c.Concurrency = n; n > 0 {
			c.FixConcurrency()
		}
	}))
}

func TestAConcurrencyThatIsNotSetCountsTheCallsFromBeforeAChange(t *testing.T) {
	for _, c := range []struct {
		name              string
		shards, set       int
		toShards, toLimit []int // one after the other
		limit             int
	}{
		{name: "unset", shards: 4, set: 12, toLimit: []int{0}, limit: 4},
		{name: "unset after it was as many", shards: 4, set: 12, toLimit: []int{4, 0}, limit: 4},
		{name: "fewer shards", shards: 8, toShards: []int{3}, limit: 3},
		{name: "fewer shards, then more", shards: 8, toShards: []int{2, 3}, limit: 3},
	} {
		for keys, key := range []func(int) string{func(int) string { return "" }, strconv.Itoa} {
			onShards(t, fmt.Sprint(c.name, " ", keys), c.shards, func(t *testing.T, b *bus.Bus) {
				gate, running := bustest.NewGate(), max(c.shards, c.set)
				defer gate.Open()
				s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: c.set, Batch: 1}, gate.Handler(nil))
				for i := range 400 {
					require.NoError(t, s.TryPublish(&bus.Envelope{Key: key(i)}))
				}
				time.Sleep(knownSlow)
				require.Equal(t, running, gate.Waiting())
				for _, n := range c.toShards {
					setShards(t, b, n)
				}
				for _, n := range c.toLimit {
					setConcurrency(t, s, n)
				}
				require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Capacity++ })) // it moves nothing
				for ended := range 2 * running {
					synctest.Wait()
					require.Equal(t, max(c.limit, running-ended), gate.Waiting(), "after %d calls", ended)
					gate.Pass(1)
				}
				synctest.Wait()
				require.False(t, s.CountsHandlers(), "the old calls have ended")
			})
		}
	}
}

// All new work waits on one shard, behind a call that does not return: the others take it on as the old calls end.
func TestIdleShardsGetThePermitsOfOldCalls(t *testing.T) {
	const shards, set = 4, 8
	onShards(t, "", shards, func(t *testing.T, b *bus.Bus) {
		old, fresh := bustest.NewGate(), bustest.NewGate()
		defer fresh.Open()
		defer old.Open()
		s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: set, Batch: 1, Spread: true}, func(ctx context.Context, e *bus.Envelope) error {
			gate, _ := e.Payload.(*bustest.Gate)
			return gate.Wait(ctx)
		})
		for range set {
			require.NoError(t, s.TryPublish(&bus.Envelope{Payload: old}))
		}
		time.Sleep(knownSlow)
		setConcurrency(t, s, 0)
		p := s.Producer() // it belongs to one shard
		defer p.Close()
		for range 3 * shards {
			require.NoError(t, p.TryPublish(&bus.Envelope{Payload: fresh}))
		}
		time.Sleep(knownSlow)
		for left := set; left > 0; left-- {
			require.Equal(t, max(0, shards-left), fresh.Waiting(), "beside %d old calls", left)
			old.Pass(1)
			synctest.Wait()
		}
		require.Equal(t, shards, fresh.Waiting())
	})
}

// Two calls on shards that are given up have both permits. One of them calls its own stage, which has to wait for the other one.
func TestACallWaitsForThePermitOfAnOldCallThatWillEnd(t *testing.T) {
	const shards, hopTimeout = 4, time.Second
	for _, set := range []int{0, shards} {
		for _, bothCall := range []bool{false, true} {
			onShards(t, fmt.Sprint(set, bothCall), shards, func(t *testing.T, b *bus.Bus) {
				gate, errs := bustest.NewGate(), make(chan error, 2)
				defer gate.Open()
				var s *bus.Stage
				s = bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: set, HopTimeout: hopTimeout}, gate.Handler(func(ctx context.Context, e *bus.Envelope) error {
					switch e.Payload {
					case true:
						_, err := s.Call(ctx, &bus.Envelope{})
						errs <- err
					case false:
						time.Sleep(7 * hopTimeout / 2)
					}
					return nil
				}))
				require.NoError(t, s.TryPublish(&bus.Envelope{Key: keyOnShard(2, shards), Payload: true}))
				require.NoError(t, s.TryPublish(&bus.Envelope{Key: keyOnShard(3, shards), Payload: bothCall}))
				synctest.Wait()
				require.Equal(t, 2, gate.Waiting())
				setShards(t, b, 2)
				setConcurrency(t, s, set/2)
				gate.Open()
				if bothCall {
					require.ErrorIs(t, <-errs, context.DeadlineExceeded)
				} else {
					require.NoError(t, <-errs)
				}
				bustest.Drain(t, b)
			})
		}
	}
}
