package law

import (
	"time"

	"github.com/sedabus/seda/bench/overload/internal/sim"
)

// formulas are laws written from their published formulas with their published
// constants. They are not their authors' programs, and where a constant depends
// on the service (Breakwater, SEDA) they are told what ours has to find out.
func formulas() []Row {
	row := func(name string, f func(*sim.Spec) sim.Control) Row {
		return Row{Name: name, Kind: Formula, New: f}
	}
	return []Row{
		row("codel-folly", func(s *sim.Spec) sim.Control { return eachStage(s, func() sim.Control { return newCodels(s) }) }),
		row("lifo-fb", func(s *sim.Spec) sim.Control { return &lifo{empty: make([]time.Duration, len(s.Itinerary()))} }),
		row("vegas", func(*sim.Spec) sim.Control { return newLimit(&vegas{}, 20) }),
		row("gradient2", func(*sim.Spec) sim.Control { return newLimit(&gradient2{}, 20) }),
		row("aimd", func(*sim.Spec) sim.Control { return newLimit(aimd{}, 20) }),
		row("envoy-gradient", func(*sim.Spec) sim.Control { return newEnvoy() }),
		row("sentinel-open", func(*sim.Spec) sim.Control { return &sentinel{} }),
		row("breakwater", func(s *sim.Spec) sim.Control { return newBreakwater(s) }),
		row("dagor", func(s *sim.Spec) sim.Control { return eachStage(s, func() sim.Control { return &dagor{level: 1} }) }),
		row("seda", func(s *sim.Spec) sim.Control { return newSeda(s) }),
		row("cinnamon", func(*sim.Spec) sim.Control { return &cinnamon{} }),
	}
}

// staged gives each stage its own copy of a law that measures waits at the start of
// a job: with one for all, the short waits of other stages would hide the bottleneck.
type staged struct {
	sim.Base

	at []sim.Control
}

func eachStage(s *sim.Spec, fresh func() sim.Control) *staged {
	l := &staged{}
	for range s.Itinerary() {
		l.at = append(l.at, fresh())
	}
	return l
}

// Admit lets in what all stages do.
func (l *staged) Admit(w *sim.World, j *sim.Job) sim.Action {
	for _, c := range l.at {
		if c.Admit(w, j) == sim.Refuse {
			return sim.Refuse
		}
	}
	return sim.Admit
}

// Start asks the law of the stage.
func (l *staged) Start(w *sim.World, j *sim.Job, stage int) bool {
	return l.at[stage].Start(w, j, stage)
}

// flight counts the jobs that were let in and have not left.
type flight struct {
	sim.Base

	n int
}

// Gone counts down.
func (f *flight) Gone(*sim.World, *sim.Job) { f.n-- }

// enter lets a job in or not.
func (f *flight) enter(yes bool) sim.Action {
	if !yes {
		return sim.Refuse
	}
	f.n++
	return sim.Admit
}
