package bus_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// The load of these tests does not end before they have looked: who starves is served as
// soon as it does, and the account shows nothing of it.

// underLoad runs f with rivals for a stage, without shards, with few and with many.
func underLoad(t *testing.T, c func() bus.StageConfig, service time.Duration, f func(*testing.T, *bus.Bus, *rivals)) {
	t.Helper()
	for _, shards := range []int{0, 2, 16} {
		t.Run(fmt.Sprint(shards, " shards"), func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
				r := newRivals(t, b, c(), service)
				bustest.Start(t, b)
				defer r.end(t, b)
				f(t, b, r)
			})
		})
	}
}

func setTo(c bus.StageConfig) func() bus.StageConfig { return func() bus.StageConfig { return c } }

func TestUpstreamsShareAStageOfFastHandlers(t *testing.T) {
	underLoad(t, setTo(bus.StageConfig{Concurrency: 1, Capacity: 256}), 10*time.Microsecond, func(t *testing.T, b *bus.Bus, r *rivals) {
		for i := range 3 {
			r.start(bustest.Stage(t, b, fmt.Sprint("up", i), bus.StageConfig{Capacity: 256}, acknowledge), bus.Envelope{Payload: i, Slip: bus.Via("s")})
			r.run(500)
		}
		got := r.run(8000)
		require.Greater(t, min(got[0], got[1], got[2]), int64(200), "handled of each: %v", got)
	})
}

func TestStagesThatAreUsedInTurnUseAllTheirShards(t *testing.T) {
	other := func(t *testing.T, b *bus.Bus) *bus.Stage {
		t.Helper()
		return bustest.Stage(t, b, "other", bus.StageConfig{Blocking: true}, func(context.Context, *bus.Envelope) error {
			time.Sleep(50 * time.Microsecond)
			return nil
		})
	}
	underLoad(t, setTo(bus.StageConfig{Capacity: 64}), time.Second, func(t *testing.T, b *bus.Bus, r *rivals) {
		o := other(t, b)
		r.every(0, func(int) {
			_ = r.stage.Publish(t.Context(), &bus.Envelope{})
			_ = o.Publish(t.Context(), &bus.Envelope{})
		})
		r.run(70)
		require.Greater(t, r.run(20)[0], int64(14*r.stage.Config().Concurrency))
	})
	underLoad(t, setTo(bus.StageConfig{Capacity: 64, Pull: true}), time.Second, func(t *testing.T, b *bus.Bus, r *rivals) {
		o := other(t, b)
		r.consume(func() { _ = o.TryPublish(&bus.Envelope{}) })
		r.start(r.stage, bus.Envelope{Payload: 0, Key: "key0"})
		r.start(r.stage, bus.Envelope{Payload: 1, Key: "key7"})
		r.run(100)
		got := r.run(200)
		require.Greater(t, min(got[0], got[1]), int64(5), "handled of each: %v", got)
	})
}

func TestWorkWithoutKeysKeepsAllFastHandlersBusy(t *testing.T) {
	busy := func(t *testing.T, r *rivals) {
		t.Helper()
		r.run(200)
		require.Greater(t, r.run(400)[0], int64(240*r.stage.Config().Concurrency))
	}
	underLoad(t, setTo(bus.StageConfig{Concurrency: 8, Blocking: true}), 10*time.Microsecond, func(t *testing.T, _ *bus.Bus, r *rivals) {
		r.start(r.stage, bus.Envelope{})
		busy(t, r)
	})
	underLoad(t, setTo(bus.StageConfig{}), 10*time.Microsecond, func(t *testing.T, _ *bus.Bus, r *rivals) {
		r.every(0, func(int) { _ = r.stage.Publish(t.Context(), &bus.Envelope{}) })
		busy(t, r)
	})
}
