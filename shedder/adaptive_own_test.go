package shedder_test

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/shedder"
)

// Far too much waits for eight workers, most of it for one.
func TestAdaptiveGoesByTheQueueThatWorkJoins(t *testing.T) {
	a, now := warmed(t, 8, 10*ms, 200)
	at := func(place int, change func(*shedder.Request)) shedder.Verdict {
		r := ask(now, 8, 5000)
		r.Place = place
		if change != nil {
			change(r)
		}
		return a.Admit(r)
	}
	for _, place := range []int{0, -1, 4000, math.MaxInt} {
		require.Equal(t, shedder.Refuse, at(place, nil).Action, "place %d", place)
	}
	v := at(3, nil)
	require.Equal(t, shedder.Admit, v.Action)
	require.InDelta(t, 30*ms, v.Wait, float64(ms), "two that wait, and one in service")

	require.Equal(t, shedder.Admit, at(3, func(r *shedder.Request) { r.Deadline = now + 50*ms }).Action)
	require.Equal(t, shedder.RuleDeadline, at(3, func(r *shedder.Request) { r.Deadline = now + 30*ms }).Rule)
	require.Equal(t, shedder.Refuse, at(3, func(r *shedder.Request) { r.Later, r.Inbound = true, 4000 }).Action, "its part of what is under way")
	require.Equal(t, shedder.Refuse, at(3, func(r *shedder.Request) { r.Guards = &shedder.Guards{MaxTarget: 15 * ms} }).Action)
}

// The bound of 64 workers is about a thousand.
func TestAdaptiveBoundsTheLineOfOneKey(t *testing.T) {
	for name, c := range map[string]struct {
		most   int
		change func(*shedder.Request)
	}{
		"half of the places":        {200, func(*shedder.Request) {}},
		"of those that are left":    {150, func(r *shedder.Request) { r.Aside = 100 }},
		"a burst in any case":       {20, func(r *shedder.Request) { r.Capacity = 30 }},
		"the longest wait allowed":  {50, func(r *shedder.Request) { r.Guards = &shedder.Guards{MaxTarget: 495 * ms} }},
		"in the queue of its shard": {200, func(r *shedder.Request) { r.Place, r.Behind = r.Behind+1, 0 }},
	} {
		a, now := warmed(t, 64, 10*ms, 2000)
		behind := func(n int) shedder.Verdict {
			r := ask(now, 64, n)
			r.Busy, r.Behind, r.Capacity = 1, n, 400
			c.change(r)
			return a.Admit(r)
		}
		require.Equal(t, shedder.Admit, behind(c.most-1).Action, name)
		require.Equal(t, shedder.RuleKey, behind(c.most).Rule, name)
	}
}

func TestAdaptiveCountsNoLineThatWillBeGone(t *testing.T) {
	a, now := warmed(t, 64, 10*ms, 2000)
	in := func(transit time.Duration, inbound int) shedder.Verdict {
		r := ask(now, 64, 210)
		r.Busy, r.Behind, r.Capacity = 1, 210, 400
		r.Later, r.Transit, r.Inbound = true, transit, inbound
		return a.Admit(r)
	}
	require.Equal(t, shedder.Admit, in(time.Hour, 0).Action)
	require.Equal(t, shedder.RuleKey, in(10*ms, 0).Rule)
	require.Equal(t, shedder.RuleKey, in(time.Second, 100).Rule, "as many may join it meanwhile")
}

// Each service one of the line is done, and the line is as long as the test says.
func TestAdaptiveShortensALineThatStands(t *testing.T) {
	a, now := warmed(t, 64, 10*ms, 2000)
	behind := func(key string, n int) shedder.Verdict {
		r := ask(now, 64, n)
		r.Key, r.Busy, r.Behind, r.Capacity = key, 1, n, 400
		return a.Admit(r)
	}
	stand := func(n, services int) {
		for i := range services {
			require.Equal(t, shedder.Admit, behind("hot", n).Action, "%d wait after %d services", n, i)
			now += 10 * ms
			a.Done(done(now, 10*ms, shedder.Load{Concurrency: 64}))
		}
	}
	stand(99, 300)
	require.Equal(t, shedder.RuleKey, behind("hot", 101).Rule, "300 are done, and the stage has places for 400")
	require.Equal(t, shedder.Admit, behind("other", 101).Action, "a burst")
	stand(19, 200)
	require.Equal(t, shedder.RuleKey, behind("hot", 21).Rule)
	now += 230 * ms
	a.Done(done(now, 10*ms, shedder.Load{Concurrency: 64}))
	require.Equal(t, shedder.Admit, behind("hot", 101).Action, "it was worked off, and this is a new one")
}
