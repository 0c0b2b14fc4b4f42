package bus

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// The wait is only pretended: no virtual time passes while a goroutine waits for a processor.
func TestAWaitForAProcessorDoesNotMakeAStageSlow(t *testing.T) {
	const wait, quick = 10 * slowHandler, 40 * time.Nanosecond
	for name, tc := range map[string]struct {
		call   time.Duration
		meddle func(*executor)
		slow   bool
	}{
		"quick calls":                    {call: quick},
		"slow calls":                     {call: slowHandler, slow: true},
		"quick calls before a slow hook": {call: quick, slow: true, meddle: func(ex *executor) { ex.c.Items[0].Slip = Via("nowhere") }},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b, err := New(Config{Hooks: Hooks{DeadLetter: func(LetterInfo) { time.Sleep(slowHandler) }}})
				require.NoError(t, err)
				s, err := b.Stage("s", StageConfig{Concurrency: 2})
				require.NoError(t, err)
				require.NoError(t, s.Handle(Typed(func(_ context.Context, d time.Duration, _ *Envelope) error {
					time.Sleep(d)
					return nil
				})))
				require.NoError(t, b.Start())
				require.NoError(t, s.TryPublish(&Envelope{Payload: 3 * wait})) // another one is at work
				synctest.Wait()

				s.mu.Lock()
				s.free.Add(-1)
				s.admitLocked(&Envelope{Payload: tc.call}, nil, b.clock.Tick())
				ex := s.unlockWithClaim(b.clock.Tick())
				if tc.meddle != nil {
					tc.meddle(ex)
				}
				time.Sleep(wait)
				ex.launch()
				time.Sleep(wait)
				var st StageStats
				slow := s.slow.Load()
				s.ReadStats(&st)

				report, err := b.Shutdown(t.Context())
				require.NoError(t, err)
				require.NoError(t, report.Stats.Check())
				require.Equal(t, tc.slow, slow)
				require.GreaterOrEqual(t, st.Service.Max(), wait, "the executor was taken for so long")
			})
		})
	}
}
