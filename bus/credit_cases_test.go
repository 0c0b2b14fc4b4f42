package bus_test

import (
	"context"
	"runtime"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/reason"
)

// B007: a window that changes while envelopes flow must neither grant more than
// it has nor forget what is out, and one above the capacity says where it ends.
func TestB007_TheWindowChangesWhileEnvelopesFlow(t *testing.T) {
	eachMode(t, windowChangesWhileEnvelopesFlow)
}

func windowChangesWhileEnvelopesFlow(t *testing.T, shards int) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, bus.Config{Shards: shards})
		c := credit(10)
		c.Concurrency = 4
		s := addStage(t, b, "s", c, func(context.Context, *bus.Envelope) error { time.Sleep(time.Millisecond); return nil })
		require.NoError(t, b.Start())
		const all, each = 10, 1000
		ended := make(chan struct{}, all)
		var producers sync.WaitGroup
		t.Cleanup(producers.Wait) // an error after the end would panic, and hide why the test has failed
		for range all {
			producers.Go(func() {
				p := s.Producer()
				defer p.Close()
				for range each {
					if err := p.Publish(t.Context(), &bus.Envelope{}); err != nil {
						t.Error(err)
						break
					}
				}
				ended <- struct{}{}
			})
		}
		ceiling := 10
		for i := 0; len(ended) < all; i++ {
			window := []int{10, 12, 14, 9, 20}[i%5]
			require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Credit.Window = window }))
			for range 10 {
				got := checkCredit(t, s)
				require.Equal(t, window, got.Window)
				out := got.InHand + got.Used
				if shards > 0 { // they are read one after the other, and lend each other credits meanwhile
					synctest.Wait()
					st := caseStats(s)
					out = st.Depth + st.InFlight
				}
				ceiling = max(window, min(ceiling, out))
				require.LessOrEqual(t, out, ceiling)
				time.Sleep(5 * time.Millisecond)
			}
			require.Less(t, i, 100, "it is stuck")
		}
		require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Credit.Window = 1 << 20 }))
		synctest.Wait() // a reading of several shards is exact only at rest
		got := checkCredit(t, s)
		require.Equal(t, s.Config().Capacity, got.Window)
		require.Contains(t, got.Note, "1048576")
		require.Equal(t, got.Window, got.Free+got.Used)
		p := s.Producer()
		require.NoError(t, p.Acquire(t.Context(), 20))
		s.Suspend(bus.Hold{})
		require.Zero(t, checkCredit(t, s).InHand, "a suspended stage has its credits back")
		s.Resume("")
		p.Close()
		require.EqualValues(t, all*each, finish(t, b).Stats.Completed)
	})
}

// B031: credit lowered while all of it is out.
func TestB031_TheCreditIsLoweredWhileAllOfItIsOut(t *testing.T) {
	eachMode(t, creditIsLoweredWhileAllOfItIsOut)
}

func creditIsLoweredWhileAllOfItIsOut(t *testing.T, shards int) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, bus.Config{Shards: shards})
		pass := make(chan struct{})
		s := addStage(t, b, "s", credit(100), func(context.Context, *bus.Envelope) error { <-pass; return nil })
		require.NoError(t, b.Start())
		p := s.Producer()
		for range 100 {
			require.NoError(t, p.TryPublish(&bus.Envelope{}))
		}
		set := func(window int) {
			require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Credit.Window = window }))
			require.Equal(t, window, s.Config().Credit.Window, "what is read back is what was set")
			require.Equal(t, max(window, 0), checkCredit(t, s).Window)
		}
		set(10)
		out := 100
		for ; out >= 10; out-- {
			require.ErrorIs(t, p.TryPublish(&bus.Envelope{}), bus.ErrNoCredit, "%d are out", out)
			pass <- struct{}{}
			time.Sleep(10 * time.Millisecond)
		}
		require.NoError(t, p.TryPublish(&bus.Envelope{}), "9 were out")
		set(bus.CreditNone)
		admitted := make(chan error, 3)
		for range 3 {
			go func() { admitted <- s.Publish(t.Context(), &bus.Envelope{}) }()
		}
		close(pass)
		time.Sleep(time.Hour)
		require.Empty(t, admitted)
		got := checkCredit(t, s)
		require.Equal(t, 3, got.Waiting)
		require.Zero(t, got.Used)
		require.EqualValues(t, 101, got.Spent)
		require.Equal(t, bus.CreditNone, got.Asked)
		require.NotEmpty(t, p.Blocked().Why)
		set(5)
		for range 3 {
			require.NoError(t, <-admitted)
		}
		for range 50 {
			require.NoError(t, p.Publish(t.Context(), &bus.Envelope{}))
		}
		p.Close()
		require.EqualValues(t, 101+3+50, finish(t, b).Stats.Completed)
	})
}

// B089: a producer that has a credit before it reads its source never sees a
// refusal, needs no polling and misses no wake-up.
func TestB089_WithCreditsNothingIsReadInVain(t *testing.T) {
	eachMode(t, withCreditsNothingIsReadInVain)
}

func withCreditsNothingIsReadInVain(t *testing.T, shards int) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, bus.Config{Shards: shards})
		s := addStage(t, b, "s", credit(3), func(context.Context, *bus.Envelope) error { time.Sleep(20 * time.Millisecond); return nil })
		require.NoError(t, b.Start())
		p := s.Producer()
		const n = 500
		began := time.Now()
		for source := range n {
			require.NoError(t, p.Acquire(t.Context(), 1))
			require.Positive(t, p.Credits())
			require.NoError(t, p.TryPublish(&bus.Envelope{Payload: source}))
		}
		require.Less(t, time.Since(began), n*21*time.Millisecond, "a wake-up was late")
		require.Positive(t, p.Blocked().Total)
		p.Close()
		r := finish(t, b)
		require.EqualValues(t, n, r.Stats.Completed)
		for _, refused := range r.Stats.Refused {
			require.Zero(t, refused)
		}
	})
}

// Shards lend each other credits between the readings of two of them, also because of a reading.
func TestWindowReadsAsSetWhileShardsLendCredits(t *testing.T) {
	const window = 20
	bustest.Run(t, bus.Config{Shards: 8}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", credit(window), caseAck)
		bustest.Start(t, b)
		var publishers sync.WaitGroup
		var left atomic.Int32
		for p := range 4 {
			left.Add(1)
			publishers.Go(func() {
				defer left.Add(-1)
				for i := range 2_000 {
					assert.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: strconv.Itoa(p + i/50)}))
				}
			})
		}
		var c bus.CreditState
		for i := 0; i < 5_000 && left.Load() > 0; i++ {
			if s.ReadCredit(&c); !assert.Equal(t, window, c.Window) {
				break
			}
			runtime.Gosched()
		}
		publishers.Wait()
		bustest.Drain(t, b)
	})
}

// A producer's own shard may have no part of the window, or have lent it.
func TestB089_BlockedSpeaksOfTheWholeStage(t *testing.T) {
	runInBothModes(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		c := credit(2)
		c.NoHandler = bus.NoHandlerHold
		s := bustest.Stage(t, b, "s", c, nil)
		bustest.Start(t, b)
		allSay := func(want bus.Blocked) {
			t.Helper()
			for range 8 {
				p := s.Producer()
				require.Equal(t, want, p.Blocked())
				p.Close()
			}
		}
		for range 2 {
			allSay(bus.Blocked{})
			require.NoError(t, s.TryPublish(&bus.Envelope{Key: "one"}))
		}
		allSay(bus.Blocked{Reason: reason.NoCredit, Why: "all 2 credits of the window are out"})
		require.NoError(t, s.Handle(caseAck))
		synctest.Wait()
		allSay(bus.Blocked{})
		s.Suspend(bus.Hold{Why: "repair"})
		allSay(bus.Blocked{Reason: reason.NoCredit, Why: "the stage is suspended by operator: repair"})
		s.Resume("")
		require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Credit.Window = bus.CreditNone }))
		allSay(bus.Blocked{Reason: reason.NoCredit, Why: "the window is 0: the stage grants no credits"})
		bustest.Drain(t, b)
	})
}

// What is granted ahead to one producer is called back for another.
func TestB089_BlockedCountsOnCreditsThatLieIdle(t *testing.T) {
	runInBothModes(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		c := credit(40)
		c.NoHandler = bus.NoHandlerHold
		s := bustest.Stage(t, b, "s", c, nil)
		bustest.Start(t, b)
		for i := range 50 {
			p := s.Producer()
			defer p.Close()
			free := p.Blocked().Reason == reason.None
			require.Equal(t, p.TryPublish(&bus.Envelope{}) == nil, free, "producer %d", i)
		}
		require.NoError(t, s.Handle(caseAck))
		bustest.Drain(t, b)
	})
}
