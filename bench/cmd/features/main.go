// Command features measures what each feature of the bus costs a message: the processor
// time from publish to completion, one feature at a time, in one stage whose handlers do
// nothing, with eight publishers. What a table row says is the price of a setting in the
// worst case; beside a handler that takes a millisecond none of them can be noticed.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/sedabus/seda/bench/internal/load"
	"github.com/sedabus/seda/bench/internal/report"
	"github.com/sedabus/seda/bench/internal/stat"
	"github.com/sedabus/seda/bus"
)

func main() {
	rounds := flag.Int("rounds", 5, "how often each is measured, by turns")
	dur := flag.Duration("dur", 60*time.Millisecond, "how long one measurement publishes")
	only := flag.String("only", "", "features by a part of their names, such as ByKey,shedder; default all")
	flag.Parse()
	err := fmt.Errorf("unexpected argument %q", flag.Arg(0))
	if flag.NArg() == 0 {
		err = run(os.Stdout, *rounds, *dur, *only)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "features:", err)
		os.Exit(1)
	}
}

// way is how a message gets in: a column of the table.
type way struct {
	name   string
	shards int
	handle bool
	batch  bool
}

var ways = []way{
	{name: "publish"},
	{name: "handle", handle: true},
	{name: "`PublishBatch`", batch: true},
	{name: "`Batch`", handle: true, batch: true},
	{name: "sharded publish", shards: bus.AutoShards},
	{name: "sharded handle", shards: bus.AutoShards, handle: true},
	{name: "sharded `PublishBatch`", shards: bus.AutoShards, batch: true},
	{name: "sharded `Batch`", shards: bus.AutoShards, handle: true, batch: true},
}

func run(out io.Writer, rounds int, dur time.Duration, only string) error {
	if rounds < 1 || dur < time.Millisecond {
		return fmt.Errorf("--rounds %d, --dur %v: must be at least 1 and 1ms", rounds, dur)
	}
	chosen, err := choose(only)
	if err != nil {
		return err
	}
	took := make([][][]float64, len(chosen)) // by feature, way and round
	for i := range took {
		took[i] = make([][]float64, len(ways))
	}
	for range rounds {
		for i, f := range chosen {
			for j, w := range ways {
				ns, err := measure(f, w, dur)
				if err != nil {
					return fmt.Errorf("%s, %s: %w", f.name, w.name, err)
				}
				took[i][j] = append(took[i][j], ns)
			}
		}
	}
	if _, err := fmt.Fprintf(out, "ns of processor time a message, %d processors, %s, medians of %d\n\n",
		runtime.GOMAXPROCS(0), runtime.Version(), rounds); err != nil {
		return err
	}
	return report.Markdown(out, rows(chosen, took))
}

// choose returns the features that have one of the parts given in their names, and always the plain one first.
func choose(only string) ([]feature, error) {
	if only == "" {
		return features, nil
	}
	parts := strings.FieldsFunc(only, func(r rune) bool { return r == ',' })
	for _, part := range parts {
		if !slices.ContainsFunc(features, func(f feature) bool { return strings.Contains(f.name, part) }) {
			var names []string
			for _, f := range features {
				names = append(names, f.name)
			}
			return nil, fmt.Errorf("no feature has %q in its name; there are: %s", part, strings.Join(names, ", "))
		}
	}
	chosen := features[:1:1]
	for _, f := range features[1:] {
		if slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(f.name, part) }) {
			chosen = append(chosen, f)
		}
	}
	return chosen, nil
}

func rows(chosen []feature, took [][][]float64) [][]string {
	head := []string{"feature"}
	for _, w := range ways {
		head = append(head, w.name)
	}
	rows := [][]string{head}
	for i, f := range chosen {
		row := []string{f.name}
		for j := range ways {
			cell := "–"
			if ns := stat.Median(took[i][j]); ns > 0 {
				cell = fmt.Sprintf("%.0f", ns)
			}
			row = append(row, cell)
		}
		rows = append(rows, row)
	}
	return rows
}

const (
	publishers = 8
	handlers   = 2
	perLook    = 64 // messages between two looks at the clock, and of a batch
)

// measure returns the processor time of a message in nanoseconds, or 0 where the feature
// has no such way.
func measure(f feature, w way, dur time.Duration) (float64, error) {
	if f.call && (w.handle || w.batch) {
		return 0, nil // only a stage makes calls, and one at a time
	}
	runtime.GC()
	b, s, err := f.start(w.shards)
	if err != nil {
		return 0, err
	}
	cpu, end := load.CPUTime(), time.Now().Add(dur)
	var consumers, wg sync.WaitGroup
	if f.config.Pull {
		for range handlers {
			consumers.Go(func() { consume(s) })
		}
	}
	errs := make(chan error, publishers)
	for who := range publishers {
		wg.Go(func() { errs <- f.publish(s, w, who, end) })
	}
	wg.Wait()
	r, err := b.Shutdown(context.Background())
	consumers.Wait()
	cpu = load.CPUTime() - cpu
	close(errs)
	for failed := range errs {
		err = errors.Join(err, failed)
	}
	if err = errors.Join(err, r.Stats.Check()); err != nil {
		return 0, err
	}
	return float64(cpu) / float64(r.Stats.Accepted), nil
}

// consume takes what there is until the stage is closed.
func consume(s *bus.Stage) {
	for {
		l, err := s.Receive(context.Background())
		if err != nil {
			return
		}
		_ = l.Ack() // the account shows what did not end well
	}
}
