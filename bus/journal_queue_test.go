package bus_test

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/shedder"
)

// serialLoad is work with deadlines for a line of stages behind a journal that ends one call in each flush. The
// handlers of a stage together end one each millisecond.
type serialLoad struct {
	stages, handlers   int
	offers, lump       int           // as many again come before the offers that count
	flush, gap, within time.Duration // gap is between two offers, in the mean
	ends               bool          // take a flush, as hops do then
}

// inTime returns which part of the offers, or of what the journal can do, has met its deadline.
func (c serialLoad) inTime(t *testing.T) (met float64) {
	t.Helper()
	var turn chan struct{}
	disk := journalFunc(func(entries []bus.Entry) error {
		if c.ends || entries[0].Op == bus.OpAccept {
			turn <- struct{}{}
			time.Sleep(c.flush)
			<-turn
		}
		return nil
	})
	bustest.Run(t, bus.Config{Journal: &disk}, func(t *testing.T, b *bus.Bus) {
		turn = make(chan struct{}, 1)
		names := []string{"a", "b", "c"}[:c.stages]
		for _, name := range names {
			newSleeper(t, b, name, bus.StageConfig{Concurrency: c.handlers, Shedder: must(shedder.New(shedder.Config{}))}, 0)
		}
		bustest.Start(t, b)
		var all sync.WaitGroup
		s, _ := b.Lookup("a")
		r, slip := rand.New(rand.NewPCG(1, 2)), bus.Via(names[1:]...)
		for k := range 2 * c.offers {
			if time.Sleep(time.Microsecond); k%c.lump == 0 {
				time.Sleep(c.gap * time.Duration(c.lump))
			}
			began, service := time.Now(), (0.5+r.Float64())*float64(c.handlers)*float64(time.Millisecond)
			e := bus.Envelope{Slip: slip, Payload: nap{d: time.Duration(service), at: began}}
			e.SetDeadline(began.Add(c.within))
			e.OnDone = func(r bus.Result) {
				if k >= c.offers && r.End == bus.Completed && time.Since(began) <= c.within {
					met++
				}
			}
			all.Go(func() { _ = s.TryPublish(&e) }) // a refusal is no deadline met
		}
		all.Wait()
		bustest.Drain(t, b)
	})
	if c.ends {
		c.flush *= time.Duration(1 + c.stages)
	}
	return met / float64(c.offers) * max(1, float64(c.flush)/float64(c.gap))
}

func TestASerialJournalIsUsedForWorkThatIsInTime(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		load  serialLoad
		least float64
	}{
		"a little slower than the handlers": {serialLoad{1, 4, 2000, 1, 1800 * time.Microsecond, ms, 23 * ms, false}, 0.95},
		"most handlers are free":            {serialLoad{1, 32, 2000, 1, 4 * ms, 2 * ms, 72 * ms, false}, 0.7},
		"bursts that fit":                   {serialLoad{1, 32, 2000, 40, 1200 * time.Microsecond, 2 * ms, 132 * ms, false}, 0.95},
		"soon after a start under overload": {serialLoad{1, 4, 1500, 1, ms, ms / 2, 24 * ms, true}, 0.9},
		"hops wait there, too":              {serialLoad{3, 32, 2000, 1, 4 * ms, 8 * ms, 360 * ms, true}, 0.9},
	} {
		t.Run(name, func(t *testing.T) { require.Greater(t, c.load.inTime(t), c.least) })
	}
}

// They are more than may wait for the journal at a time.
func TestABacklogThatHasExpiredTakesNoCallOfTheJournalForEach(t *testing.T) {
	const count, flush = 3000, 10 * time.Millisecond
	for i := range 6 {
		shards, kind := i%2*2, []string{"push", "pull", "topic"}[i/2]
		t.Run(fmt.Sprint(kind, shards), func(t *testing.T) {
			var recorded, results, told atomic.Int32
			disk := journalFunc(func(entries []bus.Entry) error {
				if entries[0].Reason == reason.Expired {
					time.Sleep(flush)
					recorded.Add(int32(len(entries)))
				}
				return nil
			})
			hooks := bus.Hooks{Drop: func(all []bus.DropInfo) { told.Add(int32(len(all))) }}
			bustest.Run(t, bus.Config{Shards: shards, Journal: &disk, Hooks: hooks}, func(t *testing.T, b *bus.Bus) {
				s := consumedAs(t, b, kind, count)
				bustest.Start(t, b)
				s.Suspend(bus.Hold{For: time.Second})
				e := bus.Envelope{OnDone: func(r bus.Result) {
					assert.Equal(t, bus.Result{ID: r.ID, End: bus.Dropped, Reason: reason.Expired, Stage: "s"}, r)
					assert.LessOrEqual(t, results.Add(1), recorded.Load(), "a Result before its record")
				}}
				e.SetDeadline(time.Now().Add(time.Millisecond))
				for range count {
					require.NoError(t, s.TryPublish(&e))
				}
				time.Sleep(time.Second + flush/2)
				require.Positive(t, caseStats(s).Depth, "all wait for the journal, outside the capacity")
				time.Sleep(20 * flush)
				require.Equal(t, []int32{count, count, count}, []int32{recorded.Load(), results.Load(), told.Load()})
			})
		})
	}
}

// consumedAs returns a stage "s" of that kind, from which somebody takes what there is.
func consumedAs(t *testing.T, b *bus.Bus, kind string, capacity int) (s *bus.Stage) {
	t.Helper()
	switch kind {
	case "pull":
		s = bustest.Stage(t, b, "s", bus.StageConfig{Capacity: capacity, Pull: true}, nil)
		go func() { _, _ = s.Receive(t.Context()) }() // ends with the bus
	case "topic":
		s = bustest.Stage(t, b, "s", bus.StageConfig{Capacity: capacity, Delivery: bus.PubSub}, nil)
		require.NoError(t, s.SubscribeStage(bustest.Stage(t, b, "sub", bus.StageConfig{}, ack), bus.LagWait))
	default:
		s = bustest.Stage(t, b, "s", bus.StageConfig{Capacity: capacity}, ack)
	}
	return s
}

// Each entry takes a time of its own, and calls run side by side: one batch would take longer than Close waits.
func TestWithBatchOneWhatHasExpiredIsRecordedByAllHandlers(t *testing.T) {
	const count, each = 500, 10 * time.Millisecond
	disk := journalFunc(func(entries []bus.Entry) error {
		if entries[0].Reason == reason.Expired {
			time.Sleep(each * time.Duration(len(entries)))
		}
		return nil
	})
	for _, shards := range []int{0, 2} {
		bustest.Run(t, bus.Config{Shards: shards, Journal: &disk}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: 50, Blocking: true, Batch: 1}, ack)
			bustest.Start(t, b)
			s.Suspend(bus.Hold{For: time.Second})
			for range count {
				require.NoError(t, s.TryPublish(due(time.Millisecond, nil, nil)))
			}
			time.Sleep(time.Second + 20*each)
			assert.NoError(t, b.Close())
			time.Sleep(count * each)
		})
	}
}
