package main

import (
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bench/overload/internal/law"
)

// What runs without a flag, with --all and with --real is there by name, and
// grows in this order of work.
func TestScopes(t *testing.T) {
	t.Parallel()
	few, err := parse(nil, io.Discard)
	require.NoError(t, err)
	all, err := parse([]string{"--all"}, io.Discard)
	require.NoError(t, err)
	_, some := few.plan.Size()
	_, most := all.plan.Size()
	require.Less(t, some, 100e6, "some minutes")
	require.Greater(t, most, 10*some)
	require.Equal(t, fewSeeds, few.plan.Seeds)
	require.Equal(t, allSeeds, all.plan.Seeds)
	require.Empty(t, few.legs)
	byClock, err := parse([]string{"--real", "--shape", "cost,cpu"}, io.Discard)
	require.NoError(t, err)
	require.Len(t, byClock.legs, 2)
}

func TestWrongFlagsAreRefused(t *testing.T) {
	t.Parallel()
	for _, args := range [][]string{
		{"--shape", "nope"},
		{"--scale", "nope"},
		{"--law", "nope"},
		{"--judge", "nope"},
		{"--judge", "none,cap64"},
		{"--seeds", "-1"},
		{"--seeds", "101"},
		{"--real", "--shape", "step"},
		{"--real", "--rounds", "0"},
		{"rest"},
		{"--data", "/does/not/exist"},
	} {
		_, err := parse(args, io.Discard)
		require.Error(t, err, "%v", args)
	}
}

// A law that did not run would miss no gate, and the command would end well.
func TestTheLawOnTrialRuns(t *testing.T) {
	t.Parallel()
	for _, args := range [][]string{{"--judge", "vegas"}, {"--judge", "vegas", "--law", "cap64"}} {
		o, err := parse(args, io.Discard)
		require.NoError(t, err)
		require.True(t, slices.ContainsFunc(o.plan.Laws, func(r law.Row) bool { return r.Name == "vegas" }), "%v", args)
	}
}

// Whoever asks for a file or a law would wait for the run, and not get it.
func TestFlagsThatWouldBeIgnoredAreRefused(t *testing.T) {
	t.Parallel()
	for f := range strings.FieldsSeq("law=cap64 csv=f svg=d judge=none scale=1x1ms seeds=3 data=d workers=1 deadlines all v") {
		name, _, _ := strings.Cut(f, "=")
		_, err := parse([]string{"--real", "--" + f}, io.Discard)
		require.ErrorContains(t, err, "--"+name)
	}
	_, err := parse([]string{"--rounds", "3"}, io.Discard)
	require.ErrorContains(t, err, "--rounds")
	for _, args := range []string{"--real --rounds 3 --shape cost", "--real=false --seeds 3"} {
		_, err = parse(strings.Fields(args), io.Discard)
		require.NoError(t, err, args)
	}
}
