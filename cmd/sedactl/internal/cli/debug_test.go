package cli

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/tune"
)

// bundleTo collects a bundle, and calls meanwhile while the server is asked for the settings of the bus.
func bundleTo(t *testing.T, file string, meanwhile func()) result {
	t.Helper()
	b := bustest.New(t, bus.Config{})
	defer bustest.Drain(t, b)
	bustest.Start(t, b)
	a, err := tune.New(b, tune.Options{})
	require.NoError(t, err)
	defer a.Close()
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/bus" {
			meanwhile()
		}
		a.ServeHTTP(w, r)
	}))
	defer srv.Close()
	return world{}.call("debug", "bundle", "-f", file, "--pprof", "-", "--server", srv.URL)
}

// A terminal that hangs up ends the process on the spot. An empty file would pass for the
// archive, and stand in the way of the next try.
func TestABundleHasNoFileWhileItIsCollected(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "night.tar.gz")
	got := bundleTo(t, file, func() { assert.NoFileExists(t, file) })
	require.Zero(t, got.code, got.errors)
	require.FileExists(t, file)

	got = bundleTo(t, file, func() { assert.Fail(t, "nothing is collected for a name that is taken") })
	require.Equal(t, ExitFailure, got.code)
	require.FileExists(t, file)
}

func TestABundleLeavesAFileAloneThatCameMeanwhile(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "night.tar.gz")
	got := bundleTo(t, file, func() { assert.NoError(t, os.WriteFile(file, []byte("of another"), 0o600)) })
	require.Equal(t, ExitFailure, got.code)
	text, err := os.ReadFile(file)
	require.NoError(t, err)
	require.Equal(t, "of another", string(text))
}
