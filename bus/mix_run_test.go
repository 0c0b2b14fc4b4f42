package bus_test

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

// These runs have shown faults, each in some of its schedules: a Close that never
// returned, copies that waited at an empty stage, an assertion that was wrong, an Acquire
// in a ring for which the window did not grow enough.
func TestMixAgain(t *testing.T) {
	rounds := 6
	if underRace {
		rounds = 1
	}
	for _, seed := range slices.Repeat([]uint64{1003, 1573, 891, 3703}, rounds) {
		synctest.Test(t, func(t *testing.T) { newMix(t, seed, true, allTraits).run(250) })
	}
}

// TestMix lets all features of the bus meet in random graphs under random
// operations. Whatever happens, each envelope has one end, for a reason. To see one
// run again: SEDA_MIX=seed, or seed:steps:traits:seeds with fewer steps and traits. The
// long form also runs in real time, where handlers are at work in parallel.
func TestMix(t *testing.T) {
	seeds, steps, long := 12, 100, true
	if os.Getenv("SEDA_LONG") != "" {
		seeds, steps = 5000, 250
	} else if os.Getenv("SEDA_MIX") == "" {
		long = false
	}
	first, only := 0, trait(allTraits)
	if some := os.Getenv("SEDA_MIX"); some != "" {
		seeds = 1
		n, err := fmt.Sscanf(strings.ReplaceAll(some, ":", " "), "%d %d %v %d", &first, &steps, &only, &seeds)
		if n == 0 {
			require.NoError(t, err)
		}
	}
	for seed := first; seed < first+seeds; seed++ {
		t.Run(fmt.Sprint("virtual/", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { newMix(t, uint64(seed), true, only).run(steps) })
		})
		if !long {
			continue
		}
		t.Run(fmt.Sprint("real/", seed), func(t *testing.T) { newMix(t, uint64(seed), false, only).run(steps) })
	}
}
