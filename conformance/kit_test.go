package conformance_test

import (
	"os"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/conformance"
)

// A kit that is wrong is named as that, and not as a bus that breaks its promises.
func TestAWrongKitIsNamed(t *testing.T) {
	const which = "SEDA_WRONG_KIT"
	sharded := func(t testing.TB, c bus.Config) *bus.Bus {
		t.Helper()
		c.Shards = 4
		return bustest.New(t, c)
	}
	kits := map[string]conformance.Kit{
		"Kit.Shards is 0, but the buses of Kit.New have 4": {New: sharded},
		"Kit.Shards is 2, but the buses of Kit.New have 0": {New: bustest.New, Shards: 2},
		"Kit.New returned nil":                             {New: func(testing.TB, bus.Config) *bus.Bus { return nil }},
		"Kit.New returned a bus that is running": {New: func(t testing.TB, c bus.Config) *bus.Bus {
			t.Helper()
			b := bustest.New(t, c)
			bustest.Start(t, b)
			return b
		}},
		"Kit.New returned a bus with stages": {New: func(t testing.TB, c bus.Config) *bus.Bus {
			t.Helper()
			b := bustest.New(t, c)
			bustest.Stage(t, b, "own", bus.StageConfig{}, nil)
			return b
		}},
		"Kit.New has not kept the MaxHandlers and the Hooks": {New: func(t testing.TB, c bus.Config) *bus.Bus {
			t.Helper()
			c.Hooks = bus.Hooks{}
			return bustest.New(t, c)
		}},
	}
	if k, ok := kits[os.Getenv(which)]; ok {
		conformance.Run(t, k)
		return
	}
	for want := range kits {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestAWrongKitIsNamed$")
		cmd.Env = append(os.Environ(), which+"="+want)
		out, err := cmd.CombinedOutput()
		require.Error(t, err)
		require.Contains(t, string(out), want)
		require.NotContains(t, string(out), "C01")
	}
}
