package bus_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// creditBehindJournal runs f with an adaptive window for four handlers of 2 ms, which end 40 during an accept.
func creditBehindJournal(t *testing.T, f func(t *testing.T, b *bus.Bus, s *sleeper)) {
	t.Helper()
	for _, shards := range []int{0, 4} {
		t.Run(fmt.Sprint(shards), func(t *testing.T) {
			disk := acceptsTake(func() { time.Sleep(20 * time.Millisecond) })
			bustest.Run(t, bus.Config{Shards: shards, Journal: disk}, func(t *testing.T, b *bus.Bus) {
				s := newSleeper(t, b, "s", bus.StageConfig{Concurrency: 4, Full: bus.Credit, Blocking: true}, 2*time.Millisecond)
				bustest.Start(t, b)
				f(t, b, s)
			})
		})
	}
}

// steadyUnder runs n loops of what newStep returns. Once that is steady it takes the use of the handlers and the extremes of the window.
func steadyUnder(t *testing.T, s *sleeper, n int, newStep func() func(context.Context) error) (use float64, least, most int) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var all sync.WaitGroup
	for range n {
		step := newStep()
		all.Go(func() {
			for ctx.Err() == nil {
				if err := step(ctx); err != nil && ctx.Err() == nil {
					t.Error(err)
					return
				}
			}
		})
	}
	time.Sleep(time.Second)
	before, _ := s.counts()
	least = 1 << 30
	var st bus.CreditState
	for range 500 {
		time.Sleep(time.Millisecond)
		s.ReadCredit(&st)
		least, most = min(least, st.Window), max(most, st.Window)
	}
	after, _ := s.counts()
	cancel()
	all.Wait()
	return float64(after-before) / 1000, least, most
}

func TestAWindowHasSteadyRoomForThoseAtTheJournalOnly(t *testing.T) {
	creditBehindJournal(t, func(t *testing.T, _ *bus.Bus, s *sleeper) {
		publish := func() func(context.Context) error {
			return func(ctx context.Context) error { return s.Publish(ctx, &bus.Envelope{}) }
		}
		use, least, most := steadyUnder(t, s, 200, publish)
		require.Greater(t, use, 0.95)
		require.Greater(t, least, 40)
		require.Less(t, most, 70)
		_, _, most = steadyUnder(t, s, 3, publish)
		require.Less(t, most, 40, "few need little room")
	})
}

func TestWhoAcquiresKeepsHandlersBusyBehindAJournal(t *testing.T) {
	for _, n := range []int{1, 8, 32} {
		creditBehindJournal(t, func(t *testing.T, _ *bus.Bus, s *sleeper) {
			use, _, _ := steadyUnder(t, s, 80, func() func(context.Context) error {
				p := s.Producer()
				return func(ctx context.Context) error {
					if err := p.Acquire(ctx, n); err != nil {
						return err
					}
					batch := p.Begin(n)
					for range n {
						batch.Next()
					}
					_, err := batch.Publish(ctx)
					return err
				}
			})
			require.Greater(t, use, 0.9, "%d at once", n)
		})
	}
}

func TestCallsPassASlowBranchBehindAJournal(t *testing.T) {
	creditBehindJournal(t, func(t *testing.T, b *bus.Bus, s *sleeper) {
		c := bus.StageConfig{Concurrency: 4, Full: bus.Credit, Blocking: true}
		newSleeper(t, b, "healthy", c, time.Millisecond)
		newSleeper(t, b, "slow", c, 40*time.Millisecond)
		const offers = 2000
		var all sync.WaitGroup
		var quick atomic.Int32
		for k := range 2 * offers {
			time.Sleep(700 * time.Microsecond)
			e, began := bus.Envelope{Slip: bus.Via([]string{"healthy", "slow"}[k%2])}, time.Now()
			all.Go(func() {
				if _, err := s.Call(t.Context(), &e); err == nil && k >= offers && k%2 == 0 && time.Since(began) < 40*time.Millisecond {
					quick.Add(1)
				}
			})
		}
		all.Wait()
		require.Greater(t, int(quick.Load()), offers/2*95/100)
	})
}
