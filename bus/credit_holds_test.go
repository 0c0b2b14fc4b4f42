package bus_test

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/reason"
)

func TestAHandlerThatWaitsForACreditGetsItDuringAPauseAndADrain(t *testing.T) {
	for _, why := range []reason.Reason{reason.Paused, reason.Closed} {
		inBothModes(t, func(t *testing.T, b *bus.Bus) {
			gate, c := bustest.NewGate(), credit(1)
			defer gate.Open()
			c.Blocking = true
			s := bustest.Stage(t, b, "s", c, gate.Handler(nil))
			require.NoError(t, s.TryPublish(&bus.Envelope{}))
			said := make(chan error, 1)
			inside := bustest.Stage(t, b, "inside", bus.StageConfig{}, func(ctx context.Context, _ *bus.Envelope) error {
				said <- s.Publish(ctx, &bus.Envelope{})
				return nil
			})
			require.NoError(t, inside.TryPublish(&bus.Envelope{}))
			synctest.Wait()

			if why == reason.Paused {
				b.Pause(bus.Hold{})
			} else {
				go func() {
					_, err := b.Shutdown(context.Background())
					assert.NoError(t, err)
				}()
			}
			synctest.Wait()
			require.Empty(t, said)
			p := s.Producer()
			defer p.Close()
			require.Equal(t, why, p.Blocked().Reason)
			gate.Open()
			require.NoError(t, <-said)
		})
	}
}

func TestASuspendedStageGrantsNoCreditToAProducer(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", credit(8), ack)
		p := s.Producer()
		defer p.Close()
		require.NoError(t, p.TryPublish(&bus.Envelope{}))
		s.Suspend(bus.Hold{})
		defer s.Resume("")
		require.ErrorIs(t, p.TryPublish(&bus.Envelope{}), bus.ErrNoCredit)
		require.ErrorIs(t, p.TryPublish(&bus.Envelope{Meta: &bus.Meta{Idempotency: "once"}}), bus.ErrNoCredit)
		require.ErrorIs(t, p.TryAcquire(1), bus.ErrNoCredit)
	})
}
