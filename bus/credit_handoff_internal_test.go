package bus

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// In virtual time a producer runs as soon as it is woken: a timer stands in for one that finds no processor.
func TestTheWaitForAWokenProducerIsNoServiceTime(t *testing.T) {
	const calls, call, wait = 20, time.Millisecond, 50 * time.Millisecond
	for _, shards := range []int{0, 1} {
		synctest.Test(t, func(t *testing.T) {
			b, err := New(Config{Shards: shards})
			require.NoError(t, err)
			s, err := b.Stage("s", StageConfig{Concurrency: 1})
			require.NoError(t, err)
			require.NoError(t, s.Handle(func(context.Context, *Envelope) error {
				time.Sleep(call)
				w := b.worker()
				w.woke = true
				w.woken.Add(1)
				time.AfterFunc(wait, w.woken.Done)
				return nil
			}))
			require.NoError(t, b.Start())
			for range calls {
				require.NoError(t, s.TryPublish(&Envelope{}))
			}
			report, err := b.Shutdown(t.Context())
			require.NoError(t, err)
			require.NoError(t, report.Stats.Check())
			require.Greater(t, report.Took, (calls-1)*wait, "it waits once it knows that calls are slow")
			require.InEpsilon(t, float64(call), float64(report.Stats.Stages[0].Service.Max()), 0.1)
		})
	}
}
