package main

import (
	"bytes"
	"context"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// Each mode runs with each kind of load, and all accounts balance.
func TestCompares(t *testing.T) {
	for _, load := range [][]string{
		{"--work", "0"},
		{"--keys", "8", "--hot", "50", "--stages", "2"},
		{"--rate", "20000", "--stages", "1", "--producers", "2"},
		{"--sleep", "10us", "--work", "0"},
	} {
		var out, errs bytes.Buffer
		args := append([]string{"--shards", "0,1,auto", "--for", "5ms", "--rounds", "2"}, load...)
		require.Zero(t, run(t.Context(), args, &out, &errs), "%s", &errs)
		for _, want := range []string{"no shards", "1 shard:", "auto (", "busiest shard"} {
			require.Contains(t, out.String(), want, "%v", load)
		}
		require.Equal(t, load[0] == "--rate", strings.Contains(out.String(), "median delay"), "%s", &out)
	}
}

// A table that is passed on has to say what was measured.
func TestDescribesTheWholeLoad(t *testing.T) {
	o, err := parseFlags(strings.Fields("--stages 1 --concurrency 8 --keys 64 --hot 50 --rate 100"), io.Discard)
	require.NoError(t, err)
	require.Equal(t, "1 stage with 8 handlers of 1µs each, 8 producers, 64 keys, 50 % on one of them, 100 messages a second", o.describe())
}

// Else the row would seem to show what more shards bring.
func TestSaysThatAStageIsNotOnAllShards(t *testing.T) {
	var out bytes.Buffer
	require.Zero(t, run(t.Context(), strings.Fields("--shards 0,2,8 --concurrency 2 --for 1ms --rounds 1"), &out, io.Discard))
	require.Contains(t, out.String(), "8 shards: each stage is on 2 of them; --concurrency 8 puts it on all")
	require.Equal(t, 1, strings.Count(out.String(), "each stage is on"))
}

func TestTheHotKeyHasItsShareAndTheOthersHaveTheRest(t *testing.T) {
	for _, o := range []options{{keys: 2, hot: 50}, {keys: 10, hot: 20}, {keys: 100, hot: 90}, {keys: 101, hot: 33}, {keys: 3, hot: 100}} {
		for i := range o.keys {
			o.names = append(o.names, strconv.Itoa(i))
		}
		for _, producer := range []int{0, 7} {
			got := map[string]int{}
			for i := range 100 * (o.keys - 1) {
				got[o.key(producer, i)]++
			}
			require.Equal(t, o.hot*(o.keys-1), got["0"], "%d keys, %d %%", o.keys, o.hot)
			for _, name := range o.names[1:] {
				require.Equal(t, 100-o.hot, got[name], "key %s of %d, %d %%", name, o.keys, o.hot)
			}
		}
	}
}

// With slow handlers, what is queued when a run is over lasts for minutes.
func TestAnInterruptDoesNotWaitForTheQueues(t *testing.T) {
	for _, shards := range []int{0, 2} {
		for _, after := range []time.Duration{100 * time.Millisecond, 5500 * time.Millisecond} { // in the run, in its drain
			synctest.Test(t, func(t *testing.T) {
				ctx, interrupt := context.WithCancel(t.Context())
				time.AfterFunc(after, interrupt)
				o := &options{stages: 3, concurrency: 2, producers: 2, sleep: time.Second, length: 300 * time.Millisecond}
				began := time.Now()
				_, err := measure(ctx, o, shards)
				require.EqualError(t, err, context.Canceled.Error())
				require.Equal(t, after, time.Since(began))
				time.Sleep(o.sleep) // the handlers that were left
			})
		}
	}
}

func TestSaysAllThatIsWrong(t *testing.T) {
	var out, errs bytes.Buffer
	require.Equal(t, 2, run(t.Context(), []string{"--shards", "2,x", "--hot", "101", "--for", "0", "--rate", "NaN", "--work", "-1s", "more"}, &out, &errs))
	for _, want := range []string{"--shards", "--hot 101", "--for 0s", "--rate NaN", "--work -1s", `"more"`} {
		require.Contains(t, errs.String(), want)
	}
	require.Empty(t, out.String())
	require.Zero(t, run(t.Context(), []string{"--help"}, &out, &errs))
	require.Contains(t, out.String(), "usage: modes")
}

func TestVerdict(t *testing.T) {
	runs := func(rates ...float64) (out []figures) {
		for _, r := range rates {
			out = append(out, figures{perSecond: r, p50: time.Duration(r)})
		}
		return out
	}
	base := runs(100, 100, 100, 100, 100, 100, 100, 100, 100)
	o := &options{}
	require.Equal(t, "1.50 times the messages a second of no shards [1.40 to 1.60]", o.verdict(runs(150, 160, 140, 10, 900, 145, 155, 149, 151), base, "no shards"))
	require.Contains(t, o.verdict(runs(90, 110, 95, 105, 100), base, "no shards"), "no difference")
	require.Contains(t, o.verdict(runs(50, 150), base, "no shards"), "1.00 times", "of two rounds the better one is not the median")
	require.Contains(t, o.verdict(runs(103), base, "no shards"), "too few rounds", "one round agrees with itself")
	require.InDelta(t, 100, median(runs(50, 150), func(f figures) float64 { return f.perSecond }), 0)
	o.rate = 1 // no message is due in a run
	require.Contains(t, o.verdict(runs(0), runs(0), "no shards"), "no median delay to compare")
}

// Between equal modes each round is the toss of a coin.
func TestChanceShowsADifferenceInAtMostOneOfTwenty(t *testing.T) {
	for rounds, want := range map[int]float64{1: 0, 5: 0, 6: 0.031, 7: 0.016, 9: 0.039, 20: 0.041, 100: 0.035, 1000: 0.046} {
		base := slices.Repeat([]figures{{perSecond: 100}}, rounds)
		runs := slices.Repeat([]figures{{perSecond: 99}}, rounds)
		got, chance := 0.0, math.Pow(0.5, float64(rounds)) // of winning so many rounds
		for won := range rounds + 1 {
			if won > 0 {
				runs[won-1].perSecond = 101
				chance *= float64(rounds-won+1) / float64(won)
			}
			if strings.HasSuffix((&options{}).verdict(runs, base, "no shards"), "]") {
				got += chance
			}
		}
		assert.InDelta(t, want, got, 0.001, "%d rounds", rounds)
	}
}

// Above what the stages can do a delay tells how long the run was, and little of the mode.
func TestSaysThatAModeDidNotKeepUp(t *testing.T) {
	var out, errs bytes.Buffer
	args := strings.Fields("--shards 0 --rounds 1 --stages 1 --concurrency 1 --sleep 3ms --rate 1000 --for 200ms")
	require.Zero(t, run(t.Context(), args, &out, &errs), "%s", &errs)
	require.Contains(t, out.String(), "no shards did not keep up")
}

func TestDelaysThatAreLongOrUnevenDoNotGrow(t *testing.T) {
	var d delays
	require.Zero(t, d.growth())
	for i := range 100 {
		d.all = append(d.all, time.Second+time.Duration(i%2*i)*time.Millisecond)
	}
	require.Zero(t, d.growth())
}

func TestRefusesWhatItWouldMeasureWrongly(t *testing.T) {
	for want, args := range map[string][]string{
		"--work 2562047h": {"--work", "2562047h", "--sleep", "2562047h"},
		"--rate 1e-300":   {"--rate", "1e-300"},
		"--hot 50: needs": {"--hot", "50"},
		"--hot 20: needs": {"--hot", "20", "--keys", "1"},
		`--shards "5000"`: {"--shards", "5000"},
		`--shards "0,-1"`: {"--shards", "0,-1"},
	} {
		_, err := parseFlags(args, io.Discard)
		assert.ErrorContains(t, err, want)
	}
}

// A round that such a clock does not see would make a microsecond last for ever.
func TestCalibratesByAClockWithLongSteps(t *testing.T) {
	looks := 0
	perMicro := calibrate(func() time.Time {
		looks++
		return time.Time{}.Add(time.Duration(looks/50) * time.Millisecond)
	})
	assert.InDelta(t, 500, perMicro, 1, "10,000 turns between two looks, and 50 looks a millisecond")
}

// With a context that has ended, the first run would fail with another error.
func TestNothingIsMeasuredIfNothingCanBeWritten(t *testing.T) {
	o, err := parseFlags(nil, io.Discard)
	require.NoError(t, err)
	r, w := io.Pipe()
	require.NoError(t, r.Close())
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	require.ErrorIs(t, compare(ctx, &o, w), io.ErrClosedPipe)
}
