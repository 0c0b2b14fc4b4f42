package credit_test

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/credit"
)

// demand is a producer that makes work at a rate of its own.
type demand struct {
	rate   float64 // units a second
	weight int
	ended  atomic.Int64
	got    int // in the time that counts
}

// contend lets producers use a gate with 4 workers of 1 ms for a while, and
// counts what each of them gets done.
func contend(t *testing.T, ds []*demand, lasts time.Duration) {
	g := newGate(t, credit.GateConfig{Size: credit.Sizing{Workers: 4}})
	const workers, service = 4, time.Millisecond
	queue := make(chan *demand, 1<<16)
	for range workers {
		go func() {
			for d := range queue {
				time.Sleep(service)
				g.Done(1, service)
				d.ended.Add(1)
			}
		}()
	}
	ends := time.Now().Add(lasts)
	var senders sync.WaitGroup
	for i, d := range ds {
		p, err := g.Producer(credit.AccountConfig{Weight: d.weight})
		require.NoError(t, err)
		rnd := rand.New(rand.NewPCG(uint64(i), 2))
		senders.Go(func() {
			defer p.Close()
			for next := time.Now(); next.Before(ends); {
				next = next.Add(time.Duration(rnd.ExpFloat64() / d.rate * 1e9))
				time.Sleep(time.Until(next))
				if p.Use(t.Context()) != nil {
					return
				}
				if !time.Now().Before(ends) {
					return
				}
				queue <- d
			}
		})
	}
	time.Sleep(lasts)
	for _, d := range ds {
		d.got = int(d.ended.Load())
	}
	senders.Wait()
	time.Sleep(time.Second) // the rest of the work
	close(queue)
	balanced(t, g)
	g.Close()
	synctest.Wait()
}

// maxMin returns the fair shares of a capacity: nobody gets more than it
// demands, and what one leaves goes to the others by weight.
func maxMin(ds []*demand, capacity float64) []float64 {
	shares := make([]float64, len(ds))
	order := make([]int, len(ds))
	weights := 0.0
	for i, d := range ds {
		order[i] = i
		weights += float64(max(1, d.weight))
	}
	slices.SortFunc(order, func(a, b int) int {
		return int(1e6 * (ds[a].rate/float64(max(1, ds[a].weight)) - ds[b].rate/float64(max(1, ds[b].weight))))
	})
	for _, i := range order {
		w := float64(max(1, ds[i].weight))
		shares[i] = min(ds[i].rate, capacity*w/weights)
		capacity -= shares[i]
		weights -= w
	}
	return shares
}

// jain is Jain's index of the parts of their fair shares that ds have got.
func jain(ds []*demand, shares []float64, seconds float64) float64 {
	sum, squares := 0.0, 0.0
	for i, d := range ds {
		x := float64(d.got) / seconds / shares[i]
		sum += x
		squares += x * x
	}
	return sum * sum / squares / float64(len(ds))
}

// TestDemandsOfOneToAHundred: ten producers whose demands go from 1 to 100 get
// their max-min fair shares of a stage that is asked for twice what it can do.
func TestDemandsOfOneToAHundred(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var ds []*demand
		sum := 0.0
		for i := range 10 {
			ds = append(ds, &demand{rate: 1 + float64(i)*11})
			sum += ds[i].rate
		}
		const capacity = 4000.0
		for _, d := range ds {
			d.rate *= 2 * capacity / sum
		}
		const seconds = 20
		contend(t, ds, seconds*time.Second)
		shares := maxMin(ds, capacity)
		got := 0
		for i, d := range ds {
			t.Logf("demand %6.1f/s, fair %6.1f/s, got %6.1f/s", d.rate, shares[i], float64(d.got)/seconds)
			got += d.got
		}
		index := jain(ds, shares, seconds)
		t.Logf("Jain %.5f, %.1f %% of the capacity", index, float64(got)/seconds/capacity*100)
		require.GreaterOrEqual(t, index, 0.995)
		require.Greater(t, float64(got), 0.99*seconds*capacity)
	})
}

// TestWeightsOfOneToThree: of producers that want all they can get, one of three
// times the weight gets three times as much.
func TestWeightsOfOneToThree(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ds := []*demand{{rate: 1e5, weight: 1}, {rate: 1e5, weight: 3}}
		contend(t, ds, 5*time.Second)
		require.InDelta(t, 3, float64(ds[1].got)/float64(ds[0].got), 0.1)
		require.Greater(t, ds[0].got+ds[1].got, 19_500)
	})
}

// TestProducersThatComeAndGoLeaveOthersTheirShare: each of four clients makes a producer for
// every unit of work, so that one which has had nothing yet is always in line.
func TestProducersThatComeAndGoLeaveOthersTheirShare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGate(t, fixed(1))
		require.NoError(t, producer(t, g).Use(t.Context()))
		var stays atomic.Int64
		var wg sync.WaitGroup
		p := producer(t, g)
		wg.Go(func() {
			for p.Use(t.Context()) == nil {
				stays.Add(1)
			}
		})
		for range 4 {
			wg.Go(func() {
				for {
					p, err := g.Producer(credit.AccountConfig{})
					if err != nil {
						return
					}
					_ = p.Use(t.Context()) // it fails once the gate is closed
					p.Close()
				}
			})
		}
		for range 500 {
			synctest.Wait()
			g.Done(1, time.Millisecond)
		}
		g.Close()
		wg.Wait()
		require.InDelta(t, 100, stays.Load(), 10)
	})
}

// turnsUntil opens so many accounts of the highest class that always want a credit, and returns how many
// they get before a gets one.
func turnsUntil(t *testing.T, l *credit.Ledger, a *credit.Account, others int) (turns int) {
	t.Helper()
	for range others {
		o, err := l.Open(credit.AccountConfig{})
		require.NoError(t, err)
		l.Want(o, 1)
	}
	for l.Want(a, 1); l.Next() != a; turns++ {
		l.Pass(l.Next(), 1)
	}
	return turns
}

// TestDebtsEndWithTheOverload: many credits at once are paid for with as many turns, but not in a later overload.
func TestDebtsEndWithTheOverload(t *testing.T) {
	const many, others = 500, 9
	for _, class := range []int{0, 1} {
		for _, before := range []string{"quiet", "an overload that is over", "the same overload"} {
			l, err := credit.NewLedger(credit.Config{Window: 2 * many, Classes: []credit.Class{{}, {MinShare: 10}}})
			require.NoError(t, err)
			a, err := l.Open(credit.AccountConfig{Class: class})
			require.NoError(t, err)
			rival, err := l.Open(credit.AccountConfig{})
			require.NoError(t, err)
			if before != "quiet" {
				l.Want(a, many)
				l.Want(rival, 1)
			}
			require.Equal(t, many, l.Grant(a, many, 0))
			if before == "the same overload" {
				require.Greater(t, turnsUntil(t, l, a, others), (many-2)*others, "class %d", class)
				continue
			}
			if before != "quiet" {
				l.Want(rival, 0)
				require.Equal(t, 1, l.Grant(rival, 1, 0))
			}
			require.LessOrEqual(t, turnsUntil(t, l, a, others), 2*others, "class %d after %s", class, before)
		}
	}
}

// What a large grant earns the other classes takes them many small ones to catch up with.
func TestClassesKeepTheirMinimumSharesBesideLargeWants(t *testing.T) {
	const credits = 20_000
	for _, c := range []struct{ shares, wants []int }{
		{shares: []int{0, 30, 20}, wants: []int{100, 1, 1}},
		{shares: []int{79, 19}, wants: []int{100, 1}},
		{shares: []int{0, 7, 72}, wants: []int{100, 1, 100}},
		{shares: []int{40, 30, 30}, wants: []int{1, 1, 100}},
	} {
		cfg := credit.Config{Window: 100}
		for _, share := range c.shares {
			cfg.Classes = append(cfg.Classes, credit.Class{MinShare: share})
		}
		l, err := credit.NewLedger(cfg)
		require.NoError(t, err)
		var all []*credit.Account
		for class, n := range c.wants {
			a, err := l.Open(credit.AccountConfig{Class: class})
			require.NoError(t, err)
			l.Want(a, n)
			all = append(all, a)
		}
		for l.Counts().Granted < credits {
			a := l.Next()
			n := l.Grant(a, a.Wanted(), 0)
			l.Release(l.Spend(a, n))
			l.Want(a, n)
		}
		for class, a := range all {
			got := 100 * float64(a.Counts().Granted) / credits
			assert.Greater(t, got, float64(c.shares[class])-1, "class %d of %+v", class, c)
		}
	}
}

func TestAClassThatIsPassedOverCatchesUpWithLittle(t *testing.T) {
	l, err := credit.NewLedger(credit.Config{Window: 1, Classes: []credit.Class{{MinShare: 20}, {MinShare: 20}, {MinShare: 20}}})
	require.NoError(t, err)
	var all [3]*credit.Account
	for class := range all {
		all[class], err = l.Open(credit.AccountConfig{Class: class})
		require.NoError(t, err)
		l.Want(all[class], 1)
	}
	serve := func(a *credit.Account) {
		l.Release(l.Spend(a, l.Grant(a, 1, 0)))
		l.Want(a, 1)
	}
	for range 10_000 {
		serve(all[0])
	}
	turns := 0
	for ; l.Next() != all[0]; turns++ {
		serve(l.Next())
	}
	require.Less(t, turns, 50)
}

// Receivers whose sources are silent acquire credits, wait for input and hand them back. Between
// them they keep the window full, but one that has work gets a credit for each turn of theirs.
func TestProducersThatHandAllBackStarveNobody(t *testing.T) {
	const silent, window, rounds = 8, 4, 20
	for _, n := range []int{1, window} {
		synctest.Test(t, func(t *testing.T) {
			g := newGate(t, fixed(window))
			var wg sync.WaitGroup
			defer wg.Wait()
			defer g.Close()
			for range silent {
				p := producer(t, g)
				wg.Go(func() {
					for p.Acquire(t.Context(), n) == nil {
						time.Sleep(time.Millisecond)
						p.Return(n)
					}
				})
			}
			synctest.Wait()
			round := time.Duration(silent*n/window) * time.Millisecond
			ctx, cancel := context.WithTimeout(t.Context(), (rounds+2)*round)
			defer cancel()
			p := producer(t, g)
			for i := range rounds {
				require.NoError(t, p.Use(ctx), "use %d beside those that acquire %d", i, n)
				g.Done(1, 0)
			}
		})
	}
}

// A worker ends eight units at once. Each producer that waits has a claim to one, and who runs first takes most of the rest.
// The race detector makes that order random, so that both get half.
func TestTheRestOfABatchDoesNotFavourWhoIsDueLess(t *testing.T) {
	for name, accounts := range map[string][2]credit.AccountConfig{"weights": {{Weight: 3}, {}}, "classes": {{}, {Class: 1}}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const batch, rounds = 8, 1000
				g := newGate(t, credit.GateConfig{Window: 2 * batch, Classes: make([]credit.Class, 2)})
				queue := make(chan int, 2*batch)
				for i, c := range accounts {
					p, err := g.Producer(c)
					require.NoError(t, err)
					go func() {
						for p.Use(t.Context()) == nil {
							queue <- i
						}
					}()
				}
				var got [2]int
				for range rounds {
					for range batch {
						got[<-queue]++
					}
					synctest.Wait()
					g.Done(batch, time.Millisecond)
				}
				g.Close()
				balanced(t, g)
				require.Greater(t, got[0], batch*rounds*2/5)
			})
		})
	}
}

// It is woken after the others, and must not be forgotten if it does not come to that.
func TestWhoWasServedIsWokenAlthoughTheClockPanics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var left atomic.Int64 // readings until the panic
		g := newGate(t, credit.GateConfig{Window: 2, Now: func() time.Duration {
			if left.Add(-1) == 0 {
				panic("no time")
			}
			return 0
		}})
		p := producer(t, g)
		require.NoError(t, p.TryUse())
		require.NoError(t, p.TryUse())
		ended := make(chan error, 2)
		for range 2 {
			go func() { ended <- p.Use(t.Context()) }()
		}
		synctest.Wait()
		left.Store(2)
		require.Panics(t, func() { g.Done(2, 0) })
		synctest.Wait()
		require.Len(t, ended, 1)
		require.NoError(t, <-ended)
		g.Close()
		require.ErrorIs(t, <-ended, credit.ErrClosed)
		balanced(t, g)
	})
}
