package shedder_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/shedder"
)

// callers sends n, one each gap, who hang up after their patience, and waits for them. It returns how many were refused.
func callers(t *testing.T, s *shedder.Shedder, n int, gap time.Duration, each func(i int) (takes, patience time.Duration)) uint64 {
	t.Helper()
	var all sync.WaitGroup
	before := s.State(s.Now()).Shed
	for i := range n {
		all.Go(func() {
			takes, patience := each(i)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			defer time.AfterFunc(patience, cancel).Stop()
			p, err := s.Acquire(ctx, shedder.Request{})
			if err != nil {
				return
			}
			select {
			case <-time.After(takes):
			case <-ctx.Done():
			}
			p.Done(ctx.Err())
		})
		time.Sleep(gap)
	}
	all.Wait()
	st := s.State(s.Now())
	requireAccount(t, st)
	return st.Shed - before
}

func TestABurstIsNotCutForCallersWhoLeftLongAgo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, takes := newShedder(t, shedder.Config{Concurrency: 8}), time.Hour
		each := func(int) (_, _ time.Duration) { return takes, 400 * time.Millisecond }
		require.Positive(t, callers(t, s, 400, 11*time.Millisecond, each))
		time.Sleep(time.Second)
		takes = 80 * time.Millisecond
		require.Zero(t, callers(t, s, 32, 0, each))
	})
}

func TestPatientCallersAreNotRefusedForThoseWhoLeave(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShedder(t, shedder.Config{Concurrency: 8})
		require.Zero(t, callers(t, s, 200, 4*time.Millisecond, func(i int) (_, _ time.Duration) {
			if i%8 == 0 {
				return 80 * time.Millisecond, time.Minute
			}
			return 80 * time.Millisecond, 50 * time.Millisecond
		}))
	})
}
