package bus_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// jain is Jain's index of fairness over what each got of its share, from 1/n to
// 1 (Jain, Chiu and Hawe 1984).
func jain(got, share []float64) float64 {
	var sum, squares float64
	for i := range got {
		x := got[i] / share[i]
		sum += x
		squares += x * x
	}
	return sum * sum / (float64(len(got)) * squares)
}

// maxMin shares total out over demands: nobody gets more than it demands, and
// what it does not take is shared by the others.
func maxMin(total float64, demands []float64) []float64 {
	share := make([]float64, len(demands))
	for left := len(demands); left > 0; {
		each, met := total/float64(left), false
		for i, d := range demands {
			if share[i] == 0 && d <= each {
				share[i], met = d, true
				total -= d
				left--
			}
		}
		if met {
			continue
		}
		for i := range share {
			if share[i] == 0 {
				share[i] = each
			}
		}
		return share
	}
	return share
}

// rates lets producers publish for a while, each at a demand a second at most,
// to a stage that does rate a second, and returns what each got published.
func rates(t *testing.T, c bus.StageConfig, producers []bus.ProducerConfig, demands []float64, rate float64, batch int) []float64 {
	t.Helper()
	const seconds = 20
	b := newBus(t, bus.Config{})
	if c.Concurrency == 0 {
		c.Concurrency = 4
	}
	took := time.Duration(float64(c.Concurrency) / rate * float64(time.Second))
	s := addStage(t, b, "s", c, func(context.Context, *bus.Envelope) error { time.Sleep(took); return nil })
	require.NoError(t, b.Start())
	ctx, cancel := context.WithTimeout(t.Context(), seconds*time.Second)
	defer cancel()
	got := make([]float64, len(producers))
	done := make(chan struct{}, len(producers))
	for i := range producers {
		p, err := s.NewProducer(producers[i])
		require.NoError(t, err)
		gap := time.Duration(float64(batch) / demands[i] * float64(time.Second))
		go func() {
			for next := time.Now(); ctx.Err() == nil; next = next.Add(gap) {
				time.Sleep(time.Until(next))
				if batch > 1 && p.Acquire(ctx, batch) != nil {
					break
				}
				for range batch {
					if p.Publish(ctx, &bus.Envelope{}) == nil {
						got[i]++
					}
				}
			}
			p.Close()
			done <- struct{}{}
		}()
	}
	for range producers {
		<-done
	}
	checkCredit(t, s)
	finish(t, b)
	for i := range got {
		got[i] /= seconds
	}
	return got
}

// Ten producers with demands of 1 to 100 share what the stage can do: the small
// get all they want, the others the same each.
func TestCreditFairShares(t *testing.T) {
	for _, batch := range []int{1, 4} {
		for _, window := range []int{0, 16} {
			if underRace && (batch == 1) != (window == 0) {
				continue
			}
			synctest.Test(t, func(t *testing.T) {
				var demands []float64
				for i := range 10 {
					demands = append(demands, 10+110*float64(i)) // 10 to 1000 a second
				}
				got := rates(t, credit(window), make([]bus.ProducerConfig, 10), demands, 2000, batch)
				share := maxMin(2000, demands)
				index := jain(got, share)
				t.Logf("batch %d, window %d: Jain %.5f, got %.0f of shares %.0f", batch, window, index, got, share)
				require.GreaterOrEqual(t, index, 0.995)
			})
		}
	}
}

func TestCreditWeightedShares(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := credit(0)
		c.Concurrency = 1 // with as many as there are producers each finds a credit whenever it comes
		got := rates(t, c, []bus.ProducerConfig{{Weight: 3}, {Weight: 1}, {Weight: 3}, {Weight: 1}}, []float64{1e4, 1e4, 1e4, 1e4}, 1600, 1)
		share := []float64{600, 200, 600, 200}
		t.Logf("got %.0f of shares %.0f", got, share)
		require.GreaterOrEqual(t, jain(got, share), 0.995)
	})
}

// The highest class comes first, and a lower one gets its minimum share.
func TestCreditClassShares(t *testing.T) {
	for _, least := range []int{0, 20} {
		synctest.Test(t, func(t *testing.T) {
			c := credit(0)
			c.Classes = []bus.Class{{Name: "high"}, {Name: "low", MinShare: least, Strict: least == 0}}
			// Each producer has one publish at a time: four keep the class wanting.
			var producers []bus.ProducerConfig
			var demands []float64
			for i := range 8 {
				producers = append(producers, bus.ProducerConfig{Class: []string{"high", "low"}[i/4]})
				demands = append(demands, 1e4)
			}
			got := rates(t, c, producers, demands, 1000, 1)
			high, low := got[0]+got[1]+got[2]+got[3], got[4]+got[5]+got[6]+got[7]
			t.Logf("least %d %%: high %.0f, low %.0f", least, high, low)
			require.InDelta(t, 1000*(1-float64(least)/100), high, 40)
			require.InDelta(t, 1000*float64(least)/100, low, 40)
		})
	}
}

// A producer that acquires all and stops costs the others one lease.
func TestCreditHoarderCostsOneLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, bus.Config{})
		c := credit(20)
		c.Credit.Lease = 300 * time.Millisecond
		s := addStage(t, b, "s", c, ack)
		require.NoError(t, b.Start())
		hoarder := s.Producer()
		require.NoError(t, hoarder.Acquire(t.Context(), 20))
		began := time.Now()
		done := make(chan time.Duration, 10)
		for range cap(done) {
			go func() {
				p := s.Producer()
				defer p.Close()
				for range 100 {
					if err := p.Publish(t.Context(), &bus.Envelope{}); err != nil {
						t.Error(err)
					}
				}
				done <- time.Since(began)
			}()
		}
		for range cap(done) {
			require.LessOrEqual(t, <-done, c.Credit.Lease)
		}
		require.EqualValues(t, 20, checkCredit(t, s).Expired)
		hoarder.Close()
		finish(t, b)
	})
}

// Two that want the whole window take turns.
func TestCreditWholeWindowInTurns(t *testing.T) {
	for _, window := range []int{1, 5, 64, 100} {
		synctest.Test(t, func(t *testing.T) {
			b := newBus(t, bus.Config{})
			c := credit(window)
			c.Credit.Lease = time.Hour
			s := addStage(t, b, "s", c, func(context.Context, *bus.Envelope) error { time.Sleep(time.Millisecond); return nil })
			require.NoError(t, b.Start())
			const laps = 200
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			done := make(chan error, 2)
			for range cap(done) {
				go func() {
					p := s.Producer()
					defer p.Close()
					for lap := range laps {
						if err := p.Acquire(ctx, window); err != nil {
							done <- fmt.Errorf("lap %d: %w", lap, err)
							return
						}
						if lap%3 == 0 { // changes its mind
							p.Return(window)
							continue
						}
						for range window {
							if err := p.TryPublish(&bus.Envelope{}); err != nil {
								done <- err
								return
							}
						}
					}
					done <- nil
				}()
			}
			for range cap(done) {
				if err := <-done; err != nil {
					t.Error(err)
				}
			}
			require.Zero(t, checkCredit(t, s).InHand)
			finish(t, b)
		})
	}
}

// One producer that publishes one at a time lines up behind all others each time, and has its share all the same.
func TestOneProducerAmongManyHasItsShareOfCredits(t *testing.T) {
	const others, calls = 12, 3000
	for name, c := range map[string]struct {
		one     bus.ProducerConfig
		classes []bus.Class
	}{
		"weight": {one: bus.ProducerConfig{Weight: 3 * others}},
		"class":  {bus.ProducerConfig{Class: "high"}, []bus.Class{{Name: "high"}, {Name: "low", MinShare: 25}}},
	} {
		t.Run(name, func(t *testing.T) {
			bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				var all, ofOne atomic.Int64
				s := bustest.Stage(t, b, "s", bus.StageConfig{Full: bus.Credit, Concurrency: 8, Classes: c.classes}, func(_ context.Context, e *bus.Envelope) error {
					n := all.Add(1)
					if n > 2*calls {
						cancel()
					} else if n > calls && e.Payload == 0 {
						ofOne.Add(1)
					}
					time.Sleep(time.Duration(rand.New(rand.NewPCG(uint64(n), 1)).ExpFloat64() * float64(200*time.Microsecond)))
					return nil
				})
				bustest.Start(t, b)
				var wg sync.WaitGroup
				for i, own := range append([]bus.ProducerConfig{c.one}, make([]bus.ProducerConfig, others)...) {
					p, err := s.NewProducer(own)
					require.NoError(t, err)
					wg.Go(func() {
						defer p.Close()
						for p.Publish(ctx, &bus.Envelope{Payload: i}) == nil {
						}
					})
				}
				wg.Wait()
				require.InDelta(t, .75, float64(ofOne.Load())/calls, .12)
			})
		})
	}
}

// The ledger hears in one go of all that was published while nobody waited. That is no debt to those who come later.
func TestWhatWasPublishedInQuietTimesCostsNoTurns(t *testing.T) {
	const (
		call   = time.Millisecond
		others = 20
	)
	for _, shards := range []int{0, 2} {
		for _, handle := range []bool{false, true} {
			bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
				s := bustest.Stage(t, b, "s", bus.StageConfig{Full: bus.Credit, Concurrency: 2, Blocking: true}, func(context.Context, *bus.Envelope) error {
					time.Sleep(call)
					return nil
				})
				bustest.Start(t, b)
				publish := s.Publish
				if handle {
					publish = s.Producer().Publish
				}
				for range 400 {
					require.NoError(t, publish(t.Context(), &bus.Envelope{}))
					time.Sleep(2 * call)
				}
				ctx, cancel := context.WithCancel(t.Context())
				var flood sync.WaitGroup
				defer flood.Wait()
				defer cancel()
				for range others {
					p := s.Producer()
					flood.Go(func() {
						for ctx.Err() == nil {
							_ = p.Publish(ctx, &bus.Envelope{})
						}
					})
				}
				time.Sleep(20 * call)
				began := time.Now()
				require.NoError(t, publish(ctx, &bus.Envelope{}))
				require.Less(t, time.Since(began), 5*others*call, "ten rounds of all; shards %d, with a handle %v", shards, handle)
			})
		}
	}
}

// repeatFor calls each of fs over and over, side by side, for so long.
func repeatFor(t *testing.T, d time.Duration, fs ...func(context.Context)) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	var wg sync.WaitGroup
	for _, f := range fs {
		wg.Go(func() {
			for ctx.Err() == nil {
				f(ctx)
			}
		})
	}
	wg.Wait()
}

// flooders returns a publish for each of n new producers of a class.
func flooders(t *testing.T, s *bus.Stage, class string, n int) (fs []func(context.Context)) {
	t.Helper()
	for range n {
		p, err := s.NewProducer(bus.ProducerConfig{Class: class})
		require.NoError(t, err)
		fs = append(fs, func(ctx context.Context) { _ = p.Publish(ctx, &bus.Envelope{}) }) // it fails when the time is over
	}
	return fs
}

// publishedBeside is how many p publishes in 100 ms, once the others have filled the window and that has been worked off.
func publishedBeside(t *testing.T, p *bus.Producer, others []func(context.Context)) (n int) {
	t.Helper()
	const filled = 150 * time.Millisecond // who runs first may take all of it, to one part
	from := time.Now().Add(filled)
	repeatFor(t, filled+100*time.Millisecond, append(others, func(ctx context.Context) {
		time.Sleep(time.Until(from))
		if p.Publish(ctx, &bus.Envelope{}) == nil {
			n++
		}
	})...)
	return n
}

func takeAMillisecond(context.Context, *bus.Envelope) error {
	time.Sleep(time.Millisecond)
	return nil
}

func TestALargeAcquireInQuietTimesCostsNoTurns(t *testing.T) {
	const many = 200
	for _, shards := range []int{0, 4} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			c := bus.StageConfig{Full: bus.Credit, Concurrency: 4, Blocking: true, Credit: bus.CreditConfig{Window: 256}}
			s := bustest.Stage(t, b, "s", c, takeAMillisecond)
			bustest.Start(t, b)
			p := s.Producer()
			require.NoError(t, p.Acquire(t.Context(), many))
			for range many {
				require.NoError(t, p.Publish(t.Context(), &bus.Envelope{}))
			}
			time.Sleep(time.Second)
			require.Greater(t, publishedBeside(t, p, flooders(t, s, "", 9)), 20, "40 are due; shards %d", shards)
		})
	}
}

// The producer's part may see no grant between two overloads: others take the whole window at theirs.
func TestALargeAcquireCostsNoTurnsInTheNextOverload(t *testing.T) {
	const many = 200
	bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
		c := bus.StageConfig{Full: bus.Credit, Concurrency: 4, Blocking: true, Credit: bus.CreditConfig{Window: 256}}
		s := bustest.Stage(t, b, "s", c, takeAMillisecond)
		bustest.Start(t, b)
		p := s.Producer()
		for range 2 {
			require.NoError(t, p.Acquire(t.Context(), many))
			for range many {
				require.NoError(t, p.Publish(t.Context(), &bus.Envelope{}))
			}
		}
		time.Sleep(time.Second)
		require.Greater(t, publishedBeside(t, p, flooders(t, s, "", 9)), 20, "40 are due")
	})
}

// A class that waits at one part gets its share of all parts there, which that part must not take for more than is due.
// The part decides by itself once an Acquire of many waits.
func TestAClassOwesAPartNothingForItsShareOfTheWhole(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{
			Full: bus.Credit, Concurrency: 4, Blocking: true, Credit: bus.CreditConfig{Window: 64},
			Classes: []bus.Class{{Name: "high"}, {Name: "low", MinShare: 10}},
		}, takeAMillisecond)
		bustest.Start(t, b)
		low, high := s.Producer(), flooders(t, s, "high", 12)
		began := time.Now()
		for range 4 {
			p, err := s.NewProducer(bus.ProducerConfig{Class: "high"})
			require.NoError(t, err)
			high = append(high, func(ctx context.Context) {
				time.Sleep(time.Until(began.Add(time.Second)))
				if p.Acquire(ctx, 2) == nil {
					_, _ = p.Publish(ctx, &bus.Envelope{}), p.Publish(ctx, &bus.Envelope{}) // they fail when the time is over
				}
			})
		}
		var longest time.Duration
		repeatFor(t, 1400*time.Millisecond, append(high, func(ctx context.Context) {
			from := time.Now()
			_ = low.Publish(ctx, &bus.Envelope{}) // likewise
			longest = max(longest, time.Since(from))
		})...)
		require.Less(t, longest, 300*time.Millisecond, "it is not to stand for all of the last 400 ms")
	})
}

// With such calls credits come back in lots. While one producer reads its source the others are all woken, and take
// the rest of a lot without waiting: that is not the end of the overload, nor of what the one owes.
func TestWhoReadsAfterALargeAcquireGetsNoMoreThanItsShare(t *testing.T) {
	const many = 32
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{
			Full: bus.Credit, Concurrency: 8, Blocking: true, Credit: bus.CreditConfig{Window: 64},
			Classes: []bus.Class{{Name: "high"}, {Name: "low", MinShare: 10}},
		}, func(context.Context, *bus.Envelope) error {
			time.Sleep(time.Millisecond / 2)
			return nil
		})
		bustest.Start(t, b)
		low, got := s.Producer(), 0
		repeatFor(t, 200*time.Millisecond, append(flooders(t, s, "high", 4), func(ctx context.Context) {
			if low.Acquire(ctx, many) != nil {
				return
			}
			got += many
			time.Sleep(1700 * time.Microsecond)
			for range many {
				_ = low.Publish(ctx, &bus.Envelope{}) // it fails when the time is over
			}
		})...)
		var st bus.CreditState
		s.ReadCredit(&st)
		require.Less(t, float64(got)/float64(st.Spent), 0.2, "a tenth is due")
	})
}

// With a reserve for hops the next overload begins after fewer publishes than a window.
func TestTheDebtForALargeAcquireEndsWhenTheStageRunsEmpty(t *testing.T) {
	const many = 200
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{
			Full: bus.Credit, Concurrency: 4, Blocking: true, Credit: bus.CreditConfig{Window: 256, HopReserve: 32},
			Classes: []bus.Class{{Name: "high"}, {Name: "low", MinShare: 10}},
		}, takeAMillisecond)
		bustest.Start(t, b)
		low, high := s.Producer(), flooders(t, s, "high", 9)
		repeatFor(t, 100*time.Millisecond, append(high, func(ctx context.Context) {
			time.Sleep(time.Millisecond) // the others have filled the window
			if low.Acquire(ctx, many) == nil {
				for range many {
					_ = low.Publish(ctx, &bus.Envelope{}) // it fails when the time is over
				}
			}
			<-ctx.Done()
		})...)
		time.Sleep(time.Second)
		require.Greater(t, publishedBeside(t, low, high), 20, "40 are due")
	})
}

// shareOfALargeAcquire is what Acquire(32) gets beside four that flood, if it reads for so long before it
// publishes. Calls take half a millisecond, and up to spread more.
func shareOfALargeAcquire(t *testing.T, reads, spread time.Duration) (share float64) {
	t.Helper()
	const many = 32
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		var calls atomic.Uint64
		c := bus.StageConfig{Full: bus.Credit, Concurrency: 8, Blocking: true, Credit: bus.CreditConfig{Window: 64}}
		s := bustest.Stage(t, b, "s", c, func(context.Context, *bus.Envelope) error {
			time.Sleep(time.Millisecond/2 + time.Duration(rand.New(rand.NewPCG(calls.Add(1), 1)).Float64()*float64(spread)))
			return nil
		})
		bustest.Start(t, b)
		p, got := s.Producer(), 0
		repeatFor(t, 200*time.Millisecond, append(flooders(t, s, "", 4), func(ctx context.Context) {
			if p.Acquire(ctx, many) != nil {
				return
			}
			got += many
			time.Sleep(reads)
			for range many {
				_ = p.Publish(ctx, &bus.Envelope{}) // it fails when the time is over
			}
		})...)
		var st bus.CreditState
		s.ReadCredit(&st)
		share = float64(got) / float64(st.Spent)
	})
	t.Logf("reads for %v, spread %v: %.2f", reads, spread, share)
	return share
}

// This is a limit. Of a lot of credits those who wait for one get one each and leave the line, and the Acquire gets the
// rest out of its turn. How often depends on who runs first. To grant each by itself gives it more where calls do not end at once.
func TestALargeAcquireGetsUpToTwiceItsShareWhereAllCallsEndAtOnce(t *testing.T) {
	const reads = 1700 * time.Microsecond
	share := shareOfALargeAcquire(t, reads, 0)
	require.Greater(t, share, 0.15, "a fifth is due")
	require.Less(t, share, 0.47)
	require.InDelta(t, 0.25, shareOfALargeAcquire(t, reads, 20*time.Microsecond), 0.06)
}

// Receivers whose sources are silent acquire credits, wait for input and hand them back. Between
// them they keep the window full, but one that has work gets its turns.
func TestCreditHandedBackStarvesNobody(t *testing.T) {
	const silent, window = 16, 4
	for _, shards := range []int{0, 2} {
		for _, n := range []int{1, window} {
			t.Run(fmt.Sprintf("%d shards, %d at once", shards, n), func(t *testing.T) {
				bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
					s := bustest.Stage(t, b, "s", credit(window), func(context.Context, *bus.Envelope) error { return nil })
					require.NoError(t, b.Start())
					var wg sync.WaitGroup
					defer wg.Wait()
					ctx, cancel := context.WithTimeout(t.Context(), time.Second)
					defer cancel()
					for range silent {
						p := s.Producer()
						wg.Go(func() {
							defer p.Close()
							for p.Acquire(ctx, n) == nil {
								time.Sleep(time.Millisecond)
								p.Return(n)
							}
						})
					}
					synctest.Wait()
					p := s.Producer()
					defer p.Close()
					for i := range 20 {
						require.NoError(t, p.Publish(ctx, &bus.Envelope{}), "publish %d", i)
					}
				})
			})
		}
	}
}
