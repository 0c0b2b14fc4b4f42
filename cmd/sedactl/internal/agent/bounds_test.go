package agent

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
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

// Stages that were each lowered to what their own calls need would crowd on some shards, and fall behind for good.
// So would those that the program has given more handlers than shards, once all their calls had to run in the loops.
func TestAStageThatRunsOnTheShardsKeepsAllOfThem(t *testing.T) {
	t.Parallel()
	const shards = 4
	for name, c := range map[string]struct {
		stage  bus.StageConfig
		policy Stage
		want   int
	}{
		"one for each shard": {bus.StageConfig{}, Stage{Utilisation: .8, Max: 64}, shards},
		"more than that":     {bus.StageConfig{Concurrency: 7}, Stage{OfferedLoad: .8, Max: 64}, shards + 1},
		"fewer already":      {bus.StageConfig{Concurrency: 3}, Stage{OfferedLoad: .8, Max: 64}, 3},
		"a lower max":        {bus.StageConfig{}, Stage{OfferedLoad: .8, Max: 2}, 2},
		"blocking":           {bus.StageConfig{Blocking: true}, Stage{OfferedLoad: .8, Max: 64}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				p := newPlantOn(t, shards, 1, busyFor(0))
				s := bustest.Stage(t, p.bus, "parse", c.stage, sleeping(time.Millisecond))
				c.policy.DownAfter = Duration{10 * time.Second}
				p.steer("parse", c.policy, time.Minute, time.Second, func() { assert.NoError(t, s.TryPublish(&bus.Envelope{})) })
				assert.Equal(t, c.want, s.Config().Concurrency, "%+v", p.events)
			})
		})
	}
}

// What the agent has kept for the old shards would use only some of the new ones, and run in their loops.
func TestMoreShardsBringBackTheHandlersThatTheAgentHasTaken(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		own, shards int
		policy      Stage
		want        int
	}{
		"still more than shards": {8, 6, Stage{Max: 64}, 7},
		"no more than its own":   {8, 12, Stage{Max: 64}, 8},
		"one for each shard":     {0, 6, Stage{Max: 64}, 6},
		"a lower max":            {8, 12, Stage{Max: 7, Step: 1}, 7},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				p := newPlantOn(t, 4, 1, busyFor(0))
				s := bustest.Stage(t, p.bus, "parse", bus.StageConfig{Concurrency: c.own}, sleeping(time.Millisecond))
				c.policy.OfferedLoad, c.policy.DownAfter = .8, Duration{10 * time.Second}
				time.AfterFunc(32*time.Second, func() {
					assert.Less(t, s.Config().Concurrency, c.want)
					assert.NoError(t, p.bus.Tune(func(k *bus.Config) { k.Shards = c.shards }))
				})
				p.steer("parse", c.policy, time.Minute, time.Second, func() { assert.NoError(t, s.TryPublish(&bus.Envelope{})) })
				assert.Equal(t, c.want, s.Config().Concurrency, "%+v", p.events)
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

const stateCall = 200 * time.Millisecond

// overloadWithState lets an agent that looks so often steer an overloaded stage with state in its shards, of which one call takes
// that long. It returns the stage and the number of its calls.
func (p *plant) overloadWithState(every, hopTimeout, longCall, length time.Duration) (*bus.Stage, int64) {
	s, err := p.bus.Stage("counts", bus.StageConfig{Concurrency: 4, Capacity: 50, Full: bus.Reject, HopTimeout: hopTimeout})
	require.NoError(p.t, err)
	state := bus.Local[int]{Move: func(*int, func(string) *int) {}}
	require.NoError(p.t, state.Attach(s))
	ctx, cancel := context.WithTimeout(p.t.Context(), length)
	defer cancel()
	var calls atomic.Int64
	require.NoError(p.t, s.Handle(func(context.Context, *bus.Envelope) error {
		takes := stateCall
		if calls.Add(1) == 10 {
			takes = longCall
		}
		select {
		case <-time.After(takes):
		case <-ctx.Done():
		}
		return nil
	}))
	a := p.agent("agent", Stage{OfferedLoad: .8, Max: 8})
	defer a.Client.Close()
	a.Policy.Every.Duration, a.Policy.Stages = every, map[string]Stage{"counts": a.Policy.Stages["work"]}
	p.stage = s
	p.run(a, length, constant(30))
	return s, calls.Load()
}

// A raise waits for a long call, beyond the agent's patience. It is made after the agent has renewed its lease at the old number.
func TestAWriteThatIsAppliedLateMakesNoTwin(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newPlantOn(t, 8, 1, busyFor(0))
		s, _ := p.overloadWithState(10*time.Second, time.Minute, 27*time.Second, time.Minute)
		assert.Equal(t, 8, s.Config().Concurrency, "%+v", p.events)
	})
}

// Each attempt to change such a stage stops all of its shards while the bus waits for the one that hangs.
func TestAStageWithStateIsNotStoppedAtEachLookWhileAHandlerHangs(t *testing.T) {
	t.Parallel()
	for name, every := range map[string]time.Duration{"no answer in time": 5 * time.Second, "refused": 10 * time.Second} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				const length, others = 5 * time.Minute, 3
				p := newPlantOn(t, 8, 1, busyFor(0))
				_, calls := p.overloadWithState(every, 0, time.Hour, length)
				assert.Greater(t, calls, int64(others*length/stateCall)*9/10)
				assert.Zero(t, p.api.Expiries(), "it keeps its lease")
				assert.Len(t, p.events, 1, "it tells once")
			})
		})
	}
	synctest.Test(t, func(t *testing.T) {
		p := newPlantOn(t, 8, 1, busyFor(0))
		s, _ := p.overloadWithState(5*time.Second, 0, 17*time.Second, 30*time.Second)
		assert.Equal(t, 8, s.Config().Concurrency, "it goes on as soon as the call has returned: %+v", p.events)
	})
}
