package shedder_test

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/sedabus/seda/shedder"
)

// gapped is an overloaded stage with constant service times, whose publisher is held
// up for gap at each multiple of every, and then makes up for it.
type gapped struct {
	workers          int
	mean, gap, every time.Duration
	load             float64
	config           shedder.AdaptiveConfig
}

func (g gapped) sim(t *testing.T) *sim {
	t.Helper()
	return &sim{
		workers: g.workers, mean: g.mean, policy: newAdaptive(t, g.config), seed: 1, load: constant(g.load),
		service: func(*rand.Rand) float64 { return 1 }, from: time.Second, until: 4 * time.Second,
		held: func(at time.Duration) time.Duration { return max(at, at.Truncate(g.every)+g.gap) },
	}
}

func TestAdaptiveBridgesGapsInTheArrivalsThatRecur(t *testing.T) {
	for _, g := range []gapped{
		{workers: 2, mean: ms, gap: 4 * ms, every: 100 * ms, load: 2},
		{workers: 2, mean: ms, gap: 4 * ms, every: 5 * ms, load: 5},
		{workers: 2, mean: ms / 10, gap: 4 * ms, every: 30 * ms, load: 2},
		{workers: 2, mean: ms / 10, gap: 3 * ms, every: 200 * ms, load: 2},
		{workers: 16, mean: ms, gap: 4 * ms, every: 30 * ms, load: 2},
	} {
		s := g.sim(t)
		r := s.run()
		t.Logf("%d x %v, %v in %v, load %v: busy %.3f, wait p99 %v", g.workers, g.mean, g.gap, g.every, g.load, r.used(s), r.p99())
		assert.Greater(t, r.used(s), 0.99)
		assert.LessOrEqual(t, r.p99(), g.gap+g.mean)
	}
}

func TestAdaptiveLetsNoMoreWaitForOtherGaps(t *testing.T) {
	for name, change := range map[string]func(*gapped){
		"long":                func(g *gapped) { g.gap = 8 * ms },
		"long for quick work": func(g *gapped) { g.mean, g.gap = ms/4, 6*ms },
		"long for the budget": func(g *gapped) { g.config.Budget = 12 * ms },
		"rare":                func(g *gapped) { g.every = 400 * ms },
		"hardly felt":         func(g *gapped) { g.gap = 1700 * time.Microsecond },
	} {
		g := gapped{workers: 16, mean: ms, gap: 4 * ms, every: 200 * ms, load: 2}
		change(&g)
		assert.LessOrEqual(t, g.sim(t).run().wait(50), 5*ms/4, name)
	}
}

func TestAdaptiveBridgesNoGapInWhichTheWorkersStandStillToo(t *testing.T) {
	g := gapped{workers: 16, mean: ms, gap: 4 * ms, every: 200 * ms, load: 2}
	s := g.sim(t)
	s.stall = func(at time.Duration) time.Duration {
		if at%g.every >= g.every-g.mean { // the call is under way when the gap begins
			return g.gap
		}
		return 0
	}
	assert.LessOrEqual(t, s.run().wait(50), 5*ms/4)
}

func TestAdaptiveGivesABridgeUpAfterTheGaps(t *testing.T) {
	s := gapped{workers: 16, mean: ms, gap: 4 * ms, every: 30 * ms, load: 2}.sim(t)
	held := s.held
	s.held = func(at time.Duration) time.Duration {
		if at < 500*ms {
			return held(at)
		}
		return at
	}
	s.from = 1600 * ms
	assert.LessOrEqual(t, s.run().p99(), 2*ms)
}

func TestAdaptiveTakesNoTrickleAfterAnOverloadForGaps(t *testing.T) {
	s := gapped{workers: 16, mean: ms, every: time.Hour}.sim(t)
	s.load = step(2, 0.02, time.Second, 1100*ms)
	s.from, s.until = 1500*ms, 2*time.Second
	assert.LessOrEqual(t, s.run().p99(), 2*ms, "in the next overload")
}

// At the edge of the deadlines chance makes much of the work late.
func TestAdaptiveGivesABridgeUpThatDeadlinesDoNotAllow(t *testing.T) {
	s := gapped{workers: 2, mean: ms / 10, gap: 4 * ms, every: 30 * ms, load: 5}.sim(t)
	s.service, s.due = nil, func(*rand.Rand) time.Duration { return 3 * ms }
	r := s.run()
	assert.Less(t, float64(r.late)/float64(r.done), 0.002)
}

// obedient is a publisher that asks for nothing until the RetryAfter of its latest refusal is over.
type obedient struct {
	shedder.Policy
	back time.Duration
}

func (o *obedient) Admit(r *shedder.Request) shedder.Verdict {
	if r.Now < o.back {
		return shedder.Verdict{Action: shedder.Refuse}
	}
	v := o.Policy.Admit(r)
	o.back = r.Now + v.RetryAfter
	return v
}

// Its gaps are as long as it is told. They must not grow with the bridge, until they are too long for one.
func TestAdaptiveBridgesTheGapsOfAPublisherThatObeysRetryAfter(t *testing.T) {
	for _, g := range []gapped{
		{workers: 2, mean: ms / 10, every: time.Hour, load: 2},
		{workers: 4, mean: ms / 5, every: time.Hour, load: 3},
	} {
		s := g.sim(t)
		s.policy = &obedient{Policy: s.policy}
		assert.Greater(t, s.run().used(s), 0.85, "%d x %v", g.workers, g.mean)
	}
}

// A bridge lasts for so many service times. These are not the ones of a time when calls took longer.
func TestAdaptiveGivesABridgeUpSoonerOnceTheServiceIsQuicker(t *testing.T) {
	const slower, cured = 20, 6 * time.Second
	s := gapped{workers: 16, mean: ms, gap: slower * 4 * ms, every: slower * 30 * ms}.sim(t)
	s.slow, s.load = step(1, slower, 0, cured), step(2, 2.0/slower, 0, cured)
	held := s.held
	s.held = func(at time.Duration) time.Duration {
		if at < cured {
			return held(at)
		}
		return at
	}
	s.from, s.until = cured+2*time.Second, cured+3*time.Second
	assert.LessOrEqual(t, s.run().p99(), 2*ms)
}

// hinted notes the longest RetryAfter since a time.
type hinted struct {
	shedder.Policy
	from, longest time.Duration
}

func (h *hinted) Admit(r *shedder.Request) shedder.Verdict {
	v := h.Policy.Admit(r)
	if r.Now >= h.from {
		h.longest = max(h.longest, v.RetryAfter)
	}
	return v
}

func TestAFloodLeavesTheBridgeOutOfRetryAfterToo(t *testing.T) {
	longest := func(p shedder.Policy) time.Duration {
		s := gapped{workers: 2, mean: ms / 10, gap: 4 * ms, every: 100 * ms, load: 5}.sim(t)
		h := &hinted{Policy: p, from: 510 * ms}
		s.policy, s.from, s.until = h, h.from, 600*ms
		assert.Greater(t, s.run().wait(50), 3*ms, "the gaps are bridged")
		return h.longest
	}
	law := longest(newAdaptive(t, shedder.AdaptiveConfig{}))
	assert.Less(t, law, 3*ms)
	assert.Equal(t, law, longest(inShell{newShedder(t, shedder.Config{})}))
}
