package bus_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// The first stage knows no other calls than those that hung, and it is the second that would refuse for their time.
func TestAPipelineWhoseFirstCallsHungTakesWorkAgainAtOnce(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		back := time.Now().Add(3 * time.Second)
		first := bustest.Stage(t, b, "first", bus.StageConfig{Concurrency: 4, Blocking: true, Shedder: shell(t, nil)}, func(context.Context, *bus.Envelope) error {
			time.Sleep(max(time.Until(back), 10*time.Millisecond))
			return nil
		})
		second := newSleeper(t, b, "second", bus.StageConfig{Shedder: shell(t, nil)}, time.Millisecond)
		for range 400 {
			e := due(100*time.Millisecond, nil, nil)
			e.Slip = bus.Via("second")
			_ = first.TryPublish(e)
			time.Sleep(10 * time.Millisecond)
		}
		synctest.Wait()
		calls, _ := second.counts()
		require.Greater(t, calls, 90, "of 100 since the outage")
		bustest.Drain(t, b)
	})
}

func TestAQuickStageKeepsItsServiceTimeWhileTheNextRefusesForDeadlines(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		first := bustest.Stage(t, b, "first", bus.StageConfig{Concurrency: 4, Shedder: shell(t, nil)}, bus.Typed(func(_ context.Context, d time.Duration, _ *bus.Envelope) error {
			time.Sleep(d)
			return nil
		}))
		newSleeper(t, b, "second", bus.StageConfig{Concurrency: 1, Blocking: true, Shedder: shell(t, nil)}, 10*time.Millisecond)
		for i := range 400 {
			e := due(40*time.Millisecond, time.Duration(1+i%7)*10*time.Microsecond, nil)
			e.Slip = bus.Via("second")
			_ = first.TryPublish(e)
			time.Sleep(3 * time.Millisecond)
			require.True(t, i < 100 || first.ShedderState().Warm, i)
		}
		bustest.Drain(t, b)
	})
}
