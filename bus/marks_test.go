package bus_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/retry"
)

// byEachWay runs f in both modes for each way into a serial stage that has proved fast.
func byEachWay(t *testing.T, f func(t *testing.T, s *sleeper, publish func(*bus.Envelope))) {
	t.Helper()
	for _, shards := range []int{0, 2} {
		for _, way := range []string{"plain", "producer", "producers", "batch", "hop"} {
			onShards(t, fmt.Sprint(way, shards), shards, func(t *testing.T, b *bus.Bus) {
				s := newSleeper(t, b, "s", bus.StageConfig{Concurrency: 1, Blocking: true}, 2*time.Microsecond)
				front, p := newSleeper(t, b, "front", bus.StageConfig{}, 0), s.Producer()
				s.warm()
				s.ResetMarks()
				publish := map[string]func(context.Context, *bus.Envelope) error{
					"plain": s.Publish, "producer": p.Publish,
					"producers": func(ctx context.Context, e *bus.Envelope) error { return s.Producer().Publish(ctx, e) },
					"batch": func(ctx context.Context, e *bus.Envelope) error {
						batch := p.Begin(1)
						*batch.Next() = *e
						_, err := batch.Publish(ctx)
						return err
					},
					"hop": func(ctx context.Context, e *bus.Envelope) error { e.Slip = bus.Via("s"); return front.Publish(ctx, e) },
				}[way]
				f(t, s, func(e *bus.Envelope) { require.NoError(t, publish(t.Context(), e)) })
			})
		}
	}
}

func TestMaxDepthRemembersABacklogThatNobodyHasSeen(t *testing.T) {
	byEachWay(t, func(t *testing.T, s *sleeper, publish func(*bus.Envelope)) {
		for range 200 {
			publish(napOf(10 * time.Millisecond))
		}
		time.Sleep(time.Minute)
		require.InEpsilon(t, 200, s.read().MaxDepth, .15)
	})
}

func TestPlacesThatAreLentAreNoDepth(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
		bustest.Start(t, b)
		s := newSleeper(t, b, "s", bus.StageConfig{Concurrency: 4}, time.Millisecond)
		for range 1000 {
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: "hot"}))
		}
		time.Sleep(time.Minute)
		s.ResetMarks()
		require.Zero(t, s.read().MaxDepth)
		require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Concurrency = 1 }))
		require.Zero(t, s.read().MaxDepth)
	})
}

func TestWaitsAcrossASuspensionAreThoseOfEachEnvelope(t *testing.T) {
	byEachWay(t, func(t *testing.T, s *sleeper, publish func(*bus.Envelope)) {
		before := s.read()
		s.Suspend(bus.Hold{})
		for range 50 {
			publish(napOf(2 * time.Microsecond))
			time.Sleep(200 * time.Millisecond)
		}
		s.Resume("")
		time.Sleep(time.Second)
		told := s.read().Wait.Since(&before.Wait)
		require.InEpsilon(t, s.waited(.5), told.Quantile(.5), .07)
	})
}

func TestOneLongCallAmongFastOnesIsRecordedAsOne(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		bustest.Start(t, b)
		s := newSleeper(t, b, "s", bus.StageConfig{}, 2*time.Microsecond)
		s.warm()
		batch := s.Producer().Begin(64)
		for i := range 64 {
			if e := batch.Next(); i == 50 {
				*e = *napOf(time.Second)
			}
		}
		_, err := batch.Publish(t.Context())
		require.NoError(t, err)
		time.Sleep(time.Minute)
		st := s.read()
		require.Equal(t, time.Second, st.Service.Max())
		require.InEpsilon(t, 2*time.Microsecond, st.Service.Quantile(.99), .04)
		require.Equal(t, st.Delivered, st.Wait.Count())
	})
}

func TestRetriesAtOnceAreTimedAsCallsOfTheirOwn(t *testing.T) {
	for _, shards := range []int{0, 2} {
		onShards(t, fmt.Sprint(shards), shards, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{Retry: retry.Policy{MaxAttempts: 5}}, func(context.Context, *bus.Envelope) error {
				time.Sleep(time.Second)
				return errFails
			})
			for range 3 {
				require.NoError(t, s.TryPublish(&bus.Envelope{Key: "k"}))
			}
			time.Sleep(7500 * time.Millisecond)
			age, oldest := s.InFlight()[0].Age, readStage(s).OldestInFlight
			time.Sleep(time.Minute)
			st := readStage(s)
			require.Equal(t, time.Second, st.Service.Mean())
			require.Equal(t, st.Arrivals(), st.Service.Count())
			require.Equal(t, 500*time.Millisecond, age)
			require.Equal(t, age, oldest)
		})
	}
}

func TestMarksOutlastLoweredSettings(t *testing.T) {
	for _, shards := range []int{0, 4} {
		onShards(t, fmt.Sprint(shards), shards, func(t *testing.T, b *bus.Bus) {
			s := newSleeper(t, b, "s", bus.StageConfig{Concurrency: 8}, time.Second)
			for i := range 500 {
				require.NoError(t, s.TryPublish(&bus.Envelope{Key: fmt.Sprint(i)}))
			}
			time.Sleep(time.Hour)
			before := s.read()
			require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Capacity, c.Concurrency = 10, 1 }))
			require.GreaterOrEqual(t, s.read().MaxDepth, before.MaxDepth)
			require.Equal(t, 8, s.read().MaxInFlight)
			s.ResetMarks()
			require.Zero(t, s.read().MaxDepth+s.read().MaxInFlight)
		})
	}
}

func TestMarksBeginAtWhatIsThereAboveLoweredSettings(t *testing.T) {
	for _, shards := range []int{0, 4} {
		onShards(t, fmt.Sprint(shards), shards, func(t *testing.T, b *bus.Bus) {
			s := newSleeper(t, b, "s", bus.StageConfig{Concurrency: 8}, time.Second)
			for i := range 100 {
				require.NoError(t, s.TryPublish(&bus.Envelope{Key: fmt.Sprint(i)}))
			}
			time.Sleep(time.Second / 2)
			require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Capacity, c.Concurrency = 10, 1 }))
			synctest.Wait()
			s.ResetMarks()
			time.Sleep(time.Hour)
			require.Equal(t, 8, s.read().MaxInFlight)
			require.GreaterOrEqual(t, s.read().MaxDepth, 92)
		})
	}
}

func TestAMarkAboveTheCapacityDoesNotFall(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		gate := bustest.NewGate()
		s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: 2, Concurrency: 1}, gate.Handler(func(_ context.Context, e *bus.Envelope) error {
			if e.Attempt() == 1 {
				return bus.RetryAfter(time.Second)
			}
			return nil
		}))
		for range 3 {
			require.NoError(t, s.TryPublish(&bus.Envelope{}))
			synctest.Wait()
		}
		gate.Open()
		synctest.Wait()
		require.Equal(t, 3, caseStats(s).MaxDepth)
		time.Sleep(time.Minute)
		require.Equal(t, 3, caseStats(s).MaxDepth)
	})
}

func TestMaxInFlightOfATopic(t *testing.T) {
	for _, shards := range []int{0, 4} {
		onShards(t, fmt.Sprint(shards), shards, func(t *testing.T, b *bus.Bus) {
			topic, gate := bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub}, nil), bustest.NewGate()
			_, err := topic.Subscribe("sub", bus.StageConfig{Blocking: true}, bus.LagWait, gate.Handler(nil))
			require.NoError(t, err)
			for i := range 100 {
				require.NoError(t, topic.TryPublish(&bus.Envelope{Key: fmt.Sprint(i)}))
			}
			time.Sleep(time.Second)
			st := readStage(topic)
			require.Equal(t, 100, st.InFlight)
			require.Equal(t, 100, st.MaxInFlight)
			topic.ResetMarks()
			gate.Open()
			time.Sleep(time.Second)
			require.Equal(t, 100, readStage(topic).MaxInFlight)
		})
	}
}

// A reading sees the books between two entries, such as a copy that has ended and is not counted yet.
func TestGaugesStayAboveZeroWhileWorkMoves(t *testing.T) {
	for _, shards := range []int{0, 2} {
		b := newBus(t, bus.Config{Shards: shards})
		topic := addStage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub}, nil)
		_, err := topic.Subscribe("sub", bus.StageConfig{}, bus.LagWait, acknowledge)
		require.NoError(t, err)
		bustest.Start(t, b)
		var done atomic.Bool
		var wg sync.WaitGroup
		wg.Go(func() {
			for !done.Load() {
				_, _ = topic.Call(t.Context(), &bus.Envelope{})
				_, _ = topic.Publish(t.Context(), &bus.Envelope{}), topic.Publish(t.Context(), &bus.Envelope{})
			}
		})
		var st bus.Stats
		most, least := uint64(0), 0
		for range repeats(10_000) {
			b.ReadStats(&st)
			most, least = max(most, st.Pending), min(least, st.Stages[0].Depth, st.Stages[0].Lagging)
		}
		done.Store(true)
		wg.Wait()
		require.LessOrEqual(t, most, finish(t, b).Stats.Accepted)
		require.Zero(t, least)
	}
}

// What has left its handler is in flight until the journal has it.
func TestMaxInFlightCoversWhatWaitsForTheJournal(t *testing.T) {
	for _, shards := range []int{0, 2} {
		bustest.Run(t, bus.Config{Shards: shards, Journal: &tardyJournal{op: bus.OpSettle}}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{Batch: 16, NoHandler: bus.NoHandlerHold}, nil)
			bustest.Start(t, b)
			for range 16 {
				require.NoError(t, s.TryPublish(&bus.Envelope{}))
			}
			require.NoError(t, s.Handle(acknowledge))
			time.Sleep(time.Second / 2)
			st := readStage(s)
			require.Greater(t, st.InFlight, st.Concurrency)
			require.GreaterOrEqual(t, st.MaxInFlight, st.InFlight)
			time.Sleep(time.Minute)
			require.GreaterOrEqual(t, readStage(s).MaxInFlight, st.InFlight, "a mark does not fall")
			s.ResetMarks()
			require.Zero(t, readStage(s).MaxInFlight)
		})
	}
}

// Work that is in flight comes back into the depth as it is parked or postponed, and may leave without another claim.
func TestMaxDepthRemembersWorkThatLeavesWithoutAClaim(t *testing.T) {
	const n = 100
	for _, shards := range []int{0, 1, 3, 64} {
		for _, kind := range []string{"handlers", "pull", "topic"} {
			for _, end := range []string{"hop", "hop timeout", "cancel"} {
				if kind == "topic" && end == "cancel" {
					continue // it retries nothing
				}
				onShards(t, fmt.Sprint(kind, " ", end, " ", shards), shards, func(t *testing.T, b *bus.Bus) {
					next := bustest.Stage(t, b, "next", bus.StageConfig{Capacity: 1, Concurrency: 1}, func(context.Context, *bus.Envelope) error { return nil })
					next.Suspend(bus.Hold{})
					var outcome error
					if end == "cancel" {
						outcome = bus.RetryAfter(time.Hour)
					}
					s := settlingAtOnce(t, b, kind, outcome)
					for i := range n {
						require.NoError(t, s.TryPublish(&bus.Envelope{Key: fmt.Sprint(i), Slip: bus.Via("next")}))
						time.Sleep(time.Millisecond)
					}
					time.Sleep(2 * time.Second)
					waiting := n - int(readStage(next).Entered)
					for _, d := range s.Delayed() {
						require.True(t, s.CancelDelayed(d.ID))
					}
					if end == "hop timeout" {
						time.Sleep(time.Minute)
					}
					next.Resume("")
					time.Sleep(time.Minute)
					mark := readStage(s).MaxDepth
					require.GreaterOrEqual(t, mark, waiting)
					if shards <= 1 {
						require.LessOrEqual(t, mark, n)
					}
					bustest.Drain(t, b)
				})
			}
		}
	}
}

// settlingAtOnce returns a stage of that kind that has each envelope in flight for a second, and then settles it with outcome.
func settlingAtOnce(t *testing.T, b *bus.Bus, kind string, outcome error) *bus.Stage {
	t.Helper()
	slow := func(context.Context, *bus.Envelope) error { time.Sleep(time.Second); return outcome }
	wide := bus.StageConfig{Capacity: 128, Concurrency: 1024, Blocking: true}
	switch kind {
	case "handlers":
		return bustest.Stage(t, b, "s", wide, slow)
	case "topic":
		s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: 128, Delivery: bus.PubSub}, nil)
		_, err := s.Subscribe("sub", wide, bus.LagWait, slow)
		require.NoError(t, err)
		return s
	}
	s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: 128, Pull: true}, nil)
	go func() {
		for l, err := s.Receive(t.Context()); err == nil; l, err = s.Receive(t.Context()) {
			time.AfterFunc(time.Second, func() {
				if outcome == nil {
					assert.NoError(t, l.Ack())
				} else {
					assert.NoError(t, l.Nack(outcome))
				}
			})
		}
	}()
	return s
}

func TestMaxDepthRemembersAQueueBesideWorkThatLeavesWithoutAClaim(t *testing.T) {
	const early, queued = 10, 5
	for _, end := range []string{"cancel", "deadline", "hop timeout"} {
		for _, shards := range []int{0, 3} {
			onShards(t, fmt.Sprint(end, " ", shards), shards, func(t *testing.T, b *bus.Bus) {
				next := bustest.Stage(t, b, "next", bus.StageConfig{Capacity: 1, Concurrency: 1}, func(context.Context, *bus.Envelope) error { return nil })
				next.Suspend(bus.Hold{})
				s := bustest.Stage(t, b, "s", bus.StageConfig{EgressCap: 100}, func(context.Context, *bus.Envelope) error { return nil })
				for range early {
					e, delay := &bus.Envelope{Slip: bus.Via("next")}, 3*time.Second
					switch end {
					case "deadline":
						e.SetDeadline(time.Now().Add(2 * time.Second))
					case "hop timeout":
						delay = 0
					}
					_, err := s.PublishAfter(t.Context(), delay, e)
					require.NoError(t, err)
				}
				time.Sleep(time.Second)
				s.Suspend(bus.Hold{})
				for range queued {
					require.NoError(t, s.TryPublish(&bus.Envelope{}))
				}
				waiting := early + queued - int(readStage(next).Entered)
				for _, d := range s.Delayed() {
					require.True(t, end != "cancel" || s.CancelDelayed(d.ID))
				}
				time.Sleep(time.Minute)
				require.GreaterOrEqual(t, readStage(s).MaxDepth, waiting)
				require.LessOrEqual(t, readStage(s).MaxDepth, early+queued)
				s.Resume("")
				next.Resume("")
				bustest.Drain(t, b)
			})
		}
	}
}
