package agent

import (
	"context"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/tune/api"
)

// Virtual time has processors without end, so these are readings as a real bus gives them where calls compute for
// microseconds: a few are in flight whatever the concurrency, the queue is full, and no cause is named in most.
func TestNoHandlersAreAddedWhereProcessorsAreShort(t *testing.T) {
	t.Parallel()
	const perLook, service, wait = 1_500_000, 25e-6, 60e-3
	inFlight := []int{4, 1, 12, 5, 2, 8, 3, 15}
	for name, heat := range map[string]*api.Heat{"without shards": nil, "with shards": {Shards: 8}, "by key": nil} {
		synctest.Test(t, func(t *testing.T) {
			policy := &Policy{Stages: map[string]Stage{"work": {Wait: Duration{time.Millisecond}, Max: 256}}}
			require.NoError(t, policy.Complete())
			p := policy.Stages["work"]
			k, core := &keeper{}, NewCore(&p)
			s := api.Stage{Concurrency: 12, Capacity: 20_000, Depth: 20_000, Waiters: 1, Heat: heat}
			for look := range 120 {
				s.InFlight = min(inFlight[look%len(inFlight)], s.Concurrency)
				if s.WaitsFor = ""; name == "by key" && look%5 != 1 {
					s.WaitsFor = api.WaitsForKeys
				}
				s.Delivered += perLook
				s.Entered = s.Delivered
				s.Service = api.Timing{Count: s.Delivered, Seconds: float64(s.Delivered) * service}
				s.Wait = api.Timing{Count: s.Delivered, Seconds: float64(s.Delivered) * wait}
				s.Concurrency = core.Decide(time.Now(), k.reading(&s)).Concurrency
				time.Sleep(5 * time.Second)
			}
			assert.LessOrEqual(t, s.Concurrency, 32, name)
		})
	}
}

// steer runs an agent for a stage of the plant's bus, beside a load that comes in steps.
func (p *plant) steer(stage string, policy Stage, length, step time.Duration, load func()) {
	ctx, cancel := context.WithTimeout(p.t.Context(), length)
	var loading sync.WaitGroup
	defer loading.Wait()
	defer cancel()
	loading.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(step) {
			load()
		}
	})
	time.Sleep(time.Millisecond) // so that no look meets a publish on its way
	a := p.agent("agent", policy)
	defer a.Client.Close()
	a.Policy.Stages = map[string]Stage{stage: a.Policy.Stages["work"]}
	require.NoError(p.t, a.Run(ctx))
}

func sleeping(d time.Duration) bus.Handler {
	return func(ctx context.Context, _ *bus.Envelope) error { return busyFor(d)(ctx) }
}

// Each lump ends with one key beside idle handlers. But it begins with many, which wait for them.
func TestAHotKeyDoesNotKeepHandlersFromTheRestOfALump(t *testing.T) {
	t.Parallel()
	inBothModes(t, "a hot key", func(t *testing.T, shards int) {
		p := newPlantOn(t, shards, 1, busyFor(0))
		s := bustest.Stage(t, p.bus, "keyed", bus.StageConfig{Concurrency: 4, Order: bus.ByKey, Blocking: true}, sleeping(200*time.Millisecond))
		p.steer("keyed", Stage{Wait: Duration{500 * time.Millisecond}, Max: 64}, 5*time.Minute, 11*time.Second, func() {
			for i := range 100 {
				assert.NoError(t, s.TryPublish(&bus.Envelope{Key: strconv.Itoa(max(0, i-44))}))
			}
		})
		assert.GreaterOrEqual(t, s.Config().Concurrency, 8, "%+v", p.events)
	})
}

// Handlers up to the number of shards run in their loops, which another stage has. Further ones run beside them.
func TestHandlersThatWaitForTheirShardsAreNotIdle(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const shards = 4
		p := newPlantOn(t, shards, 1, busyFor(0))
		slow := bustest.Stage(t, p.bus, "slow", bus.StageConfig{}, sleeping(2900*time.Millisecond))
		quick := bustest.Stage(t, p.bus, "quick", bus.StageConfig{Concurrency: shards}, sleeping(time.Millisecond))
		p.steer("quick", Stage{Wait: Duration{100 * time.Millisecond}, Max: 64}, 2*time.Minute, 3*time.Second, func() {
			for range shards {
				assert.NoError(t, slow.TryPublish(&bus.Envelope{}))
			}
			time.Sleep(time.Microsecond)
			for range 20 {
				assert.NoError(t, quick.TryPublish(&bus.Envelope{}))
			}
		})
		assert.Greater(t, quick.Config().Concurrency, shards, "%+v", p.events)
	})
}

// One key always has a backlog, so that most looks find work beside idle handlers. The lumps of other keys lack them all the same.
func TestAKeyThatStaysHotDoesNotKeepHandlersFromOthers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const call, stepsALump = 200 * time.Millisecond, 310
		p := newPlant(t, 1, busyFor(0))
		s := bustest.Stage(t, p.bus, "keyed", bus.StageConfig{Concurrency: 4, Order: bus.ByKey}, sleeping(call))
		step := 0
		p.steer("keyed", Stage{Wait: Duration{300 * time.Millisecond}, Max: 64}, 4*time.Minute, call/2, func() {
			if step++; step%2 == 0 || step < 40 {
				assert.NoError(t, s.TryPublish(&bus.Envelope{Key: "hot"}))
			}
			for i := 0; step%stepsALump == 0 && i < 100; i++ {
				assert.NoError(t, s.TryPublish(&bus.Envelope{Key: strconv.Itoa(i)}))
			}
		})
		assert.GreaterOrEqual(t, s.Config().Concurrency, 8, "%+v", p.events)
	})
}

// Raises go on while the first is judged. So not all the handlers that there are now have been busy for a span, but all that there were.
func TestHandlersThatCameOneByOneAreTakenBack(t *testing.T) {
	t.Parallel()
	for every, policy := range map[time.Duration]Stage{
		time.Second:     {Utilisation: .8, Max: 256},
		2 * time.Second: {Wait: Duration{10 * time.Millisecond}, Max: 256},
	} {
		synctest.Test(t, func(t *testing.T) {
			database := make(chan struct{}, 2)
			p := newPlant(t, 12, func(context.Context) error {
				database <- struct{}{}
				defer func() { <-database }()
				time.Sleep(20 * time.Millisecond)
				return nil
			})
			require.NoError(t, p.stage.Tune(func(c *bus.StageConfig) { c.Capacity = 100 }))
			a := p.agent("agent", policy)
			a.Policy.Every.Duration = every
			p.run(a, 90*time.Second, constant(140))
			require.NotEmpty(t, p.changes())
			assert.LessOrEqual(t, slices.Max(p.changes()), 12*unjudged, "%v", p.changes())
			assert.Equal(t, 12, p.stage.Config().Concurrency, "%v", p.changes())
		})
	}
}
