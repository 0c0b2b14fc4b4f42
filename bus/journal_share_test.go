package bus_test

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
)

// Were the last of each burst claimed one by one, the shedder would meet the next with a service that has got slow.
func TestBurstsOfKeysBehindAJournalAreLetIn(t *testing.T) {
	const handlers, each, bursts, toLearn = 8, 24 * 8, 16, 6
	bustest.Run(t, bus.Config{Journal: claimsTake1ms()}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Order: bus.ByKey, Concurrency: handlers, Shedder: shedder.Default("s")}, callOf50us)
		bustest.Start(t, b)
		var admitted [bursts]int
		all := 0
		for i := range admitted {
			for k := range each {
				if s.TryPublish(&bus.Envelope{Key: strconv.Itoa(k)}) == nil {
					all++
				}
			}
			admitted[i] = all
			time.Sleep(20 * time.Millisecond)
		}
		require.Greater(t, all-admitted[toLearn-1], (bursts-toLearn)*each*8/10)
		require.EqualValues(t, all, bustest.Drain(t, b).Stats.Completed)
	})
}

// keysAt offers four handlers of ByKey so many times what they can do with claims of one, behind a journal that takes
// 1 ms for a call or for each entry. It returns the mean wait, and the part that was in claims of several.
func keysAt(t *testing.T, load float64, call time.Duration, forEach bool) (wait time.Duration, shared float64) {
	t.Helper()
	const n, handlers = 1000, 4
	var together atomic.Int64
	disk := journalFunc(func(entries []bus.Entry) error {
		if entries[0].Op == bus.OpAccept {
			return nil
		}
		if len(entries) > 1 {
			together.Add(int64(len(entries)))
		}
		if forEach {
			time.Sleep(time.Duration(len(entries)-1) * time.Millisecond)
		}
		time.Sleep(time.Millisecond)
		return nil
	})
	bustest.Run(t, bus.Config{Journal: &disk}, func(t *testing.T, b *bus.Bus) {
		s := newSleeper(t, b, "s", bus.StageConfig{Order: bus.ByKey, Concurrency: handlers}, call)
		bustest.Start(t, b)
		random := rand.New(rand.NewPCG(1, 2))
		for k := range n {
			require.NoError(t, s.TryPublish(&bus.Envelope{Key: strconv.Itoa(k)}))
			time.Sleep(time.Duration(random.ExpFloat64() * float64(call+time.Millisecond) / handlers / load))
		}
		require.EqualValues(t, n, bustest.Drain(t, b).Stats.Completed)
		var st bus.StageStats
		s.ReadStats(&st)
		wait = st.Wait.Mean()
	})
	return wait, float64(together.Load()) / n
}

func TestKeysNeedNoLongQueueToShareTheirWaitForTheJournal(t *testing.T) {
	wait, _ := keysAt(t, 1.5, 50*time.Microsecond, false)
	require.Less(t, wait, 2*time.Millisecond, "it is over 4 ms if eight have to wait for each handler")
}

func TestFewKeysKeepNoHandlerIdleForLittleGain(t *testing.T) {
	for forEach, call := range map[bool]time.Duration{true: 50 * time.Microsecond, false: 450 * time.Microsecond} {
		t.Run(fmt.Sprint(forEach), func(t *testing.T) {
			_, shared := keysAt(t, 0.8, call, forEach)
			require.Less(t, shared, 0.05)
		})
	}
}

// groupCommit flushes in about 1 ms whatever was appended before that began, accepts too.
func groupCommit() bus.Journal {
	var mu sync.Mutex
	var begins, ends time.Time // of the latest flush
	random := rand.New(rand.NewPCG(3, 4))
	disk := journalFunc(func([]bus.Entry) error {
		mu.Lock()
		if now := time.Now(); begins.Before(now) {
			begins = now.Add(max(0, ends.Sub(now)))
			ends = begins.Add(time.Duration(800+random.IntN(401)) * time.Microsecond)
		}
		left := time.Until(ends)
		mu.Unlock()
		time.Sleep(left)
		return nil
	})
	return &disk
}

// With claims of one the stage does 2,000 a second. It is offered 50,000, which it can do, and lets in half or more.
func TestAStageBehindAGroupCommitIsNotKeptToClaimsOfOne(t *testing.T) {
	const half, apart = 200 * time.Millisecond, 20 * time.Microsecond
	for name, c := range map[string]struct {
		lump   int
		within time.Duration
	}{
		"lumps":          {192, time.Hour},
		"near deadlines": {4, 8 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			eachGuard(t, func(t *testing.T, by guard) {
				t.Helper()
				var inTime atomic.Int64
				bustest.Run(t, bus.Config{Journal: groupCommit()}, func(t *testing.T, b *bus.Bus) {
					cfg := bus.StageConfig{Concurrency: 4}
					by("s", &cfg)
					s := newSleeper(t, b, "s", cfg, 20*time.Microsecond)
					bustest.Start(t, b)
					var all sync.WaitGroup
					for start := time.Now(); time.Since(start) < 2*half; time.Sleep(time.Duration(c.lump) * apart) {
						e, began := bus.Envelope{}, time.Now()
						e.SetDeadline(began.Add(c.within))
						e.OnDone = func(r bus.Result) {
							if r.End == bus.Completed && began.Sub(start) >= half && time.Since(began) <= c.within {
								inTime.Add(1)
							}
						}
						for range c.lump {
							own := e
							all.Go(func() { _ = s.TryPublish(&own) }) // what is refused does not count
						}
					}
					all.Wait()
					require.GreaterOrEqual(t, int64(bustest.Drain(t, b).Stats.Completed), inTime.Load())
				})
				t.Log(inTime.Load())
				require.Greater(t, inTime.Load(), int64(half/apart)/5)
			})
		})
	}
}

// Each accept takes a turn of the journal, so those at the door make its calls longer, and the room is sized by these.
// With claims of one, work takes some 90 ms.
func TestTheQueueOfAJournalGetsNoRoomForSharing(t *testing.T) {
	const half, apart = 2 * time.Second, 200 * time.Microsecond
	var mu sync.Mutex
	var free time.Time
	disk := journalFunc(func([]bus.Entry) error { // one call at a time
		mu.Lock()
		left := max(0, time.Until(free)) + time.Millisecond
		free = time.Now().Add(left)
		mu.Unlock()
		time.Sleep(left)
		return nil
	})
	var ended, took atomic.Int64
	bustest.Run(t, bus.Config{Journal: &disk}, func(t *testing.T, b *bus.Bus) {
		s := newSleeper(t, b, "s", bus.StageConfig{Concurrency: 16, Shedder: shedder.Default("s")}, 20*time.Microsecond)
		bustest.Start(t, b)
		var all sync.WaitGroup
		random := rand.New(rand.NewPCG(1, 2))
		for start := time.Now(); time.Since(start) < 2*half; time.Sleep(time.Duration(random.ExpFloat64() * float64(apart))) {
			e, began := bus.Envelope{}, time.Now()
			e.OnDone = func(r bus.Result) {
				if r.End == bus.Completed && began.Sub(start) >= half {
					ended.Add(1)
					took.Add(int64(time.Since(began)))
				}
			}
			all.Go(func() { _ = s.TryPublish(&e) }) // what is refused does not count
		}
		all.Wait()
		require.GreaterOrEqual(t, int64(bustest.Drain(t, b).Stats.Completed), ended.Load())
	})
	require.Greater(t, ended.Load(), int64(half/time.Millisecond)/3)
	mean := time.Duration(took.Load() / ended.Load())
	t.Log(mean)
	require.Less(t, mean, 200*time.Millisecond)
}
