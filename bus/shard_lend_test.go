package bus_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// An innerWait is how a handler gives one envelope to a small stage, for which it has to wait now and then.
type innerWait struct {
	name string
	next bus.StageConfig
	give func(next *bus.Stage, ctx context.Context, e *bus.Envelope) error
}

func callStage(next *bus.Stage, ctx context.Context, e *bus.Envelope) error { //nolint:revive // as the method expression
	r, err := next.Call(ctx, e)
	return errors.Join(err, r.Error())
}

// publishByProxy waits for a goroutine that publishes.
func publishByProxy(next *bus.Stage, ctx context.Context, e *bus.Envelope) error { //nolint:revive // as the method expression
	done := make(chan error)
	go func() { done <- next.Publish(ctx, e) }()
	return <-done
}

var innerWaits = []innerWait{
	{name: "publish", give: (*bus.Stage).Publish},
	{name: "credit", next: bus.StageConfig{Full: bus.Credit}, give: (*bus.Stage).Publish},
	{name: "ordered", next: bus.StageConfig{Order: bus.ByKey}, give: (*bus.Stage).Publish},
	{name: "serial", next: bus.StageConfig{Concurrency: 1}, give: (*bus.Stage).Publish},
	{name: "call", give: callStage},
	{name: "goroutine", give: publishByProxy},
	{name: "room", give: func(next *bus.Stage, ctx context.Context, e *bus.Envelope) (err error) {
		for err == nil && next.TryPublish(e) != nil {
			err = next.AwaitRoom(ctx)
		}
		return err
	}},
	{name: "acquire", next: bus.StageConfig{Full: bus.Credit}, give: func(next *bus.Stage, ctx context.Context, e *bus.Envelope) error {
		p := next.Producer()
		defer p.Close()
		if err := p.Acquire(ctx, 1); err != nil {
			return err
		}
		return p.Publish(ctx, e)
	}},
}

// The work comes to the splitting stage directly, or in the turn of another stage, or of the very one that it waits for.
func TestAHandlerThatWaitsInTheBusLetsItsShardGoOn(t *testing.T) {
	const count, pieces = 8, 40
	for _, w := range append(strangeWaits(), innerWaits...) {
		for _, way := range [][]string{{"split"}, {"first", "split"}, {"next", "split"}} {
			for _, shards := range []int{0, 1, 2, 8} {
				onShards(t, fmt.Sprint(w.name, "/", way[0], "/", shards), shards, func(t *testing.T, b *bus.Bus) {
					w.next.Capacity = 16
					next := bustest.Stage(t, b, "next", w.next, ack)
					bustest.Stage(t, b, "first", bus.StageConfig{}, ack)
					bustest.Stage(t, b, "split", bus.StageConfig{}, func(ctx context.Context, e *bus.Envelope) (err error) {
						for i := 0; i < pieces && err == nil; i++ {
							err = w.give(next, ctx, &bus.Envelope{Key: e.Key})
						}
						return err
					})
					for i := range count {
						require.NoError(t, b.Publish(t.Context(), way[0], &bus.Envelope{Key: strconv.Itoa(i), Slip: bus.Via(way[1:]...)}))
					}
					time.Sleep(time.Second)
					require.EqualValues(t, count*(1+pieces), bustest.RequireBalanced(t, b).Completed)
				})
			}
		}
	}
}

// Thieves and those who run beside a lent loop would share a value.
func TestLocalStateHasOneHandlerWhileLoopsAreLent(t *testing.T) {
	const count = 600
	onShards(t, "sharded", 3, func(t *testing.T, b *bus.Bus) {
		var next *bus.Stage
		var stages []*bus.Stage
		for _, name := range []string{"c", "b", "a"} {
			local, to := new(bus.Local[atomic.Bool]), next
			next = bustest.Stage(t, b, name, bus.StageConfig{}, func(ctx context.Context, e *bus.Envelope) error {
				taken := local.Get(ctx)
				assert.False(t, taken.Swap(true), "two handlers of %s on one shard", name)
				defer taken.Store(false)
				if time.Sleep(time.Duration(1+e.ID()*7919%13) * 100 * time.Microsecond); to == nil || e.ID()%2 == 0 {
					return nil
				}
				return callStage(to, ctx, new(bus.Envelope))
			})
			require.NoError(t, local.Attach(next))
			stages = append(stages, next)
		}
		for i := range count {
			for range 1 + i%5 {
				require.NoError(t, stages[i%3].Publish(t.Context(), new(bus.Envelope)))
			}
			time.Sleep(time.Duration(i%7) * 400 * time.Microsecond)
		}
		bustest.Drain(t, b)
		st := bustest.RequireBalanced(t, b)
		require.Equal(t, st.Accepted, st.Completed)
	})
}

func TestALentLoopIsNotStalledAndComesBack(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 1}, func(t *testing.T, b *bus.Bus) {
		bustest.Start(t, b)
		var handled atomic.Int32
		next := bustest.Stage(t, b, "next", bus.StageConfig{}, func(context.Context, *bus.Envelope) error {
			time.Sleep(50 * time.Millisecond)
			handled.Add(1)
			return nil
		})
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(ctx context.Context, _ *bus.Envelope) error {
			for range 400 {
				assert.NoError(t, next.Publish(ctx, new(bus.Envelope)))
			}
			for range 10 { // these come behind the Call
				_, err := next.PublishAfter(ctx, time.Second, new(bus.Envelope))
				assert.NoError(t, err)
			}
			assert.NoError(t, callStage(next, ctx, new(bus.Envelope)), "after four hop timeouts")
			assert.Zero(t, b.AppendShards(nil)[0].Stalls)
			time.Sleep(time.Second)
			assert.LessOrEqual(t, handled.Load(), int32(402))
			assert.True(t, b.AppendShards(nil)[0].Stalled)
			return nil
		})
		require.NoError(t, callStage(s, t.Context(), new(bus.Envelope)))
		bustest.Drain(t, b)
	})
}

// The part is granted one of MaxHandlers while it still has a handler beside the loop, and so can have no loan yet.
func TestAStageThatIsNarrowedGetsALentLoop(t *testing.T) {
	const pieces = 20
	bustest.Run(t, bus.Config{Shards: 1, MaxHandlers: 4}, func(t *testing.T, b *bus.Bus) {
		bustest.Start(t, b)
		var calls atomic.Int64
		next := bustest.Stage(t, b, "next", bus.StageConfig{Concurrency: 8}, func(context.Context, *bus.Envelope) error {
			time.Sleep(time.Duration(30+calls.Add(1)) * time.Millisecond)
			return nil
		})
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(ctx context.Context, _ *bus.Envelope) error {
			for range pieces {
				assert.NoError(t, next.Publish(ctx, new(bus.Envelope)))
			}
			return callStage(next, ctx, new(bus.Envelope))
		})
		require.NoError(t, s.TryPublish(new(bus.Envelope)))
		time.Sleep(50 * time.Millisecond)
		require.NoError(t, next.Tune(func(c *bus.StageConfig) { c.Concurrency = 1 }))
		time.Sleep(time.Second)
		require.EqualValues(t, pieces+2, bustest.RequireBalanced(t, b).Completed)
	})
}

// A thief keeps the part of its own stage from the loop, but no Call needs that part.
func TestALongCallOfAThiefGetsItsResult(t *testing.T) {
	const count = 12
	for _, shards := range []int{0, 2, 4} {
		onShards(t, strconv.Itoa(shards), shards, func(t *testing.T, b *bus.Bus) {
			slow := bustest.Stage(t, b, "slow", bus.StageConfig{Blocking: true, Concurrency: count}, func(context.Context, *bus.Envelope) error {
				time.Sleep(time.Minute)
				return nil
			})
			first := bustest.Stage(t, b, "first", bus.StageConfig{Concurrency: 1, Blocking: true}, ack)
			s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(ctx context.Context, _ *bus.Envelope) error {
				assert.NoError(t, callStage(slow, ctx, new(bus.Envelope)))
				return nil
			})
			for range count {
				require.NoError(t, first.TryPublish(&bus.Envelope{Slip: bus.Via("s")}))
			}
			time.Sleep(time.Second)
			for i := range count {
				require.NoError(t, s.TryPublish(&bus.Envelope{Key: strconv.Itoa(i)}))
			}
			time.Sleep(time.Hour)
			require.EqualValues(t, 4*count, bustest.RequireBalanced(t, b).Completed)
		})
	}
}

func TestAHandlerReceivesWhatItsOwnShardHasYetToMake(t *testing.T) {
	onShards(t, "sharded", 1, func(t *testing.T, b *bus.Bus) {
		out := bustest.Stage(t, b, "out", bus.StageConfig{Pull: true}, nil)
		maker := bustest.Stage(t, b, "maker", bus.StageConfig{}, ack)
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(ctx context.Context, _ *bus.Envelope) error {
			assert.NoError(t, maker.Publish(ctx, &bus.Envelope{Slip: bus.Via("out")}))
			got, err := out.Receive(ctx)
			return errors.Join(err, got.Ack())
		})
		require.NoError(t, s.TryPublish(new(bus.Envelope)))
		time.Sleep(time.Second)
		require.EqualValues(t, 2, bustest.RequireBalanced(t, b).Completed)
	})
}

// The other publish is from outside, and waits for room that only the handler's shard can make.
func TestAHandlerThatWaitsForAnotherPublishOfItsKeyLetsItsShardGoOn(t *testing.T) {
	onShards(t, "sharded", 1, func(t *testing.T, b *bus.Bus) {
		next := bustest.Stage(t, b, "next", bus.StageConfig{Capacity: 1, DedupWindow: 8}, ack)
		e := &bus.Envelope{Meta: &bus.Meta{Idempotency: "once"}}
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(ctx context.Context, _ *bus.Envelope) error {
			assert.NoError(t, next.TryPublish(new(bus.Envelope)))
			time.Sleep(2 * time.Millisecond)
			assert.ErrorIs(t, next.Publish(ctx, e), bus.ErrDuplicate)
			return nil
		})
		require.NoError(t, s.TryPublish(new(bus.Envelope)))
		time.Sleep(time.Millisecond)
		require.NoError(t, next.Publish(t.Context(), e))
		require.EqualValues(t, 3, bustest.Drain(t, b).Stats.Completed)
	})
}
