package shedder_test

import (
	"sync"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/shedder"
)

func TestAcquireGivesAClassItsShareOfTheStarts(t *testing.T) {
	for share, want := range map[float64]string{0: "hhhhhhhhll", 0.25: "hhhhlhhhlh"} {
		synctest.Test(t, func(t *testing.T) {
			s, err := shedder.New(shedder.Config{Concurrency: 1})
			require.NoError(t, err)
			first, err := s.Allow()
			require.NoError(t, err)
			var order []byte
			var wg sync.WaitGroup
			for i := range len(want) {
				wg.Go(func() {
					class := i / 8
					p, err := s.Acquire(t.Context(), shedder.Request{Class: class, Classes: 2, Share: share})
					assert.NoError(t, err)
					order = append(order, "hl"[class])
					p.Pass()
				})
			}
			synctest.Wait()
			first.Pass()
			wg.Wait()
			require.Equal(t, want, string(order))
			require.Equal(t, uint64(len(want)+1), s.State(s.Now()).Promises.Settled)
		})
	}
}
