package bus_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// whileResharding calls f while the number of shards goes up and down.
func whileResharding(t *testing.T, b *bus.Bus, f func()) {
	t.Helper()
	var over atomic.Bool
	var wg sync.WaitGroup
	wg.Go(func() {
		defer over.Store(true)
		f()
	})
	for n := 1; !over.Load(); n = n%16 + 1 {
		setShards(t, b, n)
	}
	wg.Wait()
}

// Stages may be registered while the number of shards changes: each has its work on all
// of them, and registering it again as it is finds it.
func TestRegisterWhileResharding(t *testing.T) {
	b := newBus(t, bus.Config{Shards: 1})
	require.NoError(t, b.Start())
	whileResharding(t, b, func() {
		for i := range 60 {
			s := addStage(t, b, fmt.Sprint("s", i), bus.StageConfig{Capacity: 64}, ack)
			again, err := b.Stage(s.Name(), bus.StageConfig{Capacity: 64})
			if err != nil || again != s {
				t.Errorf("stage %d registered again: %v", i, err)
			}
			for k := range 16 {
				if err := s.Publish(t.Context(), &bus.Envelope{Key: fmt.Sprint(k)}); err != nil {
					t.Error(err)
				}
			}
		}
	})
	for _, s := range b.Stages() {
		require.Equal(t, b.Shards(), s.Config().Concurrency, s.Name())
	}
	finish(t, b)
}

// Who has subscribed gets everything from then on, although the number of shards
// changes meanwhile.
func TestSubscribeWhileResharding(t *testing.T) {
	b := newBus(t, bus.Config{Shards: 1})
	topic := addStage(t, b, "t", bus.StageConfig{Delivery: bus.PubSub}, nil)
	require.NoError(t, b.Start())
	rounds := 150
	if underRace {
		rounds = 30
	}
	whileResharding(t, b, func() {
		for i := range rounds {
			var n atomic.Int64
			_, err := topic.Subscribe("x", bus.StageConfig{Capacity: 64}, bus.LagWait, func(context.Context, *bus.Envelope) error {
				n.Add(1)
				return nil
			})
			if err != nil {
				t.Error(err)
				return
			}
			for k := range 16 {
				if _, err := topic.Call(t.Context(), &bus.Envelope{Key: fmt.Sprint(k)}); err != nil {
					t.Error(err)
				}
			}
			if n.Load() != 16 {
				t.Errorf("round %d: %d of 16 copies", i, n.Load())
				return
			}
			if err := topic.Unsubscribe("x"); err != nil {
				t.Error(err)
			}
		}
	})
	finish(t, b)
}

// A change of the number of shards that is refused at last leaves no stage with the
// new one, also none that was registered meanwhile.
func TestRefusedReshardLeavesNoStageBehind(t *testing.T) {
	for _, n := range []int{2, 8} {
		synctest.Test(t, func(t *testing.T) {
			b := newBus(t, bus.Config{Shards: 4})
			gate := make(chan struct{})
			s := addStage(t, b, "s", bus.StageConfig{HopTimeout: time.Second}, func(context.Context, *bus.Envelope) error {
				<-gate
				return nil
			})
			require.NoError(t, keyCounts().Attach(s))
			require.NoError(t, b.Start())
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
			synctest.Wait()
			var refused error
			var wg sync.WaitGroup
			wg.Go(func() { refused = b.Tune(func(c *bus.Config) { c.Shards = n }) })
			time.Sleep(500 * time.Millisecond)
			late := addStage(t, b, "late", bus.StageConfig{}, ack)
			wg.Wait()
			require.ErrorIs(t, refused, bus.ErrConflict)
			require.Equal(t, 4, b.Shards())
			require.Equal(t, 4, late.Config().Concurrency)
			require.NoError(t, keyCounts().Attach(late))
			close(gate)
			finish(t, b)
		})
	}
}

// All shards have the same handler and the same holds, whoever else sets them.
func TestShardsAgree(t *testing.T) {
	b := newBus(t, bus.Config{Shards: 8})
	s := addStage(t, b, "s", bus.StageConfig{}, nil)
	require.NoError(t, b.Start())
	for i := range 300 {
		var errs [2]error
		var wg sync.WaitGroup
		for j := range errs {
			wg.Go(func() { errs[j] = s.Handle(ack) })
			wg.Go(func() {
				s.Suspend(bus.Hold{})
				s.Resume("")
			})
		}
		wg.Wait()
		require.NotEqual(t, errs[0] == nil, errs[1] == nil, "round %d: one handler is set, the other refused: %v; %v", i, errs[0], errs[1])
		require.Empty(t, s.Holds())
		require.NoError(t, s.RemoveHandler())
	}
	finish(t, b)
}

// The executor is not done with the retry yet, since the journal is still told of the envelope before.
func TestARetryThatIsCancelledJustAfterAMoveLeavesNothingBehind(t *testing.T) {
	journal := &tardy{where: "journal settle"}
	journal.calls.Store(2) // slow once
	bustest.Run(t, bus.Config{Shards: 2, Journal: journal}, func(t *testing.T, b *bus.Bus) {
		gate := bustest.NewGate()
		s := bustest.Stage(t, b, "s", bus.StageConfig{Order: bus.ByKey, Batch: 8}, func(ctx context.Context, e *bus.Envelope) error {
			if e.Payload == nil {
				return nil
			}
			_ = gate.Wait(ctx)
			return bus.RetryAfter(24 * time.Hour)
		})
		bustest.Start(t, b)
		offer := func(payloads ...any) {
			for _, p := range payloads {
				require.NoError(t, s.TryPublish(&bus.Envelope{Key: "k", Payload: p}))
			}
		}
		s.Suspend(bus.Hold{})
		offer(nil, "fails")
		s.Resume("")
		settle()
		require.NoError(t, b.Tune(func(c *bus.Config) { c.Shards = 4 }))
		gate.Open()
		settle()
		require.True(t, s.CancelDelayed(s.Delayed()[0].ID))
		time.Sleep(time.Hour)

		offer("fails", nil)
		time.Sleep(time.Hour)
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		r, err := b.Shutdown(ctx)
		require.ErrorIs(t, err, bus.ErrNotDrained)
		require.EqualValues(t, 2, bustest.RequireBalanced(t, b).Abandoned)
		require.Less(t, r.Took, time.Hour, "it has waited for what follows a retry that comes too late")
	})
}

// A stage that was registered for the lower number gets no further parts once the shutdown has begun.
func TestRefusedReshardDuringAShutdownLosesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const count = 32
		b := newBus(t, bus.Config{Shards: 4})
		s := addStage(t, b, "s", bus.StageConfig{HopTimeout: time.Second}, pause(time.Minute))
		require.NoError(t, keyCounts().Attach(s))
		require.NoError(t, b.Start())
		require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
		synctest.Wait()
		refused := make(chan error, 1)
		go func() { refused <- b.Tune(func(c *bus.Config) { c.Shards = 2 }) }()
		synctest.Wait()
		addStage(t, b, "late", bus.StageConfig{Order: bus.ByKey}, ack)
		for i := range count {
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: fmt.Sprint(i), Slip: bus.Via("late")}))
		}
		require.EqualValues(t, 1+count, finish(t, b).Stats.Completed)
		require.ErrorIs(t, <-refused, bus.ErrConflict)
		require.Equal(t, 4, b.Shards())
	})
}
