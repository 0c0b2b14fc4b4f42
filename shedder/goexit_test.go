package shedder_test

import (
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/shedder"
)

func TestGoexitInAPolicysDoneKeepsNoPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &script{done: func(*shedder.Done) { runtime.Goexit() }}
		s := newShedder(t, shedder.Config{Policy: p, Concurrency: 2})
		for _, promise := range []shedder.Promise{mustAllow(t, s), mustAllow(t, s)} {
			go promise.Pass()
			time.Sleep(time.Second)
		}
		synctest.Wait()
		p.done = nil
		require.Equal(t, shedder.Promises{Admitted: 2, Settled: 2}, s.State(s.Now()).Promises)
		require.Len(t, p.told, 2, "each is told once")
	})
}
