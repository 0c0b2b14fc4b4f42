package bus_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
)

// pooled is a stage of 256 handlers that share a pool of connections, and keep one for 4 to 12 ms times the slowdown.
type pooled struct {
	*bus.Stage

	pool      chan struct{}
	rand      *rand.Rand
	slowdown  float64
	within    time.Duration
	senders   bool // each class is one
	met       atomic.Int32
	congested map[string]int // refusals by that rule, for each class
}

func newPooled(t *testing.T, b *bus.Bus, connections int, within time.Duration, classes ...bus.Class) *pooled {
	t.Helper()
	p := &pooled{pool: make(chan struct{}, connections), rand: rand.New(rand.NewPCG(1, 2)), slowdown: 1, within: within}
	c := bus.StageConfig{Concurrency: 256, Blocking: true, Classes: classes, Shedder: shell(t, nil)}
	p.Stage = bustest.Stage(t, b, "s", c, bus.Typed(func(ctx context.Context, d time.Duration, _ *bus.Envelope) error {
		select {
		case p.pool <- struct{}{}:
		case <-ctx.Done():
			return ctx.Err()
		}
		time.Sleep(d)
		if <-p.pool; ctx.Err() == nil {
			p.met.Add(1)
		}
		return ctx.Err()
	}))
	return p
}

// offer publishes load envelopes a millisecond for so many, each tenth of the class "high". It returns how many a millisecond were in time.
func (p *pooled) offer(load float64, ms int) float64 {
	p.congested = map[string]int{}
	p.met.Store(0)
	for k := range int(load * float64(ms)) {
		time.Sleep(time.Duration(p.rand.ExpFloat64() / load * 1e6))
		e := due(p.within, time.Duration((4+8*p.rand.Float64())*p.slowdown*1e6), nil)
		e.Meta = &bus.Meta{Class: []string{"high", "low"}[min(1, k%10)]}
		if p.senders {
			e.Meta.Sender = e.Meta.Class
		}
		if r, ok := errors.AsType[*bus.RejectedError](p.TryPublish(e)); ok && r.Rule == shedder.RuleCongested {
			p.congested[e.Meta.Class]++
		}
	}
	synctest.Wait()
	return float64(p.met.Load()) / float64(ms)
}

// Eight connections serve one a millisecond.
func TestHandlersThatQueueAtAPoolKeepTheirGoodput(t *testing.T) {
	for _, shards := range []int{0, 4} {
		for _, load := range []float64{1.3, 4} {
			onShards(t, fmt.Sprint(shards, "/", load), shards, func(t *testing.T, b *bus.Bus) {
				p := newPooled(t, b, 8, 50*time.Millisecond)
				p.offer(0.5, 1000)
				p.offer(load, 1000)
				require.Greater(t, p.offer(load, 1000), 0.9)
				require.NoError(t, p.TryPublish(&bus.Envelope{Payload: time.Duration(0)}), "work without a deadline")
				p.offer(0.5, 1000)
				for range 100 {
					require.NoError(t, p.TryPublish(due(time.Second, time.Millisecond, nil)), "a burst after the overload")
				}
				bustest.Drain(t, b)
			})
		}
	}
}

func TestAHighClassPassesHandlersThatQueueAtAPool(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		p := newPooled(t, b, 8, 50*time.Millisecond, bus.Class{Name: "high"}, bus.Class{Name: "low", MinShare: 10})
		p.offer(2, 1000)
		require.Greater(t, p.offer(2, 1000), 0.9)
		require.Less(t, p.congested["high"], 10, "of 200")
		p.offer(20, 300)
		require.Greater(t, p.offer(20, 500), 0.85, "the high class alone is too much")
		require.InDelta(t, 50, 9000-p.congested["low"], 15, "the share of the low one")
		bustest.Drain(t, b)
	})
}

// There is no want of connections, and a tenth is late however few are at work.
func TestAnOutageIsNotTakenForAQueueAtAPoolForLong(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		p := newPooled(t, b, 256, 11200*time.Microsecond)
		before := p.offer(4, 600)
		p.slowdown = 1.9
		p.offer(4, 60)
		require.NotEmpty(t, p.congested)
		p.slowdown = 1
		require.Greater(t, p.offer(4, 500), 0.85*before)
		p.offer(4, 200)
		require.Empty(t, p.congested)
		bustest.Drain(t, b)
	})
}

func TestCallsWithoutADeadlineKeepNoOthersOutAfterAQueueAtAPool(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		p := newPooled(t, b, 8, 50*time.Millisecond)
		p.offer(2, 1000)
		for range 100 {
			require.NoError(t, p.TryPublish(&bus.Envelope{Payload: time.Second}))
		}
		p.offer(0.01, 500)
		require.NoError(t, p.TryPublish(due(time.Hour, time.Millisecond, nil)))
		bustest.Drain(t, b)
	})
}

func TestWorkWithAmpleTimePassesHandlersThatQueueAtAPool(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		p := newPooled(t, b, 8, 50*time.Millisecond)
		p.offer(2, 1000)
		for range 20 {
			p.offer(2, 10)
			require.NoError(t, p.TryPublish(due(time.Hour, time.Millisecond, nil)))
			_, err := p.PublishAfter(t.Context(), 2*time.Second, due(2*time.Second+p.within, time.Millisecond, nil))
			require.NoError(t, err)
		}
		p.offer(0.1, 1000)
		p.offer(100, 1)
		require.Empty(t, p.congested, "long deadlines do not prolong the window")
		time.Sleep(2 * time.Second)
		bustest.Drain(t, b)
	})
}

// Nine in ten are late however few are at work, and the long calls alone fill any window.
func TestLateWorkBesideLongCallsIsNotTakenForAQueueAtAPoolForGood(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		p := newPooled(t, b, 256, 4800*time.Microsecond)
		p.offer(0.1, 200)
		for range 100 {
			require.NoError(t, p.TryPublish(&bus.Envelope{Payload: time.Minute}))
		}
		p.offer(2, 300)
		p.offer(2, 300)
		require.Empty(t, p.congested)
		time.Sleep(time.Minute)
		bustest.Drain(t, b)
	})
}

// As many are late by themselves as the window takes for the right size.
func TestAFewLateCallsDoNotKeepTheWindowOfAnOutage(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		p := newPooled(t, b, 256, 11550*time.Microsecond)
		p.offer(1, 1000)
		p.slowdown = 2.2
		p.offer(4, 60)
		require.NotEmpty(t, p.congested)
		p.slowdown = 1
		p.offer(4, 1000)
		require.Greater(t, p.offer(4, 200), 3.5)
		bustest.Drain(t, b)
	})
}

// lose takes n connections away, and returns what brings them back.
func (p *pooled) lose(n int) (restore func()) {
	for range n {
		p.pool <- struct{}{}
	}
	return func() {
		for range n {
			<-p.pool
		}
	}
}

// More were at work in good times than can be in time now.
func TestLessIsLetInAtAPoolThatHasShrunk(t *testing.T) {
	for _, within := range []time.Duration{16 * time.Millisecond, 24 * time.Millisecond} {
		onShards(t, within.String(), 0, func(t *testing.T, b *bus.Bus) {
			p := newPooled(t, b, 64, within)
			p.offer(4, 600)
			p.lose(56)
			p.offer(4, 800)
			require.Greater(t, p.offer(4, 400), 0.8)
			bustest.Drain(t, b)
		})
	}
}

func TestGoodputAtAPoolIsBackAfterAnOutage(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		p := newPooled(t, b, 8, 24*time.Millisecond)
		p.offer(3, 400)
		restore := p.lose(8)
		p.offer(3, 500)
		restore()
		p.offer(3, 400)
		require.Greater(t, p.offer(3, 400), 0.8)
		bustest.Drain(t, b)
	})
}

func TestAModestSenderPassesAtAPool(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		p := newPooled(t, b, 8, 50*time.Millisecond)
		p.senders = true
		p.offer(2, 700)
		require.Greater(t, p.offer(2, 500), 0.85)
		require.Less(t, p.congested["high"], 10, "of 100")
		require.True(t, p.Shedder().Overloaded(p.ShedderState().At), "for the budget of retries")
		require.Positive(t, p.ShedderState().Last.RetryAfter)
		bustest.Drain(t, b)
	})
}

func TestOneLateLumpDoesNotCutTheNext(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		p := newPooled(t, b, 256, 30*time.Millisecond)
		for _, p.slowdown = range []float64{1, 1, 1, 8, 1} {
			p.offer(100, 1)
			require.Empty(t, p.congested)
			time.Sleep(5 * p.within)
		}
		bustest.Drain(t, b)
	})
}

func TestTheFewCallsThatAnOutageSparesAreNotShutOut(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		p := newPooled(t, b, 256, 20*time.Millisecond)
		p.offer(1, 500)
		time.Sleep(p.within)
		p.met.Store(0)
		for range 50 {
			for range 60 {
				_ = p.TryPublish(due(p.within, p.within+time.Millisecond, nil))
				time.Sleep(time.Millisecond)
			}
			_ = p.TryPublish(due(4*p.within, time.Millisecond, nil))
		}
		bustest.Drain(t, b)
		require.Greater(t, int(p.met.Load()), 40, "of 50")
	})
}

// The first visit takes the one probe of a window that is full.
func TestASlipThatComesBackPassesAShutWindow(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		p := newPooled(t, b, 8, 50*time.Millisecond)
		p.offer(2, 300)
		restore := p.lose(8)
		p.offer(2, 2000)
		require.Equal(t, 1, p.ShedderState().Window)
		for range 4 {
			require.NoError(t, p.TryPublish(&bus.Envelope{Payload: time.Second}))
		}
		time.Sleep(p.within) // the last probe ends
		restore()
		for range 50 {
			e := due(p.within, time.Millisecond, nil)
			e.Slip = bus.Via("s")
			_ = p.TryPublish(e)
			time.Sleep(10 * time.Millisecond)
		}
		require.Greater(t, int(p.met.Load()), 80, "of 100 visits")
		bustest.Drain(t, b)
	})
}

func TestRareWorkWithMoreTimePassesAnOutageAtAPool(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		p := newPooled(t, b, 256, 20*time.Millisecond)
		p.offer(2, 300)
		p.slowdown = 6
		p.offer(2, 900)
		require.Equal(t, 1, p.ShedderState().Window)
		for range 10 {
			p.offer(2, 15)
			require.NoError(t, p.TryPublish(due(7*p.within, time.Millisecond, nil)))
		}
		bustest.Drain(t, b)
	})
}
