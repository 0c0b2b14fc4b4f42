package bus_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/retry"
)

// Where one error of the bus is the cause of another, package and stage are named once.
func TestRefusalHasOnePrefix(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		plain := bustest.Stage(t, b, "plain", bus.StageConfig{Accepts: bus.TypeOf[int]()}, nil)
		s := bustest.Stage(t, b, "s", bus.StageConfig{Full: bus.Credit}, nil)
		p, other, closed := s.Producer(), plain.Producer(), s.Producer()
		defer p.Close()
		defer other.Close()
		closed.Close()
		for want, err := range map[string]error{
			`"s" refused (invalid): n is -1: must be 1 or more`:                           p.TryAcquire(-1),
			`"s" refused (invalid): n is 0: must be 1 or more`:                            p.Acquire(t.Context(), 0),
			`"s" refused (invalid): Producer is closed: must be open to acquire credits`:  closed.TryAcquire(1),
			`"plain" refused (invalid): Full is block: must be credit to acquire credits`: other.TryAcquire(1),
		} {
			assert.ErrorIs(t, err, bus.ErrInvalid)
			assert.EqualError(t, err, "bus: stage "+want)
		}
		require.EqualError(t, plain.TryPublish(&bus.Envelope{Payload: ""}), `bus: stage "plain" refused (type): payload is string, not int`)
	})
}

func TestEndErrorHasOnePrefix(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, bus.Typed(func(_ context.Context, f func() error, _ *bus.Envelope) error { return f() }))
		for want, payload := range map[string]any{
			"payload is int, not func() error": 1,
			"dead letter: no use":              func() error { return bus.DeadLetter("no use") },
			"handler panicked: oh":             func() error { panic("oh") },
			"bus: line 7 is late":              func() error { return errors.New("bus: line 7 is late") }, // the program's own words stay
			`hop from "s" to "nope" refused (no_stage): no stage of that name is registered`: func() error { return nil },
		} {
			r, err := s.Call(t.Context(), &bus.Envelope{Payload: payload, Slip: bus.Via("nope")})
			require.NoError(t, err)
			assert.EqualError(t, r.Error(), fmt.Sprintf("bus: envelope %d dead-lettered at stage %q (%s) after 1 attempt: %s", r.ID, r.Stage, r.Reason, want))
		}
	})
}

func TestClosedBusHasOnePrefix(t *testing.T) {
	b := newBus(t, bus.Config{Name: "shop"})
	require.NoError(t, b.Close())
	for _, err := range []error{b.Start(), b.Tune(func(*bus.Config) {})} {
		assert.ErrorIs(t, err, bus.ErrClosed)
		assert.ErrorContains(t, err, `bus: closed: bus "shop" cannot `)
	}
}

// Each fault of Retry reads like those of the other fields, and names the stage.
func TestFaultsOfRetryNameTheStage(t *testing.T) {
	b := newBus(t, bus.Config{})
	_, err := b.Stage("s", bus.StageConfig{Retry: retry.Policy{MaxAttempts: -1, MaxElapsed: -1}})
	require.ErrorIs(t, err, bus.ErrInvalid)
	require.EqualError(t, err, `bus: invalid argument: stage "s": Retry.MaxAttempts is -1: must be 0 (one attempt) or more
bus: invalid argument: stage "s": Retry.MaxElapsed is -1ns: must be 0 (no bound) or more`)
	finish(t, b)
}
