package bus_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/retry"
)

// tardy is code of a user that takes a minute in one place, a few times.
type tardy struct {
	where string
	calls atomic.Int32
}

func (s *tardy) at(where string) {
	if where == s.where && s.calls.Add(1) <= 3 {
		time.Sleep(time.Minute)
	}
}

func (s *tardy) Append(entries []bus.Entry) error {
	s.at("journal " + entries[len(entries)-1].Op.String())
	return nil
}

func (s *tardy) Publish(context.Context, string, *bus.Envelope) { s.at("tracer publish") }

func (s *tardy) Handle(ctx context.Context, _ string, _ *bus.Envelope, _ time.Duration) (context.Context, func(error)) {
	s.at("tracer handle")
	return ctx, func(error) { s.at("tracer done") }
}

// tardyError is a payload, and the error that its handler returns.
type tardyError struct {
	*tardy
	n int
}

func (w tardyError) Error() string {
	w.at("error text")
	return "failed"
}

func (w tardyError) Size() int {
	w.at("size")
	return 1
}

func (w tardyError) ClonePayload() any {
	w.at("clone")
	return w
}

func (w tardyError) handle(_ context.Context, e *bus.Envelope) error {
	switch w.n % 10 {
	case 3:
		return bus.Discard("old")
	case 5:
		return w
	case 7:
		if e.Attempt() == 1 {
			return bus.RetryAfter(time.Millisecond)
		}
	}
	return nil
}

// Somebody who takes long to be told of an envelope holds up the one or the other, but
// at no time is one missing in the account.
func TestTheAccountBalancesWhileSomebodyIsTold(t *testing.T) {
	places := []string{
		"journal accept", "journal advance", "journal settle", "journal delay", "journal dead-letter",
		"tracer publish", "tracer handle", "tracer done", "error text", "size", "clone",
		"callback", "drop hook", "letter hook",
	}
	for _, where := range places {
		for _, shards := range []int{0, 2} {
			for _, box := range []string{"", "box"} {
				t.Run(fmt.Sprint(where, " ", shards, box), func(t *testing.T) { balanceWhile(t, where, shards, box) })
			}
		}
	}
}

func balanceWhile(t *testing.T, where string, shards int, box string) {
	slow, n := &tardy{where: where}, 500
	if where == "callback" {
		n = 10_000 // so many that handlers wait for them
	}
	c := bus.Config{Shards: shards, Hooks: bus.Hooks{
		Drop:       func([]bus.DropInfo) { slow.at("drop hook") },
		DeadLetter: func(bus.LetterInfo) { slow.at("letter hook") },
	}}
	if where[:3] == "jou" {
		c.Journal = slow
	}
	if where[:3] == "tra" {
		c.Tracer = slow
	}
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, c)
		h := func(ctx context.Context, e *bus.Envelope) error { return e.Payload.(tardyError).handle(ctx, e) }
		if box != "" {
			bustest.Stage(t, b, box, bus.StageConfig{Capacity: 5000}, acknowledge)
		}
		s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: 20_000, Concurrency: 2, DeadLetterTo: box, Retry: retry.Policy{MaxAttempts: 2}}, h)
		bustest.Stage(t, b, "next", bus.StageConfig{}, acknowledge)
		pull := bustest.Stage(t, b, "pull", bus.StageConfig{Pull: true, Capacity: 5000, DeadLetterTo: box}, nil)
		topic := bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub}, nil)
		_, err := topic.Subscribe("sub", bus.StageConfig{}, bus.LagWait, h)
		require.NoError(t, err)
		bustest.Start(t, b)
		go consumeLikeHandler(pull, h)
		ends := 0
		go func() {
			for i := range n {
				e := bus.Envelope{Payload: tardyError{slow, i}, OnDone: func(bus.Result) { ends++; slow.at("callback") }}
				if i%2 == 0 {
					e.Slip = bus.Via([]string{"next", "topic", "pull"}[i/2%3])
				}
				if s.Publish(context.Background(), &e) != nil {
					return
				}
			}
		}()
		for range 20 {
			synctest.Sleep(7 * time.Millisecond)
			bustest.RequireBalanced(t, b)
		}
		synctest.Sleep(time.Hour)
		require.Equal(t, n, ends)
		bustest.Drain(t, b)
	})
}

func consumeLikeHandler(s *bus.Stage, h bus.Handler) {
	for {
		l, err := s.Receive(context.Background())
		if errors.Is(err, bus.ErrClosed) {
			return
		}
		if err = h(l.Context(), l.Envelope()); err != nil {
			_ = l.Nack(err)
			continue
		}
		_ = l.Ack()
	}
}

// A caller has its Result a moment before the bus has noted that it was told.
func TestCloseIsNoErrorIfAllHasEndedMeanwhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, bus.Config{Hooks: bus.Hooks{DeadLetter: func(bus.LetterInfo) { time.Sleep(time.Millisecond) }}})
		s := addStage(t, b, "work", bus.StageConfig{}, func(context.Context, *bus.Envelope) error {
			return errors.New("failed")
		})
		bustest.Start(t, b)
		require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
		synctest.Wait()
		require.NoError(t, b.Close())
		require.EqualValues(t, 1, finish(t, b).Stats.DeadLettered)
	})
}

// Dead letters are told one after the other: those that wait for their turn are in the account.
func TestTheAccountBalancesWhileOneOfManyLettersIsTold(t *testing.T) {
	for _, next := range []string{"", "nowhere", "numbers"} {
		for _, shards := range []int{0, 2} {
			t.Run(fmt.Sprint(next, shards), func(t *testing.T) {
				hooks := bus.Hooks{DeadLetter: func(bus.LetterInfo) { time.Sleep(time.Minute) }}
				bustest.Run(t, bus.Config{Shards: shards, Hooks: hooks}, func(t *testing.T, b *bus.Bus) {
					s := bustest.Stage(t, b, "s", bus.StageConfig{Batch: 32}, acknowledge)
					bustest.Stage(t, b, "numbers", bus.StageConfig{Accepts: bus.TypeOf[int]()}, acknowledge)
					bustest.Start(t, b)
					s.Suspend(bus.Hold{For: time.Second})
					for i := range 100 {
						e := &bus.Envelope{Payload: i, Slip: bus.Via("numbers")}
						if i%7 == 5 && next != "" {
							e.Payload, e.Slip = "a text", bus.Via(next)
						}
						require.NoError(t, s.TryPublish(e))
					}
					if next == "" {
						go func() { _ = s.RemoveHandler() }()
					}
					for range 3 {
						time.Sleep(50 * time.Second)
						bustest.RequireBalanced(t, b)
					}
					ctx, cancel := context.WithTimeout(t.Context(), time.Second)
					defer cancel()
					r, err := b.Shutdown(ctx)
					require.ErrorContains(t, err, "still held by")
					require.NoError(t, r.Stats.Check())
					time.Sleep(2 * time.Hour)
					require.Zero(t, bustest.RequireBalanced(t, b).Pending)
				})
			})
		}
	}
}

// A stage that is started by a hop does not wait for the hook that is told of the next one.
func TestASlowLetterHookHoldsUpNoOtherStage(t *testing.T) {
	hooks := bus.Hooks{DeadLetter: func(bus.LetterInfo) { time.Sleep(time.Hour) }}
	bustest.Run(t, bus.Config{Hooks: hooks}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Batch: 2}, acknowledge)
		next := bustest.Stage(t, b, "next", bus.StageConfig{}, acknowledge)
		bustest.Stage(t, b, "unhandled", bus.StageConfig{}, nil)
		bustest.Start(t, b)
		s.Suspend(bus.Hold{})
		require.NoError(t, s.TryPublish(&bus.Envelope{Slip: bus.Via("next")}))
		require.NoError(t, s.TryPublish(&bus.Envelope{Slip: bus.Via("unhandled")}))
		s.Resume("")
		synctest.Wait()
		began := time.Now()
		must(next.Call(t.Context(), &bus.Envelope{}))
		require.Zero(t, time.Since(began))
		bustest.Drain(t, b)
	})
}

// A reading settles what a handler that is held up has finished before. Who is told of that may
// hang, or be the one who reads.
func TestAReadingWaitsForNoJournalOrHook(t *testing.T) {
	for _, where := range []string{"journal advance", "letter hook"} {
		t.Run(where, func(t *testing.T) {
			slow := &tardy{where: where}
			c := bus.Config{Journal: slow}
			if where == "letter hook" {
				c = bus.Config{Hooks: bus.Hooks{DeadLetter: func(bus.LetterInfo) { slow.at(where) }}}
			}
			bustest.Run(t, c, func(t *testing.T, b *bus.Bus) {
				s := bustest.Stage(t, b, "s", bus.StageConfig{Batch: 8}, func(_ context.Context, e *bus.Envelope) error {
					time.Sleep(e.Payload.(time.Duration))
					return nil
				})
				bustest.Start(t, b)
				s.Suspend(bus.Hold{})
				for _, takes := range []time.Duration{0, 0, time.Hour} {
					require.NoError(t, s.TryPublish(&bus.Envelope{Payload: takes, Slip: bus.Via("nowhere")}))
				}
				s.Resume("")
				synctest.Wait()
				began := time.Now()
				bustest.RequireBalanced(t, b)
				require.Less(t, time.Since(began), time.Second)
				bustest.Drain(t, b)
			})
		})
	}
}

func TestTheWatchdogWaitsForNoHook(t *testing.T) {
	hooks := bus.Hooks{DeadLetter: func(bus.LetterInfo) { time.Sleep(time.Minute) }}
	bustest.Run(t, bus.Config{Hooks: hooks}, func(t *testing.T, b *bus.Bus) {
		bustest.Start(t, b)
		var done atomic.Int32
		claim := func(name string, slip bus.Slip, takes ...time.Duration) {
			s := bustest.Stage(t, b, name, bus.StageConfig{Batch: 8}, func(_ context.Context, e *bus.Envelope) error {
				time.Sleep(e.Payload.(time.Duration))
				return nil
			})
			s.Suspend(bus.Hold{})
			for _, d := range takes {
				require.NoError(t, s.TryPublish(&bus.Envelope{Payload: d, Slip: slip, OnDone: func(bus.Result) { done.Add(1) }}))
			}
			s.Resume("")
		}
		claim("lettering", bus.Via("nowhere"), 0, time.Hour)
		claim("other", bus.Slip{}, 0, 0, time.Hour)
		time.Sleep(time.Second)
		assert.EqualValues(t, 2, done.Load())
		bustest.Drain(t, b)
	})
}

func TestTheAccountBalancesWhileALetterIsToldAfterAMove(t *testing.T) {
	hooks := bus.Hooks{DeadLetter: func(bus.LetterInfo) { time.Sleep(time.Minute) }}
	bustest.Run(t, bus.Config{Shards: 2, Hooks: hooks}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Batch: 8, Order: bus.ByKey, Blocking: true}, acknowledge)
		bustest.Start(t, b)
		s.Suspend(bus.Hold{})
		for i := range 100 {
			require.NoError(t, s.TryPublish(&bus.Envelope{Key: fmt.Sprint(i), Slip: bus.Via("nowhere")}))
		}
		require.NoError(t, b.Tune(func(c *bus.Config) { c.Shards = 1 }))
		s.Resume("")
		time.Sleep(time.Second)
		balancesNow(t, b)
		bustest.Drain(t, b)
	})
}

// On a shard the first one is claimed at its next stage, to be started when the second has been told of.
func TestTheAccountBalancesWhileALetterIsToldAfterAHopOnItsShard(t *testing.T) {
	hooks := bus.Hooks{DeadLetter: func(bus.LetterInfo) { time.Sleep(time.Minute) }}
	bustest.Run(t, bus.Config{Shards: 2, Hooks: hooks}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Batch: 2}, acknowledge)
		bustest.Stage(t, b, "next", bus.StageConfig{}, acknowledge)
		bustest.Stage(t, b, "unhandled", bus.StageConfig{}, nil)
		bustest.Start(t, b)
		s.Suspend(bus.Hold{})
		for _, next := range []string{"next", "unhandled"} {
			require.NoError(t, s.TryPublish(&bus.Envelope{Key: "k", Slip: bus.Via(next)}))
		}
		s.Resume("")
		time.Sleep(time.Second)
		balancesNow(t, b)
		require.EqualValues(t, 1, bustest.Drain(t, b).Stats.Completed)
	})
}

// Whoever comes by a stage that has lost its handler finds what is to become dead letters.
func TestNobodyWaitsForTheLettersOfAStageWithoutHandler(t *testing.T) {
	for _, how := range []string{"remove", "read", "unsubscribe"} {
		for _, shards := range []int{0, 3} {
			t.Run(fmt.Sprint(how, shards), func(t *testing.T) {
				hooks := bus.Hooks{DeadLetter: func(bus.LetterInfo) { time.Sleep(time.Minute) }}
				bustest.Run(t, bus.Config{Shards: shards, Hooks: hooks}, func(t *testing.T, b *bus.Bus) {
					s := bustest.Stage(t, b, "s", bus.StageConfig{}, acknowledge)
					topic := topicOf(t, b, bus.StageConfig{})
					subscribe(t, topic, "sub", bus.StageConfig{}, bus.LagWait, ack)
					bustest.Start(t, b)
					at := s
					if how == "unsubscribe" {
						at = topic
					}
					at.Suspend(bus.Hold{})
					for i := range 20 {
						require.NoError(t, at.TryPublish(&bus.Envelope{Key: fmt.Sprint(i)}))
					}
					began := time.Now()
					switch how {
					case "remove":
						require.NoError(t, s.RemoveHandler())
					case "read":
						go func() { _ = s.RemoveHandler() }()
					default:
						require.NoError(t, topic.Unsubscribe("sub"))
					}
					balancesNow(t, b)
					assert.Zero(t, time.Since(began))
					require.EqualValues(t, 20, bustest.Drain(t, b).Stats.DeadLettered)
				})
			})
		}
	}
}

// To stop a stage settles what a handler that is held up has finished before.
func TestToStopAStageWaitsForNoJournal(t *testing.T) {
	for name, stop := range map[string]func(*bus.Stage){
		"suspend": func(s *bus.Stage) { s.Suspend(bus.Hold{For: time.Second}) },
		"remove":  func(s *bus.Stage) { _ = s.RemoveHandler() },
	} {
		t.Run(name, func(t *testing.T) {
			bustest.Run(t, bus.Config{Journal: &tardy{where: "journal settle"}}, func(t *testing.T, b *bus.Bus) {
				s := bustest.Stage(t, b, "s", bus.StageConfig{Batch: 8}, func(_ context.Context, e *bus.Envelope) error {
					time.Sleep(e.Payload.(time.Duration))
					return nil
				})
				bustest.Start(t, b)
				s.Suspend(bus.Hold{})
				publish(t, s, bus.Slip{}, nil, time.Duration(0), time.Hour)
				s.Resume("")
				synctest.Wait()
				began := time.Now()
				stop(s)
				assert.Zero(t, time.Since(began))
				require.EqualValues(t, 2, bustest.Drain(t, b).Stats.Completed)
			})
		})
	}
}

func TestTheFailedPublishesOfATopicAreRecordedTogether(t *testing.T) {
	const n = 200
	run := func(name string, f func(t *testing.T, b *bus.Bus, topic *bus.Stage, done func(bus.Result))) {
		for _, shards := range []int{0, 2} {
			t.Run(fmt.Sprint(name, shards), func(t *testing.T) {
				var ends atomic.Int32
				bustest.Run(t, bus.Config{Shards: shards, Journal: diskJournal{}}, func(t *testing.T, b *bus.Bus) {
					bustest.Start(t, b)
					f(t, b, topicOf(t, b, bus.StageConfig{}), func(bus.Result) { ends.Add(1) })
					synctest.Wait()
					assert.EqualValues(t, n, ends.Load())
					time.Sleep(time.Minute)
					require.Zero(t, bustest.RequireBalanced(t, b).Pending)
				})
			})
		}
	}
	run("abandoned", func(t *testing.T, b *bus.Bus, topic *bus.Stage, done func(bus.Result)) {
		subscribe(t, topic, "s", bus.StageConfig{}, bus.LagWait, ack).Suspend(bus.Hold{})
		for i := range n {
			publish(t, topic, bus.Slip{}, done, i)
		}
		assert.ErrorContains(t, b.Close(), "200 abandoned")
	})
	run("dropped", func(t *testing.T, _ *bus.Bus, topic *bus.Stage, done func(bus.Result)) {
		stuck := subscribe(t, topic, "stuck", bus.StageConfig{Capacity: 1}, bus.LagDrop, ack)
		subscribe(t, topic, "well", bus.StageConfig{}, bus.LagWait, ack)
		_, err := stuck.PublishAfter(t.Context(), time.Minute, &bus.Envelope{})
		require.NoError(t, err)
		for i := range n {
			require.NoError(t, topic.TryPublish(&bus.Envelope{Key: fmt.Sprint(i), OnDone: done}))
		}
		time.Sleep(100 * time.Millisecond)
	})
}

// diskJournal takes 20 ms for a call that tells of ends.
type diskJournal struct{}

func (diskJournal) Append(entries []bus.Entry) error {
	if entries[0].Op == bus.OpSettle {
		time.Sleep(20 * time.Millisecond)
	}
	return nil
}

func TestATopicStopsWhileTheJournalHangsAtItsFailedPublishes(t *testing.T) {
	bustest.Run(t, bus.Config{Journal: &tardy{where: "journal settle"}}, func(t *testing.T, b *bus.Bus) {
		topic := topicOf(t, b, bus.StageConfig{Capacity: 8})
		subscribe(t, topic, "s", bus.StageConfig{Capacity: 8}, bus.LagWait, func(context.Context, *bus.Envelope) error { return bus.Discard("no") })
		bustest.Start(t, b)
		n := 0
		for ; n < 3000 && topic.TryPublish(&bus.Envelope{}) == nil; n++ {
			synctest.Wait()
		}
		assert.Less(t, n, 1100)
		require.EqualValues(t, n, bustest.Drain(t, b).Stats.Dropped[reason.Discarded])
	})
}

// The lease runs while the journal is told of what was before it in the queue.
func TestALeaseOutlastsTheRecordsOfWhatHasExpiredBeforeIt(t *testing.T) {
	bustest.Run(t, bus.Config{Journal: diskJournal{}}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Pull: true, Lease: time.Second}, nil)
		bustest.Start(t, b)
		for range 100 {
			require.NoError(t, s.TryPublish(due(time.Second, nil, nil)))
		}
		require.NoError(t, s.TryPublish(&bus.Envelope{}))
		time.Sleep(time.Minute)
		assert.NoError(t, must(s.Receive(t.Context())).Ack())
		require.EqualValues(t, 1, bustest.Drain(t, b).Stats.Completed)
	})
}

func TestAHookThatHangsHoldsBackWhatFallsDueWithoutAHandler(t *testing.T) {
	for _, shards := range []int{0, 2} {
		var open chan struct{}
		var told []uint64
		hooks := bus.Hooks{DeadLetter: func(l bus.LetterInfo) { <-open; told = append(told, l.ID) }}
		bustest.Run(t, bus.Config{Shards: shards, Hooks: hooks}, func(t *testing.T, b *bus.Bus) {
			open = make(chan struct{})
			const capacity = 4
			s := must(b.Stage("s", bus.StageConfig{Capacity: capacity, Full: bus.Reject, NoHandler: bus.NoHandlerDeadLetter}))
			bustest.Start(t, b)
			var accepted []uint64
			for range 100 {
				if id, err := s.PublishAfter(t.Context(), time.Millisecond, &bus.Envelope{Key: "k"}); err == nil {
					accepted = append(accepted, id)
				}
				time.Sleep(time.Second)
			}
			assert.Len(t, accepted, 1+capacity)
			bustest.RequireBalanced(t, b)
			close(open)
			require.EqualValues(t, len(accepted), bustest.Drain(t, b).Stats.DeadLettered)
			require.Equal(t, accepted, told)
		})
	}
}

func TestCloseWaitsForTheDropHook(t *testing.T) {
	told := 0
	hooks := bus.Hooks{Drop: func(drops []bus.DropInfo) {
		time.Sleep(time.Millisecond)
		told += len(drops)
	}}
	bustest.Run(t, bus.Config{Hooks: hooks}, func(t *testing.T, b *bus.Bus) {
		defer time.Sleep(time.Second) // after a failure the hook is still at work
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error { return bus.Discard("") })
		bustest.Start(t, b)
		_, err := s.Call(t.Context(), &bus.Envelope{})
		require.NoError(t, err)
		require.NoError(t, b.Close())
		require.Equal(t, 1, told)
		require.Equal(t, time.Millisecond, finish(t, b).Took)
	})
}

func TestCloseWaitsForTheCallbacksOfWhatHadEnded(t *testing.T) {
	for _, draining := range []bool{false, true} {
		bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
			defer time.Sleep(time.Second) // after a failure the callback is still at work
			s := bustest.Stage(t, b, "s", bus.StageConfig{}, acknowledge)
			bustest.Start(t, b)
			require.NoError(t, s.TryPublish(&bus.Envelope{OnDone: func(bus.Result) { time.Sleep(time.Millisecond) }}))
			if draining {
				go func() { _, _ = b.Shutdown(context.Background()) }()
			}
			synctest.Wait()
			require.NoError(t, b.Close())
			require.Equal(t, time.Millisecond, finish(t, b).Took)
		})
	}
}
