package bus_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
)

// timedStep is a stage whose calls take from half to one and a half times service.
type timedStep struct {
	service       time.Duration
	sheds, pushes bool // the next one, which is on no slip then
}

// goodputOf offers a line of stages load times one envelope a millisecond for three seconds, with three times the way without
// waits as the deadline. It returns how many a millisecond of the second half were in time.
func goodputOf(t *testing.T, b *bus.Bus, handlers, load int, steps ...timedStep) float64 {
	t.Helper()
	return seededGoodputOf(t, b, 1, handlers, load, steps...)
}

func seededGoodputOf(t *testing.T, b *bus.Bus, seed uint64, handlers, load int, steps ...timedStep) float64 {
	t.Helper()
	const half = 1500
	names := []string{"a", "b", "c"}[:len(steps)]
	slip, within := bus.Via(names[1:]...), time.Duration(0)
	for i, st := range steps {
		c := bus.StageConfig{Concurrency: handlers, Blocking: handlers > 0}
		if within += 3 * st.service; st.sheds {
			c.Shedder = must(shedder.New(shedder.Config{}))
		}
		if st.pushes {
			slip = bus.Slip{}
		}
		bustest.Stage(t, b, names[i], c, bus.Typed(func(_ context.Context, luck [3]float64, e *bus.Envelope) error {
			if time.Sleep(time.Duration((0.5 + luck[i]) * float64(st.service))); st.pushes {
				e.Push(names[i+1])
			}
			return nil
		}))
	}
	first, _ := b.Lookup("a")
	var all sync.WaitGroup
	var met atomic.Int32
	r := rand.New(rand.NewPCG(seed, 2))
	for k := range 2 * half * load {
		time.Sleep(time.Duration(r.ExpFloat64() * float64(time.Millisecond) / float64(load)))
		e, due := bus.Envelope{Slip: slip, Payload: [3]float64{r.Float64(), r.Float64(), r.Float64()}}, time.Now().Add(within)
		e.SetDeadline(due)
		e.OnDone = func(r bus.Result) {
			if k >= half*load && r.End == bus.Completed && !time.Now().After(due) {
				met.Add(1)
			}
		}
		all.Go(func() { _ = first.TryPublish(&e) }) // a refusal is no deadline met
	}
	all.Wait()
	bustest.Drain(t, b)
	return float64(met.Load()) / half
}

func TestNoQueueOfAPipelineStandsAtTheEdgeOfTheDeadlines(t *testing.T) {
	slow := timedStep{service: 16 * time.Millisecond, sheds: true}
	for name, steps := range map[string][]timedStep{
		"equally slow":               {slow, slow, slow},
		"the slowest has no shedder": {{service: slow.service}, {service: slow.service / 8, sheds: true}},
		"nor is it on the slip":      {{service: slow.service / 8, sheds: true, pushes: true}, {service: slow.service}},
	} {
		for _, shards := range []int{0, 4} {
			onShards(t, fmt.Sprint(name, "/", shards), shards, func(t *testing.T, b *bus.Bus) {
				require.Greater(t, goodputOf(t, b, 16, 2, steps...), 0.9)
			})
		}
	}
}

func TestAGuessedWaitCountsTheTurnsOfOtherShards(t *testing.T) {
	const service = 8 * time.Millisecond
	onShards(t, "a flood", 8, func(t *testing.T, b *bus.Bus) {
		require.Greater(t, goodputOf(t, b, 8, 8, timedStep{service: service}, timedStep{service: service, sheds: true}), 0.9)
	})
}

// Both stages together have eight handlers.
func TestAGuessedWaitCountsWhatTheNextStageTakesOfTheHandlers(t *testing.T) {
	const service = 4 * time.Millisecond
	for _, c := range []bus.Config{{MaxHandlers: 8}, {MaxHandlers: 8, Shards: 4}, {Shards: 8}} {
		t.Run(fmt.Sprint(c.MaxHandlers, "/", c.Shards), func(t *testing.T) {
			bustest.Run(t, c, func(t *testing.T, b *bus.Bus) {
				bustest.Start(t, b)
				require.Greater(t, goodputOf(t, b, 2*c.MaxHandlers, 4, timedStep{service: service}, timedStep{service: service, sheds: true}), 0.9)
			})
		})
	}
}

func TestASmallPushedBranchWithoutAShedderGetsNoOtherWorkRefused(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		c := bus.StageConfig{Concurrency: 4, Blocking: true}
		newSleeper(t, b, "usual", c, time.Millisecond)
		newSleeper(t, b, "rare", c, 40*time.Millisecond)
		router := bustest.Stage(t, b, "router", bus.StageConfig{Shedder: shell(t, nil)}, bus.Typed(func(_ context.Context, to string, e *bus.Envelope) error {
			time.Sleep(shortCall)
			e.Push(to)
			return nil
		}))
		for k := range 1000 {
			require.NoError(t, router.TryPublish(due(100*time.Millisecond, []string{"rare", "usual"}[min(1, k%5)], nil)))
			time.Sleep(time.Millisecond)
		}
	})
}

func TestAPushedStageIsAskedWhileTheJournalIsOverloaded(t *testing.T) { pushBehindJournal(t, 1) }

// With these arrivals there are moments when the journal's queue holds only hops and ends.
func TestAJournalWithoutAcceptsIsNotTakenForEmpty(t *testing.T) { pushBehindJournal(t, 9) }

// pushBehindJournal has a journal that can record a third of one a millisecond.
func pushBehindJournal(t *testing.T, seed uint64) {
	t.Helper()
	var turn chan struct{}
	disk := journalFunc(func([]bus.Entry) error {
		turn <- struct{}{}
		time.Sleep(time.Millisecond)
		<-turn
		return nil
	})
	bustest.Run(t, bus.Config{Journal: &disk}, func(t *testing.T, b *bus.Bus) {
		turn = make(chan struct{}, 1)
		bustest.Start(t, b)
		router := timedStep{service: time.Millisecond, sheds: true, pushes: true}
		require.Greater(t, 3*seededGoodputOf(t, b, seed, 32, 1, router, timedStep{service: 40 * time.Millisecond, sheds: true}), 0.8)
	})
}
