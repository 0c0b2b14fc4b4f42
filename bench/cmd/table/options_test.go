package main

import (
	"io"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bench/internal/report"
)

func TestTheSecondRowIsAddedToWhatWasChosen(t *testing.T) {
	const exact = " publish-exact handle-exact batch-exact"
	for line, want := range map[string]string{
		"--only W6":                  "chan publish handle batch" + exact,
		"--only W6 --set sharded":    "chan sharded-publish sharded-handle sharded-batch sharded-handle direct" + exact,
		"--only W6 --systems handle": "handle" + exact,
	} {
		o, err := parse(strings.Fields(line+" --second-row"), io.Discard)
		require.NoError(t, err)
		var systems []string
		for _, r := range o.rows {
			systems = append(systems, r.System)
		}
		require.Equal(t, want, strings.Join(systems, " "), line)
	}
}

// It would end with "0 missed".
func TestATableWithoutRowsIsRefused(t *testing.T) {
	for _, line := range []string{"--systems chan --only W3mix", "--systems chan-b32 --only W6", "--systems ,", "--set idle --only W1"} {
		_, err := parse(strings.Fields(line+" --gate"), io.Discard)
		require.ErrorContains(t, err, "has a row in these workloads", line)
	}
}

// The error said that there is no such system, and listed it among those that there are.
func TestAPeerCannotBeProfiled(t *testing.T) {
	file := filepath.Join(t.TempDir(), "cpu")
	err := run(t.Context(), []string{"--only", "W1", "--systems", report.Peers()[0], "--cpuprofile", file}, io.Discard, io.Discard)
	require.ErrorContains(t, err, "is a peer")
	require.NoFileExists(t, file)
}

// With no turns the handlers of W5 would do nothing.
func TestTheSpinIsMeasuredUnlessItIsGiven(t *testing.T) {
	o, err := parse([]string{"--one", "W5/chan"}, io.Discard)
	require.NoError(t, err)
	require.Positive(t, o.turns())
	o, err = parse([]string{"--spin", "7"}, io.Discard)
	require.NoError(t, err)
	require.EqualValues(t, 7, o.turns())
}
