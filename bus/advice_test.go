package bus_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/shedder"
)

// fillUp publishes until nothing gets on any more, and returns the text of the refusal then.
func fillUp(t *testing.T, s *bus.Stage, slip bus.Slip) string {
	t.Helper()
	for range 100 {
		_ = s.TryPublish(&bus.Envelope{Slip: slip})
		time.Sleep(20 * time.Millisecond) // a refusal is shared for 10
	}
	err := s.TryPublish(&bus.Envelope{Slip: slip})
	require.ErrorIs(t, err, bus.ErrFull)
	return err.Error()
}

// lastRefusal is fillUp for any full policy and any envelope.
func lastRefusal(s *bus.Stage, e *bus.Envelope) (err error) {
	for range 40 {
		fresh := e.Clone()
		err = s.TryPublish(&fresh)
		time.Sleep(20 * time.Millisecond) // a refusal is shared for 10
	}
	return err
}

// More handlers do not help a stage that is full because none of them may start.
func TestAFullStageSaysWhatKeepsItFull(t *testing.T) {
	const more = "raise Capacity or Concurrency"
	for _, shards := range []int{0, 2} {
		onShards(t, fmt.Sprint(shards), shards, func(t *testing.T, b *bus.Bus) {
			gate := bustest.NewGate()
			c := bus.StageConfig{Capacity: 4, Concurrency: 2, Blocking: true, EgressCap: 2, NoHandler: bus.NoHandlerHold, HopTimeout: time.Hour}
			s := must(b.Stage("s", c))
			require.Contains(t, fillUp(t, s, bus.Slip{}), "it has no handler")

			s.Suspend(bus.Hold{})
			require.NoError(t, s.Handle(func(ctx context.Context, _ *bus.Envelope) error { return gate.Wait(ctx) }))
			text := fillUp(t, s, bus.Slip{})
			require.Contains(t, text, "it is suspended")
			require.NotContains(t, text, more)

			s.Resume("")
			require.Contains(t, fillUp(t, s, bus.Slip{}), more)

			before := bustest.Stage(t, b, "before", c, ack)
			require.Contains(t, fillUp(t, before, bus.Via("s")), `waits for room in stage "s"`)

			require.NoError(t, s.RemoveHandler())
			require.Contains(t, fillUp(t, s, bus.Slip{}), "it has no handler")
			gate.Open()
			require.NoError(t, s.Handle(ack))
			synctest.Wait()
		})
	}
}

// One key has borrowed all places, so the shards that refuse the others have nothing that waits.
func TestEveryShardOfAFullStageNamesTheStageInTheWay(t *testing.T) {
	onShards(t, "4", 4, func(t *testing.T, b *bus.Bus) {
		gate := bustest.NewGate()
		defer gate.Open()
		c := bus.StageConfig{Capacity: 4, Concurrency: 4, Blocking: true, Order: bus.ByKey, HopTimeout: time.Hour}
		bustest.Stage(t, b, "s", c, gate.Handler(nil))
		before := bustest.Stage(t, b, "before", c, ack)
		for range 100 {
			_ = before.TryPublish(&bus.Envelope{Key: "hot", Slip: bus.Via("s")})
			synctest.Wait()
		}
		for key := range 16 {
			time.Sleep(20 * time.Millisecond)
			err := before.TryPublish(&bus.Envelope{Key: fmt.Sprint(key), Slip: bus.Via("s")})
			require.ErrorContains(t, err, `waits for room in stage "s"`, "key %d", key)
		}
	})
}

// Each refusal advises what helps the stage that holds all up, which need not be the next one.
func TestARefusalAdvisesWhatHelpsAtTheHeadOfTheJam(t *testing.T) {
	type prepare func(*bus.Stage, bus.Handler) error
	handled := func(s *bus.Stage, h bus.Handler) error { return s.Handle(h) }
	untouched := func(*bus.Stage, bus.Handler) error { return nil }
	for _, c := range []struct {
		config      bus.StageConfig
		prepare     prepare
		own, behind string
	}{
		{bus.StageConfig{}, handled, "raise Capacity or Concurrency", "raise Concurrency"},
		{bus.StageConfig{Pull: true}, untouched, "add consumers", "add consumers"},
		{bus.StageConfig{Order: bus.InOrder}, handled, "order ByKey", "order ByKey"},
		{bus.StageConfig{Order: bus.ByKey}, handled, "if more keys than that have work", "raise Concurrency if more keys"},
		{bus.StageConfig{NoHandler: bus.NoHandlerHold}, untouched, "it has no handler", "set a handler"},
		{bus.StageConfig{}, func(s *bus.Stage, h bus.Handler) error {
			s.Suspend(bus.Hold{})
			return s.Handle(h)
		}, "it is suspended", "end the suspension"},
		{bus.StageConfig{Delivery: bus.PubSub}, func(s *bus.Stage, h bus.Handler) error {
			_, err := s.Subscribe("slow", bus.StageConfig{Capacity: 2, Blocking: true, HopTimeout: time.Hour}, bus.LagWait, h)
			return err
		}, "slow subscriber", "look for a slow subscriber"},
	} {
		for _, shards := range []int{0, 2} {
			onShards(t, fmt.Sprint(c.behind, shards), shards, func(t *testing.T, b *bus.Bus) {
				gate := bustest.NewGate()
				defer gate.Open()
				c.config.Capacity, c.config.HopTimeout, c.config.Blocking = 4, time.Hour, !c.config.Pull
				last := must(b.Stage("last", c.config))
				require.NoError(t, c.prepare(last, gate.Handler(nil)))
				small := bus.StageConfig{Capacity: 4, EgressCap: 2, HopTimeout: time.Hour}
				first := bustest.Stage(t, b, "first", small, ack)
				bustest.Stage(t, b, "middle", small, ack)

				require.Contains(t, fillUp(t, first, bus.Via("middle", "last")),
					`waits for room in stage "middle", and that in the end for stage "last": there `+c.behind)
				require.Contains(t, fillUp(t, last, bus.Slip{}), c.own)
				require.ErrorIs(t, b.Close(), bus.ErrNotDrained)
			})
		}
	}
}

func TestARefusalHasTheDepthOfTheWholeStage(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: 8, DedupWindow: 8}, ack)
		s.Suspend(bus.Hold{})
		defer s.Resume("")
		once := &bus.Envelope{Meta: &bus.Meta{Idempotency: "once"}}
		require.NoError(t, s.TryPublish(once))
		for i := range 2 {
			require.NoError(t, s.TryPublish(&bus.Envelope{Key: fmt.Sprint(i)}))
		}
		var refusal *bus.RejectedError
		require.ErrorAs(t, s.TryPublish(once), &refusal)
		require.Equal(t, 3, refusal.Depth)

		require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Capacity = 1 }))
		require.ErrorContains(t, s.TryPublish(&bus.Envelope{}), "depth 3 of capacity 1")
	})
}

func TestAStageFullOfWorkForLaterSaysSo(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: 8}, func(_ context.Context, e *bus.Envelope) error {
			if e.Attempt() == 1 && e.Payload == nil {
				return bus.RetryAfter(time.Hour)
			}
			return nil
		})
		for range 3 {
			must(s.PublishAfter(t.Context(), time.Hour, &bus.Envelope{Payload: "later"}))
		}
		text := fillUp(t, s, bus.Slip{})
		require.Contains(t, text, "8 wait for their time")
		require.NotContains(t, text, "Concurrency")

		time.Sleep(2 * time.Hour)
		gate := bustest.NewGate()
		defer gate.Open()
		require.NoError(t, s.RemoveHandler())
		require.NoError(t, s.Handle(gate.Handler(nil)))
		require.Contains(t, fillUp(t, s, bus.Slip{}), "raise Capacity or Concurrency")
	})
}

func TestTuneNamesBadValuesAndWhatCannotChangeAtOnce(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := must(b.Stage("s", bus.StageConfig{}))
		for _, err := range []error{
			s.Tune(func(c *bus.StageConfig) { c.Capacity, c.Order = -1, bus.ByKey }),
			b.Tune(func(c *bus.Config) { c.MaxHandlers, c.Grace = -1, time.Hour }),
		} {
			require.ErrorIs(t, err, bus.ErrInvalid)
			require.ErrorIs(t, err, bus.ErrConflict)
		}
	})
}

func TestUnsubscribeTakesTheStageOfExactlyThatNameFirst(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		topic := must(b.Stage("t", bus.StageConfig{Delivery: bus.PubSub}))
		must(topic.Subscribe("a", bus.StageConfig{}, bus.LagWait, ack))
		require.NoError(t, topic.SubscribeStage(bustest.Stage(t, b, "a", bus.StageConfig{}, ack), bus.LagWait))
		require.NoError(t, topic.Unsubscribe("a"))
		require.Equal(t, []string{"t.a"}, topic.Subscribers(), "which has a name of its own to be removed by")
		require.NoError(t, topic.Unsubscribe("a"))
		require.Empty(t, topic.Subscribers())
	})
}

func TestAConflictNamesBothValues(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := must(b.Stage("s", bus.StageConfig{Capacity: 10}))
		_, err := b.Stage("s", bus.StageConfig{Capacity: 20})
		require.ErrorIs(t, err, bus.ErrConflict)
		require.ErrorContains(t, err, "Capacity is 10, not 20; use Tune")

		_, err = b.Stage("s", bus.StageConfig{Capacity: 10, Order: bus.ByKey, Shedder: shell(t, waitsAtMost(1))})
		require.ErrorContains(t, err, "Order is unordered, not by-key, Shedder is <nil>, not 0x")
		require.NotContains(t, err.Error(), "Tune", "which cannot change these")

		err = s.Tune(func(c *bus.StageConfig) { c.DeadLetterTo = "other" })
		require.ErrorIs(t, err, bus.ErrConflict)
		require.ErrorContains(t, err, `DeadLetterTo is "", not "other"`)
	})
}

func TestShedInsideWithoutAShedderIsNamedWithOtherFaults(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		_, err := b.Stage("s", bus.StageConfig{Capacity: -1, ShedInside: true})
		require.ErrorContains(t, err, "Capacity")
		require.ErrorContains(t, err, "ShedInside")
	})
}

func TestSubscribingSaysWhatIsInTheWay(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		topic := must(b.Stage("t", bus.StageConfig{Delivery: bus.PubSub}))
		subscribe := func(name string, c bus.StageConfig, h bus.Handler, mw ...bus.Middleware) error {
			_, err := topic.Subscribe(name, c, bus.LagWait, h, mw...)
			return err
		}
		require.NoError(t, subscribe("a", bus.StageConfig{}, ack))
		bustest.Stage(t, b, "t.b", bus.StageConfig{}, ack)
		other := bustest.New(t, bus.Config{Name: "other"})
		defer bustest.Drain(t, other)
		for want, err := range map[string]error{
			`"t.a" is a subscriber of stage "t" already; Unsubscribe`: subscribe("a", bus.StageConfig{}, ack),
			"choose another name, or use SubscribeStage":              subscribe("b", bus.StageConfig{}, ack),
			"len(middleware) is 1":                                    subscribe("c", bus.StageConfig{Pull: true}, nil, func(h bus.Handler) bus.Handler { return h }),
			"subscriber is nil:":                                      topic.SubscribeStage(nil, bus.LagWait),
			"subscriber is the stage itself:":                         topic.SubscribeStage(topic, bus.LagWait),
			`subscriber is stage "x" of bus "other":`:                 topic.SubscribeStage(must(other.Stage("x", bus.StageConfig{})), bus.LagWait),
			"see Stage.Subscribers":                                   topic.Unsubscribe("z"),
		} {
			assert.ErrorContains(t, err, want)
		}
		require.Equal(t, []string{"t.a"}, topic.Subscribers())
	})
}

func TestLocalAndClassesNameTheSettingInTheWay(t *testing.T) {
	onShards(t, "sharded", 4, func(t *testing.T, b *bus.Bus) {
		for setting, c := range map[string]bus.StageConfig{"Blocking": {Blocking: true}, "Pull": {Pull: true}, "PubSub": {Delivery: bus.PubSub}} {
			var l bus.Local[int]
			assert.ErrorContains(t, l.Attach(must(b.Stage(setting, c))), "it has "+setting)
		}
		_, err := b.Stage("s", bus.StageConfig{Classes: []bus.Class{{Name: "a", MinShare: 100}, {Name: "b"}}})
		require.ErrorContains(t, err, "sum of Classes[].MinShare is 105: must not exceed 100 percent; one that is not set counts as 5")
	})
}

// What is in handlers holds its credit, so that no more of them run than there are credits.
func TestAStageWithFewerCreditsThanHandlersDoesNotAskForMoreHandlers(t *testing.T) {
	for _, c := range []struct {
		capacity, window int
		want             string
	}{
		{4, 0, "raise Capacity"},
		{4, 4, "raise both Capacity and Credit.Window"},
		{8, 8, "raise both Capacity and Credit.Window"},
		{16, 16, "raise Concurrency"},
		{4, 100, "raise Capacity"},
		{100, 4, "raise Credit.Window"},
		{8, 0, "raise Capacity"},
		{100, 8, "raise Credit.Window"},
		{100, bus.CreditNone, "raise Credit.Window"},
		{100, 16, "raise Concurrency"},
	} {
		inBothModes(t, func(t *testing.T, b *bus.Bus) {
			gate := bustest.NewGate()
			defer gate.Open()
			s := bustest.Stage(t, b, "s", bus.StageConfig{
				Full: bus.Credit, Concurrency: 8, Blocking: true, Capacity: c.capacity, Credit: bus.CreditConfig{Window: c.window},
			}, gate.Handler(nil))
			for s.TryPublish(&bus.Envelope{}) == nil {
				synctest.Wait()
			}
			require.ErrorContains(t, s.TryPublish(&bus.Envelope{}), c.want)
		})
	}
}

// A crawler's handlers find more work than they finish, however many there are.
func TestAHandlerThatWaitsForItsOwnRoomIsNotToldToAddHandlers(t *testing.T) {
	for policy, want := range map[bus.FullPolicy]string{bus.Block: "raise Capacity to all", bus.Credit: "set Credit.Window and Capacity to all"} {
		for _, way := range []string{"itself", "ring", "AwaitRoom"} {
			inBothModes(t, func(t *testing.T, b *bus.Bus) {
				fetch := bustest.Stage(t, b, "fetch", bus.StageConfig{Full: policy, Capacity: 8, Concurrency: 1, HopTimeout: time.Second}, nil)
				var via bus.Slip
				var first sync.Once
				var refusal error
				crawl := func(ctx context.Context, _ *bus.Envelope) error {
					first.Do(func() {
						for range 20 {
							_ = fetch.TryPublish(&bus.Envelope{Slip: via})
							time.Sleep(20 * time.Millisecond) // a refusal is shared for 10
						}
						if way == "AwaitRoom" {
							refusal = fetch.AwaitRoom(ctx)
						} else {
							refusal = fetch.Publish(ctx, &bus.Envelope{Slip: via})
						}
					})
					return nil
				}
				if way == "ring" {
					via = bus.Via("parse")
					bustest.Stage(t, b, "parse", bus.StageConfig{Capacity: 2, Concurrency: 1, Blocking: true, HopTimeout: time.Hour}, crawl)
					crawl = ack
				}
				require.NoError(t, fetch.Handle(crawl))
				must(fetch.Call(t.Context(), &bus.Envelope{Slip: via}))
				require.ErrorContains(t, refusal, want, way)
				require.NotContains(t, refusal.Error(), "Concurrency", way)
			})
		}
	}
}

func TestAConsumerThatWaitsForItsOwnRoomIsNotToldToAddConsumers(t *testing.T) {
	for _, policy := range []bus.FullPolicy{bus.Block, bus.Credit} {
		inBothModes(t, func(t *testing.T, b *bus.Bus) {
			c := bus.StageConfig{Pull: true, Full: policy, Capacity: 8, HopTimeout: time.Second}
			own, other := bustest.Stage(t, b, "own", c, nil), bustest.Stage(t, b, "other", c, nil)
			require.NoError(t, own.TryPublish(&bus.Envelope{}))
			l := take(t, own)
			for _, s := range []*bus.Stage{own, other} {
				for range 20 {
					_ = s.TryPublish(&bus.Envelope{})
				}
			}
			for _, err := range []error{own.Publish(l.Context(), &bus.Envelope{}), own.AwaitRoom(l.Context())} {
				require.ErrorContains(t, err, "room that its own stage has to make")
			}
			require.ErrorContains(t, other.Publish(l.Context(), &bus.Envelope{}), "add consumers")
			require.NoError(t, l.Ack())
			require.ErrorIs(t, b.Close(), bus.ErrNotDrained)
		})
	}
}

func TestARefusalForTheProcessorsAsksForNoMoreConcurrency(t *testing.T) {
	err := &bus.RejectedError{Stage: "s", Reason: reason.Shed, Rule: shedder.RuleCPU}
	require.ErrorContains(t, err, "publish less or give the program more processors")
}

func TestWhoReceivesFromATopicIsToldToSubscribe(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		_, err := bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub}, nil).TryReceive()
		require.ErrorIs(t, err, bus.ErrInvalid)
		require.ErrorContains(t, err, "Subscribe with Pull")
	})
}
