package clock

import (
	"math"
	"testing"
	"testing/synctest"
	"time"
	"unsafe"

	"github.com/stretchr/testify/assert"
)

// originBefore returns an origin since which the wall clock was set by d.
func originBefore(d time.Duration) time.Time {
	origin := time.Now().Add(-d)
	(*[2]int64)(unsafe.Pointer(&origin))[1] += int64(d) // its monotonic reading
	return origin
}

func TestSteadyTimeIsUnixTimeWhileNobodySetsTheWallClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		at := time.Now().Add(time.Hour + 1)
		assert.Equal(t, at.UnixNano(), Steady(at))
		time.Sleep(time.Minute)
		assert.True(t, at.Equal(FromSteady(Steady(at))))
	})
}

func TestTheEarliestTimeStaysWhenTheWallClockIsSet(t *testing.T) {
	for _, set := range []time.Duration{time.Hour, -time.Hour} {
		assert.Equal(t, time.Unix(0, 1), fromSteady(originBefore(set), 1), "set by %v", set)
	}
}

func TestSteadyTimeDoesNotFollowTheWallClock(t *testing.T) {
	const year = 365 * 24 * time.Hour
	for _, set := range []time.Duration{time.Hour, -time.Hour, 50 * year} {
		origin := originBefore(set)
		want := origin.Round(0).Add(time.Hour)
		at := time.Now().Add(time.Hour)
		for _, given := range []time.Time{at, at.Round(0), origin.Add(time.Hour)} {
			ns := steady(origin, given)
			assert.WithinDuration(t, want, time.Unix(0, ns), time.Minute, "set by %v: %v", set, given)
			assert.WithinDuration(t, at, fromSteady(origin, ns), time.Minute, "set by %v: %v", set, given)
		}
	}
	assert.EqualValues(t, 1, steady(originBefore(50*year), time.Unix(0, 0).Add(year)))
	assert.EqualValues(t, int64(math.MaxInt64), steady(originBefore(-year), time.Unix(0, math.MaxInt64-1)))
}

func TestADateHasOneReadingByTheWallClockAsItIsSet(t *testing.T) {
	for _, set := range []time.Duration{0, time.Hour, -time.Hour} {
		c := &Clock{origin: originBefore(set)}
		date := time.Now().Add(time.Hour).Round(0)
		first := c.FromWall(date)
		assert.InDelta(t, int64(time.Hour), first, float64(time.Minute), "set by %v", set)
		for range 10 {
			assert.Equal(t, first, c.FromWall(date), "set by %v", set)
			assert.Equal(t, date, c.Calendar(first), "set by %v", set)
		}
	}
}

// time.Now reads two clocks. To a thread that is stopped between them it looks as if one had been set.
func TestADateIsNotShiftedByAStopBetweenTheTwoClocks(t *testing.T) {
	const stop = time.Hour
	c := New()
	assert.WithinDuration(t, c.Wall(1).Round(0), c.date(1, originBefore(stop)).Round(0), stop/2)

	c = &Clock{origin: originBefore(3 * stop)}
	assert.WithinDuration(t, c.Date(1).Round(0), c.date(1, originBefore(stop)).Round(0), stop/2, "nor where one was set")
}
