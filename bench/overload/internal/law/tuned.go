package law

import (
	"github.com/failsafe-go/failsafe-go/adaptivelimiter"
	"golang.org/x/time/rate"

	"github.com/sedabus/seda/bench/overload/internal/sim"
)

// tuned are the rows of somebody who knows the number of workers, as our law does,
// and has tried some settings. Each has one rule for all scales and scenarios.
func tuned() []Row {
	const (
		spare              = 4      // places beyond one for each worker
		minLimit, maxLimit = 1, 200 // as failsafe comes
	)
	return []Row{
		{Name: "cap-tuned", Kind: Tuned, New: func(s *sim.Spec) sim.Control { return capacity{n: s.Workers + spare} }},
		{Name: "failsafe-tuned", Kind: Tuned, Clock: true, New: func(s *sim.Spec) sim.Control {
			first := uint(min(2*s.Workers, maxLimit))
			return newRival(failsafe(adaptivelimiter.NewBuilder[any]().WithLimits(minLimit, maxLimit, first).Build()))
		}},
		{Name: "x-rate-tuned", Kind: Tuned, New: func(s *sim.Spec) sim.Control {
			return known{l: rate.NewLimiter(rate.Limit(.9*s.Bottleneck()), s.Workers+spare)}
		}},
	}
}
