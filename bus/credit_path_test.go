package bus_test

import (
	"context"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/internal/invariant"
	"github.com/sedabus/seda/reason"
)

// toSlow is an envelope whose way leads over the edge that clogged has clogged.
func toSlow() *bus.Envelope { return &bus.Envelope{Key: "k", Slip: bus.Via("slow")} }

// clogged runs f with a stage with Credit whose next stage "slow" stands still, with and without shards.
func clogged(t *testing.T, f func(t *testing.T, b *bus.Bus, s *bus.Stage)) {
	t.Helper()
	for _, shards := range []int{0, 4} {
		t.Run(strconv.Itoa(shards), func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
				gate := bustest.NewGate()
				defer gate.Open()
				s := bustest.Stage(t, b, "s", credit(32), ack)
				bustest.Stage(t, b, "slow", bus.StageConfig{Capacity: 1, Concurrency: 1, Blocking: true}, gate.Handler(nil))
				bustest.Start(t, b)
				err := s.TryPublish(&bus.Envelope{Key: "k"})
				for synctest.Wait(); err == nil; synctest.Wait() {
					err = s.TryPublish(toSlow())
				}
				var refused *bus.RejectedError
				require.ErrorAs(t, err, &refused)
				require.Equal(t, "slow", refused.At)
				f(t, b, s)
			})
		})
	}
}

func TestWhoWaitsForASlowBranchGoesOnWhenTheSettingsAllowIt(t *testing.T) {
	for name, change := range map[string]func(*bus.StageConfig){
		"a larger window": func(c *bus.StageConfig) { c.Credit.Window = 512 },
		"another policy":  func(c *bus.StageConfig) { c.Full, c.Credit = bus.Block, bus.CreditConfig{} },
	} {
		t.Run(name, func(t *testing.T) {
			clogged(t, func(t *testing.T, _ *bus.Bus, s *bus.Stage) {
				said := make(chan error, 1)
				go func() { said <- s.Publish(t.Context(), toSlow()) }()
				synctest.Wait()
				require.Empty(t, said)
				began := time.Now()
				require.NoError(t, s.Tune(change))
				require.NoError(t, <-said)
				require.Zero(t, time.Since(began))
			})
		})
	}
}

func TestTheWaitForASlowBranchEndsWithTheDeadline(t *testing.T) {
	clogged(t, func(t *testing.T, _ *bus.Bus, s *bus.Stage) {
		e, began := toSlow(), time.Now()
		e.SetDeadline(began.Add(time.Second))
		require.ErrorIs(t, s.Publish(t.Context(), e), bus.ErrExpired)
		require.Equal(t, time.Second, time.Since(began))
	})
}

func TestWhoWaitsForASlowBranchIsCountedAndBounded(t *testing.T) {
	clogged(t, func(t *testing.T, _ *bus.Bus, s *bus.Stage) {
		require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.MaxWaiters = 2 }))
		for range 2 { // those who have left make room
			ctx, cancel := context.WithCancel(t.Context())
			said := make(chan error, 3)
			for range 3 {
				go func() { said <- s.Publish(ctx, toSlow()) }()
			}
			synctest.Wait()
			require.Equal(t, 2, caseStats(s).Waiters)
			err := <-said
			require.ErrorIs(t, err, bus.ErrNoCredit)
			require.ErrorContains(t, err, "MaxWaiters of 2")
			require.NoError(t, s.Publish(ctx, &bus.Envelope{Key: "k"}), "others pass")
			cancel()
			synctest.Wait()
			require.Zero(t, caseStats(s).Waiters)
		}
	})
}

func TestAHandlerThatHasWaitedForASlowBranchIsToldOfTheHopTimeout(t *testing.T) {
	clogged(t, func(t *testing.T, b *bus.Bus, s *bus.Stage) {
		require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.HopTimeout = time.Second }))
		said := make(chan error, 1)
		inside := bustest.Stage(t, b, "inside", bus.StageConfig{Blocking: true}, func(ctx context.Context, _ *bus.Envelope) error {
			said <- s.Publish(ctx, toSlow())
			return nil
		})
		require.NoError(t, inside.TryPublish(&bus.Envelope{}))
		err := <-said
		require.ErrorIs(t, err, bus.ErrNoCredit)
		require.ErrorContains(t, err, "HopTimeout of 1s")
		require.NotContains(t, err.Error(), "wait with Publish")
		require.ErrorContains(t, s.TryPublish(toSlow()), "wait with Publish")
	})
}

// lookedInto is a context with which something happens when a value is asked of it.
type lookedInto struct {
	context.Context
	by func()
}

func (c lookedInto) Value(key any) any {
	c.by()
	return c.Context.Value(key)
}

// The shutdown begins when the publish has passed its checks and is not in line yet.
func TestNobodyBeginsToWaitForASlowBranchBehindTheBackOfAShutdown(t *testing.T) {
	clogged(t, func(t *testing.T, b *bus.Bus, s *bus.Stage) {
		ctx := lookedInto{t.Context(), sync.OnceFunc(func() {
			go func() { _, _ = b.Shutdown(t.Context()) }()
			synctest.Wait()
		})}
		began := time.Now()
		require.ErrorIs(t, s.Publish(ctx, toSlow()), bus.ErrClosed)
		require.Zero(t, time.Since(began))
	})
}

func TestTheWaitForASlowBranchFurtherOnEndsWithThePolicy(t *testing.T) {
	clogged(t, func(t *testing.T, b *bus.Bus, s *bus.Stage) {
		front, said, stays := bustest.Stage(t, b, "front", credit(8), ack), make(chan error, 1), make(chan error, 1)
		go func() { stays <- s.Publish(t.Context(), toSlow()) }()
		go func() { said <- front.Publish(t.Context(), &bus.Envelope{Key: "k", Slip: bus.Via("s", "slow")}) }()
		comeToRest()
		require.Empty(t, said)
		require.NoError(t, front.Tune(func(c *bus.StageConfig) { c.Full = bus.Reject }))
		comeToRest()
		require.Len(t, said, 1)
		require.NoError(t, <-said)
		require.Empty(t, stays, "its own stage still has Credit")
	})
}

func TestWhoIsRefusedForASlowBranchIsNotAdvisedToAcquire(t *testing.T) {
	clogged(t, func(t *testing.T, _ *bus.Bus, s *bus.Stage) {
		p := s.Producer()
		defer p.Close()
		require.NoError(t, p.Acquire(t.Context(), 1))
		err := p.TryPublish(toSlow())
		require.ErrorContains(t, err, "wait with Publish")
		require.NotContains(t, err.Error(), "Acquire")
		require.Equal(t, 1, p.Credits())
	})
}

// More handlers there would all wait as well.
func TestAHandlerThatWaitsForItsOwnBranchIsNotToldToAddHandlers(t *testing.T) {
	for _, via := range [][]string{{"slow"}, {"before", "slow"}} {
		inBothModes(t, func(t *testing.T, b *bus.Bus) {
			c := credit(32)
			c.HopTimeout = time.Second
			s := bustest.Stage(t, b, "s", c, ack)
			narrow := bus.StageConfig{Capacity: 1, Concurrency: 1, Blocking: true, HopTimeout: time.Hour}
			bustest.Stage(t, b, "before", narrow, ack)
			more := func() *bus.Envelope { return &bus.Envelope{Key: "k", Slip: bus.Via(via...)} }
			var first sync.Once
			var refusal error
			bustest.Stage(t, b, "slow", narrow, func(ctx context.Context, _ *bus.Envelope) error {
				first.Do(func() {
					for s.TryPublish(more()) == nil {
						time.Sleep(20 * time.Millisecond)
					}
					refusal = s.Publish(ctx, more())
				})
				return nil
			})
			must(s.Call(t.Context(), &bus.Envelope{Key: "k"}))
			must(s.Call(t.Context(), more()))
			require.ErrorContains(t, refusal, "too much waits for stage")
			require.ErrorContains(t, refusal, "room that its own stage has to make")
			require.NotContains(t, refusal.Error(), "Concurrency")
		})
	}
}

// More handlers in the stage between would only wait as well.
func TestWhoIsRefusedForAJammedBranchIsToldOfItsHead(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", credit(32), ack)
		narrow := bus.StageConfig{Capacity: 1, Concurrency: 1, Blocking: true, HopTimeout: time.Hour}
		bustest.Stage(t, b, "before", narrow, ack)
		narrow.Order = bus.InOrder
		bustest.Stage(t, b, "slow", narrow, func(context.Context, *bus.Envelope) error {
			time.Sleep(time.Minute)
			return nil
		})
		must(s.Call(t.Context(), &bus.Envelope{Key: "k"})) // which makes the other way a branch
		var refusal error
		for ; refusal == nil; time.Sleep(20 * time.Millisecond) {
			refusal = s.TryPublish(&bus.Envelope{Key: "k", Slip: bus.Via("before", "slow")})
		}
		require.ErrorContains(t, refusal, `too much waits for stage "before" on its way, and that in the end for stage "slow"`)
		require.ErrorContains(t, refusal, "there order ByKey instead of InOrder")
		require.NotContains(t, refusal.Error(), "Concurrency")
	})
}

// A flood for a slow branch is refused as cheaply as one for a full stage, at each of its doors.
func TestAllocsOfRefusalsForASlowBranch(t *testing.T) {
	if invariant.Enabled {
		t.Skip("the race detector and the assertions allocate")
	}
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		gate := bustest.NewGate()
		defer gate.Open()
		c := credit(32)
		c.MaxWaiters = 1
		s, other := bustest.Stage(t, b, "s", c, ack), bustest.Stage(t, b, "other", c, ack)
		bustest.Stage(t, b, "slow", bus.StageConfig{Capacity: 1, Concurrency: 1, Blocking: true, HopTimeout: time.Hour}, gate.Handler(nil))
		near, far := toSlow(), &bus.Envelope{Key: "k", Slip: bus.Via("s", "slow")}
		must(s.Call(t.Context(), &bus.Envelope{Key: "k"}))
		for s.TryPublish(near) == nil {
			time.Sleep(20 * time.Millisecond)
		}
		go func() { assert.NoError(t, s.Publish(t.Context(), toSlow())) }()
		synctest.Wait()
		var errs [3]error
		require.Zero(t, testing.AllocsPerRun(100, func() {
			errs = [...]error{s.TryPublish(near), other.TryPublish(far), s.Publish(t.Context(), near)}
		}))
		assert.ErrorContains(t, errs[0], `stage "s" refused (no_credit): too much waits for stage "slow" on its way; wait with Publish`)
		assert.ErrorContains(t, errs[1], `stage "other" refused (no_credit): too much waits for stage "slow"`)
		assert.ErrorContains(t, errs[2], "the MaxWaiters of 1 are reached")
		var st bus.StageStats
		s.ReadStats(&st)
		assert.EqualValues(t, 1+2*101, st.Refused[reason.NoCredit])
		gate.Open()
		time.Sleep(time.Minute)
		bustest.Drain(t, b)
	})
}
