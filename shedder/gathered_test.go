package shedder_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/shedder"
)

type boundedAt7 struct{ *shedder.Adaptive }

func (boundedAt7) Bound() int { return 7 }

func TestBoundWithKeepsTheLimitsThatWereSet(t *testing.T) {
	const gathered = 1000
	chain := func(p shedder.Policy) shedder.Policy {
		c, err := shedder.NewChain(newAdaptive(t, shedder.AdaptiveConfig{}), p)
		require.NoError(t, err)
		return c
	}
	for name, c := range map[string]struct {
		cfg  shedder.Config
		most int // 0 is that all have room
	}{
		"the default":          {},
		"MaxTarget":            {shedder.Config{Guards: shedder.Guards{MaxTarget: 100 * ms}}, 400},
		"Budget":               {shedder.Config{Policy: newAdaptive(t, shedder.AdaptiveConfig{Budget: 800 * ms})}, 800},
		"another policy":       {shedder.Config{Policy: &script{bound: 7}}, 7},
		"one that embeds it":   {shedder.Config{Policy: boundedAt7{newAdaptive(t, shedder.AdaptiveConfig{})}}, 7},
		"a chain":              {cfg: shedder.Config{Policy: chain(&script{})}},
		"a chain with a bound": {shedder.Config{Policy: chain(&script{bound: 500})}, 500},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShedder(t, c.cfg)
			for i := range 2000 { // 4,000 a second
				s.Done(done(time.Duration(i)*ms/4, ms, shedder.Load{Waiting: 4, Busy: 4, Concurrency: 4}))
			}
			require.Positive(t, s.Bound())
			require.Equal(t, s.Bound(), s.BoundWith(-1))
			if c.most == 0 {
				require.Equal(t, s.Bound()+gathered, s.BoundWith(gathered))
			} else {
				require.InEpsilon(t, c.most, s.BoundWith(gathered), 0.02)
			}
			s.Kill(true)
			require.Zero(t, s.BoundWith(gathered))
		})
	}
}

func TestAllocsBoundWith(t *testing.T) {
	s := newShedder(t, shedder.Config{Policy: &script{bound: 7}})
	require.Zero(t, testing.AllocsPerRun(100, func() { s.BoundWith(1) }))
}
