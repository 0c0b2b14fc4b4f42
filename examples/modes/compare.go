package main

import (
	"context"
	"fmt"
	"io"
	"math"
	"runtime"
	"slices"
	"strconv"
	"text/tabwriter"
	"time"

	"github.com/sedabus/seda/bus"
)

// compare runs all modes in turn, round after round, and prints a line for each.
func compare(ctx context.Context, o *options, stdout io.Writer) error {
	o.perMicro = calibrate(time.Now)
	for i := range o.keys {
		o.names = append(o.names, "key-"+strconv.Itoa(i))
	}
	if _, err := fmt.Fprintf(stdout, "%s\n%s, %s of %v\n\n", o.describe(), count(runtime.GOMAXPROCS(0), "processor"), count(o.rounds, "round"), o.length); err != nil {
		return err // nobody would see the table either
	}
	runs := make([][]figures, len(o.shards))
	for round := range o.rounds {
		for i := range o.shards {
			i = (i + round) % len(o.shards) // nobody always comes first
			f, err := measure(ctx, o, o.shards[i])
			if err != nil {
				return fmt.Errorf("%s: %w", mode(o.shards[i]), err)
			}
			runs[i] = append(runs[i], f)
		}
	}
	table := tabwriter.NewWriter(stdout, 0, 0, 2, ' ', tabwriter.AlignRight)
	_, _ = fmt.Fprint(table, "mode\tmessages/s\tCPU each\tbusiest shard\tdelay p50\tp99\t\n")
	for i, n := range o.shards {
		_, _ = fmt.Fprintf(table, "%s\t%s\t%v\t%s\t%s\t%s\t\n", mode(n),
			strconv.FormatFloat(median(runs[i], func(f figures) float64 { return f.perSecond }), 'f', 0, 64),
			only(o.rate == 0, runs[i], func(f figures) time.Duration { return f.cpu }),
			percent(median(runs[i], func(f figures) float64 { return f.hot })),
			only(o.rate > 0, runs[i], func(f figures) time.Duration { return f.p50 }),
			only(o.rate > 0, runs[i], func(f figures) time.Duration { return f.p99 }))
	}
	if err := table.Flush(); err != nil {
		return err
	}
	for i := 1; i < len(o.shards); i++ {
		_, _ = fmt.Fprintf(stdout, "\n%s: %s", mode(o.shards[i]), o.verdict(runs[i], runs[0], mode(o.shards[0])))
	}
	for i, n := range o.shards {
		if all := shardsOf(n); o.concurrency < all {
			_, _ = fmt.Fprintf(stdout, "\n%s: each stage is on %d of them; --concurrency %d puts it on all", mode(n), o.concurrency, all)
		}
		if median(runs[i], func(f figures) float64 { return float64(f.growth) }) > float64(o.length/10) {
			_, _ = fmt.Fprintf(stdout, "\n%s did not keep up: its delays grow for as long as a run lasts; try a lower --rate", mode(n))
		}
	}
	_, err := fmt.Fprintln(stdout)
	return err
}

func (o *options) describe() string {
	text := fmt.Sprintf("%s with %s of %v each, %s", count(o.stages, "stage"), count(o.concurrency, "handler"), o.compute+o.sleep, count(o.producers, "producer"))
	if o.keys > 0 {
		text += ", " + count(o.keys, "key")
	}
	if o.hot > 0 {
		text += fmt.Sprintf(", %d %% on one of them", o.hot)
	}
	if o.rate > 0 {
		text += fmt.Sprintf(", %g messages a second", o.rate)
	}
	return text
}

func count(n int, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return strconv.Itoa(n) + " " + noun
}

func mode(shards int) string {
	switch shards {
	case 0:
		return "no shards"
	case bus.AutoShards:
		return "auto (" + count(shardsOf(shards), "shard") + ")"
	default:
		return count(shards, "shard")
	}
}

func shardsOf(setting int) int {
	if setting == bus.AutoShards {
		return runtime.GOMAXPROCS(0)
	}
	return setting
}

// verdict gives the median of the rounds' ratios, and its confidence interval.
func (o *options) verdict(runs, first []figures, base string) string {
	what, of := "messages a second", func(f figures) float64 { return f.perSecond }
	if o.rate > 0 {
		what, of = "median delay", func(f figures) float64 { return float64(f.p50) }
	}
	ratios := make([]float64, len(runs))
	for i := range runs {
		if runs[i].perSecond == 0 || first[i].perSecond == 0 {
			return "no " + what + " to compare: a run ended before its first message; give it a longer --for"
		}
		ratios[i] = of(runs[i]) / of(first[i])
	}
	slices.Sort(ratios)
	odd, enough := oddRounds(len(ratios))
	low, mid, high := ratios[odd], middle(ratios), ratios[len(ratios)-1-odd]
	text := fmt.Sprintf("%.2f times the %s of %s [%.2f to %.2f]", mid, what, base, low, high)
	switch {
	case low <= 1 && high >= 1:
		text += ": no difference that these rounds could show"
	case !enough:
		text += ": too few rounds to tell that from chance"
	}
	return text
}

// oddRounds is how many of n rounds to leave out at either end, so that the others span a confidence interval of 95 %
// for the median. That is the sign test: each round falls on either side like a coin. Fewer than six are not enough.
func oddRounds(n int) (odd int, enough bool) {
	exactly := math.Pow(0.5, float64(n)) // the chance that so many as k are below the median
	k := 0
	for atMost := exactly; atMost <= 0.025; atMost += exactly {
		k++
		exactly *= float64(n-k+1) / float64(k)
	}
	return max(0, k-1), k > 0
}

func median(runs []figures, of func(figures) float64) float64 {
	all := make([]float64, len(runs))
	for i := range runs {
		all[i] = of(runs[i])
	}
	slices.Sort(all)
	return middle(all)
}

func middle(sorted []float64) float64 { return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2 }

// only is the median of a time that some runs know.
func only(known bool, runs []figures, of func(figures) time.Duration) string {
	d := time.Duration(median(runs, func(f figures) float64 { return float64(of(f)) }))
	switch {
	case !known || d == 0:
		return "–"
	case d > 10*time.Microsecond:
		return d.Round(100 * time.Nanosecond).String()
	default:
		return d.Round(10 * time.Nanosecond).String()
	}
}

func percent(share float64) string {
	if share == 0 {
		return "–"
	}
	return fmt.Sprintf("%.0f %%", 100*share)
}
