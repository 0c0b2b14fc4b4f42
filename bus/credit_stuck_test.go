package bus_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
)

// The line behind the call has all credits before the key counts as stuck, and the only producer waits.
func TestACallThatHangsDoesNotStopTheProducerOfOtherKeys(t *testing.T) {
	for name, c := range map[string]bus.Config{
		"plain":              {},
		"shedder":            {NewShedder: shedder.Default},
		"shards":             {Shards: 4},
		"shards and shedder": {Shards: 4, NewShedder: shedder.Default},
	} {
		t.Run(name, func(t *testing.T) { bustest.Run(t, c, feedBesideAHungCall) })
	}
}

func feedBesideAHungCall(t *testing.T, b *bus.Bus) {
	const envelopes, warm, gap = 1500, 200, 4 * time.Millisecond
	gate := bustest.NewGate()
	c := bus.StageConfig{Full: bus.Credit, Order: bus.ByKey, Blocking: true, Concurrency: 8}
	s := bustest.Stage(t, b, "deliver", c, func(ctx context.Context, e *bus.Envelope) error {
		if time.Sleep(10 * time.Millisecond); e.Key == "hangs" {
			return gate.Wait(ctx)
		}
		return nil
	})
	bustest.Start(t, b)
	p := s.Producer()
	defer p.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	var lag time.Duration
	rnd, start, usual := rand.New(rand.NewPCG(1, 2)), time.Now(), 0
	for i := range envelopes {
		key := fmt.Sprint(rnd.IntN(200))
		if i == warm {
			usual = windowNowOf(s)
		} else if i > warm && i%5 == 0 {
			key = "hangs"
		}
		require.NoError(t, p.Acquire(ctx, 1))
		if err := p.Publish(ctx, &bus.Envelope{Key: key}); err != nil {
			require.ErrorIs(t, err, bus.ErrShed)
			require.Equal(t, 1, p.Return(1))
		}
		due := start.Add(time.Duration(i) * gap)
		lag = max(lag, time.Since(due))
		time.Sleep(time.Until(due.Add(gap)))
	}
	assert.Less(t, lag, 1200*time.Millisecond, "how far the producer has fallen behind its source")
	gate.Open()
	time.Sleep(time.Minute)
	require.NoError(t, s.TryPublish(&bus.Envelope{}))
	time.Sleep(time.Second)
	assert.LessOrEqual(t, windowNowOf(s), 2*usual, "the room ends with the line")
	bustest.Drain(t, b)
}

// Calls that always take seconds are not stuck, although the first one is longer than anything measured.
func TestAFirstCallOfSecondsGetsNoRoomForItsLine(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		c := bus.StageConfig{Full: bus.Credit, Order: bus.ByKey, Blocking: true, Concurrency: 8}
		s := bustest.Stage(t, b, "deliver", c, pause(5*time.Second))
		bustest.Start(t, b)
		first, accepted := windowNowOf(s), 0
		for range 1000 {
			if s.TryPublish(&bus.Envelope{Key: "k"}) == nil {
				accepted++
			}
			time.Sleep(4 * time.Millisecond)
		}
		assert.LessOrEqual(t, accepted, first)
		time.Sleep(time.Hour)
		bustest.Drain(t, b)
	})
}

// A producer that never rests takes all the room that it gets, and the queue is that much longer afterwards.
func TestASlowCallGetsRoomForNoMoreThanItsKeyHasLost(t *testing.T) {
	const service, slow = 10 * time.Millisecond, 1500 * time.Millisecond
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		c := bus.StageConfig{Full: bus.Credit, Order: bus.ByKey, Blocking: true, Concurrency: 8}
		s := bustest.Stage(t, b, "deliver", c, func(_ context.Context, e *bus.Envelope) error {
			if time.Sleep(service); e.Payload == 200 {
				time.Sleep(slow)
			}
			return nil
		})
		most := 0
		for i := range 600 {
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: "k", Payload: i}))
			most = max(most, readStage(s).Depth)
		}
		assert.Less(t, most, int(2*slow/service), "the longest queue")
		bustest.Drain(t, b)
	})
}

// The line is longer than the room that the key gets when it is found stuck, and no call ends meanwhile.
func TestARunOfAKeyThatHangsDoesNotStopTheProducer(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		gate := bustest.NewGate()
		c := bus.StageConfig{Full: bus.Credit, Order: bus.ByKey, Blocking: true, Concurrency: 8}
		s := bustest.Stage(t, b, "deliver", c, func(ctx context.Context, e *bus.Envelope) error {
			if time.Sleep(10 * time.Millisecond); e.Key == "hangs" {
				return gate.Wait(ctx)
			}
			return nil
		})
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		for i := range 500 {
			require.NoError(t, s.Publish(ctx, &bus.Envelope{Key: fmt.Sprint(i)}))
		}
		time.Sleep(time.Second)
		for range 400 {
			require.NoError(t, s.Publish(ctx, &bus.Envelope{Key: "hangs"}))
			time.Sleep(time.Millisecond)
		}
		_, err := s.Call(ctx, &bus.Envelope{Key: "healthy"})
		require.NoError(t, err)
		gate.Open()
		bustest.Drain(t, b)
	})
}
