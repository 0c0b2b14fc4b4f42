package bus_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
)

// Nothing waits for a start there, so no claim has found the next stage in its way.
func TestAStageFullOfParkedHopsNamesTheStageInTheWay(t *testing.T) {
	push := func(_ context.Context, e *bus.Envelope) error {
		e.Push("slow")
		return nil
	}
	for name, c := range map[string]struct {
		config  bus.StageConfig
		handler bus.Handler
		slip    bus.Slip
	}{
		"pushed": {bus.StageConfig{}, push, bus.Slip{}},
		"credit": {bus.StageConfig{Full: bus.Credit}, push, bus.Slip{}},
		"wide":   {bus.StageConfig{Concurrency: 32}, ack, bus.Via("slow")},
		"topic":  {bus.StageConfig{Delivery: bus.PubSub, EgressCap: 32}, ack, bus.Via("slow")},
	} {
		for _, shards := range []int{0, 3} {
			onShards(t, fmt.Sprint(name, shards), shards, func(t *testing.T, b *bus.Bus) {
				gate := bustest.NewGate()
				defer gate.Open()
				bustest.Stage(t, b, "slow", bus.StageConfig{Capacity: 3, Blocking: true, HopTimeout: time.Hour}, gate.Handler(nil))
				c.config.Capacity = 8
				s := must(b.Stage("s", c.config))
				if c.config.Delivery == bus.PubSub {
					must(s.Subscribe("quick", bus.StageConfig{}, bus.LagWait, c.handler))
				} else {
					require.NoError(t, s.Handle(c.handler))
				}
				require.ErrorContains(t, lastRefusal(s, &bus.Envelope{Slip: c.slip}), `its work waits for room in stage "slow": there raise Concurrency`)
			})
		}
	}
}

func TestATopicWithoutSubscribersSaysSo(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		c := bus.StageConfig{Capacity: 4, Delivery: bus.PubSub, NoHandler: bus.NoHandlerReject, HopTimeout: time.Hour}
		require.ErrorContains(t, must(b.Stage("rejects", c)).TryPublish(&bus.Envelope{}), "it has no subscriber, see Subscribe and NoHandler")

		c.NoHandler = bus.NoHandlerHold
		holds := must(b.Stage("holds", c))
		require.ErrorContains(t, lastRefusal(holds, &bus.Envelope{}), "it has no subscriber, see Subscribe")
		before := bustest.Stage(t, b, "before", bus.StageConfig{Capacity: 8}, ack)
		require.ErrorContains(t, lastRefusal(before, &bus.Envelope{Slip: bus.Via("holds")}), `in stage "holds": there add a subscriber`)
		must(holds.Subscribe("first", bus.StageConfig{}, bus.LagWait, ack))

		r := must(bustest.Stage(t, b, "hops", bus.StageConfig{}, ack).Call(t.Context(), &bus.Envelope{Slip: bus.Via("rejects")}))
		require.ErrorContains(t, r.Err, "it has no subscriber, see Subscribe and NoHandler")
	})
}

func TestAStageThatMaxHandlersHoldsBackDoesNotAskForMoreConcurrency(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		gate := bustest.NewGate()
		defer gate.Open()
		limit := func(n int) { require.NoError(t, b.Tune(func(c *bus.Config) { c.MaxHandlers = n })) }
		limit(6)
		var s *bus.Stage
		for _, name := range []string{"first", "second"} {
			s = bustest.Stage(t, b, name, bus.StageConfig{Capacity: 8, Concurrency: 4, Blocking: true}, gate.Handler(nil))
			require.ErrorIs(t, lastRefusal(s, &bus.Envelope{}), bus.ErrFull)
		}
		require.ErrorContains(t, lastRefusal(s, &bus.Envelope{}), "raise Capacity, raise Config.MaxHandlers")
		limit(9)
		require.ErrorContains(t, lastRefusal(s, &bus.Envelope{}), "raise Capacity or Concurrency")
	})
}

// None of it could start: no handler, subscriber or Resume frees a place, until its time has come.
func TestAStageFullOfLaterPublishesDoesNotBlameWhatWouldStartThem(t *testing.T) {
	for name, c := range map[string]struct {
		config bus.StageConfig
		advice string
	}{
		"queue":  {bus.StageConfig{Capacity: 8, Full: bus.Reject}, "raise Capacity"},
		"topic":  {bus.StageConfig{Capacity: 8, Full: bus.Reject, Delivery: bus.PubSub}, "raise Capacity"},
		"credit": {bus.StageConfig{Capacity: 8, Full: bus.Credit}, "raise Capacity"},
		"window": {bus.StageConfig{Capacity: 16, Full: bus.Credit, Credit: bus.CreditConfig{Window: 8}}, "set a larger Credit.Window"},
	} {
		for _, afterwards := range []string{"it has no", "it is suspended"} {
			t.Run(name+", "+afterwards, func(t *testing.T) {
				inBothModes(t, func(t *testing.T, b *bus.Bus) {
					c.config.NoHandler = bus.NoHandlerHold
					s := must(b.Stage("s", c.config))
					for range 8 {
						must(s.PublishAfter(t.Context(), time.Minute, &bus.Envelope{}))
					}
					if afterwards == "it is suspended" {
						s.Suspend(bus.Hold{For: time.Hour})
					}
					require.ErrorContains(t, s.TryPublish(&bus.Envelope{}),
						"8 wait for their time, as retries or later publishes: see Stage.Delayed, or "+c.advice)
					synctest.Sleep(2 * time.Minute)
					require.ErrorContains(t, s.TryPublish(&bus.Envelope{}), afterwards)
					if c.config.Delivery == bus.PubSub {
						must(s.Subscribe("first", bus.StageConfig{}, bus.LagWait, ack))
					} else {
						require.NoError(t, s.Handle(ack))
					}
					finish(t, b)
				})
			})
		}
	}
}

func TestASuspendedStageWithCreditsToSpareDoesNotBlameLaterPublishes(t *testing.T) {
	for _, window := range []int{0, 16} {
		inBothModes(t, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{Full: bus.Credit, Credit: bus.CreditConfig{Window: window}}, ack)
			for range 12 {
				must(s.PublishAfter(t.Context(), time.Minute, &bus.Envelope{}))
			}
			s.Suspend(bus.Hold{For: time.Hour})
			require.ErrorContains(t, s.TryPublish(&bus.Envelope{}), "it is suspended")
			finish(t, b)
		})
	}
}

// No credit would come of their end.
func TestAStageThatGrantsNoCreditsDoesNotBlameLaterPublishes(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Full: bus.Credit}, ack)
		must(s.PublishAfter(t.Context(), time.Minute, &bus.Envelope{}))
		require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Credit.Window = bus.CreditNone }))
		err := s.TryPublish(&bus.Envelope{})
		require.ErrorContains(t, err, "Credit.Window")
		require.NotContains(t, err.Error(), "wait for their time")
		finish(t, b)
	})
}

// Nor would one come of consumers, another order, quicker subscribers, or room further on.
func TestAStageThatGrantsNoCreditsAdvisesAWindowWhateverItsKind(t *testing.T) {
	for _, c := range []bus.StageConfig{{Pull: true}, {Order: bus.InOrder}, {Delivery: bus.PubSub}, {Concurrency: 1}} {
		inBothModes(t, func(t *testing.T, b *bus.Bus) {
			c.Full = bus.Credit
			s := bustest.Stage(t, b, "s", c, nil)
			next := bustest.Stage(t, b, "next", bus.StageConfig{Capacity: 1}, ack)
			next.Suspend(bus.Hold{})
			if c.Delivery == bus.PubSub {
				must(s.Subscribe("all", bus.StageConfig{}, bus.LagWait, ack))
			} else if !c.Pull {
				require.NoError(t, s.Handle(ack))
			}
			for range 3 * c.Concurrency {
				require.NoError(t, s.TryPublish(&bus.Envelope{Slip: bus.Via("next")}))
				synctest.Wait()
			}
			require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Credit.Window = bus.CreditNone }))
			require.ErrorContains(t, s.TryPublish(&bus.Envelope{}), "raise Credit.Window")
			next.Resume("")
			finish(t, b)
		})
	}
}

// A source that is faster than a stage fills any capacity. So a handler that publishes to its own
// stage, as for the end of a window, needs other advice than more of it, and that advice has to work.
func TestAHandlerBehindAFastSourceIsToldToComeBackByAHop(t *testing.T) {
	for _, policy := range []bus.FullPolicy{bus.Block, bus.Credit} {
		inBothModes(t, func(t *testing.T, b *bus.Bus) {
			timer := bustest.Stage(t, b, "timer", bus.StageConfig{}, ack)
			var count *bus.Stage
			var direct, byHop error
			closed := make(chan struct{})
			c := bus.StageConfig{Full: policy, Capacity: 32, Concurrency: 1, Blocking: true}
			count = bustest.Stage(t, b, "count", c, func(ctx context.Context, e *bus.Envelope) error {
				time.Sleep(time.Millisecond)
				switch e.Payload {
				case "open":
					_, direct = count.PublishAfter(ctx, 10*time.Millisecond, &bus.Envelope{})
					_, byHop = timer.PublishAfter(ctx, 10*time.Millisecond, &bus.Envelope{Payload: "close", Slip: bus.Via("count")})
				case "close":
					close(closed)
				}
				return nil
			})
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			require.NoError(t, count.Publish(ctx, &bus.Envelope{Payload: "open"}))
			go func() {
				for ctx.Err() == nil {
					_ = count.Publish(ctx, &bus.Envelope{})
				}
			}()
			select {
			case <-closed:
			case <-time.After(7 * time.Second):
				t.Fatal("the hop did not arrive")
			}
			stop()
			require.NoError(t, byHop)
			require.ErrorContains(t, direct, "if other publishers keep it full, publish to another stage with a slip that leads back")
			require.Zero(t, bustest.Drain(t, b).Stats.DeadLettered)
		})
	}
}

func TestAFixedLimitThatLeavesNoQueueDoesNotAskForMoreHandlers(t *testing.T) {
	for limit, want := range map[int]string{2: "raise the shedder's limit", 4: "raise the shedder's limit", 5: "raise Concurrency"} {
		inBothModes(t, func(t *testing.T, b *bus.Bus) {
			gate := bustest.NewGate()
			defer gate.Open()
			fixed := must(shedder.New(shedder.Config{Policy: must(shedder.NewFixed(limit))}))
			s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: 4, Blocking: true, Shedder: fixed}, gate.Handler(nil))
			require.ErrorContains(t, lastRefusal(s, &bus.Envelope{}), "publish less or "+want)
		})
	}
}

// Nor do more credits or deliveries help, of which the limit lets fewer be used than there are.
func TestAFixedLimitIsNamedBeforeBoundsThatAreHigher(t *testing.T) {
	const limit, forConsumers = "publish less or raise the shedder's limit", "add consumers or, if they hold all that it lets in, raise the shedder's limit"
	for _, c := range []struct {
		stage bus.StageConfig
		want  string
	}{
		{bus.StageConfig{Concurrency: 8, Full: bus.Credit, Capacity: 4}, limit},
		{bus.StageConfig{Concurrency: 8, Full: bus.Credit, Credit: bus.CreditConfig{Window: 4}}, limit},
		{bus.StageConfig{Order: bus.InOrder, Concurrency: 8}, "order ByKey"},
		{bus.StageConfig{Pull: true}, forConsumers},
		{bus.StageConfig{Pull: true, Full: bus.Credit}, forConsumers},
		{bus.StageConfig{Pull: true, MaxOutstanding: 1}, "raise MaxOutstanding"},
	} {
		inBothModes(t, func(t *testing.T, b *bus.Bus) {
			gate := bustest.NewGate()
			defer gate.Open()
			c.stage.Shedder = must(shedder.New(shedder.Config{Policy: must(shedder.NewFixed(2))}))
			s := must(b.Stage("s", c.stage))
			if !c.stage.Pull {
				require.NoError(t, s.Handle(gate.Handler(nil)))
			}
			require.ErrorContains(t, lastRefusal(s, &bus.Envelope{}), c.want)
			gate.Open()
			_ = b.Close()
		})
	}
}

// A delivery keeps its credit, so that consumers hold no more than there are credits.
func TestAPullStageWithFewCreditsDoesNotBlameMaxOutstanding(t *testing.T) {
	for _, c := range []struct {
		capacity, window, outstanding int
		want                          string
	}{
		{100, 4, 0, "if they hold all credits"},
		{4, 0, 100, "if they hold all credits"},
		{100, 8, 4, "raise MaxOutstanding"},
	} {
		inBothModes(t, func(t *testing.T, b *bus.Bus) {
			s := must(b.Stage("s", bus.StageConfig{
				Pull: true, Full: bus.Credit, Capacity: c.capacity, MaxOutstanding: c.outstanding, Credit: bus.CreditConfig{Window: c.window},
			}))
			require.ErrorContains(t, lastRefusal(s, &bus.Envelope{}), c.want)
			_ = b.Close()
		})
	}
}

// A Local allows one handler for each shard, and Tune refuses more.
func TestAStageWithALocalAsksForMoreHandlersOnlyWhereItMayHaveThem(t *testing.T) {
	const shorter = "raise Capacity, make the calls shorter"
	for _, c := range []struct {
		shards, concurrency int
		advice              string
		tuned               error
	}{
		{0, 1, shorter, bus.ErrConflict},
		{2, 0, shorter, bus.ErrConflict},
		{2, 1, "raise Capacity or Concurrency", nil},
	} {
		onShards(t, fmt.Sprint(c.shards, c.concurrency), c.shards, func(t *testing.T, b *bus.Bus) {
			gate := bustest.NewGate()
			defer gate.Open()
			s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: 4, Concurrency: c.concurrency}, gate.Handler(nil))
			l := bus.Local[int]{Move: func(*int, func(string) *int) {}}
			require.NoError(t, l.Attach(s))
			require.ErrorContains(t, lastRefusal(s, &bus.Envelope{}), c.advice)
			gate.Open()
			require.ErrorIs(t, s.Tune(func(c *bus.StageConfig) { c.Concurrency++ }), c.tuned)
			bustest.Drain(t, b)
		})
	}
}
