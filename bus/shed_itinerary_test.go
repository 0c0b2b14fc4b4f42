package bus_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/retry"
	"github.com/sedabus/seda/shedder"
)

func TestEveryShedderOfALongWayIsAsked(t *testing.T) {
	for _, shards := range []int{0, 4} {
		for _, topic := range []bool{false, true} {
			onShards(t, fmt.Sprint(shards, " shards, topic ", topic), shards, func(t *testing.T, b *bus.Bus) {
				var first *bus.Stage
				if topic {
					first = bustest.Stage(t, b, "first", bus.StageConfig{Delivery: bus.PubSub}, nil)
				} else {
					first = bustest.Stage(t, b, "first", bus.StageConfig{}, acknowledge)
				}
				var way []string
				for i := range 40 {
					name, c := fmt.Sprint("s", i), bus.StageConfig{Shedder: new(bustest.Refuse).Shedder()}
					if topic {
						subscribe(t, first, name, c, bus.LagWait, acknowledge)
					} else {
						bustest.Stage(t, b, name, c, acknowledge)
						way = append(way, name)
					}
				}
				var refuse bustest.Refuse
				bustest.Stage(t, b, "last", bus.StageConfig{Shedder: refuse.Shedder()}, acknowledge)
				slip := bus.Via(append(way, "last")...)
				require.NoError(t, first.TryPublish(&bus.Envelope{Slip: slip}))
				refuse.Shed()
				err := first.TryPublish(&bus.Envelope{Slip: slip})
				requireRefused(t, err, "first", reason.Shed, bus.ErrShed)
				r, _ := errors.AsType[*bus.RejectedError](err)
				require.Equal(t, "last", r.At)
				require.EqualValues(t, 1, bustest.Drain(t, b).Stats.Completed)
			})
		}
	}
}

func TestALongWayDoesNotCountItself(t *testing.T) {
	onShards(t, "", 0, func(t *testing.T, b *bus.Bus) {
		policy := &asked{}
		s := bustest.Stage(t, b, "s", bus.StageConfig{Shedder: shell(t, policy)}, acknowledge)
		for range 2 {
			_, err := s.Call(t.Context(), &bus.Envelope{Slip: bus.Via(slices.Repeat([]string{"s"}, 49)...)})
			require.NoError(t, err)
		}
		require.Len(t, policy.asks, 100)
		for _, r := range policy.asks {
			require.Zero(t, r.Waiting)
		}
	})
}

// A copy has been through its topic, and its siblings may be done.
func TestPushOutSparesCopies(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		gate := bustest.NewGate()
		topic := bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub}, nil)
		c := bus.StageConfig{Classes: []bus.Class{{Name: "high"}, {Name: "low"}}, Shedder: shell(t, waitsAtMost(3))}
		s := bustest.Stage(t, b, "s", c, gate.Handler(nil))
		require.NoError(t, topic.SubscribeStage(s, bus.LagWait))
		bustest.Start(t, b)
		for range 4 {
			require.NoError(t, topic.TryPublish(&bus.Envelope{Meta: &bus.Meta{Class: "low"}}))
			settle()
		}
		requireRefused(t, s.TryPublish(&bus.Envelope{Meta: &bus.Meta{Class: "high"}}), "s", reason.Shed, bus.ErrShed)
		gate.Open()
		require.EqualValues(t, 4, bustest.Drain(t, b).Stats.Copies.Completed)
	})
}

func TestFairnessBySenderEndsWithAdmission(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		policy := &asked{}
		first := bustest.Stage(t, b, "first", bus.StageConfig{}, acknowledge)
		c := bus.StageConfig{Shedder: shell(t, policy), ShedInside: true, Retry: retry.Policy{MaxAttempts: 2}}
		bustest.Stage(t, b, "s", c, func(context.Context, *bus.Envelope) error { return errFails })
		bustest.Start(t, b)
		require.NoError(t, first.TryPublish(&bus.Envelope{Slip: bus.Via("s"), Meta: &bus.Meta{Sender: "ann"}}))
		bustest.Drain(t, b)
		var senders []string
		for _, r := range policy.asks {
			senders = append(senders, r.Sender)
		}
		require.Equal(t, []string{"ann", "", ""}, senders, "at the door, for the hop, for the retry")
	})
}

func TestAHotKeyOfALaterStageShedsNoOther(t *testing.T) {
	sheddingEverywhere(t, "by key", func(t *testing.T, b *bus.Bus) {
		entry := bustest.Stage(t, b, "entry", bus.StageConfig{}, acknowledge)
		bustest.Stage(t, b, "store", bus.StageConfig{Concurrency: 8, Order: bus.ByKey, Blocking: true}, pause(storeTakes))
		slip, refused := bus.Via("store"), map[bool]int{}
		for i := range 1600 { // 400 a second of the hot key, which gets 100 done, and 400 of others
			e, hot := &bus.Envelope{Slip: slip, Key: fmt.Sprint(i)}, i%2 == 0
			if hot {
				e.Key = "hot"
			}
			if entry.TryPublish(e) != nil {
				refused[hot]++
			}
			time.Sleep(storeTakes / 8)
		}
		bustest.Drain(t, b)
		require.Greater(t, refused[true], 400)
		require.Less(t, refused[false], 8)
	})
}

func TestAHotKeyShedsNoOtherForWhichAConsumerWaits(t *testing.T) {
	sheddingEverywhere(t, "by key", func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "store", bus.StageConfig{Pull: true, Order: bus.ByKey}, nil)
		for range 4 {
			go func() {
				for l, err := s.Receive(t.Context()); err == nil; l, err = s.Receive(t.Context()) {
					time.Sleep(storeTakes)
					_ = l.Ack()
				}
			}()
		}
		var other error
		hot := 0
		for i := range 80 { // four times what one key gets done, and now and then another
			for range 4 {
				if s.TryPublish(&bus.Envelope{Key: "hot"}) != nil {
					hot++
				}
			}
			if synctest.Wait(); i%10 == 9 {
				other = cmp.Or(other, s.TryPublish(&bus.Envelope{Key: "other"}))
			}
			time.Sleep(storeTakes + 1)
		}
		bustest.Drain(t, b)
		require.NoError(t, other)
		require.Greater(t, hot, 100)
	})
}

// The bound of so many workers is above the capacity.
func TestAHotKeyLeavesPlacesForOthers(t *testing.T) {
	for name, c := range map[string]struct{ shards, concurrency int }{"one queue": {0, 32}, "beside shards": {4, 32}, "a handler a shard": {32, 0}} {
		t.Run(name, func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: c.shards, NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
				sc := bus.StageConfig{Capacity: 100, Concurrency: c.concurrency, Order: bus.ByKey, Blocking: true, Full: bus.Reject}
				s := bustest.Stage(t, b, "store", sc, pause(storeTakes))
				bustest.Start(t, b)
				var first error
				refused := 0
				for i := range 300 { // after a while five times what one key gets done
					if s.TryPublish(&bus.Envelope{Key: fmt.Sprint(i)}) != nil {
						refused++
					}
					for range 5 * min(i/100, 1) {
						first = cmp.Or(first, s.TryPublish(&bus.Envelope{Key: "hot"}))
					}
					time.Sleep(storeTakes + 1)
				}
				bustest.Drain(t, b)
				require.Less(t, refused, 20, "but for those of the hot key's shard")
				require.ErrorContains(t, first, `by rule "key"`)
			})
		})
	}
}

// On shards a stage with classes handles each key one at a time, too.
func TestAHotKeyOfALowClassLeavesPlacesForOthers(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 4, NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
		c := bus.StageConfig{Capacity: 100, Concurrency: 32, Classes: []bus.Class{{Name: "high"}, {Name: "low"}}, Blocking: true, Full: bus.Reject}
		s := bustest.Stage(t, b, "store", c, pause(storeTakes))
		bustest.Start(t, b)
		high, low := &bus.Meta{Class: "high"}, &bus.Meta{Class: "low"}
		var first error
		for i := range 120 { // after a while five times what one key gets done
			for range 5 * min(i/80, 1) {
				first = cmp.Or(first, s.TryPublish(&bus.Envelope{Key: "hot", Meta: low}))
				synctest.Wait()
			}
			require.NoError(t, s.TryPublish(&bus.Envelope{Key: fmt.Sprint(i), Meta: low}))
			if i%10 == 9 {
				require.NoError(t, s.TryPublish(&bus.Envelope{Key: "hot", Meta: high}), "it is not behind those of a lower class")
			}
			time.Sleep(storeTakes + 1)
		}
		bustest.Drain(t, b)
		require.ErrorContains(t, first, `by rule "key"`)
	})
}

func TestStuckKeysLeavePlacesForOthers(t *testing.T) {
	sheddingEverywhere(t, "three", func(t *testing.T, b *bus.Bus) {
		gate := bustest.NewGate()
		hang := gate.Handler(nil)
		c := bus.StageConfig{Capacity: 120, Concurrency: 32, Order: bus.ByKey, Blocking: true, Full: bus.Reject}
		s := bustest.Stage(t, b, "store", c, func(ctx context.Context, e *bus.Envelope) error {
			if e.Payload != nil {
				return hang(ctx, e)
			}
			return pause(storeTakes)(ctx, e)
		})
		for i := range 600 {
			require.NoError(t, s.TryPublish(&bus.Envelope{Key: fmt.Sprint(i)}))
			if i >= 50 && i%2 == 0 {
				_ = s.TryPublish(&bus.Envelope{Key: fmt.Sprint("stuck", i%3), Payload: i})
			}
			time.Sleep(storeTakes + 1)
		}
		gate.Open()
		bustest.Drain(t, b)
	})
}

func TestAKeyThatWaitsForItsRetryLeavesPlacesForOthers(t *testing.T) {
	sheddingEverywhere(t, "one", func(t *testing.T, b *bus.Bus) {
		c := bus.StageConfig{Capacity: 60, Concurrency: 4, Order: bus.ByKey, Blocking: true, Full: bus.Reject}
		c.Retry = retry.Policy{MaxAttempts: 2, Kind: retry.Constant, Base: 200 * storeTakes}
		s := bustest.Stage(t, b, "store", c, func(ctx context.Context, e *bus.Envelope) error {
			if e.Payload == 50 && e.Attempt() == 1 {
				return errFails
			}
			return pause(storeTakes)(ctx, e)
		})
		var first error
		for i := range 150 {
			require.NoError(t, s.TryPublish(&bus.Envelope{Key: fmt.Sprint(i)}))
			if synctest.Wait(); i >= 50 {
				first = cmp.Or(first, s.TryPublish(&bus.Envelope{Key: "bad", Payload: i}))
			}
			time.Sleep(storeTakes + 1)
		}
		require.Zero(t, bustest.Drain(t, b).Stats.DeadLettered)
		require.ErrorContains(t, first, `by rule "key"`)
	})
}

// The stage has workers to spare, and the hot key can use none of them.
func TestWhatWouldExpireBehindItsKeyIsShed(t *testing.T) {
	for _, first := range []string{"store", "entry"} {
		sheddingEverywhere(t, "published to "+first, func(t *testing.T, b *bus.Bus) {
			bustest.Stage(t, b, "entry", bus.StageConfig{}, acknowledge)
			bustest.Stage(t, b, "store", bus.StageConfig{Concurrency: 8, Order: bus.ByKey, Blocking: true}, pause(storeTakes))
			s, _ := b.Lookup(first)
			slip := map[string]bus.Slip{"entry": bus.Via("store")}[first]
			for range 600 { // twice what one key gets done
				if err := s.TryPublish(dueIn(20*storeTakes, slip)); err != nil {
					require.ErrorIs(t, err, bus.ErrExpired)
				}
				time.Sleep(storeTakes / 2)
			}
			st := bustest.Drain(t, b).Stats
			require.GreaterOrEqual(t, int(st.Completed), 300)
			require.Less(t, int(st.Accepted-st.Completed), 10)
		})
	}
}

// brokenFork sends on to two stages, one of which is down.
type brokenFork struct {
	capacity, handlers int
	route, service     time.Duration
	calm               int // publishes before the branch goes down
	order, inBranch    bus.Order
	fails, producer    bool // its calls fail instead of hanging; publishes go through a Producer
}

// refused returns how many publishes for the healthy branch are, and the last refusal of one for the other.
func (c brokenFork) refused(t *testing.T, b *bus.Bus) (healthy int, down error) {
	t.Helper()
	gate := bustest.NewGate()
	sc := bus.StageConfig{Capacity: c.capacity, Concurrency: c.handlers, Blocking: true, Retry: retry.Policy{MaxAttempts: 2, Kind: retry.Constant, Base: 10 * time.Second}}
	sc.Order = c.inBranch
	in := bustest.Stage(t, b, "in", bus.StageConfig{Capacity: c.capacity, Concurrency: 4, Order: c.order}, pause(c.route))
	bustest.Stage(t, b, "up", sc, pause(c.service))
	bustest.Stage(t, b, "down", sc, func(ctx context.Context, e *bus.Envelope) error {
		switch {
		case e.Payload == false:
			return pause(c.service)(ctx, e)
		case c.fails:
			return errFails
		}
		return gate.Handler(nil)(ctx, e)
	})
	bustest.Start(t, b)
	p, publish := in.Producer(), in.TryPublish
	if c.producer {
		publish = p.TryPublish
	}
	for i := range 2400 { // a quarter of what each branch can do
		var key string
		if c.order != bus.Unordered {
			key = fmt.Sprint(i % 600)
		}
		if publish(&bus.Envelope{Key: key, Slip: bus.Via("up")}) != nil {
			healthy++
		}
		down = cmp.Or(publish(&bus.Envelope{Key: key, Slip: bus.Via("down"), Payload: i >= c.calm}), down)
		time.Sleep(4 * c.service / time.Duration(c.handlers))
	}
	p.Close()
	gate.Open()
	bustest.Drain(t, b)
	return healthy, down
}

// No bound is reached before all places of the first stage would be taken.
func TestABranchThatIsDownLeavesPlacesForOthers(t *testing.T) {
	const quick, ms = time.Microsecond, time.Millisecond
	for name, c := range map[string]brokenFork{
		"from the start":       {handlers: 8, route: quick, service: 10 * ms},
		"small queues":         {capacity: 100, handlers: 32, route: quick, service: 10 * ms, calm: 600},
		"behind retries":       {capacity: 100, handlers: 32, route: quick, service: 10 * ms, calm: 600, fails: true},
		"a producer's lots":    {capacity: 100, handlers: 256, route: quick, service: ms, calm: 1000, producer: true},
		"ordered, short bound": {order: bus.ByKey, handlers: 1, route: quick, service: ms / 5, calm: 200},
		"ordered, long bound":  {order: bus.ByKey, handlers: 4, route: quick, service: ms / 20, calm: 200},
		"ordered throughout":   {order: bus.ByKey, inBranch: bus.ByKey, handlers: 4, route: quick, service: ms / 20, calm: 200, fails: true},
		"ordered, in lots":     {order: bus.ByKey, handlers: 1, route: quick, service: ms / 100, calm: 200, producer: true},
	} {
		for _, shards := range []int{0, 4} {
			t.Run(fmt.Sprint(name, "/", shards), func(t *testing.T) {
				bustest.Run(t, bus.Config{Shards: shards, NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
					healthy, down := c.refused(t, b)
					require.Zero(t, healthy)
					requireRefused(t, down, "in", reason.Shed, bus.ErrShed)
				})
			})
		}
	}
}

// Its publishes are refused for the sake of the other branches. That must not turn on the retry budget.
func TestABranchFullOfRetriesIsNotOverloaded(t *testing.T) {
	const capacity, gap = 256, 200 * time.Microsecond
	bustest.Run(t, bus.Config{NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
		in := bustest.Stage(t, b, "in", bus.StageConfig{Concurrency: 4, Order: bus.ByKey}, pause(time.Microsecond))
		c := bus.StageConfig{Concurrency: 4, Capacity: capacity, Retry: retry.Policy{MaxAttempts: 2, Kind: retry.Constant, Base: capacity * gap * 9 / 10}}
		bustest.Stage(t, b, "flaky", c, func(_ context.Context, e *bus.Envelope) error {
			if time.Sleep(gap); e.Attempt() == 1 && e.Payload == true {
				return errFails
			}
			return nil
		})
		bustest.Start(t, b)
		require.NoError(t, in.TryPublish(&bus.Envelope{}))
		for i := range 2000 {
			_ = in.TryPublish(&bus.Envelope{Key: fmt.Sprint(i), Slip: bus.Via("flaky"), Payload: i > 200})
			time.Sleep(gap)
		}
		bustest.Drain(t, b)
		var st bus.Stats
		b.ReadStats(&st)
		require.Zero(t, st.DeadLettered)
	})
}

// Publishers that wait for room in the first stage are not at the door of the
// stages behind it.
func TestWhoWaitsForRoomIsNotAtTheDoorOfLaterStages(t *testing.T) {
	for _, journal := range []bool{false, true} {
		c := bus.Config{}
		if journal {
			c.Journal = &logbook{}
		}
		bustest.Run(t, c, func(t *testing.T, b *bus.Bus) {
			gate := bustest.NewGate()
			policy := &asked{}
			a := bustest.Stage(t, b, "a", bus.StageConfig{Capacity: 1}, gate.Handler(nil))
			s := bustest.Stage(t, b, "s", bus.StageConfig{Shedder: shell(t, policy)}, acknowledge)
			bustest.Start(t, b)
			for range 12 {
				go func() { _ = a.Publish(context.Background(), &bus.Envelope{Slip: bus.Via("s")}) }()
				synctest.Wait()
			}
			require.Equal(t, 10, readStage(a).Waiters)
			require.NoError(t, s.TryPublish(&bus.Envelope{}))
			last := policy.asks[len(policy.asks)-1]
			require.Zero(t, last.Waiting, "s is idle, and will be for as long as a stands still")
			gate.Open()
			synctest.Wait()
			require.Zero(t, policy.undone)
			require.EqualValues(t, 13, bustest.RequireBalanced(t, b).Completed)
		})
	}
}

// An itinerary that comes to a stage twice is not in its own way.
func TestAnItineraryDoesNotCountItself(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Shedder: shell(t, waitsAtMost(1))}, acknowledge)
		bustest.Start(t, b)
		require.NoError(t, s.TryPublish(&bus.Envelope{Slip: bus.Via("s", "s")}))
		synctest.Wait()
		require.EqualValues(t, 1, bustest.RequireBalanced(t, b).Completed)
	})
}

// Predictions without sense do not break the sum along the way.
func TestAbsurdPredictionsStayInBounds(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		first, last := &asked{}, &asked{}
		s := bustest.Stage(t, b, "s", bus.StageConfig{Shedder: shell(t, first)}, acknowledge)
		bustest.Stage(t, b, "t", bus.StageConfig{Shedder: shell(t, last)}, acknowledge)
		bustest.Start(t, b)
		for _, d := range []time.Duration{1<<63 - 1, 1 << 62, -1 << 63, -1} {
			first.verdict = shedder.Verdict{Wait: d, Service: d}
			require.NoError(t, s.TryPublish(&bus.Envelope{Slip: bus.Via("s", "s", "t")}))
			require.GreaterOrEqual(t, last.asks[len(last.asks)-1].Transit, time.Duration(0), "%d", d)
		}
		first.verdict = shedder.Verdict{}
		require.NoError(t, s.TryPublish(&bus.Envelope{Slip: bus.Via("t")}))
		r := last.asks[len(last.asks)-1]
		require.LessOrEqual(t, r.Inbound, 2)
	})
}

// Nobody is refused for work that is expected and has long arrived: after a moment
// in which nothing ran, such as a throttled processor, a stage believes that the
// way to the next one is long.
func TestWhatCameEarlyIsNotExpected(t *testing.T) {
	bustest.Run(t, bus.Config{NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
		stalls := func() bus.Handler {
			n := 0
			return func(context.Context, *bus.Envelope) error {
				if n++; n%200 == 100 {
					time.Sleep(100 * time.Millisecond)
				}
				time.Sleep(10 * time.Microsecond)
				return nil
			}
		}
		a := bustest.Stage(t, b, "a", bus.StageConfig{}, stalls())
		bustest.Stage(t, b, "c", bus.StageConfig{}, stalls())
		bustest.Start(t, b)
		for i := range 5000 {
			_, err := a.Call(t.Context(), &bus.Envelope{Slip: bus.Via("c")})
			require.NoError(t, err, "call %d, alone in the bus", i)
		}
	})
}
