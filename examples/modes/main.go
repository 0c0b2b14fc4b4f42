// Command modes compares the two modes of the bus under a load that you describe: one
// queue for each stage, and each processor with its own queues (sharded mode). Nobody
// can say beforehand which is better for a service. So try it with what yours does:
//
//	go run ./examples/modes --work 2us --keys 1000 --hot 20
//
// The modes take turns, round after round, and each is compared with the first one in
// the same round, since the machine may be quicker a minute later. Without --rate
// messages are sent as fast as they are taken, and the table shows how many get through.
// With it, each has its time, and the table shows the delay from there until its last
// handler begins.
//
// Messages a second are counted until the last message is done. So make --for many times
// as long as a message takes through all stages, or the figure is too low in all modes.
//
// The brackets behind a ratio are its confidence interval of 95 %: chance alone makes two
// equal modes seem to differ in at most one comparison of twenty. More --rounds narrow it.
//
// To measure your own handlers, copy the program and replace pipeline.go.
//
// The exit status is 0, 1 when a run failed or its account did not balance, and 2 for
// wrong usage.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/sedabus/seda/bus"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	status := run(ctx, os.Args[1:], os.Stdout, os.Stderr)
	stop()
	os.Exit(status)
}

// options describe the load.
type options struct {
	shards      []int
	stages      int
	concurrency int
	producers   int
	keys, hot   int
	compute     time.Duration
	sleep       time.Duration
	rate        float64
	length      time.Duration
	rounds      int

	names    []string // of the keys
	perMicro float64  // see calibrate
}

func run(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	o, err := parseFlags(args, stdout)
	switch {
	case errors.Is(err, flag.ErrHelp):
		return 0
	case err != nil:
		_, _ = fmt.Fprintln(stderr, "modes:", err)
		return 2
	}
	if err := compare(ctx, &o, stdout); err != nil {
		if ctx.Err() != nil {
			err = errors.New("interrupted before all rounds were run")
		}
		_, _ = fmt.Fprintln(stderr, "modes:", err)
		return 1
	}
	return 0
}

// parseFlags returns all faults of the command line at once.
func parseFlags(args []string, stdout io.Writer) (o options, err error) {
	fs := flag.NewFlagSet("modes", flag.ContinueOnError)
	fs.SetOutput(io.Discard)
	shards := fs.String("shards", "0,auto", "modes to compare: 0 is without shards, auto one for each processor")
	fs.IntVar(&o.stages, "stages", 3, "stages that each message visits")
	fs.IntVar(&o.concurrency, "concurrency", 0, "handlers of each stage at once (default one for each processor, and 64 if they --sleep)")
	fs.IntVar(&o.producers, "producers", 8, "goroutines that publish, each with a handle of its own")
	fs.IntVar(&o.keys, "keys", 0, "keys whose messages are handled in order; 0 is no order")
	fs.IntVar(&o.hot, "hot", 0, "percentage of the messages that have the same key")
	fs.DurationVar(&o.compute, "work", time.Microsecond, "how long a handler computes")
	fs.DurationVar(&o.sleep, "sleep", 0, "how long it then waits for something else")
	fs.Float64Var(&o.rate, "rate", 0, "messages a second; 0 is as many as are taken")
	fs.DurationVar(&o.length, "for", 300*time.Millisecond, "how long a run publishes; then it waits for what is queued, which takes long with slow handlers")
	fs.IntVar(&o.rounds, "rounds", 9, "runs of each mode")
	if err := fs.Parse(args); errors.Is(err, flag.ErrHelp) {
		_, _ = fmt.Fprintln(stdout, "usage: modes [flags]\n\nCompares the bus with and without shards under your load.")
		fs.SetOutput(stdout)
		fs.PrintDefaults()
		return o, err
	} else if err != nil {
		return o, fmt.Errorf("%w; --help lists the flags", err)
	}
	err = o.check(fs, *shards)
	switch { // the defaults of the two modes differ
	case o.concurrency > 0:
	case o.sleep > 0:
		o.concurrency = 64
	default:
		o.concurrency = runtime.GOMAXPROCS(0)
	}
	return o, err
}

func (o *options) check(fs *flag.FlagSet, shards string) error {
	var errs []error
	within := func(name string, v, low, high int) {
		if v < low || v > high {
			errs = append(errs, fmt.Errorf("--%s %d: must be from %d to %d", name, v, low, high))
		}
	}
	if fs.NArg() > 0 {
		errs = append(errs, fmt.Errorf("unexpected argument %q", fs.Arg(0)))
	}
	if err := o.parseShards(shards); err != nil {
		errs = append(errs, err)
	}
	within("stages", o.stages, 1, 100)
	within("concurrency", o.concurrency, 0, 100_000)
	within("producers", o.producers, 1, 10_000)
	within("keys", o.keys, 0, 10_000_000)
	within("hot", o.hot, 0, 100)
	within("rounds", o.rounds, 1, 1000)
	if o.compute < 0 || o.sleep < 0 || o.compute > time.Minute-o.sleep {
		errs = append(errs, fmt.Errorf("--work %v and --sleep %v: must not be negative, and at most 1m together", o.compute, o.sleep))
	}
	if o.length < time.Millisecond || o.length > time.Hour {
		errs = append(errs, fmt.Errorf("--for %v: must be from 1ms to 1h", o.length))
	}
	if o.rate != 0 && !(o.rate >= 1e-3 && o.rate <= 1e7) {
		errs = append(errs, fmt.Errorf("--rate %v: must be 0, or from 0.001 to 1e7", o.rate))
	}
	if o.hot > 0 && o.keys < 2 {
		errs = append(errs, fmt.Errorf("--hot %d: needs --keys 2 or more", o.hot))
	}
	return errors.Join(errs...)
}

const maxShards = 1024 // see bus.Config.Shards

func (o *options) parseShards(list string) error {
	for text := range strings.SplitSeq(list, ",") {
		n, err := strconv.Atoi(text)
		if text == "auto" {
			n = bus.AutoShards
		} else if err != nil || n < 0 || n > maxShards {
			return fmt.Errorf("--shards %q: must be numbers from 0 to %d, or auto, with commas between them", list, maxShards)
		}
		o.shards = append(o.shards, n)
	}
	return nil
}
