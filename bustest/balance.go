package bustest

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/sedabus/seda/bus"
)

// mostReadings ends the check of a bus that does not come to rest.
const mostReadings = 100

// RequireBalanced fails the test unless every account of b balances. Nothing may be moving: in
// a bubble, call synctest.Wait first. If the reading itself sets work in motion (see
// [bus.Stats]) and does not balance, it calls synctest.Wait and reads again.
func RequireBalanced(t testing.TB, b *bus.Bus) bus.Stats {
	t.Helper()
	var st bus.Stats
	b.ReadStats(&st)
	for readings := 1; ; readings++ {
		err := imbalance(b, &st)
		if err == nil {
			return st
		}
		if readings == mostReadings || !overtaken(b, &st) {
			failImbalanced(t, &st, fmt.Errorf("%w\nif work was still moving, call synctest.Wait first, or use Drain outside a bubble", err))
			return st
		}
	}
}

// imbalance checks the accounts of st, and compares them with the edges of b.
func imbalance(b *bus.Bus, st *bus.Stats) error {
	in := map[string]uint64{}
	for _, e := range b.AppendEdges(nil) {
		in[e.To] += e.Count
	}
	for i := range st.Stages {
		if s := &st.Stages[i]; in[s.Name] != s.Entered {
			return fmt.Errorf("stage %q: entered %d, but %d came over its edges", s.Name, s.Entered, in[s.Name])
		}
	}
	return st.Check()
}

// overtaken says whether the reading st may have set work going, and some has indeed entered
// a stage since, left one, or ended its call. Then it has replaced st with a later one.
func overtaken(b *bus.Bus, st *bus.Stats) bool {
	if st.Handlers == 0 { // so none has anything that a reading could pass on
		return false
	}
	comeToRest()
	var later bus.Stats
	b.ReadStats(&later)
	if slices.EqualFunc(st.Stages, later.Stages, sameCounts) {
		return false
	}
	*st = later
	return true
}

// sameCounts leaves Depth and InFlight out: a reading in which these alone were off is wrong, not overtaken.
func sameCounts(a, b bus.StageStats) bool {
	return a.Entered == b.Entered && a.Hopped == b.Hopped && a.Completed == b.Completed &&
		a.DeadLettered == b.DeadLettered && a.Dropped == b.Dropped && a.Abandoned == b.Abandoned &&
		a.Delivered == b.Delivered // a hop that is parked has not left its stage
}

// comeToRest does nothing outside a bubble.
func comeToRest() {
	defer func() { _ = recover() }() // package synctest has no other way to tell
	synctest.Wait()
}

func failImbalanced(t testing.TB, st *bus.Stats, err error) {
	t.Helper()
	for i := range st.Stages {
		s := &st.Stages[i]
		t.Logf("%s: entered %d, hopped %d, completed %d, dead-lettered %d, abandoned %d, depth %d, in flight %d, copies %+v",
			s.Name, s.Entered, s.Hopped, s.Completed, s.DeadLettered, s.Abandoned, s.Depth, s.InFlight, s.Copies)
	}
	t.Fatal(err)
}
