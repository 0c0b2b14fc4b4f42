package shedder_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/shedder"
)

func TestTheOldestMayWaitOrHaveStartedLast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAcquirer(t, shedder.Config{Concurrency: 2})
		for i, name := range []string{"a", "b", "old", "young", "high"} {
			a.start(t.Context(), name, class(1-i/4))
			a.sleep(time.Second)
		}
		require.Equal(t, 5*time.Second, a.state().Promises.Oldest)
		a.pass("a")
		a.pass("b")
		require.Equal(t, 3*time.Second, a.state().Promises.Oldest, "old has started after high")
		require.NoError(t, a.s.Tune(func(c *shedder.Config) { c.Concurrency = 1 }))
		a.pass("old")
		require.Equal(t, 2*time.Second, a.state().Promises.Oldest, "young waits")
		a.pass("high")
		a.pass("young")
		require.Zero(t, a.state().Promises.Oldest)
	})
}
