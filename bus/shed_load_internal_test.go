package bus

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/shedder"
)

// A look visits all leases under the lock, and here another one comes of age at each publish.
func TestLeasesAreSearchedForStuckKeysOnlyNowAndThen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const perSecond = 1000
		b, err := New(Config{NewShedder: shedder.Default})
		require.NoError(t, err)
		s, err := b.Stage("s", StageConfig{Pull: true, Order: ByKey, MaxOutstanding: 2 * perSecond})
		require.NoError(t, err)
		require.NoError(t, b.Start())
		hold := func(key string) *Lease {
			require.NoError(t, s.TryPublish(&Envelope{Key: key}))
			l, err := s.TryReceive()
			require.NoError(t, err)
			synctest.Sleep(time.Second / perSecond)
			return l
		}
		require.NoError(t, hold("first").Ack())
		for i := range perSecond {
			hold(strconv.Itoa(i))
		}
		looks, last := 0, int64(0)
		for range perSecond {
			_ = s.TryPublish(&Envelope{Key: strconv.Itoa(perSecond - 1)}) // it follows the youngest lease, or is shed
			_, err := s.TryReceive()
			require.Error(t, err)
			synctest.Sleep(time.Second / perSecond)
			s.mu.Lock()
			if s.mu.keyed.began != last {
				looks, last = looks+1, s.mu.keyed.began
			}
			s.mu.Unlock()
		}
		assert.InDelta(t, stuckLooks, looks, 2)

		_ = b.Close() // it tells of those that are left
		var st Stats
		b.ReadStats(&st)
		require.NoError(t, st.Check())
	})
}
