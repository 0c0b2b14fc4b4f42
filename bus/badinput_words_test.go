package bus_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/retry"
)

// inBothModes runs f on a started bus without shards, and on one with four.
func inBothModes(t *testing.T, f func(t *testing.T, b *bus.Bus)) {
	t.Helper()
	for _, shards := range []int{0, 4} {
		onShards(t, fmt.Sprint(shards, " shards"), shards, f)
	}
}

// Who has chosen to wait and is refused all the same is told by which bound.
func TestRefusalNamesWhatEndedTheWait(t *testing.T) {
	for _, full := range []bus.FullPolicy{bus.Block, bus.Credit} {
		inBothModes(t, func(t *testing.T, b *bus.Bus) {
			gate := bustest.NewGate()
			defer gate.Open()
			c := bus.StageConfig{Capacity: 1, Concurrency: 1, Blocking: true, Full: full, MaxWaiters: 1, HopTimeout: 3 * time.Second}
			s := bustest.Stage(t, b, "s", c, gate.Handler(nil))
			for s.TryPublish(&bus.Envelope{}) == nil {
				synctest.Wait()
			}
			inside := make(chan error, 1)
			from := bustest.Stage(t, b, "from", bus.StageConfig{Blocking: true}, func(ctx context.Context, _ *bus.Envelope) error {
				inside <- s.Publish(ctx, &bus.Envelope{})
				return nil
			})
			require.NoError(t, from.TryPublish(&bus.Envelope{}))
			synctest.Wait()
			err := s.Publish(t.Context(), &bus.Envelope{})
			require.ErrorIs(t, err, bus.ErrRejected)
			require.ErrorContains(t, err, "MaxWaiters of 1")
			require.Same(t, err, s.Publish(t.Context(), &bus.Envelope{}), "shared, so that it allocates nothing")
			require.NotContains(t, s.TryPublish(&bus.Envelope{}).Error(), "MaxWaiters")
			err = <-inside
			require.ErrorIs(t, err, bus.ErrRejected)
			require.ErrorContains(t, err, "HopTimeout of 3s")
		})
	}
}

func TestFailedHopSaysWhyAndAfterHowManyAttempts(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		c := bus.StageConfig{Retry: retry.Policy{MaxAttempts: 2}}
		a := bustest.Stage(t, b, "a", c, func(_ context.Context, e *bus.Envelope) error {
			if e.Attempt() == 1 {
				return errFails
			}
			return nil
		})
		bustest.Stage(t, b, "ints", bus.StageConfig{Accepts: bus.TypeOf[int]()}, acknowledge)
		bustest.Stage(t, b, "bare", bus.StageConfig{}, nil)
		for to, want := range map[string]string{
			"ints": "payload is string, not int", "nope": "no stage of that name is registered", "bare": "it has no handler",
		} {
			r, err := a.Call(t.Context(), &bus.Envelope{Payload: "text", Slip: bus.Via(to)})
			require.NoError(t, err)
			require.Equal(t, "a", r.Stage)
			require.Equal(t, 2, r.Attempts, to)
			l, ok := b.Letters().Get(r.ID)
			require.True(t, ok)
			require.Equal(t, 2, l.Attempts, to)
			require.Contains(t, l.Error, want)
		}
		attempts := make(chan int, 1)
		bustest.Stage(t, b, "nope", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
			attempts <- e.Attempt()
			return nil
		})
		must(b.Letters().Redrive(t.Context(), bus.RedriveOptions{Filter: bus.LetterFilter{Stage: "nope"}}))
		require.Equal(t, 1, <-attempts)
	})
}

func TestEndOfAPublishNamesTheSubscriberThatFailed(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		topic := bustest.Stage(t, b, "t", bus.StageConfig{Delivery: bus.PubSub}, nil)
		must(topic.Subscribe("well", bus.StageConfig{}, bus.LagWait, acknowledge))
		c := bus.StageConfig{Retry: retry.Policy{MaxAttempts: 3}}
		must(topic.Subscribe("ill", c, bus.LagWait, func(_ context.Context, e *bus.Envelope) error {
			if e.Payload == "push" {
				e.Push("t.well")
				return nil
			}
			return errFails
		}))
		r := must(topic.Call(t.Context(), &bus.Envelope{}))
		require.ErrorContains(t, r.Error(), `at stage "t" (attempts), by its copy at "t.ill" after 3 attempts`)
		r = must(topic.Call(t.Context(), &bus.Envelope{Payload: "push"}))
		require.ErrorContains(t, r.Error(), "a subscriber's copy cannot hop")
	})
}

func TestNilArgumentsDoNotPanic(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Pull: true}, nil)
		missing, _ := b.Lookup("missing")
		var none context.Context
		for name, f := range map[string]func(){
			"CallAs": func() {
				_, _, err := missing.CallAs[int](t.Context(), &bus.Envelope{})
				require.ErrorIs(t, err, bus.ErrInvalid)
			},
			"WatchStates":     func() { defer b.WatchStates(nil)(); s.Suspend(bus.Hold{}) },
			"Bus.ReadStats":   func() { b.ReadStats(nil) },
			"Stage.ReadStats": func() { s.ReadStats(nil) },
			"ReadCredit":      func() { s.ReadCredit(nil) },
			"ReadShard":       func() { require.Equal(t, b.Shards() > 0, s.ReadShard(0, nil)) },
			"Since":           func() { require.Zero(t, new(bus.Timing).Since(nil)) },
			"Local.Get":       func() { require.Nil(t, new(bus.Local[int]).Get(none)) },
		} {
			assert.NotPanics(t, f, name)
		}
		require.Zero(t, bustest.RequireBalanced(t, b).Panics)
		_, err := b.CheckTune(nil)
		assert.ErrorContains(t, err, "change is nil")
		_, err = s.CheckTune(nil)
		assert.ErrorContains(t, err, "change is nil")
		_, err = s.PublishAt(none, time.Now(), &bus.Envelope{})
		assert.ErrorIs(t, err, bus.ErrInvalid)
		_, err = s.Receive(none)
		assert.ErrorContains(t, err, "ctx is nil")
		_, err = s.ReceiveBatch(t.Context(), nil)
		assert.ErrorContains(t, err, "len(dst) is 0")
		_, err = s.PublishBatch(t.Context(), make([]bus.Envelope, 2), []error{})
		require.ErrorContains(t, err, "len(verdicts) is 0: must be 2, the number of envelopes")
	})
}

func TestRegistrationNamesAllFaultsAtOnce(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		bad := bus.StageConfig{Capacity: -1, DeadLetterTo: "nope"}
		_, err := b.Stage("s", bad)
		assert.ErrorContains(t, err, "Capacity is -1")
		assert.ErrorContains(t, err, `DeadLetterTo is "nope"`)
		topic := bustest.Stage(t, b, "t", bus.StageConfig{Delivery: bus.PubSub}, nil)
		_, err = topic.Subscribe("a/b", bad, 9, nil)
		for _, want := range []string{"lag is", "handler is nil", "byte '/'", "Capacity is -1", `DeadLetterTo is "nope"`} {
			assert.ErrorContains(t, err, want)
		}
		require.ErrorIs(t, err, bus.ErrInvalid)
		require.Len(t, b.Stages(), 1)
	})
}

func TestAFullTopicBlamesNoSubscriberThatKeepsUp(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		bustest.Stage(t, b, "next", bus.StageConfig{Capacity: 1, NoHandler: bus.NoHandlerHold}, nil)
		later, onward := must(b.Stage("later", bus.StageConfig{Delivery: bus.PubSub, Capacity: 2})), topicOf(t, b, bus.StageConfig{Capacity: 2})
		subscribe(t, later, "sub", bus.StageConfig{}, bus.LagWait, ack)
		subscribe(t, onward, "sub", bus.StageConfig{}, bus.LagWait, ack)
		bustest.Start(t, b)
		var err error
		for range 2 {
			must(later.PublishAfter(t.Context(), time.Minute, &bus.Envelope{}))
		}
		for err == nil {
			err = onward.TryPublish(&bus.Envelope{Slip: bus.Via("next")})
			synctest.Wait()
		}
		assert.ErrorContains(t, later.TryPublish(&bus.Envelope{}), "wait for their time")
		assert.ErrorContains(t, err, `waits for room in stage "next"`)
		_ = b.Close() // it tells of those that wait
	})
}

func TestAHopErrorNamesTheTimeoutThatHeld(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		gate := bustest.NewGate()
		defer gate.Open()
		a := bustest.Stage(t, b, "a", bus.StageConfig{EgressCap: 5}, ack)
		next := bustest.Stage(t, b, "next", bus.StageConfig{Capacity: 1, HopTimeout: time.Hour}, gate.Handler(nil))
		bustest.Start(t, b)
		publish(t, next, bus.Slip{}, nil, 1, 2)
		publish(t, a, bus.Via("next"), nil, 3, 4) // 3 gets the place above the capacity
		require.NoError(t, next.Tune(func(c *bus.StageConfig) { c.HopTimeout = time.Second }))
		time.Sleep(2 * time.Hour)
		letters := b.Letters().List(bus.LetterFilter{})
		require.Len(t, letters, 1)
		require.Contains(t, letters[0].Error, "no room for 1h0m0s")
	})
}

func TestFaultsQuoteANameOnce(t *testing.T) {
	const rule = `"a b": byte ' ' at 1: only ASCII`
	_, err := bus.New(bus.Config{Name: "a b"})
	assert.ErrorContains(t, err, "config: Name is "+rule)
	_, err = bus.New(bus.Config{Name: strings.Repeat("x", 1000)})
	assert.ErrorContains(t, err, `Name is "`+strings.Repeat("x", 40)+`"...: has 1000 bytes`)

	b := newBus(t, bus.Config{})
	for told, c := range map[string]bus.StageConfig{
		"Classes[0].Name is " + rule:                     {Classes: []bus.Class{{Name: "a b"}}},
		`Classes[1].Name is "a": must be unique`:         {Classes: []bus.Class{{Name: "a"}, {Name: "a"}}},
		`DeadLetterTo is "s": must not be the stage`:     {DeadLetterTo: "s"},
		`DeadLetterTo is "gone ": must be a registered `: {DeadLetterTo: "gone "},
	} {
		_, err = b.Stage("s", c)
		assert.ErrorContains(t, err, told)
	}
	s := addStage(t, b, "s", bus.StageConfig{Classes: []bus.Class{{Name: "a"}}}, nil)
	for class, told := range map[string]string{"a b": "Class is " + rule, "b": `Class is "b": must be one of`} {
		_, err = s.NewProducer(bus.ProducerConfig{Class: class})
		assert.ErrorContains(t, err, told)
	}
	finish(t, b)
}

// NoHandler and MaxOutstanding follow from Pull: nobody has asked to change them.
func TestChangeOfPullIsOneFault(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		for _, pull := range []bool{false, true} {
			name := fmt.Sprint("pull-", pull)
			s := addStage(t, b, name, bus.StageConfig{Pull: pull, Concurrency: 1}, nil)
			_, again := b.Stage(name, bus.StageConfig{Pull: !pull, Concurrency: 1})
			for _, err := range []error{s.Tune(func(c *bus.StageConfig) { c.Pull = !pull }), again} {
				require.ErrorIs(t, err, bus.ErrConflict)
				assert.ErrorContains(t, err, fmt.Sprintf("Pull is %v, not %v", pull, !pull))
				assert.NotRegexp(t, "NoHandler|MaxOutstanding", err.Error())
			}
		}
	})
}
