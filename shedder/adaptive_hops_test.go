package shedder_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/shedder"
)

func TestOnlyAnnouncedHopsHaveRoomBeyondTheBound(t *testing.T) {
	a, now := newAdaptive(t, shedder.AdaptiveConfig{}), time.Duration(0)
	for range 100 {
		now += ms
		a.Done(done(now, ms, shedder.Load{Concurrency: 1}))
	}
	announce := func() *shedder.Request {
		r := &shedder.Request{Now: now, Later: true, Transit: ms, Concurrency: 1}
		require.Equal(t, shedder.Admit, a.Admit(r).Action)
		return r
	}
	comes := func(hop bool, bounds int) shedder.Action {
		n := bounds*a.Bound() + 10
		return a.Admit(&shedder.Request{Now: now, Hop: hop, Waiting: n, Ahead: n, Busy: 1, Concurrency: 1}).Action
	}
	require.Equal(t, shedder.Refuse, comes(true, 1), "nobody has asked about it")
	announce()
	require.Equal(t, shedder.Refuse, comes(false, 1), "a publish, or a retry")
	require.Equal(t, shedder.Admit, comes(true, 1))
	require.Equal(t, shedder.Refuse, comes(true, 1), "only one was announced")
	a.Undo(announce())
	require.Equal(t, shedder.Refuse, comes(true, 1), "it was taken back")
	announce()
	require.Equal(t, shedder.Refuse, comes(true, 2), "the room is not endless")

	for range 1_000 { // these end on their way
		announce()
	}
	passed := 0
	for comes(true, 1) == shedder.Admit {
		passed++
	}
	require.Less(t, passed, 10)
}
