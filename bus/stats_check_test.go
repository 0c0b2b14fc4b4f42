package bus_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
)

// Nearly every test relies on it.
func TestCheckFindsEachAccountThatDoesNotBalance(t *testing.T) {
	stage := func(st *bus.StageStats) *bus.Stats { return &bus.Stats{Stages: []bus.StageStats{*st}} }
	for says, st := range map[string]*bus.Stats{
		"accepted 2 = completed 1": {Accepted: 2, Completed: 1},
		"copies do not balance":    {Copies: bus.CopyStats{Made: 2, Completed: 1}},
		"entered 2 = hopped 1":     stage(&bus.StageStats{Entered: 2, Hopped: 1}),
		"depth -1":                 stage(&bus.StageStats{Depth: -1, InFlight: 1}),
		"in flight -1":             stage(&bus.StageStats{Depth: 1, InFlight: -1}),
	} {
		require.ErrorContains(t, st.Check(), says)
	}
}
