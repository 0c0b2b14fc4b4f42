package bus_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// requireSpentRises looks each second at two calls that began just now, of 3 and 7 seconds.
func requireSpentRises(t *testing.T, s *bus.Stage) {
	t.Helper()
	var st bus.StageStats
	for secs := range 10 {
		synctest.Wait()
		s.ReadStats(&st)
		require.InDelta(t, min(secs, 3)+min(secs, 7), st.Service.Seconds()+st.InFlightSeconds, .01, "after %d s", secs)
		time.Sleep(time.Second)
	}
	require.Zero(t, st.InFlightSeconds)
}

func TestTimeInHandlersRisesAsItIsSpent(t *testing.T) {
	for name, cfg := range map[string]bus.StageConfig{
		"plain":       {},
		"exact":       {ExactTiming: true},
		"blocking":    {Blocking: true},
		"over a time": {HandlerTimeout: 2 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			inBothModes(t, func(t *testing.T, b *bus.Bus) {
				cfg.Concurrency = 8
				s := bustest.Stage(t, b, "work", cfg, func(_ context.Context, e *bus.Envelope) error {
					if time.Sleep(e.Payload.(time.Duration)); e.Payload == 3*time.Second {
						return errors.New("a failure has taken its time, too")
					}
					return nil
				})
				for _, d := range []time.Duration{3 * time.Second, 7 * time.Second} {
					require.NoError(t, s.TryPublish(&bus.Envelope{Payload: d}))
					synctest.Wait()
				}
				requireSpentRises(t, s)
				bustest.Drain(t, b)
			})
		})
	}
}

func TestTimeWithConsumersRisesAsItIsSpent(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		s, err := b.Stage("work", bus.StageConfig{Pull: true, MaxOutstanding: 8, Lease: 7 * time.Second})
		require.NoError(t, err)
		for i := range 2 {
			require.NoError(t, s.TryPublish(&bus.Envelope{}))
			l, err := s.Receive(t.Context())
			require.NoError(t, err)
			if i == 0 { // the other lapses
				time.AfterFunc(3*time.Second, func() { _ = l.Ack() })
			}
		}
		requireSpentRises(t, s)
		bustest.RequireBalanced(t, b)
	})
}
