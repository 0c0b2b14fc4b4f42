package bus_test

import (
	"math/rand/v2"
	"os"
	"runtime"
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

// journalLoad is offered to four handlers of 50 µs, behind a journal that takes so long for the ends of a claim.
type journalLoad struct {
	name              string
	journal, deadline time.Duration
	rate              float64
	order             bus.Order
}

// It prints the table "Behind a slow journal" of docs/overload.md, and holds its advice.
func TestWhatHelpsAShedderBehindAJournal(t *testing.T) {
	if os.Getenv("SEDA_LONG") == "" {
		t.Skip("it takes SEDA_LONG")
	}
	const ms = time.Millisecond
	for _, l := range []journalLoad{
		{name: "overload", journal: ms, rate: 80_000},
		{name: "below the capacity", journal: ms, rate: 30_000},
		{name: "keys", journal: ms, rate: 80_000, order: bus.ByKey},
		{name: "a slower journal", journal: 5 * ms, rate: 30_000},
		{name: "near deadlines", journal: ms, rate: 80_000, deadline: 3 * ms},
	} {
		t.Run(l.name, func(t *testing.T) {
			law, err := shedder.NewAdaptive(shedder.AdaptiveConfig{MinTarget: 3 * l.journal})
			require.NoError(t, err)
			patient, err := shedder.New(shedder.Config{Policy: law})
			require.NoError(t, err)
			best := l.logGoodput(t, "without a shedder", nil)
			l.logGoodput(t, "with the default", shedder.Default("s"))
			require.GreaterOrEqual(t, l.logGoodput(t, "with MinTarget", patient), 0.9*best)
		})
	}
}

// logGoodput logs and returns how many a second end in time, in the second half of a run.
func (l *journalLoad) logGoodput(t *testing.T, what string, shed *shedder.Shedder) float64 {
	t.Helper()
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2)) // the number of slots follows it
	var mu sync.Mutex
	var times []time.Duration
	half := 250 * l.journal
	bustest.Run(t, bus.Config{Journal: journalThatTakes(l.journal)}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: 4, Order: l.order, Shedder: shed}, callOf50us)
		bustest.Start(t, b)
		random, start := rand.New(rand.NewPCG(1, 2)), time.Now()
		for k := 0; time.Since(start) < 2*half; k++ {
			e, began := bus.Envelope{Key: strconv.Itoa(k)}, time.Now()
			if l.deadline > 0 {
				e.SetDeadline(began.Add(l.deadline))
			}
			e.OnDone = func(r bus.Result) {
				mu.Lock()
				defer mu.Unlock()
				if took := time.Since(began); began.Sub(start) > half && r.End == bus.Completed && (l.deadline == 0 || took <= l.deadline) {
					times = append(times, took)
				}
			}
			_ = s.TryPublish(&e) // what is refused does not count
			time.Sleep(time.Duration(random.ExpFloat64() / l.rate * float64(time.Second)))
		}
		require.GreaterOrEqual(t, int(bustest.Drain(t, b).Stats.Completed), len(times))
	})
	var median time.Duration
	if slices.Sort(times); len(times) > 0 {
		median = times[len(times)/2]
	}
	rate := float64(len(times)) / half.Seconds()
	t.Logf("%6.0f a second, in %v, %s", rate, median.Round(100*time.Microsecond), what)
	return rate
}
