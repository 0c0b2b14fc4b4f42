package shedder_test

import (
	"math"
	"testing"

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
