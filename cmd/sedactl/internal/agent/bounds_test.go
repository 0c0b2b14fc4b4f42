package agent

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/tune"
)

func TestTheBoundsOfTheProgramLeadNoStageOutOfThePolicy(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		bound    tune.Bound
		from, to int
		told     bool
	}{
		"its least is above the policy": {tune.Bound{Min: 50}, 6, 6, true},
		"its most is below the policy":  {tune.Bound{Max: 2}, 6, 6, true},
		"as near as it allows, down":    {tune.Bound{Min: 50}, 80, 50, false},
		"as near as it allows, up":      {tune.Bound{Max: 2}, 1, 2, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				p := newPlant(t, c.from, busyFor(service))
				bounded, err := tune.New(p.bus, tune.Options{Open: true, Bounds: map[string]tune.Bound{"concurrency": c.bound}})
				require.NoError(t, err)
				defer bounded.Close()
				p.handler = bounded
				p.run(p.agent("agent", Stage{OfferedLoad: 0.8, Min: 4, Max: 10}), 3*time.Minute, constant(1))
				assert.Equal(t, c.to, p.stage.Config().Concurrency, p.events)
				begun, _ := p.troubles()
				assert.Equal(t, c.told, begun == 1, p.events)
			})
		})
	}
}

// The bus refuses such a stage more handlers than shards, and the setting declares no bound for that.
func TestAStageWithStateGetsAllOfItsShards(t *testing.T) {
	t.Parallel()
	for name, target := range targets {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				const shards = 6
				p := newPlantOn(t, shards, 1, busyFor(0))
				s, err := p.bus.Stage("counts", bus.StageConfig{Concurrency: shards - 1, Capacity: 50, Full: bus.Reject})
				require.NoError(t, err)
				state := bus.Local[int]{Move: func(*int, func(string) *int) {}}
				require.NoError(t, state.Attach(s))
				require.NoError(t, s.Handle(sleeping(service)))
				p.steer("counts", target, time.Minute, service/10, func() {
					_ = s.TryPublish(&bus.Envelope{}) // a refusal is part of the load
				})
				assert.Equal(t, []int{shards}, p.changes())
				begun, _ := p.troubles()
				assert.Equal(t, 1, begun, "it tells why it goes no further: %+v", p.events)
			})
		})
	}
}
