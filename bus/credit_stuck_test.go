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
		for _, pull := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", pull ", pull), func(t *testing.T) {
				bustest.Run(t, c, func(t *testing.T, b *bus.Bus) { feedBesideAHungCall(t, b, pull) })
			})
		}
	}
}

// eightWorkers makes a stage with Credit and ByKey, in which eight handlers or eight consumers call h.
func eightWorkers(t *testing.T, b *bus.Bus, pull bool, h bus.Handler) *bus.Stage {
	t.Helper()
	if !pull {
		return bustest.Stage(t, b, "deliver", bus.StageConfig{Full: bus.Credit, Order: bus.ByKey, Blocking: true, Concurrency: 8}, h)
	}
	s := bustest.Stage(t, b, "deliver", bus.StageConfig{Full: bus.Credit, Order: bus.ByKey, Pull: true}, nil)
	for range 8 {
		go consumeEach(s, func(l *bus.Lease) {
			if h(l.Context(), l.Envelope()) == nil {
				assert.NoError(t, l.Ack())
			}
		})
	}
	return s
}

func feedBesideAHungCall(t *testing.T, b *bus.Bus, pull bool) {
	const envelopes, warm, gap = 1500, 200, 4 * time.Millisecond
	gate := bustest.NewGate()
	s := eightWorkers(t, b, pull, func(ctx context.Context, e *bus.Envelope) error {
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

// hanging is a stage whose calls take as long as their payloads say, or hang without one.
type hanging struct {
	*bus.Stage
	gate *bustest.Gate
}

func newHanging(t *testing.T, b *bus.Bus, window int) hanging {
	t.Helper()
	gate := bustest.NewGate()
	c := bus.StageConfig{Full: bus.Credit, Order: bus.ByKey, Blocking: true, Concurrency: 8, Credit: bus.CreditConfig{Window: window}}
	return hanging{bustest.Stage(t, b, "deliver", c, func(ctx context.Context, e *bus.Envelope) error {
		d, ok := e.Payload.(time.Duration)
		if time.Sleep(d); ok {
			return nil
		}
		return gate.Wait(ctx)
	}), gate}
}

// fill does some healthy work, and then gives all credits to a key that hangs.
func (h hanging) fill(t *testing.T) {
	t.Helper()
	for i := range 1000 {
		require.NoError(t, h.Publish(t.Context(), &bus.Envelope{Key: fmt.Sprint(i), Payload: 10 * time.Millisecond}))
	}
	time.Sleep(time.Second)
	for h.TryPublish(&bus.Envelope{Key: "hangs"}) == nil {
		time.Sleep(time.Millisecond)
	}
}

// requireRoomSoon ends the test. Nobody waits for a credit meanwhile.
func (h hanging) requireRoomSoon(t *testing.T, b *bus.Bus) {
	t.Helper()
	time.Sleep(2 * time.Second)
	require.NoError(t, h.TryPublish(&bus.Envelope{Key: "healthy", Payload: time.Millisecond}))
	h.gate.Open()
	bustest.Drain(t, b)
}

// The look that was asked for while calls took minutes is still far off.
func TestAKeyIsFoundStuckSoonAfterCallsHaveBecomeQuick(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		h := newHanging(t, b, 0)
		bustest.Start(t, b)
		for _, d := range []time.Duration{time.Minute, time.Millisecond, time.Millisecond} {
			require.NoError(t, h.Publish(t.Context(), &bus.Envelope{Key: "k", Payload: d}))
		}
		time.Sleep(time.Minute + time.Second)
		h.fill(t)
		h.requireRoomSoon(t, b)
	})
}

func TestAStuckKeyGetsRoomWhenTheWindowBecomesAdaptive(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		h := newHanging(t, b, 200)
		h.fill(t)
		time.Sleep(time.Minute)
		require.NoError(t, h.Tune(func(c *bus.StageConfig) { c.Credit.Window = 0 }))
		h.requireRoomSoon(t, b)
	})
}

// After a move no executor has the key any more. More handlers are the usual answer to calls that hang.
func TestAStuckKeyGetsRoomAfterItsStageHasMoved(t *testing.T) {
	for name, move := range map[string]func(*bus.Bus, hanging) error{
		"shards":   func(b *bus.Bus, _ hanging) error { return b.Tune(func(c *bus.Config) { c.Shards = 3 }) },
		"handlers": func(_ *bus.Bus, h hanging) error { return h.Tune(func(c *bus.StageConfig) { c.Concurrency = 16 }) },
	} {
		for _, after := range []time.Duration{0, time.Minute} {
			onShards(t, fmt.Sprint(name, " after ", after), 4, func(t *testing.T, b *bus.Bus) {
				h := newHanging(t, b, 0)
				h.fill(t)
				time.Sleep(after)
				require.NoError(t, move(b, h))
				for range 400 {
					_ = h.TryPublish(&bus.Envelope{Key: "hangs"})
				}
				time.Sleep(5 * time.Second)
				h.requireRoomSoon(t, b)
			})
		}
	}
}

// No call has ended on a new shard, and none will while the key's line has all credits.
func TestAStuckKeyGetsRoomOnANewShard(t *testing.T) {
	for _, shards := range []int{2, 4, 8} {
		for _, after := range []time.Duration{0, time.Minute} {
			onShards(t, fmt.Sprint(shards, " shards after ", after), 1, func(t *testing.T, b *bus.Bus) {
				h := newHanging(t, b, 0)
				h.fill(t)
				time.Sleep(after)
				require.NoError(t, b.Tune(func(c *bus.Config) { c.Shards = shards }))
				for range 400 {
					_ = h.TryPublish(&bus.Envelope{Key: "hangs"})
				}
				time.Sleep(5 * time.Second)
				h.requireRoomSoon(t, b)
			})
		}
	}
}

// A consumer that acks all that it has every few seconds is not stuck, although nothing has been measured at first.
func TestFirstDeliveriesOfSecondsGetNoRoomForTheirLines(t *testing.T) {
	sheddingEverywhere(t, "pull", func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "deliver", bus.StageConfig{Full: bus.Credit, Order: bus.ByKey, Pull: true}, nil)
		pullers(t, s, 8, 5*time.Second)
		first := windowNowOf(s)
		for range 1000 {
			_ = s.TryPublish(&bus.Envelope{Key: "k"})
			time.Sleep(4 * time.Millisecond)
		}
		assert.LessOrEqual(t, windowNowOf(s), first)
		time.Sleep(2 * time.Hour)
		bustest.Drain(t, b)
	})
}
