package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/sedabus/seda/bench/internal/form"
	"github.com/sedabus/seda/bench/internal/load"
	"github.com/sedabus/seda/bench/internal/report"
	"github.com/sedabus/seda/bench/internal/rival"
)

type options struct {
	pairs      int
	dur        time.Duration
	rows       []report.Row
	only       []load.Spec
	systems    []string
	spread     []string // workloads for which numbers of shards are compared
	gate       bool
	handles    bool
	peers      string
	cpuprofile string
	limit      float64
	tries      int
	wait       time.Duration
	seed       uint64
	one        string
	spin       uint64
}

func parse(args []string, diag io.Writer) (*options, error) {
	o := &options{}
	var set, only, systems string
	var second bool
	f := flag.NewFlagSet("table", flag.ContinueOnError)
	f.SetOutput(diag)
	f.IntVar(&o.pairs, "pairs", 20, "interleaved rounds")
	f.DurationVar(&o.dur, "dur", 300*time.Millisecond, "length of a measurement")
	f.StringVar(&set, "set", "core", "sets of rows, separated by commas, or all:\n"+setNames())
	f.StringVar(&only, "only", "", "of the sets the workloads with these names, such as W1,W3")
	f.StringVar(&systems, "systems", "", "instead of sets, these systems beside channels, such as handle,sharded-handle,credit-handle, or one of --set peers")
	f.BoolVar(&second, "second-row", false, "add the bus forms with deadlines and exact timing on")
	f.BoolVar(&o.gate, "gate", false, "compare with the floors; advisory, the exit code stays 0")
	f.BoolVar(&o.handles, "handles", true, "print the memory of a producer handle with the set core")
	f.StringVar(&o.peers, "peers", "peers", "directory of the module of the peers")
	f.StringVar(&o.cpuprofile, "cpuprofile", "", "write a CPU profile of one measurement (one workload, one system that is no peer) to this file")
	f.Float64Var(&o.limit, "limit", 0.12, "share of the machine others may take before a measurement is repeated")
	f.IntVar(&o.tries, "tries", 3, "how often a measurement is taken at most")
	f.DurationVar(&o.wait, "wait", time.Second, "how long to wait for a quiet moment before each try")
	f.Uint64Var(&o.seed, "seed", 1, "seed of the bootstrap")
	f.StringVar(&o.one, "one", "", "internal: the measurement of a child process")
	f.Uint64Var(&o.spin, "spin", 0, "internal: loop turns of a microsecond (default: measured)")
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
	if err := o.chooseWorkloads(only); err != nil {
		return nil, err
	}
	return o, o.chooseRows(set, systems, second)
}

// chooseRows takes the rows of the systems if there are any, else those of the sets.
func (o *options) chooseRows(sets, systems string, second bool) (err error) {
	if systems != "" {
		err = o.chooseSystems(systems)
	} else {
		err = o.chooseSets(sets)
	}
	if err != nil {
		return err
	}
	if second {
		var exact []string
		for _, s := range form.ExactSystems() {
			exact = append(exact, s.Name)
		}
		o.addRowsOf(exact)
	}
	if len(o.rows) == 0 {
		return errors.New("none of the sets or systems has a row in these workloads")
	}
	return nil
}

// turns is how many turns of the spinning loop are a microsecond: as given, or else as measured now.
func (o *options) turns() uint64 {
	if o.spin == 0 {
		return load.Calibrate()
	}
	return o.spin
}

func (o *options) chooseWorkloads(only string) error {
	for _, name := range list(only) {
		w, err := load.Lookup(name)
		if err != nil {
			return err
		}
		o.only = append(o.only, w)
	}
	return nil
}

// chooseSystems takes the rows of the systems with these names.
func (o *options) chooseSystems(names string) error {
	systems := list(names)
	for _, name := range systems {
		if _, err := findSystem(name); err != nil && !slices.Contains(report.Peers(), name) {
			return err
		}
	}
	o.handles = false
	o.addRowsOf(systems)
	return nil
}

// addRowsOf adds the rows of the systems in the chosen workloads.
func (o *options) addRowsOf(systems []string) {
	workloads := o.only
	if len(workloads) == 0 {
		workloads = load.All()
	}
	o.systems = append(o.systems, systems...)
	o.rows = append(o.rows, report.RowsOf(workloads, systems)...)
}

// chooseSets takes the rows of the sets that are in a chosen workload.
func (o *options) chooseSets(names string) error {
	sets := report.Sets()
	known := func(name string) bool {
		return name == "all" || slices.ContainsFunc(sets, func(s report.Set) bool { return s.Name == name })
	}
	chosen := list(names)
	for _, name := range chosen {
		if !known(name) {
			return fmt.Errorf("no set %q; there are:\n%s", name, setNames())
		}
	}
	all := slices.Contains(chosen, "all")
	has := func(name string) bool { return all || slices.Contains(chosen, name) }
	for _, s := range sets {
		if !has(s.Name) {
			continue
		}
		for _, r := range s.Rows() {
			if !slices.Contains(o.rows, r) && (len(o.only) == 0 || slices.ContainsFunc(o.only, func(w load.Spec) bool { return w.Name == r.Workload })) {
				o.rows = append(o.rows, r)
			}
		}
	}
	o.handles = o.handles && has("core")
	if has("shards") {
		o.spread = []string{"W2", "W3", "W5n"}
	}
	return nil
}

func list(text string) (names []string) {
	for name := range strings.SplitSeq(text, ",") {
		if name = strings.TrimSpace(name); name != "" {
			names = append(names, name)
		}
	}
	return names
}

func setNames() string {
	var b strings.Builder
	for _, s := range report.Sets() {
		fmt.Fprintf(&b, "%-8s %s\n", s.Name, s.About)
	}
	return b.String()
}

func findSystem(name string) (load.System, error) {
	all := slices.Concat(rival.Systems(), []load.System{rival.Direct()}, form.Systems(), form.ExactSystems(), form.ShardedSystems(), form.PolicySystems())
	for _, n := range report.ShardNumbers() {
		all = append(all, form.OfShards(n))
	}
	var names []string
	for _, s := range all {
		if s.Name == name {
			return s, nil
		}
		names = append(names, s.Name)
	}
	return load.System{}, fmt.Errorf("no system %q; there are: %s", name, strings.Join(slices.Concat(names, report.Peers()), ", "))
}
