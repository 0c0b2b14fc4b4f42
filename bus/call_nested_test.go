package bus_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// nestedCalls is a topic whose subscriber has Credit, and stages whose handlers pass a Call on.
type nestedCalls struct {
	news   *bus.Stage
	failed atomic.Int32 // Calls
}

// newNestedCalls makes a subscriber that calls the stage which is its payload, if one is.
func newNestedCalls(t *testing.T, b *bus.Bus, window int) *nestedCalls {
	t.Helper()
	n := &nestedCalls{news: bustest.Stage(t, b, "news", bus.StageConfig{Delivery: bus.PubSub}, nil)}
	c := bus.StageConfig{Full: bus.Credit, Concurrency: 8, Blocking: true, Credit: bus.CreditConfig{Window: window}}
	_, err := n.news.Subscribe("caller", c, bus.LagWait, func(ctx context.Context, e *bus.Envelope) error {
		if to, ok := e.Payload.(*bus.Stage); ok {
			time.Sleep(time.Second) // until all credits are taken
			n.call(ctx, to)
		}
		return nil
	})
	require.NoError(t, err)
	return n
}

func (n *nestedCalls) call(ctx context.Context, to *bus.Stage) {
	if _, err := to.Call(ctx, &bus.Envelope{Key: "k"}); err != nil {
		n.failed.Add(1)
	}
}

// relay returns a new stage, or a topic with a subscriber, whose handler calls to.
func (n *nestedCalls) relay(t *testing.T, b *bus.Bus, topic bool, to *bus.Stage) *bus.Stage {
	t.Helper()
	name, c := "to-"+to.Name(), bus.StageConfig{Concurrency: 8, Blocking: true}
	h := func(ctx context.Context, _ *bus.Envelope) error {
		n.call(ctx, to)
		return nil
	}
	if !topic {
		return bustest.Stage(t, b, name, c, h)
	}
	s := bustest.Stage(t, b, name, bus.StageConfig{Delivery: bus.PubSub}, nil)
	_, err := s.Subscribe("relay", c, bus.LagWait, h)
	require.NoError(t, err)
	return s
}

// The copy that is parked behind the subscriber is not of its own Call, but of one that this waits for.
func TestNestedCallsBackToASubscriberThatHasAllCreditsEnd(t *testing.T) {
	for _, topics := range [][]bool{{false}, {true}, {false, false}, {true, false, true}} {
		withAndWithoutShards(t, fmt.Sprint(topics), func(t *testing.T, b *bus.Bus) {
			n := newNestedCalls(t, b, 1)
			first := n.news
			for _, topic := range topics {
				first = n.relay(t, b, topic, first)
			}
			bustest.Start(t, b)
			require.NoError(t, n.news.TryPublish(&bus.Envelope{Key: "k", Payload: first}))
			synctest.Sleep(time.Minute)
			require.EqualValues(t, 1, n.failed.Load())
			bustest.Drain(t, b)
		})
	}
}

func TestNestedCallsWaitForTheCreditOfACallerThatGoesOn(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		n := newNestedCalls(t, b, 2)
		slow := bustest.Stage(t, b, "slow", bus.StageConfig{}, func(context.Context, *bus.Envelope) error {
			time.Sleep(time.Minute)
			return nil
		})
		back, away := n.relay(t, b, false, n.news), n.relay(t, b, false, slow)
		bustest.Start(t, b)
		require.NoError(t, n.news.TryPublish(&bus.Envelope{Payload: back}))
		require.NoError(t, n.news.TryPublish(&bus.Envelope{Payload: away}))
		synctest.Sleep(time.Hour)
		bustest.Drain(t, b)
		require.Zero(t, n.failed.Load())
	})
}
