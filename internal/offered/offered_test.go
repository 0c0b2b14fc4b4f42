package offered

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func at(secs int, m Mark) Mark {
	m.At = time.Unix(1_800_000_000+int64(secs), 0)
	return m
}

func TestLoadIsArrivalsTimesServiceTime(t *testing.T) {
	old := at(0, Mark{Arrivals: 100, Calls: 50, Ended: 50, Busy: 60})
	now := at(10, Mark{Arrivals: 500, Calls: 150, Ended: 150, Busy: 80, InFlight: 2})
	require.Equal(t, Load{
		Span: 10 * time.Second, Known: true, Arrivals: 40, Calls: 10, Service: 200 * time.Millisecond, Offered: 8, Busy: 2,
	}, Between(old, now))
	require.Equal(t, 10, Between(old, now).Workers(.8))
}

func TestLoadWithoutAnEndedCall(t *testing.T) {
	old := at(0, Mark{})
	l := Between(old, at(10, Mark{Arrivals: 9, Calls: 3, InFlight: 3}))
	require.False(t, l.Known)
	require.InDelta(t, 3, l.Offered, 0, "each in flight needs a worker")
	require.Zero(t, l.Workers(.8))

	// Handlers that take longer than the window: the mean of all calls counts.
	old = at(0, Mark{Arrivals: 10, Calls: 10, Ended: 10, Busy: 600})
	l = Between(old, at(10, Mark{Arrivals: 12, Calls: 11, Ended: 10, Busy: 600, InFlight: 1, Running: 10}))
	require.Equal(t, time.Minute, l.Service)
	require.InDelta(t, 2, l.Offered, 1e-9, "one for the call, and one for who has none")
	require.InDelta(t, 1, l.Busy, 0)
}

// Work that is there is never no load: a stage that is not started, one that is
// suspended, and one whose publishers all wait for room.
func TestLoadIsNotZeroWhileWorkIsThere(t *testing.T) {
	require.InDelta(t, 1, Between(at(0, Mark{}), at(10, Mark{Arrivals: 50, Waiting: 50})).Offered, 0, "how long it takes is not known")
	worked := Mark{Arrivals: 100, Calls: 50, Ended: 50, Busy: 50, Waiting: 50}
	l := Between(at(0, worked), at(10, worked))
	require.True(t, l.Known)
	require.InDelta(t, 5, l.Offered, 1e-9, "50 calls of a second, in ten seconds")
	require.InDelta(t, 5, Between(at(9, worked), at(10, worked)).Offered, 1e-9, "a short look sees no more")
	worked = Mark{Arrivals: 2, Calls: 2, Ended: 1, Busy: 3600, InFlight: 1}
	require.InDelta(t, 1, Between(at(0, worked), at(10, worked)).Offered, 0, "a call needs no more than one")
	worked.InFlight = 0
	require.Zero(t, Between(at(0, worked), at(10, worked)).Offered)
}

func TestLoadIsAlwaysANumber(t *testing.T) {
	huge := Mark{Arrivals: math.MaxUint64, Calls: math.MaxUint64, Ended: 1, Busy: math.MaxInt64}
	for _, marks := range [][2]Mark{
		{}, {at(0, Mark{}), at(0, huge)}, {at(0, huge), at(1, Mark{Ended: 1})}, {at(5, huge), at(1, huge)}, {at(0, Mark{}), at(1, huge)},
	} {
		l := Between(marks[0], marks[1])
		for _, v := range []float64{l.Arrivals, l.Calls, l.Offered, l.Busy, l.Service.Seconds(), float64(l.Workers(.8))} {
			require.False(t, math.IsNaN(v) || math.IsInf(v, 0) || v < 0, "%+v", l)
		}
	}
}

// A worker that hangs serves nobody: whoever follows the load must not take the
// others away.
func TestWorkersThatHangAreNeededOnTop(t *testing.T) {
	old := at(0, Mark{Arrivals: 1000, Calls: 1000, Ended: 996, Busy: 10, InFlight: 4, Running: 40, Stuck: 4})
	l := Between(old, at(10, Mark{Arrivals: 3000, Calls: 3000, Ended: 2995, Busy: 30, InFlight: 5, Workers: 8, Running: 80, Stuck: 4}))
	require.InDelta(t, 4, l.Held, 0)
	require.InDelta(t, 2+4, l.Offered, 1e-9)
	require.InDelta(t, 2+4, l.Busy, 1e-9)

	// All hang, and nobody has set a limit to their time.
	l = Between(old, at(10, Mark{Arrivals: 3000, Calls: 1000, Ended: 996, Busy: 10, InFlight: 4, Running: 80, Waiting: 99}))
	require.InDelta(t, 4, l.Held, 0)
	require.InDelta(t, 2+4, l.Offered, .01)
	require.InDelta(t, 4, l.Busy, 0)

	// Without a limit nobody knows that they hang while others go on, but they are busy.
	old.Stuck = 0
	l = Between(old, at(10, Mark{Arrivals: 3000, Calls: 3000, Ended: 2996, Busy: 30, InFlight: 4, Workers: 8, Running: 80}))
	require.Zero(t, l.Held)
	require.InDelta(t, 2+4, l.Offered, 1e-9)

	// Calls that take longer than the marks are apart do not hang.
	l = Between(at(0, Mark{Calls: 6, Ended: 2, Busy: 60, InFlight: 4}), at(10, Mark{Calls: 6, Ended: 2, Busy: 60, InFlight: 4}))
	require.Zero(t, l.Held)
}

// What hung for ten minutes and came back must not look like a hundred times the load.
func TestCallsThatCameBackAreNoLoad(t *testing.T) {
	old := at(0, Mark{Arrivals: 1000, Calls: 1000, Ended: 996, Busy: 10, InFlight: 4, Running: 2380, Stuck: 4})
	now := at(10, Mark{Arrivals: 3000, Calls: 3000, Ended: 3000, Busy: 2430})
	l := Between(old, now)
	require.InDelta(t, 2+2, l.Offered, .1, "the work, and four that hung for half of the time")
	require.InDelta(t, 2+2, l.Busy, .1)

	// Where calls are long, the time of one that ends now was spent before.
	old = at(0, Mark{Arrivals: 10, Calls: 11, Ended: 10, Busy: 600, InFlight: 1, Running: 55, Stuck: 1})
	l = Between(old, at(10, Mark{Arrivals: 11, Calls: 11, Ended: 11, Busy: 660}))
	require.Equal(t, time.Minute, l.Service)
}

func TestACallThatAReadingMissedIsNoMoreThanAllWorkers(t *testing.T) {
	old := at(0, Mark{Arrivals: 11, Calls: 11, Ended: 9, Busy: 9 * 3600, InFlight: 2, Running: 3000, Workers: 2}) // one has returned
	now := at(10, Mark{Arrivals: 12, Calls: 12, Ended: 10, Busy: 10 * 3600, InFlight: 2, Running: 3020, Workers: 2})
	require.InDelta(t, 2, Between(old, now).Offered, 0)
}

func TestWindowLooksBackTenToTwentySeconds(t *testing.T) {
	var w Window
	require.Zero(t, w.Since(at(0, Mark{})).Span)
	for s := 1; s < 100; s++ {
		span := w.Since(at(s, Mark{})).Span
		require.GreaterOrEqual(t, span, min(Least, time.Duration(s)*time.Second))
		require.Less(t, span, 2*Least)
	}
}

func TestCallsThatHaveAllBecomeLongAreLoad(t *testing.T) {
	old := at(0, Mark{Arrivals: 1004, Calls: 1000, Ended: 1000, Busy: 10, InFlight: 4, Running: 220})
	l := Between(old, at(10, Mark{Arrivals: 1008, Calls: 1004, Ended: 1004, Busy: 250, InFlight: 4, Running: 20}))
	require.Equal(t, time.Minute, l.Service)
}
