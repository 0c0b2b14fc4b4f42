package bus_test

import (
	"fmt"
	"sync"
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
