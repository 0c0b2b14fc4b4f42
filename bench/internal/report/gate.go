package report

import (
	"fmt"
	"io"
	"strings"

	"github.com/sedabus/seda/bench/internal/stat"
)

// Gate compares the summaries with the floors that apply to them and writes a
// markdown table. It returns how many of them the median missed.
func Gate(w io.Writer, rows []Summary, floors []Floor) (missed int, err error) {
	t := newMarkdown(w, "workload", "system", "against", "what", "floor", "measured [95 %]", "distance", "outcome")
	for _, f := range floors {
		s, ok := find(rows, f.Row)
		if !ok {
			continue
		}
		if s.Err != nil || s.Rounds == 0 {
			missed++
			t.row(f.Workload, f.System, baseName(f.Row), f.Of.name, f.bound(), "–", "–", "not measured")
			continue
		}
		got := s.Estimate(f.Of)
		outcome, met := f.judge(got)
		if !met {
			missed++
		}
		t.row(f.Workload, f.System, baseName(f.Row), f.Of.name, f.bound(), f.Of.show(got),
			fmt.Sprintf("%+.0f %%", 100*f.distance(got.Mid)), outcome)
	}
	return missed, t.flush()
}

// What a message may allocate in the bus, whatever the workload.
const (
	mostAllocs = 0.02
	mostBytes  = 2
)

// AllocationGate writes a line for each measurement of the bus that allocates more, and how many there are.
func AllocationGate(w io.Writer, rows []Summary) error {
	told := map[Cell]bool{}
	for _, s := range rows {
		if !ofBus(s.System) || s.Workload == "idle" || told[s.Cell] || (s.Allocs <= mostAllocs && s.Bytes <= mostBytes) {
			continue
		}
		told[s.Cell] = true
		if _, err := fmt.Fprintf(w, "- %s, %s: %.3f allocations and %.1f bytes\n", s.Workload, s.System, s.Allocs, s.Bytes); err != nil {
			return err
		}
	}
	_, err := fmt.Fprintf(w, "\n%d with more than %v allocations or %v bytes a message.\n", len(told), mostAllocs, mostBytes)
	return err
}

// ofBus says whether a system is a form of the bus.
func ofBus(system string) bool {
	form, _, _ := strings.Cut(strings.TrimPrefix(system, "sharded-"), "-")
	return form == "publish" || form == "handle" || form == "batch"
}

func find(rows []Summary, r Row) (Summary, bool) {
	for _, s := range rows {
		if s.Row == r {
			return s, true
		}
	}
	return Summary{}, false
}

func (f Floor) bound() string {
	switch {
	case f.Of.most:
		return "at most " + f.Of.text(f.Bound)
	case f.Whole:
		return "interval from " + f.Of.text(f.Bound)
	default:
		return "at least " + f.Of.text(f.Bound)
	}
}

// distance is how far a ratio is on the good side of the floor, as a share of
// the floor; negative when it is missed.
func (f Floor) distance(got float64) float64 {
	d := got/f.Bound - 1
	if f.Of.most {
		return -d
	}
	return d
}

// judge says met or missed by the median, and whether the interval agrees.
func (f Floor) judge(e stat.Estimate) (outcome string, met bool) {
	worst, best := f.distance(e.Low), f.distance(e.High)
	if f.Of.most {
		worst, best = best, worst
	}
	switch {
	case worst >= 0:
		return "met", true
	case f.distance(e.Mid) >= 0 && !f.Whole:
		return "met, interval reaches below", true
	case best >= 0:
		return "missed, interval reaches it", false
	default:
		return "missed", false
	}
}
