package bus

import (
	"context"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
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

// The line is only pretended: a real one is gone before anybody can look at what it has done.
func TestAFastStageLetsExecutorsGoWhileTwoWaitForItsLock(t *testing.T) {
	const width, batch, count = 8, 2, 500
	synctest.Test(t, func(t *testing.T) {
		b, err := New(Config{})
		require.NoError(t, err)
		s, err := b.Stage("s", StageConfig{Concurrency: width, Batch: batch})
		require.NoError(t, err)
		require.NoError(t, s.Handle(func(context.Context, *Envelope) error {
			time.Sleep(time.Microsecond)
			return nil
		}))
		require.NoError(t, b.Start())
		for range count {
			require.NoError(t, s.TryPublish(&Envelope{}))
		}
		synctest.Wait()
		for _, step := range []struct{ line, atWork int }{{0, width}, {1, width}, {2, 1}, {0, width}} {
			s.mu.Lock()
			s.mu.returning.Add(int32(step.line))
			if assert.Equal(t, step.atWork > 1, s.worthAnotherLocked()) { // else who is let go is started again, without end
				s.mu.Unlock()
				synctest.Sleep(3 * batch * time.Microsecond)
				s.mu.Lock()
			}
			assert.Equal(t, step.atWork, s.mu.active, "%d in line", step.line)
			s.mu.returning.Add(-int32(step.line))
			s.mu.Unlock()
		}
		report, err := b.Shutdown(t.Context())
		require.NoError(t, err)
		require.EqualValues(t, count, report.Stats.Completed)
		require.NoError(t, report.Stats.Check())
	})
}
