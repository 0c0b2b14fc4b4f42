package shedder_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/shedder"
)

// calm returns a shedder that has seen two workers do a unit a microsecond each.
func calm(t *testing.T, c shedder.Config) (*shedder.Shedder, shedder.Request) {
	t.Helper()
	s := newShedder(t, c)
	now := time.Duration(0)
	for range 1000 {
		now += 500
		s.Done(&shedder.Done{
			Now: now, N: 1, Service: 1000, Squares: 1e6, Shortest: 1000, Longest: 1000,
			Waiting: 1, Busy: 2, Concurrency: 2,
		})
	}
	return s, shedder.Request{Now: now, Busy: 2, Concurrency: 2}
}

func TestALotIsLetInWhereNoneWouldBeRefused(t *testing.T) {
	s, r := calm(t, shedder.Config{})
	n, way := s.Lot(&r, 64)
	require.Equal(t, 64, n)
	require.Equal(t, time.Microsecond, way.Service)
	require.Positive(t, way.Wait)
	require.Zero(t, s.State(r.Now).Asked, "a lot is no admission")
	s.Came(&r, 30)
	require.Equal(t, uint64(30), s.State(r.Now).Asked)
	require.Equal(t, uint64(30), s.State(r.Now).Admitted)

	r.Waiting, r.Ahead = s.Bound(), s.Bound()
	n, _ = s.Lot(&r, 64)
	require.Zero(t, n, "at the bound")
	r.Waiting, r.Ahead, r.Sender = 0, 0, "a"
	n, _ = s.Lot(&r, 64)
	require.Equal(t, 64, n, "senders have no shares while nothing is refused")
	r.Waiting, r.Ahead = 10*s.Bound(), 10*s.Bound()
	require.Equal(t, shedder.Refuse, s.Decide(&r).Action)
	r.Waiting, r.Ahead = 0, 0
	n, _ = s.Lot(&r, 64)
	require.Zero(t, n, "now they have")
}

func TestNoLotWhereEachIsAskedAbout(t *testing.T) {
	for name, c := range map[string]shedder.Config{
		"another policy": {Policy: &still{}},
		"guard rails":    {Guards: shedder.Guards{FloorInFlight: 1}},
		"baseline":       {Guards: shedder.Guards{Baseline: time.Millisecond}},
	} {
		s, r := calm(t, c)
		n, _ := s.Lot(&r, 64)
		require.Zero(t, n, name)
	}
	s, r := calm(t, shedder.Config{Policy: &still{}})
	s.Kill(true)
	n, _ := s.Lot(&r, 64)
	require.Equal(t, 64, n, "killed")
	s.Came(&r, 64)
	require.Equal(t, uint64(64), s.State(r.Now).Admitted)
}

func TestLotsOfNothing(t *testing.T) {
	for _, mode := range []shedder.Mode{shedder.On, shedder.Off} {
		s, r := calm(t, shedder.Config{Mode: mode})
		n, _ := s.Lot(nil, 64)
		require.Zero(t, n)
		n, _ = s.Lot(&r, -1)
		require.Zero(t, n)
		s.Came(nil, 1)
		s.Came(&r, -1)
		require.Zero(t, s.State(r.Now).Asked)
	}
}

func TestAllocsLotCame(t *testing.T) {
	s, r := calm(t, shedder.Config{})
	r.Classes, r.Class = 3, 1
	requireNoAllocs(t, func() {
		r.Now += 1000
		s.Lot(&r, 64)
		s.Came(&r, 64)
	})
}

func TestNoLotPassesAWindowOfCongestion(t *testing.T) {
	const took = 10 * time.Millisecond
	for allowed, lots := range map[time.Duration]bool{took: false, 10 * took: true} {
		s, r := newShedder(t, shedder.Config{}), shedder.Request{Busy: 40, Concurrency: 256}
		for i := range 450 {
			r.Now += took / 40
			d := shedder.Done{Now: r.Now, N: 1, Service: took, Urgent: took, Load: r.Load}
			if i >= 400 {
				d.Allowed = allowed
			}
			s.Done(&d)
		}
		n, _ := s.Lot(&r, 64)
		require.Equal(t, lots, n > 0, "%v allowed", allowed)
	}
}
