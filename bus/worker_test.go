package bus_test

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// withContext is w for a handler that does not pass its own on.
func (w innerWait) withContext(other context.Context) innerWait {
	return innerWait{name: w.name + " with another context", next: w.next, give: func(next *bus.Stage, _ context.Context, e *bus.Envelope) error {
		return w.give(next, other, e)
	}}
}

// strangeWaits are the innerWaits on the handler's own goroutine, with a context that says nothing.
func strangeWaits() (all []innerWait) {
	for _, w := range innerWaits {
		if w.name != "goroutine" {
			all = append(all, w.withContext(context.Background()))
		}
	}
	return all
}

// The handler waits for its own stage, which is full.
func TestAHandlerWaitsNoLongerThanTheHopTimeoutWhateverItsContext(t *testing.T) {
	batch := innerWait{name: "batch", give: func(next *bus.Stage, ctx context.Context, _ *bus.Envelope) error {
		_, err := next.PublishBatch(ctx, make([]bus.Envelope, 10), nil)
		return err
	}}
	for _, w := range append(strangeWaits(), batch.withContext(context.Background())) {
		for i, cfg := range []bus.Config{{}, {Shards: 2}, {Shards: 2, Pin: pinAnywhere}} {
			t.Run(fmt.Sprint(w.name, "/", i), func(t *testing.T) {
				bustest.Run(t, cfg, func(t *testing.T, b *bus.Bus) {
					bustest.Start(t, b)
					w.next.Capacity, w.next.Concurrency, w.next.HopTimeout = 4, 1, time.Second
					var s *bus.Stage
					s = bustest.Stage(t, b, "s", w.next, func(ctx context.Context, e *bus.Envelope) error {
						if began := time.Now(); e.Payload != nil {
							for w.give(s, ctx, new(bus.Envelope)) == nil {
								began = time.Now()
							}
							assert.Equal(t, time.Second, time.Since(began).Round(time.Microsecond))
						}
						return nil
					})
					require.NoError(t, s.TryPublish(&bus.Envelope{Payload: "first"}))
					time.Sleep(time.Minute)
					st := bustest.RequireBalanced(t, b)
					require.Equal(t, st.Accepted, st.Completed)
				})
			})
		}
	}
}

// The runtime gives what a goroutine has left to the next one.
func TestAGoroutineIsNotTakenForAHandlerThatHasEnded(t *testing.T) {
	const count = 200
	onShards(t, "unsharded", 0, func(t *testing.T, b *bus.Bus) {
		exits := bustest.Stage(t, b, "exits", bus.StageConfig{Concurrency: count}, func(context.Context, *bus.Envelope) error {
			time.Sleep(time.Second)
			runtime.Goexit()
			return nil
		})
		for range count {
			require.NoError(t, exits.TryPublish(new(bus.Envelope)))
		}
		time.Sleep(time.Minute)
		slow := bustest.Stage(t, b, "slow", bus.StageConfig{Capacity: 1, Concurrency: 1}, func(context.Context, *bus.Envelope) error {
			time.Sleep(time.Minute)
			return nil
		})
		var all sync.WaitGroup
		for range 3 * count {
			all.Go(func() { assert.NoError(t, slow.Publish(t.Context(), new(bus.Envelope))) })
		}
		all.Wait()
		time.Sleep(time.Hour)
	})
}

// Every third envelope fails. The others end, or go on to the stage to which the hook reports.
func TestAHookThatWaitsInTheBusLetsTheShardGoOn(t *testing.T) {
	const count, reports = 120, 6
	for _, w := range strangeWaits() {
		for _, way := range [][]string{{"s"}, {"next", "s"}, {"s", "next"}} {
			for _, shards := range []int{0, 1, 4} {
				t.Run(fmt.Sprint(w.name, "/", way, "/", shards), func(t *testing.T) {
					var next *bus.Stage
					report := func() {
						for range reports {
							assert.NoError(t, w.give(next, context.Background(), new(bus.Envelope)))
						}
					}
					hooks := bus.Hooks{DeadLetter: func(bus.LetterInfo) { report() }, Panic: func(bus.PanicInfo) { report() }}
					bustest.Run(t, bus.Config{Shards: shards, Hooks: hooks}, func(t *testing.T, b *bus.Bus) {
						bustest.Start(t, b)
						w.next.Capacity = 4
						next = bustest.Stage(t, b, "next", w.next, ack)
						bustest.Stage(t, b, "s", bus.StageConfig{}, failAsTold)
						go func() {
							for i := range count {
								assert.NoError(t, b.Publish(t.Context(), way[0], &bus.Envelope{Payload: i % 9, Slip: bus.Via(way[1:]...)}))
							}
						}()
						time.Sleep(time.Second)
						st := bustest.RequireBalanced(t, b)
						require.Zero(t, st.Pending)
						require.GreaterOrEqual(t, st.Completed, uint64(count/3*(2+reports)))
					})
				})
			}
		}
	}
}

func failAsTold(_ context.Context, e *bus.Envelope) error {
	switch e.Payload {
	case 0:
		return bus.DeadLetter("as told")
	case 3:
		e.Slip = bus.Via("nowhere") // found out at the end of the claim
	case 6:
		panic("as told")
	}
	return nil
}

// The hook calls the stage to which the others of the claim go.
func TestAHookMayWaitForTheNextStageWhenAHopHasFailed(t *testing.T) {
	const count = 600
	for name, spoil := range map[string]func(*bus.Envelope){
		"no stage":   func(e *bus.Envelope) { e.Slip = bus.Via("nowhere") },
		"no handler": func(e *bus.Envelope) { e.Slip = bus.Via("unhandled") },
		"type":       func(e *bus.Envelope) { e.Payload = "no int" },
	} {
		for _, capacity := range []int{4, 1024} {
			for _, shards := range []int{0, 1, 4} {
				t.Run(fmt.Sprint(name, "/", capacity, "/", shards), func(t *testing.T) {
					var next *bus.Stage
					hooks := bus.Hooks{DeadLetter: func(bus.LetterInfo) {
						assert.NoError(t, callStage(next, context.Background(), &bus.Envelope{Payload: 0}))
					}}
					bustest.Run(t, bus.Config{Shards: shards, Hooks: hooks}, func(t *testing.T, b *bus.Bus) {
						bustest.Start(t, b)
						next = bustest.Stage(t, b, "next", bus.StageConfig{Capacity: capacity, Accepts: bus.TypeOf[int]()}, ack)
						bustest.Stage(t, b, "unhandled", bus.StageConfig{}, nil)
						s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
							if e.Payload == 4 {
								spoil(e)
							}
							return nil
						})
						for i := range count {
							require.NoError(t, s.TryPublish(&bus.Envelope{Payload: i % 5, Slip: bus.Via("next")}))
						}
						time.Sleep(time.Second)
						st := bustest.RequireBalanced(t, b)
						require.EqualValues(t, count/5, st.DeadLettered)
						require.EqualValues(t, count, st.Completed)
					})
				})
			}
		}
	}
}

// The stage that ends the last copy of a publish has hops of its own in hand.
func TestAHookMayWaitForTheNextStageOfASubscriber(t *testing.T) {
	const count = 300
	for _, shards := range []int{0, 1, 4} {
		t.Run(fmt.Sprint(shards), func(t *testing.T) {
			var next *bus.Stage
			hooks := bus.Hooks{DeadLetter: func(bus.LetterInfo) { assert.NoError(t, callStage(next, context.Background(), new(bus.Envelope))) }}
			bustest.Run(t, bus.Config{Shards: shards, Hooks: hooks}, func(t *testing.T, b *bus.Bus) {
				bustest.Start(t, b)
				next = bustest.Stage(t, b, "next", bus.StageConfig{Capacity: 2}, ack)
				bustest.Stage(t, b, "unhandled", bus.StageConfig{}, nil)
				topic := bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub}, nil)
				s := bustest.Stage(t, b, "s", bus.StageConfig{NoHandler: bus.NoHandlerHold}, nil)
				require.NoError(t, topic.SubscribeStage(s, bus.LagWait))
				for range count {
					require.NoError(t, s.TryPublish(&bus.Envelope{Slip: bus.Via("next")}))
					require.NoError(t, topic.TryPublish(&bus.Envelope{Slip: bus.Via("unhandled")}))
					time.Sleep(time.Microsecond)
				}
				require.NoError(t, s.Handle(ack))
				time.Sleep(time.Second)
				st := bustest.RequireBalanced(t, b)
				require.EqualValues(t, count, st.DeadLettered)
				require.Zero(t, st.Pending)
			})
		})
	}
}

// A deadline that is further away does not lengthen the wait of a handler, and is not blamed for its end.
func TestAHandlerWaitsNoLongerThanTheHopTimeoutWhateverTheDeadline(t *testing.T) {
	runInBothModes(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		next := bustest.Stage(t, b, "next", bus.StageConfig{Capacity: 1, HopTimeout: time.Second}, acknowledge)
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(ctx context.Context, e *bus.Envelope) error {
			var more bus.Envelope
			more.SetDeadline(time.Now().Add(time.Hour))
			e.Reply(next.Publish(ctx, &more))
			return nil
		})
		bustest.Start(t, b)
		next.Suspend(bus.Hold{})
		require.NoError(t, next.TryPublish(&bus.Envelope{}))
		began := time.Now()
		refusal, _, err := s.CallAs[error](t.Context(), &bus.Envelope{})
		require.NoError(t, err)
		require.ErrorIs(t, refusal, bus.ErrFull)
		require.Equal(t, time.Second, time.Since(began))
		next.Resume("")
		finish(t, b)
	})
}
