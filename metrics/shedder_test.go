package metrics_test

import (
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/metrics"
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/shedder"
)

// nameless is the smallest custom policy: it refuses everything, and reports no name.
type nameless struct{ shedder.Passive }

func (nameless) Admit(*shedder.Request) shedder.Verdict {
	return shedder.Verdict{Action: shedder.Refuse, Reason: reason.Shed}
}

// uninspectable is a policy that panics when it is asked for its state.
type uninspectable struct{ nameless }

func (uninspectable) Inspect(time.Duration, *shedder.State) { panic("no state") }

func TestAShedderIsSeenWhateverItsPolicyReports(t *testing.T) {
	for name, policy := range map[string]shedder.Policy{"no name": nameless{}, "panic": uninspectable{}} {
		t.Run(name, func(t *testing.T) {
			bustest.Run(t, bus.Config{Name: "a", NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
				t.Helper()
				s, err := b.Stage("s", bus.StageConfig{})
				require.NoError(t, err)
				bustest.Start(t, b)
				reg := prometheus.NewPedanticRegistry()
				require.NoError(t, metrics.Register(reg, metrics.Options{}, b))
				before := scraped(t, reg)

				require.NoError(t, s.Shedder().Tune(func(c *shedder.Config) { c.Policy = policy }))
				require.ErrorIs(t, s.TryPublish(&bus.Envelope{}), bus.ErrShed)
				after := scraped(t, reg)
				require.Len(t, after, len(before), "no series vanishes")
				require.InDelta(t, 1, after["seda_stage_shedder_refusals_total bus=a stage=s"], 0)
				require.InDelta(t, 1, after["seda_stage_shedder_enforcing bus=a stage=s"], 0)
			})
		})
	}
}

// undecided is a policy that panics when it is asked about work.
type undecided struct{ shedder.Passive }

func (undecided) Admit(*shedder.Request) shedder.Verdict { panic("no answer") }

func TestAPolicyThatLetsEverythingInByPanickingIsSeen(t *testing.T) {
	bustest.Run(t, bus.Config{Name: "a"}, func(t *testing.T, b *bus.Bus) {
		sh, err := shedder.New(shedder.Config{Policy: undecided{}})
		require.NoError(t, err)
		s, err := b.Stage("s", bus.StageConfig{Shedder: sh})
		require.NoError(t, err)
		bustest.Start(t, b)
		reg := prometheus.NewPedanticRegistry()
		require.NoError(t, metrics.Register(reg, metrics.Options{}, b))
		for range 3 {
			require.NoError(t, s.TryPublish(&bus.Envelope{}))
		}
		require.InDelta(t, 3, scraped(t, reg)["seda_stage_shedder_panics_total bus=a stage=s"], 0)
	})
}
