package bus

import (
	"context"
	"sync"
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

// Those who have only what they may keep are not looked at again, until they get more or may keep less.
func TestCreditIsNotSoughtWhereItIsKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n = 2 * maxLanes
		b, err := New(Config{})
		require.NoError(t, err)
		s, err := b.Stage("s", StageConfig{Capacity: 8 * n, Full: Credit, Credit: CreditConfig{Window: 8 * n}})
		require.NoError(t, err)
		require.NoError(t, b.Start())
		// recall returns how many credits are left in hand, and how many accounts the next one looks at.
		recall := func() []int {
			s.mu.Lock()
			defer s.unlockAndStart()
			d := s.mu.desk
			d.recallLocked()
			return []int{d.ledger.Unspent(), len(d.ahead) - d.keeping}
		}
		var all []*Producer
		for range maxLanes + n {
			all = append(all, s.Producer())
		}
		laneless := all[maxLanes:]
		for _, p := range laneless {
			s.mu.Lock()
			s.mu.desk.open(p.acct)
			require.GreaterOrEqual(t, s.mu.desk.grantLocked(p.acct, 3, 3), 3)
			s.mu.Unlock()
			recall()
		}
		require.Equal(t, []int{2 * n, 0}, recall())
		s.mu.Lock()
		require.Positive(t, s.mu.desk.grantLocked(laneless[7].acct, 3, 3))
		s.mu.Unlock()
		laneless[3].Close()
		require.Equal(t, []int{2 * (n - 1), 0}, recall(), "after one got more and another has left")
		require.NoError(t, s.Tune(func(c *StageConfig) { c.Credit.Exclusive = 1 }))
		require.Equal(t, []int{n - 1, 0}, recall(), "when they may keep less")
		for _, p := range all {
			p.Close()
		}
		require.Equal(t, []int{0, 0}, recall())
		r, err := b.Shutdown(t.Context())
		require.NoError(t, err)
		require.NoError(t, r.Stats.Check())
	})
}

// The watchdog can do nothing for who waits for more than is free, or at a stage that is suspended.
func TestWatchdogRestsBesideAWaitThatItCannotEnd(t *testing.T) {
	for _, shards := range []int{0, 1, 3} {
		for _, suspended := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				b, err := New(Config{Shards: shards})
				require.NoError(t, err)
				defer func() { _ = b.Close() }()
				s, err := b.Stage("s", StageConfig{Full: Credit, Credit: CreditConfig{Window: 24}})
				require.NoError(t, err)
				hung := make(chan struct{})
				free := sync.OnceFunc(func() { close(hung) })
				defer free()
				require.NoError(t, s.Handle(func(context.Context, *Envelope) error { <-hung; return nil }))
				require.NoError(t, b.Start())
				p, want := s.Producer(), 4
				for range 21 {
					require.NoError(t, p.Publish(t.Context(), &Envelope{}))
				}
				if suspended {
					s.Suspend(Hold{By: "test"})
					want = 1
				}
				got := make(chan error, 1)
				go func() { got <- p.Acquire(t.Context(), want) }()
				synctest.Sleep(time.Second)
				require.Empty(t, got)
				require.False(t, b.watching.Load(), "%d shards, suspended: %v", shards, suspended)
				s.Resume("test")
				free()
				require.NoError(t, <-got)
			})
		}
	}
}
