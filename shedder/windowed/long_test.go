package windowed_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/shedder"
	"github.com/sedabus/seda/shedder/windowed"
)

func TestALongWindowProtectsOnceItHasItsSamples(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, err := windowed.New(windowed.Config{Window: time.Hour, Buckets: 2})
		require.NoError(t, err)
		s, err := shedder.New(shedder.Config{Policy: p, Concurrency: 1})
		require.NoError(t, err)
		for range 1000 {
			promise, err := s.Allow()
			require.NoError(t, err)
			time.Sleep(time.Millisecond)
			promise.Pass()
		}
		for range 100 {
			_, err = s.Allow()
		}
		require.ErrorIs(t, err, shedder.ErrShed)
		require.Equal(t, 1+int(windowed.DefaultMaxWait), s.State(s.Now()).Promises.Outstanding)
	})
}
