package bus

import (
	"context"
	"runtime"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

func TestFreePlacesKeepTheirNumberWhenTheirChangesWrap(t *testing.T) {
	for _, n := range []int64{0, 1, -1, 2 * maxCapacity, -2 * maxCapacity} {
		for _, changes := range []int64{0, -1, 1<<(63-placeBits) - 1} {
			var f freePlaces
			f.word.Store(changes << placeBits)
			require.Equal(t, n, f.Add(n))
			was := f.word.Load()
			require.Equal(t, 1, f.take(n-1, 1, 2))
			require.Zero(t, f.take(n-1, 1, 2))
			require.Equal(t, n, f.Add(1))
			require.NotEqual(t, was, f.word.Load())
		}
	}
}

// The borrower loses its processor between two instructions, where no test from outside can stop it.
func TestAPlaceOnItsWayToAnotherPartIsNotTakenForUsed(t *testing.T) {
	for _, full := range []FullPolicy{Reject, DropNewest, DropOldest, Block} {
		synctest.Test(t, func(t *testing.T) {
			b, err := New(Config{Shards: 2})
			require.NoError(t, err)
			defer func() { require.NoError(t, b.Close()) }()
			s, err := b.Stage("s", StageConfig{Capacity: 2, Full: full})
			require.NoError(t, err)
			require.NoError(t, s.Handle(func(context.Context, *Envelope) error { return nil }))
			require.NoError(t, b.Start())
			s.Suspend(Hold{})
			from, to := s.parts()[0], s.parts()[1]
			require.NoError(t, to.TryPublish(&Envelope{}))

			to.free.borrowers.Add(1)
			require.Equal(t, 1, from.takePlaces(1))
			from.lent.Add(-1)
			go func() {
				for range 1_000 {
					runtime.Gosched()
				}
				to.lent.Add(1)
				to.free.Add(1)
				to.free.borrowers.Add(-1)
			}()
			require.NoError(t, from.TryPublish(&Envelope{}), "with %v", full)

			s.Resume("")
			r, err := b.Shutdown(t.Context())
			require.NoError(t, err)
			require.EqualValues(t, 2, r.Stats.Accepted)
			require.EqualValues(t, 2, r.Stats.Completed, "with %v", full)
		})
	}
}
