package main

import (
	"cmp"
	"flag"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
)

type options struct {
	pairs int
	dur   time.Duration
	only  []string
	loads []string
	gate  bool
	limit float64
	tries int
	wait  time.Duration
	seed  uint64
	one   string
	spin  uint64
}

// parts are what can be measured by itself.
var parts = []string{"rate", "wait", "ring", "cost", "overload"}

func parse(args []string, diag io.Writer) (*options, error) {
	o := &options{}
	var only, loads string
	f := flag.NewFlagSet("policies", flag.ContinueOnError)
	f.SetOutput(diag)
	f.IntVar(&o.pairs, "pairs", 12, "interleaved rounds")
	f.DurationVar(&o.dur, "dur", 300*time.Millisecond, "length of a measurement")
	f.StringVar(&only, "only", "", "parts to measure (default all: "+strings.Join(parts, ",")+")")
	f.StringVar(&loads, "workload", "", "workloads to measure, such as W1,W2 (default all of the parts)")
	f.BoolVar(&o.gate, "gate", false, "end with exit code 3 if a bound was missed")
	f.Float64Var(&o.limit, "limit", 0.12, "share of the machine others may take before a measurement is repeated")
	f.IntVar(&o.tries, "tries", 3, "how often a measurement is taken at most")
	f.DurationVar(&o.wait, "wait", time.Second, "how long to wait for a quiet moment before each try")
	f.Uint64Var(&o.seed, "seed", 1, "seed of the bootstrap")
	f.StringVar(&o.one, "one", "", "internal: the measurement of a child process")
	f.Uint64Var(&o.spin, "spin", 0, "internal: loop turns of a microsecond")
	if err := f.Parse(args); err != nil {
		return nil, err
	}
	if f.NArg() > 0 {
		return nil, fmt.Errorf("unexpected argument %q", f.Arg(0))
	}
	if o.pairs < 1 || o.dur < 10*time.Millisecond || o.tries < 1 {
		return nil, fmt.Errorf("--pairs %d, --tries %d, --dur %v: must be at least 1, 1 and 10ms", o.pairs, o.tries, o.dur)
	}
	if !(o.limit >= 0 && o.limit <= 1) || o.wait < 0 {
		return nil, fmt.Errorf("--limit %v, --wait %v: must be from 0 to 1, and not negative", o.limit, o.wait)
	}
	o.only = parts
	if only != "" {
		o.only = strings.Split(only, ",")
	}
	if loads != "" {
		o.loads = strings.Split(loads, ",")
	}
	for _, p := range o.only {
		if !slices.Contains(parts, p) {
			return nil, fmt.Errorf("no part %q; there are: %s", p, strings.Join(parts, ", "))
		}
	}
	return o, o.checkLoads()
}

// checkLoads returns an error for a workload that is in none of the parts chosen.
func (o *options) checkLoads() error {
	var known []string
	for _, r := range newPlan(o.only, nil).Rows {
		if !slices.Contains(known, r.Workload) {
			known = append(known, r.Workload)
		}
	}
	for _, w := range o.loads {
		if !slices.Contains(known, w) {
			return fmt.Errorf("no workload %q in the parts %s; there are: %s", w, strings.Join(o.only, ","), cmp.Or(strings.Join(known, ", "), "none"))
		}
	}
	return nil
}

func wants(only []string, part string) bool { return slices.Contains(only, part) }
