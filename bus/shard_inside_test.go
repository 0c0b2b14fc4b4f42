package bus_test

import (
	"context"
	"fmt"
	"runtime"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// The pages have few keys, whose shards need the places of the others. The stage is never full.
func TestACrawlerDoesNotWaitForRoomThatOtherShardsHave(t *testing.T) {
	const pages, links = 4096, 4
	for _, c := range []struct {
		name            string
		hosts           int
		blocking, calls bool
	}{
		{name: "one", hosts: 1},
		{name: "few", hosts: 3},
		{name: "blocking", hosts: 3, blocking: true},
		{name: "called", hosts: 1, calls: true},
	} {
		for _, shards := range []int{0, 2, 8, 32} {
			onShards(t, fmt.Sprint(c.name, "/", shards), shards, func(t *testing.T, b *bus.Bus) {
				var found atomic.Int32
				follow := func(ctx context.Context, _ *bus.Envelope) (err error) {
					for i := 0; err == nil && i < links && found.Add(1) < pages; i++ {
						err = b.Publish(ctx, "crawl", &bus.Envelope{Key: strconv.Itoa(i % c.hosts)})
					}
					return err
				}
				parse := bustest.Stage(t, b, "parse", bus.StageConfig{}, follow)
				crawl := bustest.Stage(t, b, "crawl", bus.StageConfig{Capacity: pages, Blocking: c.blocking}, func(ctx context.Context, e *bus.Envelope) error {
					if c.calls {
						return callStage(parse, ctx, &bus.Envelope{Key: e.Key})
					}
					return follow(ctx, e)
				})
				require.NoError(t, crawl.TryPublish(&bus.Envelope{Key: "0"}))
				synctest.Wait()
				st := bustest.RequireBalanced(t, b)
				require.Equal(t, st.Accepted, st.Completed)
			})
		}
	}
}

// The edge is clogged before the handler begins, and only its shard can clear it.
func TestAHandlerThatWaitsForACloggedEdgeLetsItsShardGoOn(t *testing.T) {
	const window, pieces = 64, 10
	onShards(t, "sharded", 1, func(t *testing.T, b *bus.Bus) {
		slow := bustest.Stage(t, b, "slow", bus.StageConfig{Capacity: 2}, ack)
		slow.Suspend(bus.Hold{By: "test"})
		fork := bustest.Stage(t, b, "fork", bus.StageConfig{Full: bus.Credit, Credit: bus.CreditConfig{Window: window}}, ack)
		e := &bus.Envelope{Slip: bus.Via("slow")}
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(ctx context.Context, _ *bus.Envelope) error {
			slow.Resume("test")
			for range pieces {
				assert.NoError(t, fork.Publish(ctx, e))
			}
			return nil
		})
		require.NoError(t, callStage(fork, t.Context(), new(bus.Envelope))) // some of its work goes another way
		ahead := 0
		for ; fork.TryPublish(e) == nil; ahead++ {
			time.Sleep(time.Millisecond)
		}
		require.Less(t, ahead+pieces, window, "credits are left")
		require.NoError(t, s.TryPublish(new(bus.Envelope)))
		time.Sleep(time.Second)
		require.EqualValues(t, 2+ahead+pieces, bustest.RequireBalanced(t, b).Completed)
	})
}

// The other handler is in no Call. It ends at the instant at which the caller looks for a ring, and the envelope is handled meanwhile.
func TestACallIsNotTakenForARingWhileAHandlerOfAnotherShardEnds(t *testing.T) {
	const shards, hopTimeout = 64, time.Second
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(4))
	rounds := 10_000
	if underRace {
		rounds = 500
	}
	onShards(t, "many", shards, func(t *testing.T, b *bus.Bus) {
		var s *bus.Stage
		c := bus.StageConfig{Concurrency: 2, Blocking: true, HopTimeout: hopTimeout}
		s = bustest.Stage(t, b, "s", c, func(ctx context.Context, e *bus.Envelope) error {
			switch e.Payload {
			case "works":
				time.Sleep(hopTimeout)
			case "calls":
				assert.NoError(t, callStage(s, ctx, new(bus.Envelope)))
			}
			return nil
		})
		keys := keysApart(shards)
		for range rounds {
			require.NoError(t, s.TryPublish(&bus.Envelope{Key: keys[0], Payload: "works"}))
			synctest.Wait()
			require.NoError(t, s.TryPublish(&bus.Envelope{Key: keys[1], Payload: "calls"}))
			time.Sleep(2 * hopTimeout)
		}
		bustest.Drain(t, b)
		require.EqualValues(t, 3*rounds, bustest.RequireBalanced(t, b).Completed)
	})
}
