package shedder_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/shedder"
)

// overdue is a context whose timer has not fired at its deadline, as in a busy process.
type overdue struct {
	context.Context

	at time.Time
}

func (c overdue) Deadline() (time.Time, bool) { return c.at, true }

func TestATurnAfterTheDeadlineGoesToTheNext(t *testing.T) {
	for _, exempt := range [][]int{nil, {0}} {
		synctest.Test(t, func(t *testing.T) {
			a := newAcquirer(t, shedder.Config{Concurrency: 1, Guards: shedder.Guards{Exempt: exempt}})
			a.start(t.Context(), "first", class(0))
			a.start(overdue{t.Context(), time.Now().Add(time.Second)}, "late", class(0))
			a.start(t.Context(), "next", class(0))
			a.sleep(2 * time.Second)
			a.pass("first")
			require.ErrorIs(t, a.fault["late"], context.DeadlineExceeded)
			require.NotErrorIs(t, a.fault["late"], shedder.ErrShed)
			a.pass("next")
			require.Zero(t, a.state().Promises.Outstanding)
		})
	}
}

// With a Concurrency of 0 nothing starts, so that work ends which has never had a place.
func TestPromisesThatEndWhileNothingStartsGiveTheirPlacesBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAcquirer(t, shedder.Config{Concurrency: 1})
		first, second := mustAllow(t, a.s), mustAllow(t, a.s)
		a.start(t.Context(), "waits", class(0))
		require.NoError(t, a.s.Tune(func(c *shedder.Config) { c.Concurrency = 0 }))
		first.Pass()
		second.Pass()
		require.Equal(t, 1, a.state().Promises.Outstanding)
		require.NoError(t, a.s.Tune(func(c *shedder.Config) { c.Concurrency = 1 }))
		synctest.Wait()
		a.pass("waits")
		require.Zero(t, a.state().Promises.Outstanding)
	})
}
