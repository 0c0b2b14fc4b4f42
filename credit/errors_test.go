package credit_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/credit"
)

func TestAWaitThatTimesOutSaysWhereTheCreditsAre(t *testing.T) {
	for want, prepare := range map[string]func(t *testing.T, g *credit.Gate){
		"the gate is paused, see Gate.Resume": func(_ *testing.T, g *credit.Gate) { g.Pause() },
		"the window is 0, see Gate.SetWindow": func(t *testing.T, g *credit.Gate) { require.NoError(t, g.SetWindow(0)) },
		"the window is 3, with 2 spent and not yet reported to Gate.Done, and 1 held by producers": func(t *testing.T, g *credit.Gate) {
			other := producer(t, g)
			t.Cleanup(other.Close)
			require.NoError(t, other.TryAcquire(3))
			require.NoError(t, other.TryUse())
			require.NoError(t, other.TryUse())
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			g := newGate(t, fixed(3))
			defer g.Close()
			prepare(t, g)
			ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
			defer cancel()
			err := producer(t, g).Use(ctx)
			require.ErrorIs(t, err, credit.ErrNoCredit)
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.ErrorContains(t, err, want)
		})
	}
}

func TestAClosedGateRefusesANewWindow(t *testing.T) {
	g := newGate(t, fixed(10))
	g.Close()
	before := g.State()
	require.ErrorIs(t, g.SetWindow(50), credit.ErrClosed)
	g.Adapt()
	require.Equal(t, before, g.State())
}

func TestAWaitThatTimesOutBesideFreeCreditsSaysWhatHeldItUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGate(t, fixed(10))
		defer g.Close()
		large := producer(t, g)
		require.NoError(t, large.TryUse())
		all := waiting(t, func() error { return large.Acquire(t.Context(), 10) })
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		require.ErrorContains(t, producer(t, g).Use(ctx), "the call whose turn it is needs 10 at once")
		g.Done(1, 0)
		require.NoError(t, all())
	})
}
