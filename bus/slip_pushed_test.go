package bus_test

import (
	"context"
	"runtime"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"weak"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/internal/layout"
)

func pushed(rest bus.Slip, stages ...string) bus.Slip {
	e := bus.Envelope{Slip: rest}
	e.Push(stages...)
	return e.Slip
}

// Slips that never come again have filled the table before, and have to leave it.
func TestAllocs_Push(t *testing.T) {
	for i := range 10_000 {
		pushed(bus.Slip{}, strconv.Itoa(i))
	}
	e, rest := new(bus.Envelope), bus.Via("b", "c")
	for i := 0; i < 1000 && (e.Slip != pushed(rest, "a")); i++ { // cleanups run some time after a collection
		runtime.GC()
		e.Slip = pushed(rest, "a")
	}
	noAllocs(t, func() {
		e.Slip = rest
		e.Push("a")
	})
	require.EqualValues(t, 1, testing.AllocsPerRun(100, func() { e.Slip = bus.Via("a", "b", "c") }), "a short route that is not interned")
}

func TestPushKeepsSlipsApart(t *testing.T) {
	long := func(first, last string) []string { // a hash that only rotates and xors cannot tell if these change places
		return slices.Concat([]string{first}, slices.Repeat([]string{"x"}, 63), []string{last})
	}
	all := [][]string{long("a", "b"), long("b", "a"), {"a"}, {"a", "b"}, {"b", "a"}, {"ab"}, {"a", ""}}
	for i := range 3000 {
		all = append(all, []string{strconv.Itoa(i), "a"})
	}
	var inUse []bus.Slip
	for _, names := range all {
		for cut := range len(names) + 1 {
			s := pushed(bus.Via(names[cut:]...), names[:cut]...)
			require.Equal(t, names, s.Stages())
			inUse = append(inUse, s)
		}
	}
	runtime.KeepAlive(inUse)
}

// twinsByHash returns two names with the same hash: their first half makes a factor of it zero.
func twinsByHash(t *testing.T) [2]string {
	t.Helper()
	const half = "\x3b\xa7\xca\x84\x85\xae\x67\xbb"
	twins := [2]string{half + "the one ", half + "another "}
	require.Equal(t, layout.Hash(twins[0]), layout.Hash(twins[1]))
	return twins
}

// Many, since slips of other tests may have the places in the table of some.
func TestPushKeepsSlipsOfTheSameHashApart(t *testing.T) {
	twins := twinsByHash(t)
	runtime.GC()
	var inUse []bus.Slip
	for i := range 2000 {
		for _, twin := range twins {
			names := []string{twin, strconv.Itoa(i)}
			if i%2 == 1 {
				slices.Reverse(names)
			}
			s := pushed(bus.Via(names[1]), names[0])
			require.Equal(t, names, s.Stages())
			inUse = append(inUse, s)
		}
	}
	runtime.KeepAlive(inUse)
}

func TestBusesThatPushTheSameNamesKeepTheirWorkAndAreCollected(t *testing.T) {
	var ended []weak.Pointer[bus.Bus]
	synctest.Test(t, func(t *testing.T) {
		var buses [2]*bus.Bus
		var own atomic.Int32
		for i := range buses {
			b := bustest.New(t, bus.Config{Shards: 2 * i})
			bustest.Stage(t, b, "s", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
				e.Push("namesake")
				return nil
			})
			bustest.Stage(t, b, "namesake", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
				if e.Payload == b {
					own.Add(1)
				}
				return nil
			})
			bustest.Start(t, b)
			buses[i], ended = b, append(ended, weak.Make(b))
		}
		for i := range 2000 {
			b := buses[i%2]
			require.NoError(t, b.Publish(t.Context(), "s", &bus.Envelope{Payload: b}))
		}
		for _, b := range buses {
			bustest.Drain(t, b)
			require.EqualValues(t, 1000, bustest.RequireBalanced(t, b).Completed)
		}
		require.EqualValues(t, 2000, own.Load())
	})
	for range 5 { // pools let go late
		runtime.GC()
	}
	for _, b := range ended {
		require.True(t, b.Value() == nil, "a bus that has ended is still reachable") //nolint:testifylint // Nil would print all of it
	}
}
