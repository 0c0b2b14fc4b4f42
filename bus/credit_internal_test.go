package bus

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// Who finds no credit looks for some with those producers that have been granted
// any, not with all: there may be thousands, each of them at the door.
func TestCreditIsSoughtWhereItIs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, err := New(Config{})
		require.NoError(t, err)
		s, err := b.Stage("s", StageConfig{Full: Credit, Credit: CreditConfig{Window: 4}})
		require.NoError(t, err)
		require.NoError(t, s.Handle(func(context.Context, *Envelope) error { return nil }))
		require.NoError(t, b.Start())
		var all []*Producer
		for range 2 * maxLanes {
			p := s.Producer()
			require.NoError(t, p.Acquire(t.Context(), 1))
			require.NoError(t, p.Publish(t.Context(), &Envelope{}))
			synctest.Wait()
			all = append(all, p)
		}
		require.NoError(t, all[0].Acquire(t.Context(), 4))
		require.ErrorIs(t, all[1].TryPublish(&Envelope{}), ErrNoCredit)
		s.mu.Lock()
		require.Len(t, s.mu.desk.ahead, 1)
		require.Greater(t, len(s.mu.desk.accounts), 2*maxLanes)
		s.mu.Unlock()
		for _, p := range all {
			p.Close()
		}
		s.mu.Lock()
		require.Empty(t, s.mu.desk.ahead, "nothing is kept of those that are closed")
		s.mu.Unlock()
		_, err = b.Shutdown(t.Context())
		require.NoError(t, err)
	})
}

// A window in which fast handlers get no full claims would stay that small.
func TestCreditWindowHasRoomForClaims(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, err := New(Config{})
		require.NoError(t, err)
		s, err := b.Stage("s", StageConfig{Full: Credit, Capacity: 1000, Concurrency: 2})
		require.NoError(t, err)
		require.NoError(t, s.Handle(func(context.Context, *Envelope) error {
			time.Sleep(slowHandler - 1)
			return nil
		}))
		require.NoError(t, b.Start())
		for range 20_000 {
			require.NoError(t, s.Publish(t.Context(), &Envelope{}))
		}
		var c CreditState
		s.ReadCredit(&c)
		require.Equal(t, 4*mostBatch, c.Window, "%+v", c)
		require.NoError(t, s.Tune(func(c *StageConfig) { c.Capacity = 10 }))
		s.ReadCredit(&c)
		require.Equal(t, 10, c.Window)
		_, err = b.Shutdown(t.Context())
		require.NoError(t, err)
	})
}
