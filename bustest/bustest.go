// Package bustest helps to test programs that use package bus. It has buses in virtual time,
// gates for handlers, refusals on demand, and a check that nothing was lost.
//
// Most tests need only [Run] and a [Gate]. This one fills a stage and checks the refusal:
//
//	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
//		gate := bustest.NewGate()
//		defer gate.Open()
//		s := bustest.Stage(t, b, "work", bus.StageConfig{Capacity: 1, Full: bus.Reject}, gate.Handler(nil))
//		bustest.Start(t, b)
//		for range 2 { // one in the handler, one queued
//			if err := s.TryPublish(&bus.Envelope{}); err != nil {
//				t.Fatal(err)
//			}
//			synctest.Wait()
//		}
//		if err := s.TryPublish(&bus.Envelope{}); !errors.Is(err, bus.ErrFull) {
//			t.Errorf("got %v", err)
//		}
//	})
//
// [Run] needs a *testing.T, which examples do not have. So the examples of [Gate], [Refuse],
// [Drain] and [RequireBalanced] work without Run. The package imports testing and is for tests
// only.
package bustest

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sedabus/seda/bus"
)

// Run runs f in a synctest bubble, where time is virtual, with a new bus that is not started.
// After f returns, Run drains the bus unless f has shut it down, and checks that the account
// balances. Work that is left after an hour is abandoned and logged, but does not fail the
// test; end f with [Drain] if it should. Virtual time passes only while all goroutines wait. So
// for a handler that always publishes again and never waits, that hour never ends: close the
// bus in f.
//
// If f fails or skips the test, the bus is closed, so that handlers at a gate end. Handlers,
// callbacks and hooks that report ends get an hour to return if they outlive the bus; after
// that package synctest panics.
func Run(t *testing.T, c bus.Config, f func(t *testing.T, b *bus.Bus)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		b := New(t, c)
		t.Cleanup(func() { awaitCalls(t.Context(), b) }) // after those of f, which may stop goroutines that would tick meanwhile
		defer func() {
			if t.Failed() || t.Skipped() { // also when f was left by FailNow or SkipNow
				_ = b.Close() // lets gated handlers go
			}
			synctest.Wait()
		}()
		f(t, b)
		if !t.Failed() {
			end(t, b)
		}
	})
}

// awaitCalls lets time pass until the calls have returned that outlived b, which is closed. Virtual time stops with
// the test, and one that still slept would be a panic that ends all other tests.
func awaitCalls(ctx context.Context, b *bus.Bus) {
	r, _ := b.Shutdown(ctx) // for its report
	if r.StuckCallback != nil || r.Untold > 0 {
		time.Sleep(time.Hour) // the bus does not tell when these have returned
		return
	}
	stuck := map[string]uint64{}
	for i := range r.Stuck {
		stuck[r.Stuck[i].Stage]++
	}
	atWork := func(s *bus.Stage) bool {
		var st bus.StageStats
		s.ReadStats(&st)
		return !s.Config().Pull && st.Late < stuck[s.Name()]
	}
	for d := time.Microsecond; d < time.Hour && len(stuck) > 0 && slices.ContainsFunc(b.Stages(), atWork); d *= 2 {
		time.Sleep(d)
	}
}

// end shuts b down and checks the account, whatever f has left of b.
func end(t testing.TB, b *bus.Bus) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Hour)
	defer cancel()
	r, err := b.Shutdown(ctx)
	if err != nil {
		t.Logf("work was left when the test ended; to make that a failure, end it with bustest.Drain\n%s", r.String())
	}
	if err := r.Stats.Check(); err != nil {
		t.Fatal(err)
	}
	RequireBalanced(t, b) // something may have ended since
}

// New returns a bus and fails the test if c is not valid.
func New(t testing.TB, c bus.Config) *bus.Bus {
	t.Helper()
	b, err := bus.New(c)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// Stage registers a stage, with h as its handler unless it is nil.
func Stage(t testing.TB, b *bus.Bus, name string, c bus.StageConfig, h bus.Handler) *bus.Stage {
	t.Helper()
	s, err := b.Stage(name, c)
	if err != nil {
		t.Fatal(err)
	}
	if h != nil {
		if err := s.Handle(h); err != nil {
			t.Fatal(err)
		}
	}
	return s
}

// Start starts b.
func Start(t testing.TB, b *bus.Bus) {
	t.Helper()
	if err := b.Start(); err != nil {
		t.Fatal(err)
	}
}

// Drain shuts b down without a deadline, and fails the test unless everything was drained and
// the account balances. A dead letter counts as drained, so a handler that fails or panics, or
// a slip with an unknown stage, does not fail the test: check Stats.DeadLettered and
// Stats.Completed of the report.
//
// It gives up after a day (a virtual one in a bubble) in which nothing has moved and no
// envelope was waiting to become due, as behind a closed [Gate]. It waits for a timed
// suspension to end, but not for renewals of it while nothing moves. In sharded mode, if a
// handler call is in progress, it always gives up after a week without movement, because each
// virtual day of such a call takes real time.
//
// It never gives up on work that keeps going, such as a handler that always publishes again.
// Stop such work first, or end the bus with [bus.Bus.Close].
func Drain(t testing.TB, b *bus.Bus) bus.Report {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	var watch sync.WaitGroup
	watch.Go(func() {
		awaitStandstill(ctx, b)
		cancel()
	})
	r, err := b.Shutdown(ctx)
	stood := ctx.Err() != nil
	cancel()
	watch.Wait()
	if err != nil && stood {
		t.Fatalf("not drained, and nothing has moved for %v: is a gate closed, a stage suspended, or one without handler or consumer?\n%s", standstill, r.String())
	}
	if err != nil {
		t.Fatalf("not drained: %v\n%s", err, r.String())
	}
	if err := imbalance(b, &r.Stats); err != nil {
		failImbalanced(t, &r.Stats, err)
	}
	if r.Stats.Pending != 0 {
		t.Fatalf("pending after the shutdown: %s", r.Stats.Account())
	}
	return r
}

// standstill is how long Drain waits for anything to move.
const standstill = 24 * time.Hour

// mostStandstills is how many of them it waits beside a call that stands on shards, which the bus looks at all the while.
const mostStandstills = 7

// awaitStandstill returns when nothing in b has moved or been delayed for so long, or ctx ends. It allows for the
// timed holds that it has found when it last saw a move, and for no later ones: they may be renewed for ever.
func awaitStandstill(ctx context.Context, b *bus.Bus) {
	var st bus.Stats
	var last uint64
	stood := 0
	// The first look only gives something to compare with, so it comes soon: on shards a day takes real time.
	for before, held, pause := uint64(0), time.Duration(0), time.Minute; ; pause = standstill {
		wait, stop := context.WithTimeout(ctx, pause)
		<-wait.Done()
		stop()
		if ctx.Err() != nil {
			return
		}
		b.ReadStats(&st)
		moves := 1 + st.Accepted - st.Pending + st.CallbacksBegun
		for i := range st.Stages {
			moves += st.Stages[i].Entered + st.Stages[i].Delivered
		}
		if stood++; moves != last || !inCallOnShards(b) {
			last, stood = moves, 0
		}
		switch {
		case stood == mostStandstills:
			return
		case slices.ContainsFunc(b.Stages(), hasDelayed):
			before, held = 0, 0
		case moves != before:
			before, held = moves, longestHold(b)
		case held <= 0:
			return
		case longestHold(b) == 0: // over, or lifted before its time
			held = 0
		default:
			held -= standstill
		}
	}
}

func inCallOnShards(b *bus.Bus) bool {
	return b.Shards() > 0 && slices.ContainsFunc(b.Stages(), func(s *bus.Stage) bool { return !s.Config().Pull && len(s.InFlight()) > 0 })
}

func hasDelayed(s *bus.Stage) bool { return len(s.Delayed()) > 0 }

// longestHold is the whole time of the longest suspension in b that ends by itself, or 0.
func longestHold(b *bus.Bus) (longest time.Duration) {
	for _, s := range b.Stages() {
		for _, h := range s.Holds() {
			if !h.Until.IsZero() {
				longest = max(longest, h.Until.Sub(h.Since))
			}
		}
	}
	return longest
}
