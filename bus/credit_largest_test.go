package bus_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// mostCredits is the largest window. Twice as many are more than an int of 32 bits holds.
const mostCredits = 1 << 30

// largestStage returns one whose capacity is mostCredits, and two of its producers.
func largestStage(t *testing.T, b *bus.Bus, window int) (s *bus.Stage, p, other *bus.Producer) {
	t.Helper()
	c := bus.StageConfig{Capacity: mostCredits, Full: bus.Credit, Credit: bus.CreditConfig{Window: window}}
	s = bustest.Stage(t, b, "s", c, func(context.Context, *bus.Envelope) error { return nil })
	p, other = s.Producer(), s.Producer()
	t.Cleanup(p.Close)
	t.Cleanup(other.Close)
	return s, p, other
}

func TestAnAcquireOfTheLargestWindowWaitsForNoExclusiveCredit(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		s, p, other := largestStage(t, b, mostCredits)
		require.NoError(t, other.TryPublish(&bus.Envelope{}))
		time.Sleep(10 * time.Millisecond)
		require.Positive(t, other.Credits())
		began := time.Now()
		require.NoError(t, p.Acquire(t.Context(), mostCredits))
		require.Zero(t, time.Since(began))
		checkCredit(t, s)
	})
}

func TestAnAdaptiveWindowMakesRoomBesideTheMostCreditsInHand(t *testing.T) {
	onShards(t, "0 shards", 0, func(t *testing.T, b *bus.Bus) {
		s, p, _ := largestStage(t, b, 0)
		require.NoError(t, s.TryPublish(&bus.Envelope{}))
		synctest.Wait()
		var usual, st bus.CreditState
		s.ReadCredit(&usual)
		require.NoError(t, p.TryAcquire(mostCredits))
		require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Credit.TargetFactor = 3 })) // ends the stretch
		time.Sleep(500 * time.Millisecond)
		s.ReadCredit(&st)
		require.Greater(t, st.Window, usual.Window)
		require.Less(t, st.Window, mostCredits)
		checkCredit(t, s)
	})
}

func TestAShardThatHasTheLargestWindowLendsFromIt(t *testing.T) {
	onShards(t, "3 shards", 3, func(t *testing.T, b *bus.Bus) {
		s, p, other := largestStage(t, b, mostCredits)
		require.NoError(t, p.Acquire(t.Context(), mostCredits/4*3))
		ctx, cancel := context.WithCancel(t.Context())
		waited := make(chan error)
		go func() { waited <- p.Acquire(ctx, mostCredits-1) }()
		time.Sleep(10 * time.Millisecond)
		err := other.TryPublish(&bus.Envelope{})
		cancel()
		require.ErrorIs(t, <-waited, context.Canceled)
		require.NoError(t, err)
		synctest.Wait()
		checkCredit(t, s)
	})
}
