package main

import (
	"bytes"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
)

// Every feature has a row with a figure for each way in that it has.
func TestEveryFeatureIsMeasured(t *testing.T) {
	var out bytes.Buffer
	require.NoError(t, run(&out, 1, time.Millisecond, ""))
	lines := strings.Split(strings.TrimSpace(out.String()), "\n")
	require.Len(t, lines, 4+len(features))
	for i, f := range features {
		missing := strings.Count(lines[4+i], "–")
		require.Contains(t, lines[4+i], f.name)
		if f.call {
			require.Equal(t, len(ways)-2, missing)
		} else {
			require.Zero(t, missing, lines[4+i])
		}
	}
}

func TestBadArguments(t *testing.T) {
	require.ErrorContains(t, run(io.Discard, 1, time.Millisecond, "none,wings"), `"wings"`)
	require.Error(t, run(io.Discard, 0, time.Millisecond, ""))
	require.Error(t, run(io.Discard, 1, 0, ""))
	some, err := choose("deadline")
	require.NoError(t, err)
	require.Equal(t, []string{"none", "deadline"}, []string{some[0].name, some[1].name})
}

func TestOnlyTakesEveryMatchOnce(t *testing.T) {
	for only, want := range map[string][]string{
		"shedder":         {"none", "shedder", "shedder, 64 senders"},
		"Order,ByKey,non": {"none", "`Order: InOrder`", "`Order: ByKey`, 64 keys"},
		"on,":             {"none", "`OnDone`"}, // the first is a match like any other
	} {
		chosen, err := choose(only)
		require.NoError(t, err)
		var names []string
		for _, f := range chosen {
			names = append(names, f.name)
		}
		require.Equal(t, want, names, only)
	}
}

// Classes cost most where they come mixed, and have to be sorted.
func TestEachPublisherUsesBothClasses(t *testing.T) {
	chosen, err := choose("two classes")
	require.NoError(t, err)
	for who := range publishers {
		var classes []string
		for i := range 2 {
			var e bus.Envelope
			chosen[1].prepare(&e, i, who)
			require.NotNil(t, e.Meta)
			classes = append(classes, e.Meta.Class)
		}
		require.ElementsMatch(t, []string{"high", "low"}, classes)
	}
}
