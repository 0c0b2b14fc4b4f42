package bus_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"runtime"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
)

// growing runs f on a started bus for n, 4n and 16n: what it measures should not grow with that.
func growing(b *testing.B, c bus.Config, n int, f func(b *testing.B, on *bus.Bus, n int)) {
	b.Helper()
	for _, size := range []int{n, 4 * n, 16 * n} {
		b.Run(strconv.Itoa(size), func(b *testing.B) {
			on, err := bus.New(c)
			require.NoError(b, err)
			defer func() { _ = on.Close() }() // what is left is abandoned
			require.NoError(b, on.Start())
			f(b, on, size)
		})
	}
}

func untilClosed(ctx context.Context, _ *bus.Envelope) error {
	<-ctx.Done()
	return nil
}

// Listing, closing and moving a stage find its delayed envelopes in the same way.
func BenchmarkGrowthDelayedElsewhere(b *testing.B) {
	growing(b, bus.Config{}, 4000, func(b *testing.B, on *bus.Bus, n int) {
		b.Helper()
		s, other := bustest.Stage(b, on, "s", bus.StageConfig{}, ack), bustest.Stage(b, on, "other", bus.StageConfig{Capacity: n}, ack)
		for range n {
			_, err := other.PublishAfter(b.Context(), time.Hour, &bus.Envelope{})
			require.NoError(b, err)
		}
		for b.Loop() {
			s.Delayed()
		}
	})
}

func BenchmarkGrowthLettersInLots(b *testing.B) {
	growing(b, bus.Config{DeadLetters: bus.LetterBounds{MaxCount: 1 << 20}}, 4000, func(b *testing.B, on *bus.Bus, n int) {
		b.Helper()
		s := bustest.Stage(b, on, "s", bus.StageConfig{Pull: true}, nil)
		fail := func() {
			l, err := s.TryReceive()
			require.NoError(b, err)
			require.NoError(b, l.DeadLetter("no"))
		}
		for range n {
			require.NoError(b, s.TryPublish(&bus.Envelope{}))
			fail()
		}
		for b.Loop() {
			_, err := on.Letters().Redrive(b.Context(), bus.RedriveOptions{Filter: bus.LetterFilter{Limit: 1}, MaxRedrives: 1000})
			require.NoError(b, err)
			fail()
		}
	})
}

func BenchmarkGrowthHoldersOfCredits(b *testing.B) {
	growing(b, bus.Config{}, 1000, func(b *testing.B, on *bus.Bus, n int) {
		b.Helper()
		c := bus.StageConfig{Capacity: n, Full: bus.Credit, Credit: bus.CreditConfig{Window: n, Lease: time.Hour}}
		s := bustest.Stage(b, on, "s", c, ack)
		all := make([]*bus.Producer, n)
		for i := range all {
			all[i] = s.Producer()
			require.NoError(b, all[i].TryAcquire(1))
		}
		for b.Loop() {
			require.Error(b, s.TryPublish(&bus.Envelope{}))
		}
		runtime.KeepAlive(all)
	})
}

// holdKeys returns a stage in which n handlers have a key each, others follow these, and more handlers are free.
func holdKeys(b *testing.B, on *bus.Bus, c bus.StageConfig, n int) (s *bus.Stage, keys []string) {
	b.Helper()
	c.Capacity, c.Concurrency, c.Blocking = n, 4*n, true
	s = bustest.Stage(b, on, "s", c, untilClosed)
	for i := range n {
		keys = append(keys, strconv.Itoa(i))
		require.NoError(b, s.Publish(b.Context(), &bus.Envelope{Key: keys[i]}))
	}
	for st := new(bus.StageStats); st.InFlight < n; s.ReadStats(st) {
		runtime.Gosched()
	}
	for _, key := range keys {
		require.NoError(b, s.TryPublish(&bus.Envelope{Key: key}))
	}
	for st := (&bus.StageStats{Executors: n + 1}); st.Executors > n; s.ReadStats(st) {
		runtime.Gosched()
	}
	return s, keys
}

func BenchmarkGrowthEvictionBehindKeys(b *testing.B) {
	growing(b, bus.Config{Shards: 2}, 500, func(b *testing.B, on *bus.Bus, n int) {
		b.Helper()
		s, keys := holdKeys(b, on, bus.StageConfig{Full: bus.DropOldest, Classes: []bus.Class{{Name: "high"}, {Name: "low"}}}, n)
		for i := 0; b.Loop(); i++ {
			require.NoError(b, s.TryPublish(&bus.Envelope{Key: keys[i%n]}))
		}
	})
}

func BenchmarkGrowthShedderBesideHandlers(b *testing.B) {
	growing(b, bus.Config{}, 500, func(b *testing.B, on *bus.Bus, n int) {
		b.Helper()
		on.SetShedding(false)
		s, keys := holdKeys(b, on, bus.StageConfig{Order: bus.ByKey, Shedder: shedder.Default("s")}, n)
		for i := 0; b.Loop(); i++ {
			require.Error(b, s.TryPublish(&bus.Envelope{Key: keys[i%n]}))
		}
	})
}

// What still grows here is the look of the watchdog, once a millisecond.
func BenchmarkGrowthCallBesideHandlers(b *testing.B) {
	growing(b, bus.Config{}, 2000, func(b *testing.B, on *bus.Bus, n int) {
		b.Helper()
		s := bustest.Stage(b, on, "s", bus.StageConfig{Concurrency: 2 * n, Batch: 1}, func(ctx context.Context, e *bus.Envelope) error {
			if e.Payload == nil {
				return untilClosed(ctx, e)
			}
			return nil
		})
		for range n {
			require.NoError(b, s.Publish(b.Context(), &bus.Envelope{}))
		}
		for b.Loop() {
			_, err := s.Call(b.Context(), &bus.Envelope{Payload: true})
			require.NoError(b, err)
		}
	})
}

// 200 producers wait for credits on so many shards, one of which comes back at a time.
func BenchmarkGrowthShardsWithCredit(b *testing.B) {
	for _, acquire := range [][]int{{0}, {8}, {0, 8, 32}} {
		b.Run(fmt.Sprint("acquire ", acquire), func(b *testing.B) {
			growing(b, bus.Config{Shards: 1}, 4, func(b *testing.B, on *bus.Bus, n int) {
				b.Helper()
				require.NoError(b, on.Tune(func(c *bus.Config) { c.Shards = n }))
				ends := make(chan struct{})
				c := bus.StageConfig{Concurrency: 128, Blocking: true, Batch: 1, Full: bus.Credit, Credit: bus.CreditConfig{Window: 256}}
				s := bustest.Stage(b, on, "s", c, func(context.Context, *bus.Envelope) error { <-ends; return nil })
				var wg sync.WaitGroup
				for i := range 200 {
					p := s.Producer()
					wg.Go(func() { publishUntilClosed(p, acquire[i%len(acquire)]) })
				}
				for b.Loop() {
					ends <- struct{}{}
					runtime.Gosched()
				}
				close(ends)
				report, err := on.Shutdown(b.Context())
				wg.Wait()
				require.NoError(b, err)
				require.NoError(b, report.Stats.Check())
			})
		})
	}
}

func publishUntilClosed(p *bus.Producer, acquire int) {
	defer p.Close()
	for ctx := context.Background(); acquire == 0 || p.Acquire(ctx, acquire) == nil; {
		for range max(1, acquire) {
			if p.Publish(ctx, &bus.Envelope{}) != nil {
				return
			}
		}
	}
}

// A shedder is one for all parts of its stage, and is asked about each publish to an idle part.
func BenchmarkGrowthShardsWithShedder(b *testing.B) {
	for _, c := range []bus.Config{{Shards: 1}, {Shards: 1, NewShedder: shedder.Default}} {
		b.Run(fmt.Sprint("shedder ", c.NewShedder != nil), func(b *testing.B) {
			growing(b, c, 4, func(b *testing.B, on *bus.Bus, n int) {
				b.Helper()
				require.NoError(b, on.Tune(func(c *bus.Config) { c.Shards = n }))
				s := bustest.Stage(b, on, "s", bus.StageConfig{Capacity: 16384, Full: bus.Reject}, func(context.Context, *bus.Envelope) error { return nil })
				keys := make([]string, 4096)
				for i := range keys {
					keys[i] = strconv.Itoa(i)
				}
				b.ResetTimer()
				b.RunParallel(func(pb *testing.PB) {
					var e bus.Envelope
					for i := rand.Int(); pb.Next(); i++ {
						for e = (bus.Envelope{Key: keys[uint(i)%4096]}); s.TryPublish(&e) != nil; {
							runtime.Gosched()
						}
					}
				})
				b.StopTimer()
				report, err := on.Shutdown(b.Context())
				require.NoError(b, err)
				require.NoError(b, report.Stats.Check())
			})
		})
	}
}
