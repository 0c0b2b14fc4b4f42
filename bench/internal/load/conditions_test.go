package load

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestDelaysWithinHalfAPercent(t *testing.T) {
	for _, want := range []time.Duration{0, 1, 127, 128, 255, 256, 1_000, 123_456, 7 * time.Second} {
		var d delays
		for range 3 {
			d.add(want)
		}
		require.InDelta(t, float64(want), float64(d.quantile(0.5)), 0.004*float64(want)+0.5, "%d", want)
	}
	var d delays
	require.Zero(t, d.quantile(0.99))
	for range 98 {
		d.add(10)
	}
	d.add(1_000)
	d.add(1_000)
	require.Equal(t, time.Duration(10), d.quantile(0.5))
	require.Greater(t, d.quantile(0.99), time.Duration(900))
}

// TestARateIsKept never sends early, and charges a system for what came while it
// was held up.
func TestARateIsKept(t *testing.T) {
	spec, err := Lookup("L20k")
	require.NoError(t, err)
	held := func(d *direct, m *Msg) {
		for begun := time.Now(); time.Since(begun) < 20*time.Millisecond; {
			_ = spinFor(1_000)
		}
		d.handle(m)
	}
	run := NewRun(spec, faultAt+100)
	inst, err := directSystem(true, held).Open(run)
	require.NoError(t, err)
	run.begin()
	require.NoError(t, inst.Produce(run.Sources()[0]))
	assert.GreaterOrEqual(t, run.clock().Seconds(), (faultAt+100)/spec.Rate)
	assert.Greater(t, run.delays.quantile(0.99), 14*time.Millisecond, "the messages behind the slow one were due, too")
	require.NoError(t, run.Verify())
}

func TestDelaysOfTheWarmUpDoNotCount(t *testing.T) {
	spec, err := Lookup("L20k")
	require.NoError(t, err)
	synctest.Test(t, func(t *testing.T) {
		run := NewRun(spec, 2)
		run.warm = time.Second
		time.Sleep(run.warm + 100)
		for _, due := range []time.Duration{0, run.warm} {
			var m Msg
			m.Data[dueAt] = uint64(due)
			run.work(&m)
		}
		require.Equal(t, time.Duration(100), run.delays.quantile(1))
	})
}

func TestIdleSendsNothing(t *testing.T) {
	spec, err := Lookup("idle")
	require.NoError(t, err)
	synctest.Test(t, func(t *testing.T) { // where the time is not over before the producer has begun
		s, err := Measure(directSystem(true, nil), spec, 20*time.Millisecond)
		require.NoError(t, err)
		assert.Equal(t, uint64(idleAfter), s.Messages)
	})
}

func TestKeys(t *testing.T) {
	spec, err := Lookup("W3r")
	require.NoError(t, err)
	for stage := 1; stage < spec.Stages; stage++ {
		seen := map[uint32]bool{}
		for key := range uint32(spec.Keys) {
			next := spec.KeyAt(key, stage)
			require.NotEqual(t, spec.KeyAt(key, stage-1), next)
			seen[next] = true
		}
		require.Len(t, seen, spec.Keys, "no two keys become one")
	}
	spec, err = Lookup("W5h80")
	require.NoError(t, err)
	run, hot := NewRun(spec, 10_000), 0
	for m := run.Sources()[3].Next(); m != nil; m = run.Sources()[3].Next() {
		if m.Key == 0 {
			hot++
		}
	}
	assert.InDelta(t, 8_000, hot, 100)
}
