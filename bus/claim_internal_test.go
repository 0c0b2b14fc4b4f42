package bus

import (
	"context"
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"
)

// In real time: no virtual time passes while somebody waits for a lock.
func TestAClaimBeginsWhenItsExecutorHasTheLock(t *testing.T) {
	b, err := New(Config{})
	require.NoError(t, err)
	s, err := b.Stage("s", StageConfig{Concurrency: 1})
	require.NoError(t, err)
	called, goOn := make(chan struct{}), make(chan struct{})
	require.NoError(t, s.Handle(func(context.Context, *Envelope) error {
		called <- struct{}{}
		<-goOn
		return nil
	}))
	require.NoError(t, b.Start())
	require.NoError(t, s.TryPublish(&Envelope{}))
	<-called
	require.NoError(t, s.TryPublish(&Envelope{}))

	s.mu.Lock()
	for goOn <- (struct{}{}); s.mu.returning.Load() == 0; {
		runtime.Gosched()
	}
	unlocked := b.clock.Now()
	s.mu.Unlock()
	<-called
	s.mu.Lock()
	start := s.mu.execs[0].start
	s.mu.Unlock()
	close(goOn)

	report, err := b.Shutdown(t.Context())
	require.NoError(t, err)
	require.GreaterOrEqual(t, start, unlocked)
	require.EqualValues(t, 2, report.Stats.Completed)
	require.NoError(t, report.Stats.Check())
}
