package bus_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// creditSink is a stage with Credit whose four handlers do one envelope a millisecond together.
type creditSink struct {
	*bus.Stage

	t *testing.T
}

// withCreditSink runs f with one that knows its pace, with and without shards and lanes.
func withCreditSink(t *testing.T, window int, f func(t *testing.T, s creditSink)) {
	t.Helper()
	for _, shards := range []int{0, 4} {
		for _, classes := range [][]bus.Class{nil, {{Name: "high"}, {Name: "low"}}} {
			t.Run(fmt.Sprint(shards, " shards, ", len(classes), " classes"), func(t *testing.T) {
				bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
					c := bus.StageConfig{Full: bus.Credit, Credit: bus.CreditConfig{Window: window}, Concurrency: 4, Blocking: true, Classes: classes}
					s := bustest.Stage(t, b, "s", c, func(context.Context, *bus.Envelope) error {
						time.Sleep(4 * time.Millisecond)
						return nil
					})
					bustest.Start(t, b)
					for range 40 {
						require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
					}
					time.Sleep(100 * time.Millisecond)
					f(t, creditSink{s, t})
					time.Sleep(2 * time.Second)
					checkCredit(t, s)
				})
			})
		}
	}
}

func (s creditSink) producer() *bus.Producer {
	p := s.Producer()
	s.t.Cleanup(p.Close)
	return p
}

// busy lets so many producers make rounds, and returns the part of the time in which the handlers were at work.
func (s creditSink) busy(producers int, round func(ctx context.Context, i int, p *bus.Producer)) float64 {
	const could = 400
	ctx, cancel := context.WithTimeout(s.t.Context(), could*time.Millisecond)
	defer cancel()
	var before, after bus.StageStats
	s.ReadStats(&before)
	var wg sync.WaitGroup
	defer wg.Wait()
	for i := range producers {
		p := s.producer()
		wg.Go(func() {
			for ctx.Err() == nil {
				round(ctx, i, p)
			}
		})
	}
	<-ctx.Done()
	s.ReadStats(&after)
	return float64(after.Completed-before.Completed) / could
}

func spendCredits(ctx context.Context, p *bus.Producer, n int) {
	for range n {
		_ = p.Publish(ctx, &bus.Envelope{Key: fmt.Sprint(rand.Int())})
	}
}

func TestCreditsThatStayInHandLeaveNoHandlerIdle(t *testing.T) {
	for name, c := range map[string]struct {
		producers int
		round     func(ctx context.Context, i int, p *bus.Producer)
	}{
		"short reads": {3, func(ctx context.Context, _ int, p *bus.Producer) {
			_ = p.Acquire(ctx, 32-p.Credits())
			spendCredits(ctx, p, 28)
		}},
		"the rest is forgotten": {1, func(ctx context.Context, _ int, p *bus.Producer) {
			_ = p.Acquire(ctx, 8)
			spendCredits(ctx, p, 7)
		}},
		"silent sources": {30, func(ctx context.Context, i int, p *bus.Producer) {
			if _ = p.Acquire(ctx, 1); i > 0 {
				<-ctx.Done()
			}
			spendCredits(ctx, p, 1)
		}},
		"without waiting": {1, func(ctx context.Context, _ int, p *bus.Producer) {
			if p.TryAcquire(32-p.Credits()) == nil {
				spendCredits(ctx, p, 28)
			}
			time.Sleep(time.Millisecond)
		}},
		"a silent source beside TryPublish": {2, func(ctx context.Context, i int, p *bus.Producer) {
			if i > 0 {
				_ = p.Acquire(ctx, 20)
				<-ctx.Done()
			}
			if p.TryPublish(&bus.Envelope{}) != nil {
				time.Sleep(time.Millisecond)
			}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			withCreditSink(t, 0, func(t *testing.T, s creditSink) { require.Greater(t, s.busy(c.producers, c.round), 0.7) })
		})
	}
}

func TestTheRoomForCreditsInHandGoesWithThem(t *testing.T) {
	for name, end := range map[string]func(*bus.Producer){"lapsed": func(*bus.Producer) {}, "closed": (*bus.Producer).Close} {
		t.Run(name, func(t *testing.T) {
			withCreditSink(t, 0, func(t *testing.T, s creditSink) {
				silent := s.producer()
				require.NoError(t, silent.Acquire(t.Context(), 300))
				time.Sleep(700 * time.Millisecond)
				end(silent)
				time.Sleep(100 * time.Millisecond)
				var st bus.StageStats
				deepest := 0
				busy := s.busy(1, func(ctx context.Context, _ int, p *bus.Producer) {
					spendCredits(ctx, p, 8)
					s.ReadStats(&st)
					deepest = max(deepest, st.Depth)
				})
				require.Greater(t, busy, 0.9)
				require.Less(t, deepest, 45)
			})
		})
	}
}

func TestAFixedWindowHasNoRoomOnTopForCreditsInHand(t *testing.T) {
	withCreditSink(t, 16, func(t *testing.T, s creditSink) {
		require.NoError(t, s.producer().Acquire(t.Context(), 16))
		require.Zero(t, s.busy(1, func(ctx context.Context, _ int, p *bus.Producer) { spendCredits(ctx, p, 1) }))
	})
}

func TestALargeAcquireDoesNotWaitForExclusiveCredits(t *testing.T) {
	withCreditSink(t, 256, func(t *testing.T, s creditSink) {
		seldom := s.producer()
		require.NoError(t, seldom.Acquire(t.Context(), 1))
		spendCredits(t.Context(), seldom, 9)
		time.Sleep(50 * time.Millisecond)
		require.Positive(t, seldom.Credits())
		began := time.Now()
		require.NoError(t, s.producer().Acquire(t.Context(), 256))
		require.Zero(t, time.Since(began))
	})
}

func TestAcquiredCreditsThatAreGoneShieldNoOthers(t *testing.T) {
	for name, dispose := range map[string]func(context.Context, *bus.Producer, int){
		"returned": func(_ context.Context, p *bus.Producer, n int) { p.Return(n) },
		"spent":    spendCredits,
	} {
		t.Run(name, func(t *testing.T) {
			withCreditSink(t, 256, func(t *testing.T, s creditSink) {
				p := s.producer()
				spendCredits(t.Context(), p, 9) // it is granted some ahead
				for range 5 {
					require.NoError(t, p.Acquire(t.Context(), 8))
					dispose(t.Context(), p, 8)
				}
				time.Sleep(100 * time.Millisecond)
				began := time.Now()
				require.NoError(t, s.producer().Acquire(t.Context(), 256))
				require.Zero(t, time.Since(began))
			})
		})
	}
}

func TestTheRoomForCreditsInHandGrowsAtThePaceOfTheSlowestStage(t *testing.T) {
	for _, delivery := range []bus.Delivery{bus.PointToPoint, bus.PubSub} {
		bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
			taking := func(d time.Duration) bus.Handler {
				return func(context.Context, *bus.Envelope) error { time.Sleep(d); return nil }
			}
			slow := bustest.Stage(t, b, "slow", bus.StageConfig{Full: bus.Credit}, taking(10*time.Millisecond))
			s, err := b.Stage("s", bus.StageConfig{Full: bus.Credit, Delivery: delivery})
			require.NoError(t, err)
			var e bus.Envelope
			if delivery == bus.PubSub {
				require.NoError(t, s.SubscribeStage(slow, bus.LagWait))
			} else {
				require.NoError(t, s.Handle(taking(time.Millisecond)))
				e.Slip = bus.Via("slow")
			}
			bustest.Start(t, b)
			for range 30 {
				require.NoError(t, s.Publish(t.Context(), &e))
			}
			time.Sleep(time.Second)
			usual := checkCredit(t, s).Window
			p := s.Producer()
			defer p.Close()
			for began := time.Now(); time.Since(began) < time.Second; {
				require.NoError(t, p.Acquire(t.Context(), 1))
			}
			require.InDelta(t, usual+100, p.Credits(), 20, delivery)
		})
	}
}

func TestWhoWaitsGetsTheCreditsOfACollectedProducer(t *testing.T) {
	const window = 8
	for i := range 4 {
		c := bus.StageConfig{Full: bus.Credit, Credit: bus.CreditConfig{Window: window, Lease: 24 * time.Hour}}
		c.Classes = [][]bus.Class{nil, {{Name: "high"}, {Name: "low"}}}[i/2] // no lanes
		onShards(t, fmt.Sprint(i), 4*(i%2), func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", c, ack)
			holder, waiter := s.Producer(), s.Producer()
			defer waiter.Close()
			require.NoError(t, holder.Acquire(t.Context(), window))
			requireServedOnceCollected(t, waiter, holder, window)
			checkCredit(t, s)
		})
	}
}

// A publish takes the credit along to the shard of its key, and is refused there.
func TestWhoWaitsGetsTheCreditThatACollectedProducerHasCarried(t *testing.T) {
	const window = 8
	for i := range 8 {
		onShards(t, fmt.Sprint(i), 4, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{Order: bus.ByKey, Full: bus.Credit, Credit: bus.CreditConfig{Window: window, Lease: 24 * time.Hour}}, ack)
			holder, waiter := s.Producer(), s.Producer()
			defer waiter.Close()
			require.NoError(t, holder.Acquire(t.Context(), 1))
			late := &bus.Envelope{Key: fmt.Sprint(i)}
			late.SetDeadline(time.Now().Add(-time.Second))
			require.ErrorIs(t, holder.TryPublish(late), bus.ErrExpired)
			requireServedOnceCollected(t, waiter, holder, window)
			checkCredit(t, s)
		})
	}
}

// requireServedOnceCollected lets waiter ask for n credits, of which holder has some. Nobody may use holder afterwards.
func requireServedOnceCollected(t *testing.T, waiter, holder *bus.Producer, n int) {
	t.Helper()
	served := make(chan error, 1)
	go func() { served <- waiter.Acquire(t.Context(), n) }()
	time.Sleep(time.Minute)
	require.Empty(t, served)
	runtime.KeepAlive(holder)
	for i := 0; i < 1000 && len(served) == 0; i++ { // its clean-up runs outside the bubble
		runtime.GC()
		time.Sleep(time.Second)
	}
	require.Len(t, served, 1, "it waits for the lease")
	require.NoError(t, <-served)
}
