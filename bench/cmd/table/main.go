// Command table measures the bus beside hand-written channels and prints a
// markdown table.
//
// What it measures is chosen with --set: each set of rows answers one question,
// and --set all answers them all. Peers are a module of their own, which the go
// command builds for the set of that name.
//
// Every measurement runs in a process of its own, after a warm-up, and the two
// sides of a ratio are measured in turns. A measurement during which other
// processes took more of the machine than --limit is repeated. See --help.
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime"
	"runtime/pprof"
	"slices"
	"strconv"
	"time"

	"github.com/sedabus/seda/bench/internal/load"
	"github.com/sedabus/seda/bench/internal/report"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := run(ctx, os.Args[1:], os.Stdout, os.Stderr)
	stop()
	if err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "table:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string, out, diag io.Writer) error {
	o, err := parse(args, diag)
	if err != nil {
		return err
	}
	switch {
	case o.one == handlesJob:
		return writeJSON(out, measureHandles(ctx))
	case o.one == hogJob:
		return hog(ctx, os.Stdin)
	case o.one != "":
		return report.Serve(out, findSystem, o.one, o.dur, o.turns())
	case o.cpuprofile != "":
		return profileOne(o, out)
	default:
		return table(ctx, o, out, diag)
	}
}

// table runs the plan and prints what came out. It fails only when a system
// broke a promise; missed floors do not make it fail.
func table(ctx context.Context, o *options, out, diag io.Writer) error {
	spin := o.turns()
	plan := report.PlanOf(o.rows)
	start := time.Now()
	say := func(text string) { _, _ = fmt.Fprintln(diag, text) } // progress only
	say(fmt.Sprintf("%d measurements of %v in each of %d rounds", plan.Count(), o.dur, o.pairs))

	peers, err := buildPeers(ctx, o, say)
	if err != nil {
		return err
	}
	defer peers.remove()
	children := &report.Children{
		Program: peers.program,
		HogArgs: []string{"--one", hogJob},
		Args: func(c report.Cell) []string {
			return []string{
				"--one", c.Workload + "/" + c.System, "--dur", o.dur.String(),
				"--spin", strconv.FormatUint(spin, 10),
			}
		},
		Limit: o.limit, Tries: o.tries, Patience: o.wait, Timeout: 2*time.Minute + 4*o.dur,
	}
	data, err := report.Collect(ctx, plan, o.pairs, children.Measure, say)
	if err != nil {
		say("ended early: " + err.Error())
	}
	rows := report.Summarise(plan, data, o.seed)
	var doc bytes.Buffer
	fmt.Fprintf(&doc, "%s, %s/%s, GOMAXPROCS %d, %d rounds of %v, %v in all. Ratios: median of the rounds with the bootstrap interval.\n\n",
		runtime.Version(), runtime.GOOS, runtime.GOARCH, runtime.GOMAXPROCS(0), o.pairs, o.dur, time.Since(start).Round(time.Second))
	if err := report.Table(&doc, rows); err != nil {
		return err
	}
	doc.WriteString(data.Doubts(plan.Rows))
	if o.gate {
		doc.WriteString("\nFloors (advisory):\n\n")
		missed, err := report.Gate(&doc, rows, report.Floors())
		if err != nil {
			return err
		}
		fmt.Fprintf(&doc, "\n%d missed.\n\n", missed)
		if err := report.AllocationGate(&doc, rows); err != nil {
			return err
		}
	}
	for _, w := range o.spread {
		if line := report.SpreadOfShards(rows, w); line != "" {
			doc.WriteString("\n" + line + "\n")
		}
	}
	if o.handles {
		if err := printHandles(ctx, &doc); err != nil {
			doc.WriteString("\n" + err.Error() + "\n")
		}
	}
	_, err = doc.WriteTo(out)
	return errors.Join(err, data.Broken())
}

func measure(o *options, sys load.System, spec load.Spec) (load.Sample, error) {
	load.SetSpin(o.turns())
	return load.Measure(sys, spec, o.dur)
}

// profileOne takes a single measurement in this process under the CPU profiler.
func profileOne(o *options, out io.Writer) error {
	if len(o.only) != 1 || len(o.systems) != 1 {
		return errors.New("--cpuprofile needs one workload (--only) and one system (--systems)")
	}
	if slices.Contains(report.Peers(), o.systems[0]) {
		return fmt.Errorf("--cpuprofile: %s is a peer, and runs in another program, which takes no profile", o.systems[0])
	}
	sys, err := findSystem(o.systems[0])
	if err != nil {
		return err
	}
	f, err := os.Create(o.cpuprofile) //nolint:gosec // the user names the file
	if err != nil {
		return err
	}
	defer f.Close() //nolint:errcheck // Close below reports it
	if err := pprof.StartCPUProfile(f); err != nil {
		return err
	}
	s, err := measure(o, sys, o.only[0])
	pprof.StopCPUProfile()
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(out, "%s %s: %.2f M msg/s, %.1f ns, %.1f CPU ns, %.2f allocs, %.0f bytes\n", s.Workload, s.System,
		s.Rate()/1e6, s.WallNanos(), s.CPUNanos(), s.Allocs, s.Bytes)
	return errors.Join(err, f.Close())
}

func writeJSON(w io.Writer, v any) error {
	return json.NewEncoder(w).Encode(v)
}
