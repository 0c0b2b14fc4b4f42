package bus_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// inflow is work of one kind for handlers of a millisecond.
type inflow struct {
	load    float64 // in what the stage can do
	class   string
	senders int
	within  time.Duration // 0 is no deadline
}

// handledOf returns how much of each of two flows a stage with a shedder handles, in what it can do.
func handledOf(t *testing.T, config bus.StageConfig, lump int, flows [2]inflow) (loads [2]float64) {
	t.Helper()
	type job struct {
		takes time.Duration
		flow  int
	}
	load := flows[0].load + flows[1].load
	n := int(4000 * load)
	var done [2]atomic.Int64
	var asked [2]float64
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		config.Shedder = shell(t, nil)
		s := bustest.Stage(t, b, "s", config, bus.Typed(func(_ context.Context, j job, _ *bus.Envelope) error {
			time.Sleep(j.takes)
			done[j.flow].Add(1)
			return nil
		}))
		bustest.Start(t, b)
		r := rand.New(rand.NewPCG(1, 2))
		about := func(ms float64) time.Duration { return time.Duration(r.ExpFloat64() * ms * 1e6) }
		for i := range n {
			if i%lump == 0 {
				time.Sleep(about(float64(lump) / float64(config.Concurrency) / load))
			}
			k := min(1, int(r.Float64()*load/flows[0].load))
			f := flows[k]
			e := bus.Envelope{Payload: job{about(1), k}, Meta: &bus.Meta{Class: f.class}}
			if f.senders > 0 {
				e.Meta.Sender = fmt.Sprint(k, i%f.senders)
			}
			if f.within > 0 {
				e.SetDeadline(time.Now().Add(f.within))
			}
			asked[k]++
			_ = s.TryPublish(&e)
		}
		time.Sleep(time.Second)
	})
	for k, f := range flows {
		loads[k] = f.load * float64(done[k].Load()) / max(1, asked[k])
	}
	t.Logf("handled %.3f", loads)
	return loads
}

func TestLateEndsOfLumpsThinNoSender(t *testing.T) {
	t.Run("beside the late one", func(t *testing.T) {
		got := handledOf(t, bus.StageConfig{Concurrency: 32}, 16, [2]inflow{{load: 0.75, senders: 1}, {load: 0.2, senders: 1, within: 4 * time.Millisecond}})
		require.Greater(t, got[0], 0.745)
	})
	t.Run("alone", func(t *testing.T) {
		handled := func(senders int) float64 {
			return handledOf(t, bus.StageConfig{Concurrency: 4}, 16, [2]inflow{{load: 1.3, senders: senders, within: 6 * time.Millisecond}})[0]
		}
		require.Greater(t, handled(1), 0.95*handled(0))
	})
}

func TestSendersCompeteWithinTheirClass(t *testing.T) {
	for name, flows := range map[string][2]inflow{
		"many in the low one":  {{load: 1.2, class: "high", senders: 1}, {load: 1.5, class: "low", senders: 20}},
		"many in the high one": {{load: 2, class: "high", senders: 20}, {load: 0.3, class: "low", senders: 1}},
	} {
		t.Run(name, func(t *testing.T) {
			got := handledOf(t, bus.StageConfig{Concurrency: 4, Classes: []bus.Class{{Name: "high"}, {Name: "low", MinShare: 20}}}, 1, flows)
			require.Greater(t, got[0], 0.75)
			require.Greater(t, got[1], 0.12)
		})
	}
}
