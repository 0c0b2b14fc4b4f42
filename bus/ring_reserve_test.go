package bus_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// knownRing returns a ring of two stages at rest, in both of which hops have had to wait. The first has a window of 64.
func knownRing(t *testing.T, b *bus.Bus, handlers, others int) (s, other *bus.Stage) {
	t.Helper()
	c := bus.StageConfig{Full: bus.Credit, Credit: bus.CreditConfig{Window: 64}, Concurrency: handlers, Blocking: true, HopTimeout: time.Hour}
	slow := func(context.Context, *bus.Envelope) error {
		time.Sleep(time.Second)
		return nil
	}
	s = bustest.Stage(t, b, "s", c, slow)
	other = bustest.Stage(t, b, "other", bus.StageConfig{Capacity: 4, Concurrency: others, Blocking: true, HopTimeout: time.Hour}, slow)
	closeRing(t, s, other)
	return s, other
}

// closeRing lets hops wait both ways, by which the bus comes to know of a ring.
func closeRing(t *testing.T, s, other *bus.Stage) {
	t.Helper()
	for _, way := range [][2]*bus.Stage{{s, other}, {other, s}} {
		way[1].Suspend(bus.Hold{For: 10 * time.Minute})
		for range 100 {
			require.NoError(t, way[0].Publish(t.Context(), &bus.Envelope{Slip: bus.Via(way[1].Name())}))
		}
		time.Sleep(time.Hour)
	}
}

func TestARingLeavesPublishesTheHandlersThatMaxHandlersSetsFree(t *testing.T) {
	const handlers = 32
	for _, shards := range []int{0, 2} {
		onShards(t, fmt.Sprint(shards), shards, func(t *testing.T, b *bus.Bus) {
			require.NoError(t, b.Tune(func(c *bus.Config) { c.MaxHandlers = 2 }))
			s, _ := knownRing(t, b, handlers, 2)
			errs := make(chan error)
			for range handlers {
				go func() { errs <- s.Publish(t.Context(), &bus.Envelope{}) }()
			}
			synctest.Wait()
			require.NoError(t, b.Tune(func(c *bus.Config) { c.MaxHandlers = 0 }))
			time.Sleep(time.Second / 2)
			var st bus.StageStats
			s.ReadStats(&st)
			for range handlers {
				require.NoError(t, <-errs)
			}
			require.Equal(t, handlers, st.InFlight)
			bustest.Drain(t, b)
		})
	}
}

func TestTheReserveOfARingFollowsTheConcurrencyOfItsOtherStages(t *testing.T) {
	for _, shards := range []int{0, 2} {
		onShards(t, fmt.Sprint(shards), shards, func(t *testing.T, b *bus.Bus) {
			s, other := knownRing(t, b, 2, 100)
			for _, step := range []struct{ others, reserve int }{{100, 62}, {2, 48}, {100, 62}} {
				require.NoError(t, other.Tune(func(c *bus.StageConfig) { c.Concurrency = step.others }))
				var c bus.CreditState
				s.ReadCredit(&c)
				require.Equal(t, step.reserve, c.Reserve, "with %d handlers", step.others)
			}
			bustest.Drain(t, b)
		})
	}
}

func TestAllShardsKnowOfARingThatOneKeyHasClosed(t *testing.T) {
	for _, shards := range []int{0, 2, 4} {
		onShards(t, fmt.Sprint(shards), shards, func(t *testing.T, b *bus.Bus) {
			c := bus.StageConfig{Full: bus.Credit, Credit: bus.CreditConfig{Window: 64}, Concurrency: 4, Blocking: true, HopTimeout: time.Hour}
			s, other := bustest.Stage(t, b, "s", c, ack), bustest.Stage(t, b, "other", c, ack)
			for _, way := range [][2]*bus.Stage{{s, other}, {other, s}} {
				way[1].Suspend(bus.Hold{For: time.Minute})
				for range 100 {
					require.NoError(t, way[0].Publish(t.Context(), &bus.Envelope{Key: "one", Slip: bus.Via(way[1].Name())}))
				}
				time.Sleep(time.Hour)
			}
			for _, at := range []*bus.Stage{s, other} {
				var state bus.CreditState
				at.ReadCredit(&state)
				require.GreaterOrEqual(t, state.Reserve, 48, at.Name())
			}
			bustest.Drain(t, b)
		})
	}
}

func TestShardsThatAreAddedKnowOfARing(t *testing.T) {
	for _, c := range []struct{ from, to int }{{1, 4}, {2, 4}, {2, 8}, {4, 2}} {
		onShards(t, fmt.Sprint(c), c.from, func(t *testing.T, b *bus.Bus) {
			s, _ := knownRing(t, b, 8, 8)
			var was, now bus.CreditState
			s.ReadCredit(&was)
			require.GreaterOrEqual(t, was.Reserve, 48)
			setShards(t, b, c.to)
			s.ReadCredit(&now)
			require.GreaterOrEqual(t, now.Reserve, 48)
			bustest.Drain(t, b)
		})
	}
}

// A ring lets one hop in for each handler, and here retries that are far from due have those places.
func TestARingThatStandsLooksAgainWhenMaxHandlersIsRaised(t *testing.T) {
	for _, shards := range []int{0, 1} {
		onShards(t, fmt.Sprint(shards), shards, func(t *testing.T, b *bus.Bus) {
			require.NoError(t, b.Tune(func(c *bus.Config) { c.MaxHandlers = 1 }))
			c := bus.StageConfig{Capacity: 3, Concurrency: 3, Blocking: true, HopTimeout: 2 * time.Hour}
			s := bustest.Stage(t, b, "s", c, func(_ context.Context, e *bus.Envelope) error {
				if e.Payload == "later" && e.Attempt() == 1 {
					return bus.RetryAfter(time.Hour)
				}
				return nil
			})
			done := make(chan bus.Result, 1)
			s.Suspend(bus.Hold{For: time.Second})
			for _, e := range []bus.Envelope{{Payload: "later"}, {Payload: "later"}, {Slip: bus.Via("s"), OnDone: func(r bus.Result) { done <- r }}} {
				require.NoError(t, s.TryPublish(&e))
			}
			require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Capacity = 1 }))
			time.Sleep(time.Minute)
			require.Empty(t, done, "the hop has no place")
			require.NoError(t, b.Tune(func(c *bus.Config) { c.MaxHandlers = 2 }))
			synctest.Wait()
			require.Len(t, done, 1)
			bustest.Drain(t, b)
		})
	}
}

// heldRing is a known ring in which the calls of back for two keys, of different shards, end when they are told to,
// or after the time that is their payload.
type heldRing struct {
	front, back *bus.Stage
	keys        []string
	ends        [2]chan struct{}
	waiting     sync.WaitGroup // publishers
}

const heldWindow = 32

// newHeldRing returns one with n envelopes of the second key in back.
func newHeldRing(t *testing.T, b *bus.Bus, n int) *heldRing {
	t.Helper()
	r := &heldRing{keys: keysApart(max(2, b.Shards())), ends: [2]chan struct{}{make(chan struct{}), make(chan struct{})}}
	c := bus.StageConfig{Full: bus.Credit, Credit: bus.CreditConfig{Window: heldWindow}, Capacity: heldWindow, Concurrency: 4, Blocking: true, HopTimeout: time.Hour}
	r.back = bustest.Stage(t, b, "back", c, func(_ context.Context, e *bus.Envelope) error {
		if d, timed := e.Payload.(time.Duration); timed {
			time.Sleep(d)
		} else if e.Key != "" {
			<-r.ends[slices.Index(r.keys, e.Key)]
		}
		return nil
	})
	r.front = bustest.Stage(t, b, "front", bus.StageConfig{Capacity: heldWindow, HopTimeout: time.Hour}, ack)
	closeRing(t, r.back, r.front)
	for range n { // a hop might take the place above the window, which does not come back
		require.NoError(t, r.back.Publish(t.Context(), &bus.Envelope{Key: r.keys[1]}))
	}
	time.Sleep(time.Second)
	return r
}

// makeQuick shows the calls for the second key to be quick, and publishes some more for a minute later.
func (r *heldRing) makeQuick(t *testing.T, later int) {
	t.Helper()
	for range 200 {
		require.NoError(t, r.back.Publish(t.Context(), &bus.Envelope{Key: r.keys[1], Payload: quickCall}))
	}
	for range later {
		_, err := r.back.PublishAfter(t.Context(), time.Minute, &bus.Envelope{Key: r.keys[1], Payload: quickCall})
		require.NoError(t, err)
	}
}

// flood starts a publisher of the first key for each credit, and counts those that get in.
func (r *heldRing) flood(t *testing.T) *atomic.Int32 {
	t.Helper()
	var entered atomic.Int32
	for range heldWindow {
		r.waiting.Go(func() {
			assert.NoError(t, r.back.Publish(t.Context(), &bus.Envelope{Key: r.keys[0]}))
			entered.Add(1)
		})
	}
	time.Sleep(time.Second)
	return &entered
}

// endCalls lets n calls for the second key end.
func (r *heldRing) endCalls(n int) {
	for range n {
		r.ends[1] <- struct{}{}
		time.Sleep(time.Second)
	}
}

// drain lets all calls end, and checks the account.
func (r *heldRing) drain(t *testing.T, b *bus.Bus) {
	t.Helper()
	close(r.ends[0])
	close(r.ends[1])
	r.waiting.Wait()
	bustest.Drain(t, b)
}

// Places come back on one shard, where the ring leaves them to hops. These wait at another, beside a long call.
func TestWaitingHopsGetTheReserveOfARingOnAnotherShard(t *testing.T) {
	const short = 4
	for _, shards := range []int{0, 2, 4} {
		onShards(t, fmt.Sprint(shards), shards, func(t *testing.T, b *bus.Bus) {
			r := newHeldRing(t, b, short)
			defer r.drain(t, b)
			var was, now bus.StageStats
			r.front.ReadStats(&was)
			for range heldWindow {
				require.NoError(t, r.front.TryPublish(&bus.Envelope{Key: r.keys[0], Slip: bus.Via("back")}))
				synctest.Wait()
			}
			time.Sleep(time.Second)
			r.endCalls(short)
			r.front.ReadStats(&now) // a reading of back would let its shards look
			require.EqualValues(t, heldWindow, now.Hopped-was.Hopped)
		})
	}
}

// Shards lend that reserve to publishes as well, and do not wait with it until somebody reads the statistics.
func TestWaitingPublishersGetTheReserveOfARingOnAnotherShard(t *testing.T) {
	const short = 4
	for _, shards := range []int{2, 4} {
		onShards(t, fmt.Sprint(shards), shards, func(t *testing.T, b *bus.Bus) {
			r := newHeldRing(t, b, short)
			defer r.drain(t, b)
			entered := r.flood(t)
			was := entered.Load()
			r.endCalls(short)
			require.EqualValues(t, short, entered.Load()-was)
		})
	}
}

// So does a shard whose calls are quick. Its places come back from publishes for later.
func TestWaitingPublishersGetTheReserveOfAQuickShard(t *testing.T) {
	const later = 4
	onShards(t, "2", 2, func(t *testing.T, b *bus.Bus) {
		r := newHeldRing(t, b, 0)
		defer r.drain(t, b)
		r.makeQuick(t, later)
		entered := r.flood(t)
		was := entered.Load()
		time.Sleep(time.Hour)
		require.EqualValues(t, later, entered.Load()-was)
	})
}

// A suspended stage grants nothing, so what the quick shard offers stays where it is.
func TestAReserveThatNobodyTakesLetsTheWatchdogRest(t *testing.T) {
	onShards(t, "2", 2, func(t *testing.T, b *bus.Bus) {
		r := newHeldRing(t, b, 0)
		defer r.drain(t, b)
		r.makeQuick(t, 4)
		r.flood(t)
		r.back.Suspend(bus.Hold{For: time.Minute})
		for _, d := range r.back.Delayed() {
			require.True(t, r.back.CancelDelayed(d.ID))
			time.Sleep(time.Second) // the other shard borrows the first, and needs no more
		}
		synctest.Wait()
		require.False(t, b.Watching())
	})
}
