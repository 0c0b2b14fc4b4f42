package bus_test

import (
	"cmp"
	"context"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// What a producer has published through its lane counts as spent as soon as
// the stage has it: else its credits, spent and come back, are still in its
// hand, and nobody's when they are granted to others.
func TestCreditBooksFollowLanes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, bus.Config{})
		s := addStage(t, b, "s", credit(64), ack)
		require.NoError(t, b.Start())
		p, q := s.Producer(), s.Producer()
		require.NoError(t, p.Acquire(t.Context(), 64))
		for range 60 {
			require.NoError(t, p.TryPublish(&bus.Envelope{}))
		}
		synctest.Wait()
		require.NoError(t, q.TryAcquire(60))
		got := checkCredit(t, s)
		require.Equal(t, 64, got.InHand)
		require.EqualValues(t, 60, got.Spent)
		time.Sleep(2 * time.Second)
		got = checkCredit(t, s)
		require.Zero(t, got.InHand, "what was not spent lapses")
		require.Equal(t, 64, got.Free)
		require.EqualValues(t, 64, got.Expired)
		require.Zero(t, q.Credits())
		p.Close()
		q.Close()
		finish(t, b)
	})
}

// The part of the window that is left to hops cannot be acquired: who wants
// more is told so, and keeps nobody out.
func TestCreditAcquireLeavesTheReserve(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, bus.Config{})
		c := credit(10)
		c.Credit.HopReserve = 4
		s := addStage(t, b, "s", c, ack)
		require.NoError(t, b.Start())
		p, q := s.Producer(), s.Producer()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		require.ErrorIs(t, p.Acquire(ctx, 7), bus.ErrInvalid)
		require.ErrorIs(t, p.TryAcquire(7), bus.ErrInvalid)
		require.NoError(t, p.Acquire(ctx, 6))
		asked := make(chan error, 1)
		go func() { asked <- q.Acquire(ctx, 6) }()
		synctest.Wait()
		require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Credit.HopReserve = 5 }))
		require.ErrorIs(t, <-asked, bus.ErrNoCredit, "it can no longer get them")
		p.Close()
		require.NoError(t, q.Acquire(ctx, 5))
		q.Close()
		finish(t, b)
	})
}

// A shorter lease is in force at once, also for those who wait.
func TestCreditLeaseIsTuned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, bus.Config{})
		c := credit(10)
		c.Credit.Lease = 24 * time.Hour
		s := addStage(t, b, "s", c, ack)
		require.NoError(t, b.Start())
		p := s.Producer()
		require.NoError(t, p.Acquire(t.Context(), 10))
		began := time.Now()
		done := make(chan error, 1)
		go func() { done <- s.Publish(t.Context(), &bus.Envelope{}) }()
		synctest.Wait()
		require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Credit.Lease = 10 * time.Millisecond }))
		require.NoError(t, <-done)
		require.Equal(t, 10*time.Millisecond, time.Since(began))
		require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Credit.Lease = time.Hour }))
		require.NoError(t, p.Acquire(t.Context(), 9))
		time.Sleep(time.Hour - time.Second)
		require.Equal(t, 9, p.Credits())
		time.Sleep(time.Second + time.Millisecond)
		require.Zero(t, p.Credits())
		p.Close()
		finish(t, b)
	})
}

// A Producer without settings is one of the zero settings: of the last class.
func TestCreditProducerWithoutSettings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, bus.Config{})
		c := credit(10)
		c.Classes = []bus.Class{{Name: "high"}, {Name: "low"}}
		s := addStage(t, b, "s", c, ack)
		require.NoError(t, b.Start())
		p := s.Producer()
		q, err := s.NewProducer(bus.ProducerConfig{})
		require.NoError(t, err)
		require.NoError(t, p.Acquire(t.Context(), 1))
		require.NoError(t, q.Acquire(t.Context(), 1))
		for _, a := range checkCredit(t, s).Producers {
			if !a.Plain {
				require.Equal(t, "low", a.Class)
			}
		}
		p.Close()
		q.Close()
		finish(t, b)
	})
}

// Who waits for credits of a producer that is closed meanwhile is told so.
func TestCreditCloseEndsAcquire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, bus.Config{})
		s := addStage(t, b, "s", credit(10), ack)
		require.NoError(t, b.Start())
		p, q := s.Producer(), s.Producer()
		require.NoError(t, p.Acquire(t.Context(), 10))
		done := make(chan error, 1)
		go func() { done <- q.Acquire(t.Context(), 5) }()
		synctest.Wait()
		q.Close()
		p.Close()
		require.Error(t, <-done)
		synctest.Wait()
		got := checkCredit(t, s)
		require.Zero(t, got.InHand)
		require.Equal(t, 10, got.Free)
		finish(t, b)
	})
}

// Nothing is in hand once the bus has ended.
func TestCreditEndsWithTheBus(t *testing.T) {
	for _, end := range []func(*bus.Bus){
		func(b *bus.Bus) { _, _ = b.Shutdown(context.Background()) },
		func(b *bus.Bus) { _ = b.Close() },
	} {
		synctest.Test(t, func(t *testing.T) {
			b := newBus(t, bus.Config{})
			s := addStage(t, b, "s", credit(10), ack)
			require.NoError(t, b.Start())
			p := s.Producer()
			require.NoError(t, p.Acquire(t.Context(), 9))
			require.NoError(t, p.TryPublish(&bus.Envelope{}))
			synctest.Wait()
			end(b)
			got := checkCredit(t, s)
			require.Zero(t, got.InHand)
			require.Zero(t, p.Credits())
			require.ErrorIs(t, p.Acquire(t.Context(), 1), bus.ErrClosed)
			require.ErrorIs(t, p.TryAcquire(1), bus.ErrClosed)
			require.ErrorIs(t, p.TryPublish(&bus.Envelope{}), bus.ErrClosed)
			require.Zero(t, checkCredit(t, s).InHand)
			p.Close()
		})
	}
}

// TestCreditTakesOverWhatLanesHad: places that a producer had leased under another
// policy are not lost when the stage begins to grant credits.
func TestCreditTakesOverWhatLanesHad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, bus.Config{})
		s := addStage(t, b, "s", bus.StageConfig{Capacity: 100}, func(context.Context, *bus.Envelope) error { return nil })
		require.NoError(t, b.Start())
		p := s.Producer()
		require.NoError(t, p.Publish(t.Context(), &bus.Envelope{})) // leases more than one
		synctest.Wait()
		require.NoError(t, s.Tune(func(c *bus.StageConfig) { // a lower capacity would call them back
			c.Full, c.Credit.Window, c.Capacity = bus.Credit, 100, 101
		}))
		got := checkCredit(t, s)
		require.Zero(t, got.Used, "%+v", got)
		require.Equal(t, 100, got.Free)
		p.Close()
		finish(t, b)
	})
}

// What lanes were granted ahead lapses a lease after the grant, whenever the books
// are read in between.
func TestCreditAheadLapsesWithItsLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, bus.Config{})
		s := addStage(t, b, "s", credit(1000), ack)
		require.NoError(t, b.Start())
		first, second := s.Producer(), s.Producer()
		require.NoError(t, second.Publish(t.Context(), &bus.Envelope{}))
		time.Sleep(300 * time.Millisecond)
		require.NoError(t, first.Publish(t.Context(), &bus.Envelope{}))
		time.Sleep(300 * time.Millisecond)
		require.Equal(t, 4, checkCredit(t, s).InHand, "the exclusive ones of each")
		time.Sleep(401 * time.Millisecond)
		require.Zero(t, second.Credits())
		require.Equal(t, 2, first.Credits())
		time.Sleep(300 * time.Millisecond)
		require.Zero(t, first.Credits())
		got := checkCredit(t, s)
		require.EqualValues(t, 2, got.Spent)
		require.EqualValues(t, 4, got.Expired)
		first.Close()
		second.Close()
		finish(t, b)
	})
}

// A window that opens while the capacity shrinks lets no hop in above the latter.
func TestCreditWindowOpensInASmallerStage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, bus.Config{})
		c := credit(bus.CreditNone)
		c.Capacity = 20
		to := addStage(t, b, "to", c, ack)
		from := addStage(t, b, "from", bus.StageConfig{Concurrency: 9, HopTimeout: time.Hour}, ack)
		require.NoError(t, b.Start())
		for range 9 {
			require.NoError(t, from.Publish(t.Context(), &bus.Envelope{Slip: bus.Via("to")}))
		}
		synctest.Wait()
		to.Suspend(bus.Hold{})
		require.NoError(t, to.Tune(func(c *bus.StageConfig) { c.Capacity, c.Credit.Window = 1, 20 }))
		require.LessOrEqual(t, checkCredit(t, to).Used, 2, "the capacity, and one hop above it")
		to.Resume("")
		finish(t, b)
	})
}

// A producer that was granted some credits ahead waits for those that it acquires
// like anybody, whoever reads the books meanwhile.
func TestCreditAcquireBesideCreditsAhead(t *testing.T) {
	for _, want := range []int{1, 2, 6} {
		synctest.Test(t, func(t *testing.T) {
			b := newBus(t, bus.Config{})
			gate := make(chan struct{})
			s := addStage(t, b, "s", credit(16), func(context.Context, *bus.Envelope) error { <-gate; return nil })
			require.NoError(t, b.Start())
			p := s.Producer()
			require.NoError(t, p.Publish(t.Context(), &bus.Envelope{}))
			for s.TryPublish(&bus.Envelope{}) == nil { // until there are none but those in hand
			}
			ahead := p.Credits()
			require.Positive(t, ahead)
			served := make(chan error, 2)
			go func() { served <- s.Publish(t.Context(), &bus.Envelope{}) }()
			synctest.Wait()
			go func() { served <- p.Acquire(t.Context(), want) }()
			synctest.Wait()
			got := checkCredit(t, s)
			require.Equal(t, 2, got.Waiting)
			require.Equal(t, ahead, got.InHand)
			close(gate)
			synctest.Wait()
			require.Len(t, served, 2, "somebody waits although there is room")
			require.NoError(t, <-served)
			require.NoError(t, <-served)
			require.GreaterOrEqual(t, p.Credits(), want)
			p.Close()
			finish(t, b)
		})
	}
}

// In sharded mode a producer without a lane is granted credits ahead, too. It has
// spent those that it has published with, and the others are in its hand.
func TestCreditAheadWithoutALane(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, bus.Config{Shards: 2})
		c := credit(200)
		c.Classes = []bus.Class{{Name: "high"}, {Name: "low"}}
		s := addStage(t, b, "s", c, ack)
		require.NoError(t, b.Start())
		p := s.Producer()
		for n := range 500 {
			require.NoError(t, p.TryPublish(&bus.Envelope{}))
			require.EqualValues(t, n+1, checkCredit(t, s).Spent)
			if n%50 == 0 {
				synctest.Wait() // or there may be no credit left
			}
		}
		p.Close()
		synctest.Wait()
		require.Equal(t, 200, checkCredit(t, s).Free)
		finish(t, b)
	})
}

// The class of a producer is the same in sharded mode, with settings and without.
func TestCreditClassOfAProducerInShards(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, bus.Config{Shards: 2})
		c := credit(10)
		c.Classes = []bus.Class{{Name: "high"}, {Name: "middle"}, {Name: "low"}}
		s := addStage(t, b, "s", c, ack)
		require.NoError(t, b.Start())
		for _, class := range []string{"high", "middle", "low", ""} {
			p, err := s.NewProducer(bus.ProducerConfig{Class: class})
			require.NoError(t, err)
			require.NoError(t, p.Acquire(t.Context(), 1))
			var found []string
			for _, a := range checkCredit(t, s).Producers {
				if !a.Plain {
					found = append(found, a.Class)
				}
			}
			require.Equal(t, []string{cmp.Or(class, "low")}, found)
			p.Close()
		}
		finish(t, b)
	})
}

func TestNoCreditIsUsedByWhatWasAbandoned(t *testing.T) {
	for _, shards := range []int{0, 2} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "parse", bus.StageConfig{Full: bus.Credit, NoHandler: bus.NoHandlerHold}, nil)
			bustest.Start(t, b)
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
			var c bus.CreditState
			s.ReadCredit(&c)
			require.Equal(t, 1, c.Used)
			require.ErrorIs(t, b.Close(), bus.ErrNotDrained)
			s.ReadCredit(&c)
			require.Zero(t, c.Used)
		})
	}
}

// A publish whose producer is closed meanwhile waits on like one without a producer.
func TestCreditPublishOutlivesItsProducer(t *testing.T) {
	runInBothModes(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		const window = 4
		gate := bustest.NewGate()
		defer gate.Open()
		s := bustest.Stage(t, b, "s", credit(window), gate.Handler(nil))
		bustest.Start(t, b)
		p := s.Producer()
		for range window {
			require.NoError(t, p.Publish(t.Context(), &bus.Envelope{}))
		}
		done := make(chan error, 1)
		go func() { done <- p.Publish(t.Context(), &bus.Envelope{}) }()
		synctest.Wait()
		p.Close()
		synctest.Wait()
		require.Empty(t, done)
		gate.Open()
		synctest.Wait()
		require.Len(t, done, 1)
		require.NoError(t, <-done)
		requireAllCreditsFree(t, s, window)
		checkCredit(t, s)
		require.EqualValues(t, window+1, finish(t, b).Stats.Completed)
	})
}

// The waits of so many add up to more than a Duration holds.
func TestWaitsForCreditsAddUpToCenturies(t *testing.T) {
	const waiters, year = 300, 365 * 24 * time.Hour
	onShards(t, "plain", 0, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Full: bus.Credit}, ack)
		s.Suspend(bus.Hold{})
		published := make(chan error, waiters)
		for range waiters {
			go func() { published <- s.Publish(t.Context(), &bus.Envelope{}) }()
		}
		time.Sleep(year)
		s.Resume("")
		for range waiters {
			require.NoError(t, <-published)
		}
		var c bus.CreditState
		s.ReadCredit(&c)
		require.InEpsilon(t, waiters*year.Seconds(), c.BlockedSeconds, 1e-6)
		require.Equal(t, time.Duration(math.MaxInt64), c.Blocked)
	})
}

// Without a window there is no most that the error could name.
func TestAnAcquireOfNothingIsToldTheLeast(t *testing.T) {
	onShards(t, "plain", 0, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Full: bus.Credit, Credit: bus.CreditConfig{Window: bus.CreditNone}}, ack)
		p := s.Producer()
		defer p.Close()
		err := p.Acquire(t.Context(), 0)
		require.ErrorIs(t, err, bus.ErrInvalid)
		require.ErrorContains(t, err, "must be 1 or more")
	})
}
