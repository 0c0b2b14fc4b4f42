package bus_test

import (
	"cmp"
	"context"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
)

// journalLoad is offered to stages with four handlers of 50 µs, behind a journal that takes no time for accepts.
type journalLoad struct {
	name           string
	journal        func() bus.Journal // nil takes 1 ms for a call
	rate           float64
	half, deadline time.Duration // only the second half of a run counts
	order          bus.Order
	blocking       bool
	exact          bool
	shares         bool          // of three classes in turn, the lower ones have 30 % each
	producers      int           // that publish by chance; 0 is none
	shards, later  int           // later is how many stages follow the first
	lastCall       time.Duration // of the last stage, if not 50 µs
	oneKey, keys   bool          // ByKey has keys anyway
	handlers       int           // if not four
	median         time.Duration // that a test allows, if not the usual
	urgent         int           // if set, one in so many is of a higher class, and these alone have the deadline and count
}

// A guard sets up what keeps the queue of a stage short.
type guard func(name string, cfg *bus.StageConfig)

func unguarded(string, *bus.StageConfig)          {}
func byShedder(name string, cfg *bus.StageConfig) { cfg.Shedder = shedder.Default(name) }
func byCredit(_ string, cfg *bus.StageConfig)     { cfg.Full = bus.Credit }

func eachGuard(t *testing.T, test func(*testing.T, guard)) {
	t.Helper()
	t.Run("shedder", func(t *testing.T) { test(t, byShedder) })
	t.Run("credit", func(t *testing.T) { test(t, byCredit) })
}

// goodput returns how many a second end in time, and the times of these from publish to end, sorted.
func (l *journalLoad) goodput(t *testing.T, by guard) (float64, []time.Duration) {
	t.Helper()
	var mu sync.Mutex
	var times []time.Duration
	half, cfg := cmp.Or(l.half, 40*time.Millisecond), bus.Config{Journal: journalThatTakes(time.Millisecond), Shards: l.shards}
	if l.journal != nil {
		cfg.Journal = l.journal()
	}
	bustest.Run(t, cfg, func(t *testing.T, b *bus.Bus) {
		first, slip := l.stages(t, b, by)
		random, start := rand.New(rand.NewPCG(1, 2)), time.Now()
		publish := l.publisher(t, first)
		for k := 0; time.Since(start) < 2*half; k++ {
			e, counts := l.envelope(k, slip)
			began := time.Now()
			e.OnDone = func(r bus.Result) {
				mu.Lock()
				defer mu.Unlock()
				if took := time.Since(began); counts && time.Since(start)/half == 1 && r.End == bus.Completed && took <= cmp.Or(l.deadline, took) {
					times = append(times, took)
				}
			}
			_ = publish(&e) // what is refused does not count
			time.Sleep(time.Duration(random.ExpFloat64() / l.rate * float64(time.Second)))
		}
		require.GreaterOrEqual(t, int(bustest.Drain(t, b).Stats.Completed), len(times))
	})
	slices.Sort(times)
	return float64(len(times)) / half.Seconds(), times
}

func (l *journalLoad) publisher(t *testing.T, s *bus.Stage) func(*bus.Envelope) error {
	t.Helper()
	if l.producers == 0 {
		return s.TryPublish
	}
	all := make([]*bus.Producer, l.producers)
	for i := range all {
		all[i] = s.Producer()
		t.Cleanup(all[i].Close)
	}
	return func(e *bus.Envelope) error { return all[rand.IntN(len(all))].TryPublish(e) }
}

// envelope returns the kth, and whether it counts.
func (l *journalLoad) envelope(k int, slip bus.Slip) (bus.Envelope, bool) {
	e := bus.Envelope{Slip: slip}
	switch {
	case l.oneKey:
		e.Key = "hot"
	case l.keys || l.order == bus.ByKey:
		e.Key = strconv.Itoa(k)
	}
	if l.shares {
		e.Meta = &bus.Meta{Class: strconv.Itoa(k % 3)}
	}
	if l.urgent > 0 {
		if k%l.urgent != 0 {
			e.Meta = &bus.Meta{Class: "low"}
			return e, false
		}
		e.Meta = &bus.Meta{Class: "high"}
	}
	if l.deadline > 0 {
		e.SetDeadline(time.Now().Add(l.deadline))
	}
	return e, true
}

// stages starts b, and returns its first stage and the way through the others.
func (l *journalLoad) stages(t *testing.T, b *bus.Bus, by guard) (*bus.Stage, bus.Slip) {
	t.Helper()
	stages, names := make([]*bus.Stage, 1+l.later), make([]string, 1+l.later)
	for i := range stages {
		cfg := bus.StageConfig{Concurrency: cmp.Or(l.handlers, 4), Order: l.order, Blocking: l.blocking, ExactTiming: l.exact}
		names[i] = "s" + strconv.Itoa(i)
		by(names[i], &cfg)
		if l.urgent > 0 {
			cfg.Classes = []bus.Class{{Name: "high"}, {Name: "low"}}
		}
		if l.shares {
			cfg.Classes = []bus.Class{{Name: "0"}, {Name: "1", MinShare: 30}, {Name: "2", MinShare: 30}}
		}
		call := callOf50us
		if i == l.later && l.lastCall > 0 {
			call = func(context.Context, *bus.Envelope) error {
				time.Sleep(l.lastCall)
				return nil
			}
		}
		stages[i] = bustest.Stage(t, b, names[i], cfg, call)
	}
	bustest.Start(t, b)
	return stages[0], bus.Via(names[1:]...)
}

// journalBy takes for the ends of n envelopes what took says, which needs no lock of its own.
func journalBy(took func(n int) time.Duration) *journalFunc {
	var mu sync.Mutex
	f := journalFunc(func(entries []bus.Entry) error {
		if entries[0].Op != bus.OpAccept {
			mu.Lock()
			d := took(len(entries))
			mu.Unlock()
			time.Sleep(d)
		}
		return nil
	})
	return &f
}

func unevenJournal() bus.Journal {
	random := rand.New(rand.NewPCG(3, 4))
	return journalBy(func(int) time.Duration { return time.Duration(random.ExpFloat64() * float64(time.Millisecond)) })
}

func nearlyEvenJournal() bus.Journal {
	random := rand.New(rand.NewPCG(3, 4))
	return journalBy(func(int) time.Duration { return time.Duration(800+random.IntN(401)) * time.Microsecond })
}

func journalThatSlowsDown() bus.Journal {
	calls := 0
	return journalBy(func(int) time.Duration {
		if calls++; calls < 50 {
			return 200 * time.Microsecond
		}
		return time.Millisecond
	})
}

// serialJournal makes its calls of 1 ms one after the other, as a file with a lock does.
func serialJournal() bus.Journal {
	var free time.Time
	return journalBy(func(int) time.Duration {
		free = time.Now().Add(max(0, time.Until(free)) + time.Millisecond)
		return time.Until(free)
	})
}

func journalByEntry() bus.Journal {
	return journalBy(func(n int) time.Duration { return time.Duration(n) * time.Millisecond })
}

// With claims of one these stages do 3,800 a second, with full ones 38,000.
func TestAShortQueueLeavesRoomToShareTheJournal(t *testing.T) {
	const ms = time.Millisecond
	for _, l := range []struct {
		least float64
		journalLoad
	}{
		{30_000, journalLoad{name: "overload", rate: 80_000}},
		{25_000, journalLoad{name: "below the capacity", rate: 30_000}},
		{30_000, journalLoad{name: "keys", rate: 80_000, order: bus.ByKey}},
		{30_000, journalLoad{name: "shards", rate: 80_000, shards: 2}},
		{30_000, journalLoad{name: "far deadlines", rate: 80_000, deadline: 10 * ms}},
		{31_000, journalLoad{name: "deadlines of under three claims", rate: 80_000, deadline: 5 * ms, journal: nearlyEvenJournal, half: 200 * ms}},
		{30_000, journalLoad{name: "a journal that slows down", rate: 50_000, journal: journalThatSlowsDown, half: 100 * ms}},
		{10_000, journalLoad{name: "an uneven journal", rate: 50_000, journal: unevenJournal, half: 100 * ms}},
		{15_000, journalLoad{name: "a serial journal", rate: 25_000, journal: serialJournal, half: 300 * ms, median: 20 * ms}},
		{28_000, journalLoad{name: "three stages", rate: 50_000, later: 2, half: 100 * ms, median: 24 * ms}},
	} {
		t.Run(l.name, func(t *testing.T) {
			eachGuard(t, func(t *testing.T, by guard) {
				t.Helper()
				rate, times := l.goodput(t, by)
				require.Greater(t, rate, l.least)
				require.Less(t, times[len(times)/2], cmp.Or(l.median, 8*ms), "a full queue takes 28 ms or more")
			})
		})
	}
}

// A claim that is smaller than it could be takes as long a call as a full one.
func TestClaimsBehindAJournalAreFilled(t *testing.T) {
	const us = time.Microsecond
	for _, l := range []struct {
		least float64
		journalLoad
	}{
		{36_000, journalLoad{name: "from two chunks", journal: func() bus.Journal { return journalThatTakes(750 * us) }}},
		{34_000, journalLoad{name: "behind a journal of half a millisecond", journal: func() bus.Journal { return journalThatTakes(480 * us) }}},
		{30_000, journalLoad{name: "from many producers", producers: 64}},
		{30_000, journalLoad{name: "from several classes", shares: true}},
		{30_000, journalLoad{name: "with ExactTiming", exact: true}},
		{10_000, journalLoad{name: "from the short queues of shards", shards: 2, later: 2, half: 100 * time.Millisecond}},
	} {
		t.Run(l.name, func(t *testing.T) {
			l.rate = 50_000
			eachGuard(t, func(t *testing.T, by guard) {
				t.Helper()
				rate, _ := l.goodput(t, by)
				require.Greater(t, rate, l.least)
			})
		})
	}
}

func TestNoLowerClassFillsTheClaimOfWorkWithANearDeadline(t *testing.T) {
	l := journalLoad{rate: 50_000, urgent: 50, deadline: 3 * time.Millisecond, half: 100 * time.Millisecond}
	_, times := l.goodput(t, byCredit)
	require.Less(t, times[len(times)/2], 1900*time.Microsecond, "a full claim takes 2 ms")
}

func TestNoRoomIsKeptThatNearDeadlinesCannotAfford(t *testing.T) {
	eachGuard(t, func(t *testing.T, by guard) {
		t.Helper()
		rate, _ := (&journalLoad{rate: 80_000, deadline: 3 * time.Millisecond}).goodput(t, by)
		require.Greater(t, rate, 3500.0)
	})
}

// Handlers that wait for a key or the next stage do not work the room off.
func TestRoomForTheJournalGoesByWhatTheStageGetsDone(t *testing.T) {
	const ms = time.Millisecond
	for _, l := range []struct {
		least float64
		journalLoad
	}{
		{8000, journalLoad{name: "one key", rate: 30_000, order: bus.ByKey, oneKey: true, deadline: 15 * ms, half: 100 * ms}},
		{900, journalLoad{name: "a slow next stage", rate: 5000, later: 1, lastCall: 3 * ms, deadline: 40 * ms, half: 500 * ms}},
	} {
		t.Run(l.name, func(t *testing.T) {
			rate, _ := l.goodput(t, byCredit)
			require.Greater(t, rate, l.least)
		})
	}
}

func TestRoomForTheJournalIsNotHeldAgainstTheDeadlineOfAHigherClass(t *testing.T) {
	l := journalLoad{rate: 50_000, urgent: 100, deadline: 4 * time.Millisecond, half: 200 * time.Millisecond}
	rate, _ := l.goodput(t, byShedder)
	require.Greater(t, rate, 250.0, "500 a second are offered")
}

func TestNoRoomIsKeptWhereEachEntryTakesItsOwnTime(t *testing.T) {
	_, times := (&journalLoad{rate: 8000, half: time.Second, journal: journalByEntry}).goodput(t, byShedder)
	require.Less(t, times[len(times)*95/100], 3500*time.Microsecond, "it is 2.6 ms with claims of one")
}

// The time for a claim of one says how much room there is, and is not measured while there is room.
func TestRoomForAJournalThatWasOnceSlowIsNotKeptForGood(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		calls      int
		took, half time.Duration
	}{
		"its first calls": {4, 100 * ms, time.Second},
		"a spell":         {100, 3 * ms, 5 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			journal := func() bus.Journal {
				calls := 0
				return journalBy(func(n int) time.Duration {
					if calls++; calls <= c.calls {
						return c.took
					}
					return time.Duration(n) * ms
				})
			}
			_, times := (&journalLoad{rate: 8000, half: c.half, journal: journal}).goodput(t, byShedder)
			require.Less(t, times[len(times)/2], 3*ms)
		})
	}
}

func TestHopsGetNoRoomForTheJournalBeyondALimitThatWasSet(t *testing.T) {
	for name, cfg := range map[string]shedder.Config{
		"Fixed":     {Policy: must(shedder.NewFixed(10))},
		"MaxTarget": {Guards: shedder.Guards{MaxTarget: time.Millisecond}},
	} {
		t.Run(name, func(t *testing.T) {
			const n = 2000
			bustest.Run(t, bus.Config{Journal: journalThatTakes(time.Millisecond)}, func(t *testing.T, b *bus.Bus) {
				first := bustest.Stage(t, b, "first", bus.StageConfig{Concurrency: 4, Capacity: n}, func(ctx context.Context, e *bus.Envelope) error {
					e.Push("next")
					return callOf50us(ctx, e)
				})
				next := bustest.Stage(t, b, "next", bus.StageConfig{Concurrency: 4, Shedder: must(shedder.New(cfg))}, callOf50us)
				bustest.Start(t, b)
				for range n {
					require.NoError(t, first.TryPublish(&bus.Envelope{}))
				}
				var st bus.StageStats
				time.Sleep(40 * time.Millisecond)
				next.ReadStats(&st)
				require.Positive(t, st.Completed)
				require.Less(t, st.Completed, uint64(n*9/10), "it is in the midst of the work")
				require.LessOrEqual(t, st.Depth, 40)
				require.EqualValues(t, n, bustest.Drain(t, b).Stats.Completed)
			})
		})
	}
}

func TestACallOfTheJournalThatHangsIsNoSignThatSharingDoesNotPay(t *testing.T) {
	var ones, all int
	journal := func() bus.Journal {
		return journalBy(func(n int) time.Duration {
			if all++; n == 1 {
				ones++
			}
			if all%100 == 0 {
				return 200 * time.Millisecond
			}
			return time.Millisecond
		})
	}
	(&journalLoad{rate: 20_000, half: time.Second, journal: journal}).goodput(t, byCredit)
	require.Less(t, ones, all/20, "of %d claims", all)
}

// It prints the table "Behind a slow journal" of docs/overload.md.
func TestGoodputBehindAJournal(t *testing.T) {
	if os.Getenv("SEDA_LONG") == "" {
		t.Skip("it takes SEDA_LONG")
	}
	const ms = time.Millisecond
	for _, l := range []journalLoad{
		{name: "overload", rate: 80_000},
		{name: "below the capacity", rate: 30_000},
		{name: "keys", rate: 80_000, order: bus.ByKey},
		{name: "a slower journal", rate: 30_000, journal: func() bus.Journal { return journalThatTakes(5 * ms) }},
		{name: "a serial journal", rate: 80_000, journal: serialJournal},
		{name: "an uneven journal", rate: 80_000, journal: unevenJournal},
		{name: "a time for each entry", rate: 80_000, journal: journalByEntry},
		{name: "deadlines of 3 ms", rate: 80_000, deadline: 3 * ms},
		{name: "deadlines of 5 ms", rate: 80_000, deadline: 5 * ms},
		{name: "the same, with calls that differ a little", rate: 80_000, deadline: 5 * ms, journal: nearlyEvenJournal},
		{name: "three classes", rate: 80_000, shares: true},
		{name: "64 producers", rate: 80_000, producers: 64},
		{name: "three stages", rate: 80_000, later: 2},
		{name: "keys on two shards", rate: 80_000, shards: 2, order: bus.ByKey},
		{name: "three stages on two shards", rate: 80_000, shards: 2, later: 2},
		{name: "the same, Blocking", rate: 80_000, shards: 2, later: 2, blocking: true},
	} {
		t.Run(l.name, func(t *testing.T) {
			l.half = time.Second
			for i, by := range []guard{unguarded, byShedder, byCredit} {
				rate, times := l.goodput(t, by)
				median := append(times, 0)[len(times)/2].Round(100 * time.Microsecond)
				t.Logf("%6.0f a second, in %v, %s", rate, median, []string{"unguarded", "with a shedder", "with Credit"}[i])
			}
		})
	}
}

// Claims of one that time the journal serve the room, and only cost time where none can be had.
func TestABacklogIsNotHeldUpToTimeTheJournalWhereNoRoomIsKept(t *testing.T) {
	const n = 200
	for name, by := range map[string]guard{
		"Observe": func(_ string, cfg *bus.StageConfig) {
			cfg.Shedder = must(shedder.New(shedder.Config{Mode: shedder.Observe}))
		},
		"Fixed": func(_ string, cfg *bus.StageConfig) {
			cfg.Shedder = must(shedder.New(shedder.Config{Policy: must(shedder.NewFixed(n))}))
		},
		"a window that is set": func(_ string, cfg *bus.StageConfig) { cfg.Full, cfg.Credit.Window = bus.Credit, n },
	} {
		t.Run(name, func(t *testing.T) {
			bustest.Run(t, bus.Config{Journal: journalThatTakes(10 * time.Millisecond)}, func(t *testing.T, b *bus.Bus) {
				cfg := bus.StageConfig{Concurrency: 1, Capacity: n}
				by("s", &cfg)
				s := bustest.Stage(t, b, "s", cfg, callOf50us)
				bustest.Start(t, b)
				start := time.Now()
				for range n {
					require.NoError(t, s.TryPublish(&bus.Envelope{}))
				}
				require.EqualValues(t, n, bustest.Drain(t, b).Stats.Completed)
				require.Less(t, time.Since(start), 250*time.Millisecond, "it takes 16 claims")
			})
		})
	}
}
