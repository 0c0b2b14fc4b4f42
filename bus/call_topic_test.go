package bus_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// callingSubscriber is the subscriber "caller" of a topic. For the payload "call" it calls that topic.
type callingSubscriber struct {
	topic, stage *bus.Stage
	before       func() // the Call, if set
	key          string // of the Call; at first that of the handler
	took         time.Duration
	err          error
}

// newCallingSubscriber also subscribes "slow", which takes a minute for the copy of the Call.
func newCallingSubscriber(t *testing.T, b *bus.Bus, c bus.StageConfig, lag bus.Lag) *callingSubscriber {
	t.Helper()
	s := &callingSubscriber{key: "k", topic: bustest.Stage(t, b, "news", bus.StageConfig{Delivery: bus.PubSub}, nil)}
	_, err := s.topic.Subscribe("slow", bus.StageConfig{Blocking: true}, bus.LagWait, func(_ context.Context, e *bus.Envelope) error {
		if e.Payload == "called" {
			time.Sleep(time.Minute)
		}
		return nil
	})
	require.NoError(t, err)
	s.stage, err = s.topic.Subscribe("caller", c, lag, func(ctx context.Context, e *bus.Envelope) error {
		if e.Payload != "call" {
			return nil
		}
		if s.before != nil {
			s.before()
		}
		began := time.Now()
		_, s.err = s.topic.Call(ctx, &bus.Envelope{Key: s.key, Payload: "called"})
		s.took = time.Since(began)
		return nil
	})
	require.NoError(t, err)
	bustest.Start(t, b)
	return s
}

func withAndWithoutShards(t *testing.T, name string, f func(*testing.T, *bus.Bus)) {
	t.Helper()
	for _, shards := range []int{0, 4} {
		t.Run(fmt.Sprint(name, "/", shards), func(t *testing.T) { bustest.Run(t, bus.Config{Shards: shards}, f) })
	}
}

// The copy stays queued behind the handler that waits for it.
func TestCallOfASubscriberThatLeavesMeanwhileEnds(t *testing.T) {
	for name, leave := range map[string]func(topic *bus.Stage) error{
		"unsubscribed": func(topic *bus.Stage) error { return topic.Unsubscribe("caller") },
		"detached":     func(topic *bus.Stage) error { return topic.TryPublish(&bus.Envelope{}) },
	} {
		withAndWithoutShards(t, name, func(t *testing.T, b *bus.Bus) {
			s := newCallingSubscriber(t, b, bus.StageConfig{Capacity: 1, Concurrency: 1}, bus.LagDetach)
			require.NoError(t, s.topic.TryPublish(&bus.Envelope{Key: "k", Payload: "call"}))
			time.Sleep(time.Second)
			require.NoError(t, leave(s.topic))
			time.Sleep(time.Second)
			require.Equal(t, []string{"news.slow"}, s.topic.Subscribers())
			bustest.Drain(t, b)
			require.ErrorIs(t, s.err, context.DeadlineExceeded)
			require.Equal(t, 5*time.Second, s.took)
		})
	}
}

func TestCallOfASubscriberThatHasLeftBeforeWaits(t *testing.T) {
	withAndWithoutShards(t, "with a backlog", func(t *testing.T, b *bus.Bus) {
		s := newCallingSubscriber(t, b, bus.StageConfig{Concurrency: 1}, bus.LagWait)
		s.before = func() { _ = s.topic.Unsubscribe("caller") }
		require.NoError(t, s.topic.TryPublish(&bus.Envelope{Key: "k", Payload: "call"}))
		time.Sleep(time.Second)
		require.NoError(t, s.stage.TryPublish(&bus.Envelope{}))
		bustest.Drain(t, b)
		require.NoError(t, s.err)
		require.Equal(t, time.Minute, s.took)
	})
}

// With Credit a handler keeps its place, so the copy is parked, and that has no time limit.
func TestCallOfASubscriberThatHasAllCreditsEnds(t *testing.T) {
	for name, c := range map[string]bus.StageConfig{
		"capacity":      {Full: bus.Credit, Capacity: 1},
		"idle handlers": {Full: bus.Credit, Capacity: 1, Concurrency: 8},
		"window":        {Full: bus.Credit, Concurrency: 1, Credit: bus.CreditConfig{Window: 1}},
	} {
		withAndWithoutShards(t, name, func(t *testing.T, b *bus.Bus) {
			s := newCallingSubscriber(t, b, c, bus.LagWait)
			require.NoError(t, s.topic.TryPublish(&bus.Envelope{Key: "k", Payload: "call"}))
			time.Sleep(time.Second)
			bustest.Drain(t, b)
			require.ErrorIs(t, s.err, context.DeadlineExceeded)
			require.Equal(t, 5*time.Second, s.took)
		})
	}
}

func TestCallOfASubscriberWaitsForACreditThatComesBack(t *testing.T) {
	withAndWithoutShards(t, "from delayed work", func(t *testing.T, b *bus.Bus) {
		c := bus.StageConfig{Full: bus.Credit, Capacity: 2, Concurrency: 8, Credit: bus.CreditConfig{Window: 2}}
		s := newCallingSubscriber(t, b, c, bus.LagWait)
		s.key = ""
		_, err := s.stage.PublishAfter(t.Context(), 30*time.Second, &bus.Envelope{})
		require.NoError(t, err)
		require.NoError(t, s.topic.TryPublish(&bus.Envelope{Key: "k", Payload: "call"}))
		time.Sleep(time.Hour)
		bustest.Drain(t, b)
		require.NoError(t, s.err)
		require.Equal(t, time.Minute, s.took)
	})
}

// The copy that is parked behind the handler is not the one that it waits for.
func TestCallOfASubscriberThatHasAllCreditsWaitsForAnotherSubscriber(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := newCallingSubscriber(t, b, bus.StageConfig{Full: bus.Credit, Capacity: 2, Concurrency: 8}, bus.LagWait)
		s.key = ""
		require.NoError(t, s.topic.TryPublish(&bus.Envelope{Key: "k", Payload: "call"}))
		time.Sleep(time.Second)
		require.NoError(t, s.stage.Tune(func(c *bus.StageConfig) { c.Credit.Window = 1 }))
		require.NoError(t, s.topic.TryPublish(&bus.Envelope{Key: "k"}))
		time.Sleep(time.Hour)
		bustest.Drain(t, b)
		require.NoError(t, s.err)
		require.Equal(t, time.Minute, s.took)
	})
}

// haltingJournal takes half a minute to record the payload "slow".
type haltingJournal struct{}

func (haltingJournal) Append(entries []bus.Entry) error {
	if entries[0].Op == bus.OpAccept && entries[0].Envelope.Payload == "slow" {
		time.Sleep(30 * time.Second)
	}
	return nil
}

func TestCallOfASubscriberWaitsForACreditThatNoCallerHas(t *testing.T) {
	for name, keep := range map[string]func(t *testing.T, s *bus.Stage){
		"producer": func(t *testing.T, s *bus.Stage) {
			t.Helper()
			p := s.Producer()
			assert.NoError(t, p.TryAcquire(1))
			time.AfterFunc(40*time.Second, p.Close)
		},
		"journal": func(_ *testing.T, s *bus.Stage) {
			go s.TryPublish(&bus.Envelope{Payload: "slow"}) //nolint:errcheck // it is only to have a place
			time.Sleep(time.Millisecond)
		},
		"no window": func(t *testing.T, s *bus.Stage) {
			t.Helper()
			set := func(n int) { assert.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Credit.Window = n })) }
			set(bus.CreditNone)
			time.AfterFunc(30*time.Second, func() { set(2) })
		},
	} {
		for _, shards := range []int{0, 4} {
			t.Run(fmt.Sprint(name, "/", shards), func(t *testing.T) {
				bustest.Run(t, bus.Config{Shards: shards, Journal: haltingJournal{}}, func(t *testing.T, b *bus.Bus) {
					c := bus.StageConfig{Full: bus.Credit, Concurrency: 8, Credit: bus.CreditConfig{Window: 2, Lease: time.Hour}}
					s := newCallingSubscriber(t, b, c, bus.LagWait)
					s.key, s.before = "", func() { keep(t, s.stage) }
					require.NoError(t, s.topic.TryPublish(&bus.Envelope{Key: "k", Payload: "call"}))
					time.Sleep(time.Hour)
					bustest.Drain(t, b)
					require.NoError(t, s.err)
				})
			})
		}
	}
}

// Two handlers have the two credits, and the copy of the first one's Call is parked behind them.
func TestCallOfASubscriberEndsOnlyIfNoOtherCallerWill(t *testing.T) {
	for second, fails := range map[string]bool{"slow": false, "news": true, "all": true} {
		t.Run(second, func(t *testing.T) {
			bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
				stages := map[string]*bus.Stage{
					"all":  bustest.Stage(t, b, "all", bus.StageConfig{Delivery: bus.PubSub}, nil),
					"news": bustest.Stage(t, b, "news", bus.StageConfig{Delivery: bus.PubSub}, nil),
					"slow": bustest.Stage(t, b, "slow", bus.StageConfig{Blocking: true}, func(context.Context, *bus.Envelope) error {
						time.Sleep(time.Minute)
						return nil
					}),
				}
				require.NoError(t, stages["all"].SubscribeStage(stages["news"], bus.LagWait))
				var failed atomic.Bool
				c := bus.StageConfig{Full: bus.Credit, Concurrency: 8, Blocking: true, Credit: bus.CreditConfig{Window: 2}}
				_, err := stages["news"].Subscribe("caller", c, bus.LagWait, func(ctx context.Context, e *bus.Envelope) error {
					if to, ok := e.Payload.(string); ok {
						time.Sleep(time.Second)
						if _, err := stages[to].Call(ctx, &bus.Envelope{}); err != nil {
							failed.Store(true)
						}
					}
					return nil
				})
				require.NoError(t, err)
				bustest.Start(t, b)
				require.NoError(t, stages["news"].TryPublish(&bus.Envelope{Payload: "news"}))
				require.NoError(t, stages["news"].TryPublish(&bus.Envelope{Payload: second}))
				time.Sleep(time.Hour)
				bustest.Drain(t, b)
				require.Equal(t, fails, failed.Load())
			})
		})
	}
}
