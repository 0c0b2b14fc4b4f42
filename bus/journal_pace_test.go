package bus_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
)

// overloadBehind offers twice what four handlers of 2 ms can do, behind a journal whose accepts take what the func from
// newDisk does. judge gets the use of the handlers, and the longest time from a publish to its end, both once that is steady.
func overloadBehind(t *testing.T, newDisk func() func(), judge func(t *testing.T, use float64, longest time.Duration)) {
	t.Helper()
	const service, handlers, offers = 2 * time.Millisecond, 4, 2000
	for i := range 4 {
		shards, full, write := i&2, []bus.FullPolicy{bus.Reject, bus.Credit}[i&1], func() {}
		disk := journalFunc(func(entries []bus.Entry) error {
			if entries[0].Op == bus.OpAccept {
				write()
			}
			return nil
		})
		t.Run(fmt.Sprint(shards, full), func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: shards, Journal: &disk}, func(t *testing.T, b *bus.Bus) {
				c := bus.StageConfig{Concurrency: handlers, Full: full}
				if write = newDisk(); full == bus.Reject {
					var err error
					c.Shedder, err = shedder.New(shedder.Config{})
					require.NoError(t, err)
				}
				s := newSleeper(t, b, "s", c, service)
				bustest.Start(t, b)
				var all sync.WaitGroup
				var longest time.Duration
				done := 0
				for k := range 2 * offers {
					time.Sleep(service / handlers / 2)
					e, began := bus.Envelope{}, time.Now()
					if k >= offers {
						e.OnDone = func(bus.Result) { done, longest = done+1, max(longest, time.Since(began)) }
					}
					all.Go(func() { _ = s.TryPublish(&e) }) // half of them at least are refused
				}
				all.Wait()
				bustest.Drain(t, b)
				judge(t, float64(2*done)/offers, longest)
			})
		})
	}
}

func TestWhoWaitsForTheJournalIsNoQueue(t *testing.T) {
	const flush = 20 * time.Millisecond
	disk := func() func() { return func() { time.Sleep(flush) } }
	overloadBehind(t, disk, func(t *testing.T, use float64, longest time.Duration) {
		require.Greater(t, use, 0.9)
		require.Less(t, longest, 2*flush)
	})
}

func TestAnOverloadedJournalGetsNoLongQueue(t *testing.T) {
	const flush = 2 * time.Millisecond
	serial := func() func() {
		turn := make(chan struct{}, 1)
		return func() {
			turn <- struct{}{}
			time.Sleep(flush)
			<-turn
		}
	}
	overloadBehind(t, serial, func(t *testing.T, use float64, longest time.Duration) {
		require.Greater(t, use, 0.2, "the journal does a quarter")
		require.Less(t, longest, 100*flush)
	})
}

// shedBehindJournal runs f with four handlers of 2 ms, behind a journal that takes 3 ms for an accept.
func shedBehindJournal(t *testing.T, c bus.StageConfig, limit int, g shedder.Guards, f func(*testing.T, *bus.Bus, *bus.Stage)) {
	t.Helper()
	disk := journalFunc(func(entries []bus.Entry) error {
		if entries[0].Op == bus.OpAccept {
			time.Sleep(3 * time.Millisecond)
		}
		return nil
	})
	for _, shards := range []int{0, 2} {
		bustest.Run(t, bus.Config{Shards: shards, Journal: &disk}, func(t *testing.T, b *bus.Bus) {
			var err error
			law := shedder.Config{Guards: g}
			if limit > 0 {
				law.Policy, err = shedder.NewFixed(limit)
				require.NoError(t, err)
			}
			c.Concurrency = 4
			c.Shedder, err = shedder.New(law)
			require.NoError(t, err)
			s := newSleeper(t, b, "s", c, 2*time.Millisecond)
			bustest.Start(t, b)
			f(t, b, s.Stage)
		})
	}
}

func TestClassesAndSendersKeepTheirPlacesBehindAJournal(t *testing.T) {
	const offers, every = 3500, 7
	classes, high := []bus.Class{{Name: "high"}, {Name: "low"}}, [2]bus.Meta{{Class: "high"}, {Class: "low"}}
	for name, c := range map[string]struct {
		stage  bus.StageConfig
		limit  int
		within time.Duration
		metas  [2]bus.Meta // of the few and of the many
	}{
		"fixed":     {stage: bus.StageConfig{Classes: classes}, limit: 40, metas: high},
		"small":     {stage: bus.StageConfig{Classes: classes, Capacity: 12}, metas: high},
		"deadlines": {within: 10 * time.Millisecond, metas: [2]bus.Meta{{Sender: "modest"}, {Sender: "greedy"}}},
	} {
		t.Run(name, func(t *testing.T) {
			shedBehindJournal(t, c.stage, c.limit, shedder.Guards{}, func(t *testing.T, b *bus.Bus, s *bus.Stage) {
				var all sync.WaitGroup
				var refused atomic.Int32
				for k := range 2 * offers {
					time.Sleep(230 * time.Microsecond)
					e := bus.Envelope{Meta: new(c.metas[min(1, k%every)])}
					if c.within > 0 {
						e.SetDeadline(time.Now().Add(c.within))
					}
					all.Go(func() {
						if s.TryPublish(&e) != nil && k >= offers && k%every == 0 {
							refused.Add(1)
						}
					})
				}
				all.Wait()
				bustest.Drain(t, b)
				require.Less(t, int(refused.Load()), offers/every/20)
			})
		})
	}
}

func TestAFloorCountsThoseWhoWaitForTheJournal(t *testing.T) {
	const limit = 40
	shedBehindJournal(t, bus.StageConfig{}, limit, shedder.Guards{FloorInFlight: 8}, func(t *testing.T, b *bus.Bus, s *bus.Stage) {
		require.NoError(t, s.TryPublish(&bus.Envelope{})) // the times are known after it
		time.Sleep(10 * time.Millisecond)
		var all sync.WaitGroup
		var admitted atomic.Int32
		for range 500 {
			time.Sleep(time.Microsecond)
			all.Go(func() {
				if s.TryPublish(&bus.Envelope{}) == nil {
					admitted.Add(1)
				}
			})
		}
		all.Wait()
		bustest.Drain(t, b)
		require.EqualValues(t, limit, admitted.Load())
	})
}

// acceptsTake is a journal that calls write for accepts.
func acceptsTake(write func()) bus.Journal {
	return new(journalFunc(func(entries []bus.Entry) error {
		if entries[0].Op == bus.OpAccept {
			write()
		}
		return nil
	}))
}

// floodJournal offers twice what four handlers of about 1 ms can do, with deadlines unless within is 0. end says when an accept ends
// that begins at now, if the one before ends at free. judge gets the sorted times to the ends of those admitted in the third second.
func floodJournal(t *testing.T, within time.Duration, end func(now, free time.Duration) time.Duration, judge func(*testing.T, []time.Duration)) {
	t.Helper()
	floodJournalOn(t, []int{0, 2}, false, within, end, judge)
}

// floodJournalOn is floodJournal for each of these numbers of shards, in the order of many keys if byKey.
func floodJournalOn(t *testing.T, counts []int, byKey bool, within time.Duration,
	end func(now, free time.Duration) time.Duration, judge func(*testing.T, []time.Duration),
) {
	t.Helper()
	for _, shards := range counts {
		var mu sync.Mutex
		var start time.Time
		var free time.Duration
		disk := acceptsTake(func() {
			mu.Lock()
			free = end(time.Since(start), free)
			until := start.Add(free)
			mu.Unlock()
			time.Sleep(time.Until(until))
		})
		bustest.Run(t, bus.Config{Shards: shards, Journal: disk}, func(t *testing.T, b *bus.Bus) {
			shed, err := shedder.New(shedder.Config{})
			require.NoError(t, err)
			c := bus.StageConfig{Concurrency: 4, Shedder: shed}
			if byKey {
				c.Order = bus.ByKey
			}
			s := newSleeper(t, b, "s", c, 0)
			bustest.Start(t, b)
			var all sync.WaitGroup
			var took []time.Duration
			r := rand.New(rand.NewPCG(1, 2))
			for start = time.Now(); time.Since(start) < 3*time.Second; time.Sleep(125 * time.Microsecond) {
				began := time.Now()
				e := bus.Envelope{Payload: nap{d: time.Duration(r.ExpFloat64() * float64(time.Millisecond)), at: began}}
				if byKey {
					e.Key = fmt.Sprint("key", r.IntN(1000))
				}
				if within > 0 {
					e.SetDeadline(began.Add(within))
				}
				if began.Sub(start) > 2*time.Second {
					e.OnDone = func(bus.Result) { took = append(took, time.Since(began)) }
				}
				all.Go(func() { _ = s.TryPublish(&e) }) // most are refused
			}
			all.Wait()
			bustest.Drain(t, b)
			slices.Sort(took)
			judge(t, took)
		})
	}
}

func oneByOne(flush time.Duration) func(now, free time.Duration) time.Duration {
	return func(now, free time.Duration) time.Duration { return max(now, free) + flush }
}

func TestAQuickCallLetsNoCrowdToASlowJournal(t *testing.T) {
	floodJournal(t, 0, oneByOne(4*time.Millisecond), func(t *testing.T, took []time.Duration) {
		require.Greater(t, len(took), 200, "the journal does 250")
		require.Less(t, slices.Max(took), 400*time.Millisecond)
	})
}

func TestDeadlinesAreMetBehindAnOverloadedJournal(t *testing.T) {
	const within = 15 * time.Millisecond
	floodJournal(t, within, oneByOne(time.Millisecond), func(t *testing.T, took []time.Duration) {
		met, _ := slices.BinarySearch(took, within)
		require.Greater(t, met, 750, "the journal does 1000")
	})
}

func TestAGroupCommitThatSlowsIsNoQueueToDeadlines(t *testing.T) {
	const within = 25 * time.Millisecond
	group := func(now, free time.Duration) time.Duration {
		flush := 10 * time.Millisecond
		if now < 300*time.Millisecond {
			flush /= 5
		}
		if free-now >= flush { // that one has not begun
			return free
		}
		return max(now, free) + flush
	}
	floodJournal(t, within, group, func(t *testing.T, took []time.Duration) {
		met, _ := slices.BinarySearch(took, within)
		require.Greater(t, met, 800)
	})
}

func TestAJournalThatWasQuickerOnceKeepsNoHandlersIdle(t *testing.T) {
	const flush = 10 * time.Millisecond
	for name, quick := range map[string]int32{"the first call": 1, "at first": 200} {
		disk := func() func() {
			var calls atomic.Int32
			return func() {
				if calls.Add(1) <= quick {
					time.Sleep(flush / 100)
				} else {
					time.Sleep(flush)
				}
			}
		}
		t.Run(name, func(t *testing.T) {
			overloadBehind(t, disk, func(t *testing.T, use float64, longest time.Duration) {
				require.Greater(t, use, 0.9)
				require.Less(t, longest, 3*flush)
			})
		})
	}
}

func TestAnAcceptThatHangsHoldsOthersUpOnlyForAMoment(t *testing.T) {
	const flush = 5 * time.Millisecond
	disk := func() func() {
		var calls atomic.Int32
		return func() {
			switch calls.Add(1) {
			case 1: // all others are long after it, and the bus tries to time one alone
				time.Sleep(flush / 100)
			case 20:
				time.Sleep(2 * time.Second)
			default:
				time.Sleep(flush)
			}
		}
	}
	overloadBehind(t, disk, func(t *testing.T, use float64, longest time.Duration) {
		require.Greater(t, use, 0.2)
		require.Less(t, longest, 12*flush)
	})
}

func TestDeadlinesAreMetBehindAJournalThatEndsEightAtATime(t *testing.T) {
	const flush, within = 5 * time.Millisecond, 25 * time.Millisecond
	joined := 0
	eight := func(now, free time.Duration) time.Duration {
		if joined++; joined < 8 && free-now >= flush {
			return free
		}
		joined = 0
		return max(now, free) + flush
	}
	floodJournal(t, within, eight, func(t *testing.T, took []time.Duration) {
		met, _ := slices.BinarySearch(took, within)
		require.Greater(t, met, 1000, "the journal does 1600")
	})
}

func TestTheAllowanceForAJournalWithAQueueGoesByItsPace(t *testing.T) {
	floodJournal(t, 0, oneByOne(4*time.Millisecond), func(t *testing.T, took []time.Duration) {
		require.Greater(t, len(took), 200, "the journal does 250")
		require.Less(t, took[len(took)/2], 90*time.Millisecond)
	})
}

func TestKeysOnShardsGetNoLongQueueAtAJournal(t *testing.T) {
	floodJournalOn(t, []int{4}, true, 0, oneByOne(time.Millisecond), func(t *testing.T, took []time.Duration) {
		require.Greater(t, len(took), 900, "the journal does 1000")
		require.Less(t, slices.Max(took), 100*time.Millisecond)
	})
}
