// Command mesh prints what the model of hops between shards says of machines that
// the bus was not measured on. Its results, and which measurements would prove them
// wrong, stand in DESIGN.md.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"strconv"

	"github.com/sedabus/seda/bench/internal/mesh"
	"github.com/sedabus/seda/bench/internal/report"
)

func main() {
	c := mesh.Measured()
	flag.Float64Var(&c.Visit, "visit", c.Visit, "ns for an envelope at a stage")
	flag.Float64Var(&c.Line, "line", c.Line, "ns for a line from another processor")
	flag.Float64Var(&c.Far, "far", c.Far, "how much longer it takes from another socket")
	flag.Float64Var(&c.Entry, "entry", c.Entry, "ns for entering a chunk")
	flag.IntVar(&c.Socket, "socket", c.Socket, "processors of a socket")
	flag.Parse()
	if err := check(&c); err != nil {
		fail(err)
	}

	rows := [][]string{{"processors", "hops that stay: M/s", "new key at each hop: M/s", "of those that stay", "envelopes a chunk", "lock held", "pairs of shards"}}
	for _, n := range []int{2, 16, 64, 192} {
		stay, cross := c.Staying(n), c.Rekeyed(n)
		rows = append(rows, []string{
			strconv.Itoa(n), fmt.Sprintf("%.0f", stay.Rate/1e6), fmt.Sprintf("%.0f", cross.Rate/1e6),
			fmt.Sprintf("%.0f %%", 100*cross.Rate/stay.Rate), fmt.Sprintf("%.1f", cross.Chunk),
			fmt.Sprintf("%.0f %%", 100*cross.Locked), strconv.Itoa(cross.Pairs),
		})
	}
	if err := report.Markdown(os.Stdout, rows); err != nil {
		fail(err)
	}
}

// check returns all faults of the command line.
func check(c *mesh.Costs) error {
	var errs []error
	if flag.NArg() > 0 {
		errs = append(errs, fmt.Errorf("unexpected argument %q", flag.Arg(0)))
	}
	within := func(name string, v, low float64) {
		if !(v >= low && v <= 1e9) {
			errs = append(errs, fmt.Errorf("--%s %v: must be from %v to 1e9", name, v, low))
		}
	}
	within("visit", c.Visit, 0.1)
	within("line", c.Line, 0)
	within("far", c.Far, 1)
	within("entry", c.Entry, 0)
	within("socket", float64(c.Socket), 1)
	return errors.Join(errs...)
}

func fail(err error) {
	fmt.Fprintln(os.Stderr, "mesh:", err)
	os.Exit(1)
}
