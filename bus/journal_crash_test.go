package bus_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/reason"
)

// tape is a journal that keeps all entries.
type tape struct {
	mu      sync.Mutex
	entries []bus.Entry
}

func (j *tape) Append(entries []bus.Entry) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, e := range entries {
		e.Envelope = new(e.Envelope.Clone())
		j.entries = append(j.entries, e)
	}
	return nil
}

// A parked hop has the slip and key of the stage that it waits for. Published again at the one that it comes from, it would skip that.
func TestAnAbandonedHopIsRecordedAtTheStageThatItWaitedFor(t *testing.T) {
	for _, shards := range []int{0, 2} {
		t.Run(fmt.Sprint(shards), func(t *testing.T) {
			journal := &tape{}
			bustest.Run(t, bus.Config{Shards: shards, Journal: journal}, func(t *testing.T, b *bus.Bus) {
				first := bustest.Stage(t, b, "first", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
					e.Rekey("new")
					return nil
				})
				full := bustest.Stage(t, b, "full", bus.StageConfig{Capacity: 1}, ack)
				bustest.Start(t, b)
				full.Suspend(bus.Hold{})
				const n = 3 // one has the place, and one that above the capacity
				for i := range n {
					require.NoError(t, first.TryPublish(&bus.Envelope{Payload: i, Key: "old", Slip: bus.Via("full", "last")}))
				}
				synctest.Wait()
				var st bus.StageStats
				first.ReadStats(&st)
				require.Positive(t, st.Parked)
				require.ErrorIs(t, b.Close(), bus.ErrNotDrained)
				var abandoned []string
				for _, e := range journal.entries {
					if e.End == bus.Abandoned {
						abandoned = append(abandoned, fmt.Sprint(e.Stage, " > ", e.Envelope.Slip, " as ", e.Envelope.Key))
					}
				}
				require.Equal(t, slices.Repeat([]string{"full > last as new"}, n), abandoned)
			})
		})
	}
}

// relay is three stages in key order, of which the first changes key and slip, and the second has a retry for some.
type relay struct {
	first *bus.Stage
	mu    sync.Mutex
	ended map[string][]int // by key
}

func startRelay(t *testing.T, b *bus.Bus) *relay {
	t.Helper()
	r, c := &relay{ended: map[string][]int{}}, bus.StageConfig{Order: bus.ByKey}
	r.first = bustest.Stage(t, b, "a", c, func(_ context.Context, e *bus.Envelope) error {
		e.SetHeader("way", "a")
		e.Push("b")
		e.Rekey("new " + e.Key)
		return nil
	})
	bustest.Stage(t, b, "b", c, func(_ context.Context, e *bus.Envelope) error {
		if e.Payload.(int)%3 == 0 && e.Attempt() == 1 {
			return bus.RetryAfter(time.Second)
		}
		way, _ := e.Header("way")
		e.SetHeader("way", way+"b")
		return nil
	})
	bustest.Stage(t, b, "c", c, func(_ context.Context, e *bus.Envelope) error {
		r.mu.Lock()
		defer r.mu.Unlock()
		way, _ := e.Header("way")
		at := fmt.Sprint(e.Key, " by ", way, e.Slip)
		r.ended[at] = append(r.ended[at], e.Payload.(int))
		return nil
	})
	bustest.Start(t, b)
	return r
}

func TestTheExampleJournalRestoresAfterACrashAtAnyEntry(t *testing.T) {
	journal := &tape{}
	bustest.Run(t, bus.Config{Shards: 2, Journal: journal}, func(t *testing.T, b *bus.Bus) {
		r := startRelay(t, b)
		for i := range 12 {
			require.NoError(t, r.first.Publish(t.Context(), &bus.Envelope{Payload: i, Key: fmt.Sprint(i % 4), Slip: bus.Via("c")}))
			require.NoError(t, b.Tune(func(c *bus.Config) { c.Shards = 1 + i%3 }))
		}
		time.Sleep(time.Minute)
	})
	want := map[string][]int{}
	for i, e := range journal.entries {
		if n := e.Envelope.Payload.(int); e.Op == bus.OpAccept || e.Op == bus.OpSettle {
			at := fmt.Sprint("new ", n%4, " by ab")
			if want[at] = append(want[at], n); e.Op == bus.OpSettle {
				want[at] = slices.DeleteFunc(want[at], func(m int) bool { return m == n })
			}
			maps.DeleteFunc(want, func(_ string, ns []int) bool { return len(ns) == 0 })
		}
		kept := &unfinished{work: map[uint64]*resumption{}}
		bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
			require.NoError(t, kept.Append(journal.entries[:i+1]))
			r := startRelay(t, b)
			for _, left := range kept.left() {
				require.NoError(t, left.publishTo(t.Context(), b))
			}
			time.Sleep(time.Minute)
			r.mu.Lock()
			defer r.mu.Unlock()
			require.Equal(t, want, r.ended, "after entry %d", i)
		})
	}
	require.Empty(t, want)
}

func TestTheExampleJournalRestoresAPublishForLaterWithItsTime(t *testing.T) {
	journal := &unfinished{work: map[uint64]*resumption{}}
	var due time.Time
	bustest.Run(t, bus.Config{Journal: journal}, func(t *testing.T, b *bus.Bus) {
		due = time.Now().Add(time.Hour)
		must(startRelay(t, b).first.PublishAt(t.Context(), due, &bus.Envelope{Payload: 1}))
		require.ErrorIs(t, b.Close(), bus.ErrNotDrained)
	})
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		r := startRelay(t, b)
		require.NoError(t, journal.left()[0].publishTo(t.Context(), b))
		require.WithinDuration(t, due, r.first.Delayed()[0].Due, 0)
		time.Sleep(time.Hour)
	})
}

// The same holds for one that is dropped there. Its Result and the statistics have the stage in which it had its place.
func TestAnExpiredHopIsToldAtTheStageThatItWaitedFor(t *testing.T) {
	for _, shards := range []int{0, 2} {
		t.Run(fmt.Sprint(shards), func(t *testing.T) {
			const n = 3 // one has the place, and one that above the capacity
			journal, drops, results := &tape{}, make(chan string, n), make(chan bus.Result, n)
			where := func(stage string, e *bus.Envelope) string { return fmt.Sprint(stage, " > ", e.Slip, " as ", e.Key) }
			hooks := bus.Hooks{Drop: func(told []bus.DropInfo) {
				for i := range told {
					drops <- where(told[i].Stage, &told[i].Envelope)
				}
			}}
			bustest.Run(t, bus.Config{Shards: shards, Journal: journal, Hooks: hooks}, func(t *testing.T, b *bus.Bus) {
				first := bustest.Stage(t, b, "first", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
					e.Rekey("new")
					return nil
				})
				full := bustest.Stage(t, b, "full", bus.StageConfig{Capacity: 1, HopTimeout: time.Minute}, ack)
				bustest.Start(t, b)
				full.Suspend(bus.Hold{})
				for i := range n {
					e := bus.Envelope{Payload: i, Key: "old", Slip: bus.Via("full", "last"), OnDone: func(r bus.Result) { results <- r }}
					e.SetDeadline(time.Now().Add(time.Second))
					require.NoError(t, first.TryPublish(&e))
				}
				synctest.Sleep(time.Minute)
				require.NotEmpty(t, results)
				r := <-results
				require.Equal(t, []any{bus.Dropped, reason.Expired, "first"}, []any{r.End, r.Reason, r.Stage})
				require.Equal(t, "full > last as new", <-drops)
				e := journal.entries[slices.IndexFunc(journal.entries, func(e bus.Entry) bool { return e.End == bus.Dropped })]
				require.Equal(t, "full > last as new", where(e.Stage, e.Envelope))
				require.ErrorIs(t, b.Close(), bus.ErrNotDrained)
			})
		})
	}
}

// A topic has no handler: only its publisher can change the key. And a letter keeps the Rekey of the attempt that has failed.
func TestAKeyForTheNextHopThatCameWithTheAcceptIsRestored(t *testing.T) {
	work := func() *bus.Envelope {
		e := &bus.Envelope{Key: "old", Slip: bus.Via("next")}
		e.Rekey("new")
		return e
	}
	ways := map[string]func(*testing.T, *bus.Bus, *bus.Stage){
		"publish": func(t *testing.T, _ *bus.Bus, s *bus.Stage) {
			t.Helper()
			require.NoError(t, s.Publish(t.Context(), work()))
			must(s.PublishAfter(t.Context(), time.Second, work()))
		},
		"batch": func(t *testing.T, _ *bus.Bus, s *bus.Stage) {
			t.Helper()
			must(s.PublishBatch(t.Context(), []bus.Envelope{*work(), *work()}, nil))
		},
		"redrive": func(t *testing.T, b *bus.Bus, s *bus.Stage) {
			t.Helper()
			check(s.RemoveHandler())
			must(s.Call(t.Context(), work()))
			must(s.Call(t.Context(), work()))
			check(s.Handle(ack))
			require.Equal(t, 2, must(b.Letters().Redrive(t.Context(), bus.RedriveOptions{})).Redriven)
		},
	}
	for name, enter := range ways {
		for _, shards := range []int{0, 2} {
			t.Run(fmt.Sprint(name, shards), func(t *testing.T) {
				journal, keys := &unfinished{work: map[uint64]*resumption{}}, make(chan string, 2)
				bustest.Run(t, bus.Config{Shards: shards, Journal: journal}, func(t *testing.T, b *bus.Bus) {
					s := bustest.Stage(t, b, "s", bus.StageConfig{}, ack)
					bustest.Start(t, b)
					s.Suspend(bus.Hold{})
					enter(t, b, s)
					require.ErrorIs(t, b.Close(), bus.ErrNotDrained)
				})
				bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
					bustest.Stage(t, b, "s", bus.StageConfig{}, ack)
					bustest.Stage(t, b, "next", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
						keys <- e.Key
						return nil
					})
					bustest.Start(t, b)
					for _, left := range journal.left() {
						require.NoError(t, left.publishTo(t.Context(), b))
					}
					require.EqualValues(t, 2, bustest.Drain(t, b).Stats.Completed)
				})
				require.Equal(t, []string{"new", "new"}, []string{<-keys, <-keys})
			})
		}
	}
}

// The time passes in the middle of the restore. Published at once, the rest would overtake those that are still in the timers.
func TestPublishesForLaterKeepTheirOrderIfTheyFallDueDuringTheRestore(t *testing.T) {
	const n = 1000
	journal := &unfinished{work: map[uint64]*resumption{}}
	bustest.Run(t, bus.Config{Journal: journal}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, ack)
		bustest.Start(t, b)
		for i := range n {
			must(s.PublishAfter(t.Context(), time.Second, &bus.Envelope{Payload: i}))
		}
		require.ErrorIs(t, b.Close(), bus.ErrNotDrained)
	})
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		var got []int
		bustest.Stage(t, b, "s", bus.StageConfig{Order: bus.InOrder}, func(_ context.Context, e *bus.Envelope) error {
			got = append(got, e.Payload.(int))
			return nil
		})
		bustest.Start(t, b)
		for i, left := range journal.left() {
			if i == n/2 {
				time.Sleep(time.Second)
			}
			require.NoError(t, left.publishTo(t.Context(), b))
		}
		bustest.Drain(t, b)
		require.Len(t, got, n)
		require.True(t, slices.IsSorted(got), "some were overtaken")
	})
}
