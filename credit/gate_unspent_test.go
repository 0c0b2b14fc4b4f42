package credit_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/credit"
)

// pacedGate returns an adaptive gate that has learnt that it does one unit a millisecond.
func pacedGate(t *testing.T) *credit.Gate {
	t.Helper()
	g := newGate(t, credit.GateConfig{Size: credit.Sizing{Workers: 1}})
	p := producer(t, g)
	defer p.Close()
	for range 50 {
		require.NoError(t, p.Use(t.Context()))
		time.Sleep(time.Millisecond)
		g.Done(1, time.Millisecond)
	}
	require.Less(t, g.State().Window, 8)
	return g
}

func TestAnAdaptiveGateMakesRoomForCreditsInHandAtThePaceOfItsWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := pacedGate(t)
		silent, p := producer(t, g), producer(t, g)
		require.NoError(t, silent.Acquire(t.Context(), 100))
		began := time.Now()
		require.NoError(t, p.Use(t.Context()))
		require.InDelta(t, 100*time.Millisecond, time.Since(began), float64(40*time.Millisecond))
		require.Equal(t, 100, silent.Credits())

		time.Sleep(2 * time.Second)
		used := 0
		for p.TryUse() == nil {
			used++
		}
		require.Less(t, used, 10, "the room has lapsed with the credits")
		require.Zero(t, silent.Credits())
		balanced(t, g)
	})
}

func TestAnEmptyGateGrowsForTryAcquire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := pacedGate(t)
		p := producer(t, g)
		require.NoError(t, p.TryAcquire(32))
		require.ErrorIs(t, p.TryAcquire(32), credit.ErrNoCredit)
		balanced(t, g)
	})
}

func TestAnAcquireOfAllWaitsForNoCreditThatWasGrantedAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGate(t, fixed(64))
		p := producer(t, g)
		defer p.Close()
		require.NoError(t, p.Acquire(t.Context(), 4))
		p.Return(4)
		require.Positive(t, p.Credits())
		began := time.Now()
		require.NoError(t, producer(t, g).Acquire(t.Context(), 64))
		require.Zero(t, time.Since(began))
		balanced(t, g)
	})
}

// mostCredits is the largest window. Twice as many are more than an int of 32 bits holds.
const mostCredits = 1 << 30

func TestAnAcquireOfTheLargestWindowWaitsForNoCreditThatWasGrantedAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := fixed(mostCredits)
		c.Size.Capacity = mostCredits
		g := newGate(t, c)
		p := producer(t, g)
		defer p.Close()
		require.NoError(t, p.Acquire(t.Context(), 4))
		p.Return(4)
		require.Positive(t, p.Credits())
		began := time.Now()
		require.NoError(t, producer(t, g).Acquire(t.Context(), mostCredits))
		require.Zero(t, time.Since(began))
		balanced(t, g)
	})
}

func TestAGateWithTheMostCreditsOutDoesNotGrowForTryAcquire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := fixed(mostCredits)
		c.Size.Capacity, c.Size.Workers = mostCredits, 1
		g := newGate(t, c)
		p := producer(t, g)
		defer p.Close()
		require.NoError(t, p.TryAcquire(mostCredits))
		require.NoError(t, p.TryUse()) // the worker has work, so that no room is made for the rest
		g.Adapt()
		require.ErrorIs(t, producer(t, g).TryAcquire(1000), credit.ErrNoCredit)
		require.Less(t, balanced(t, g).Window, 1000)
	})
}

func TestATryAcquireThatFailsLeavesTheWindowAsItWas(t *testing.T) {
	const capacity = 10_000
	g := newGate(t, credit.GateConfig{Size: credit.Sizing{Workers: 4, Capacity: capacity}, Now: func() time.Duration { return 0 }})
	defer g.Close()
	p := producer(t, g)
	defer p.Close()
	require.NoError(t, p.TryUse())
	before := g.State().Window
	require.ErrorIs(t, p.TryAcquire(capacity), credit.ErrNoCredit)
	require.Equal(t, before, balanced(t, g).Window)
}

// Once the room for credits in hand fills the window, a single credit is most of the rest, and none is exclusive.
func TestBlockedAgreesWithTryUseWhileCreditsInHandFillTheCapacity(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGate(t, credit.GateConfig{Lease: time.Hour, Size: credit.Sizing{Workers: 2, Capacity: 8}})
		defer g.Close()
		ahead, holder, asker := producer(t, g), producer(t, g), producer(t, g)
		defer ahead.Close()
		defer holder.Close()
		require.NoError(t, ahead.TryUse())
		g.Done(1, time.Millisecond)
		require.Equal(t, 1, ahead.Credits())
		require.NoError(t, holder.TryAcquire(7))
		for range 100 {
			time.Sleep(10 * time.Millisecond)
			_, blocked := asker.Blocked()
			require.Equal(t, blocked, asker.TryUse() != nil)
		}
	})
}

// How far the window may stretch depends on the credits that are out, of which the call itself takes some back.
func TestTryAcquireGetsWhatIsFreeOnceItHasTakenCreditsBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGate(t, credit.GateConfig{Size: credit.Sizing{Workers: 2, Capacity: 100}})
		defer g.Close()
		holder, asker := producer(t, g), producer(t, g)
		defer holder.Close()
		require.NoError(t, holder.TryAcquire(50))
		time.Sleep(time.Minute) // the lease is over
		require.NoError(t, asker.TryAcquire(80))
		require.Zero(t, holder.Credits())
		balanced(t, g)
	})
}
