package shedder_test

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/shedder"
)

func TestTheWindowCountsOnlyWhatIsAtWorkTogether(t *testing.T) {
	const took = 10 * time.Millisecond
	for name, c := range map[string]struct {
		shedder.Request

		congested bool
	}{
		"at work":        {shedder.Request{Busy: 60}, true},
		"behind a key":   {shedder.Request{Passes: true, Waiting: 60, Ahead: 60}, false},
		"on a short way": {shedder.Request{Later: true, Transit: took / 10, Inbound: 60}, true},
		"on a long way":  {shedder.Request{Later: true, Transit: 3 * took, Inbound: 60}, false},
	} {
		t.Run(name, func(t *testing.T) {
			a, now := withWindowOf40(t, took)
			c.Now, c.Deadline, c.Concurrency = now, now+c.Transit+2*took, 256
			require.Equal(t, c.congested, a.Admit(&c.Request).Rule == shedder.RuleCongested)
		})
	}
}

func withWindowOf40(t *testing.T, took time.Duration) (a *shedder.Adaptive, now time.Duration) {
	t.Helper()
	a = newAdaptive(t, shedder.AdaptiveConfig{})
	for range 50 {
		now += took / 40
		a.Done(&shedder.Done{Now: now, N: 1, Service: took, Allowed: took, Urgent: took, Busy: 40, Concurrency: 256})
	}
	return a, now
}

// Else it would be refused after the stages before have worked on it.
func TestTheWindowIsNotHeldAgainstAHopThatItHasLetInAtTheDoor(t *testing.T) {
	const took = 10 * time.Millisecond
	a, now := withWindowOf40(t, took)
	atDoor := shedder.Request{Now: now, Deadline: now + 2*took, Later: true, Busy: 10, Concurrency: 256}
	require.Equal(t, shedder.Admit, a.Admit(&atDoor).Action)

	hop := shedder.Request{Now: now, Deadline: atDoor.Deadline, Hop: true, Busy: 60, Concurrency: 256}
	require.Equal(t, shedder.Admit, a.Admit(&hop).Action)
	require.Equal(t, shedder.RuleCongested, a.Admit(&hop).Rule, "only one was let in")
}

// The law is told in lots, and the most urgent of each is late.
func TestAnOutageOfUrgentWorkDoesNotShutOutTheRest(t *testing.T) {
	const urgent = 200 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		s := newShedder(t, shedder.Config{Concurrency: 1024})
		var all sync.WaitGroup
		refused := 0
		for i := range 18000 {
			time.Sleep(time.Second / 3000)
			within, takes, end := 3*urgent, urgent/10, shedder.Promise.Pass
			if i > 3000 && i%3 == 0 {
				within, takes, end = urgent, urgent, shedder.Promise.Fail
			}
			if p, err := s.AllowRequest(shedder.Request{Deadline: s.Now() + within}); err == nil {
				all.Go(func() { time.Sleep(takes); end(p) })
			} else if within > urgent {
				refused++
			}
		}
		all.Wait()
		requireAccount(t, s.State(s.Now()))
		require.Less(t, refused, 1000, "of 10,000")
	})
}
