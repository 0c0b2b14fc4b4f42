package rival

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bench/internal/load"
)

// A handler that panics leaves the locks as they were while it ran.
func TestDirectCallsHoldTheLockOfTheirKeyAlone(t *testing.T) {
	spec, err := load.Lookup("W5n")
	require.NoError(t, err)
	key := load.NewRun(spec, 1).Sources()[0].Next().Key
	run := load.NewRun(spec, 1)
	opened, err := openDirect(run)
	require.NoError(t, err)
	in, ok := opened.(*directInstance)
	require.True(t, ok)
	in.tallies[0] = nil
	require.Panics(t, func() { _ = in.Produce(run.Sources()[0]) })
	for k := range uint32(spec.Keys) {
		require.Equal(t, k != key, in.keys[k].TryLock(), "key %d is free", k)
	}
}
