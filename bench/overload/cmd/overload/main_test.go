package main

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// runShort runs a short scenario, and returns what was printed.
func runShort(t *testing.T, args ...string) (string, error) {
	t.Helper()
	o, err := parse(append(strings.Fields("--shape trickle --scale 1x1ms --law oracle --judge oracle --seeds 1"), args...), io.Discard)
	require.NoError(t, err)
	var out strings.Builder
	_, err = run(t, o, &out, io.Discard)
	return out.String(), err
}

func TestTheFolderOfTheChartsIsMade(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "charts")
	_, err := runShort(t, "--svg", dir)
	require.NoError(t, err)
	require.FileExists(t, filepath.Join(dir, "goodput-1x1ms.svg"))
}

// Runs may take hours, and their figures would be lost.
func TestFilesThatCannotBeWrittenAreToldBeforeTheRuns(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "file")
	require.NoError(t, os.WriteFile(file, nil, 0o600))
	for _, flag := range []string{"--csv", "--svg"} {
		out, err := runShort(t, flag, filepath.Join(file, "below"))
		require.Error(t, err, flag)
		require.Empty(t, out, flag)
	}
}

// "0 of 0 gates met", and nobody better than a law that did not run, read like a pass.
func TestNothingIsSaidToBeMetWhereNothingWasJudged(t *testing.T) {
	t.Parallel()
	out, err := runShort(t, "--law", "cap64", "--judge", "")
	require.NoError(t, err)
	require.NotContains(t, out, "gates met")
	require.NotContains(t, out, "more goodput")
	require.Contains(t, out, "--judge")

	out, err = runShort(t, "--shape", "spike")
	require.NoError(t, err)
	require.NotContains(t, out, "gates met")
	require.Contains(t, out, "no gate applies")
}
