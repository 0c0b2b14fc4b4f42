package shedder_test

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/shedder"
)

// incomparable is a policy on which == panics.
type incomparable struct {
	*script

	_ []int
}

func TestOnlyThePolicyThatAdmittedACallerHearsThatItGaveUp(t *testing.T) {
	for name, as := range map[string]func(*script) shedder.Policy{
		"pointer":      func(p *script) shedder.Policy { return p },
		"incomparable": func(p *script) shedder.Policy { return incomparable{script: p} },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				first, second := &script{}, &script{}
				a := newAcquirer(t, shedder.Config{Policy: as(first), Concurrency: 1})
				a.start(t.Context(), "busy", class(0))
				giveUpAfter := func(change func(*shedder.Config)) {
					ctx, cancel := context.WithCancel(t.Context())
					a.start(ctx, "gone", class(0))
					require.NoError(t, a.s.Tune(change))
					cancel()
					synctest.Wait()
				}
				giveUpAfter(func(c *shedder.Config) { c.Name = "other" })
				require.Equal(t, 1, first.undone, "it is the same policy")
				giveUpAfter(func(c *shedder.Config) { c.Policy = second })
				require.Zero(t, second.undone, "it has admitted nothing")
				require.Equal(t, 1, first.undone, "it may serve another shedder by now")
				giveUpAfter(func(*shedder.Config) {})
				require.Equal(t, 1, second.undone)
				a.pass("busy")
				require.Zero(t, a.state().Promises.Outstanding)
			})
		})
	}
}

func TestANewPolicyHearsOfNothingThatEndedBeforeIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShedder(t, shedder.Config{Concurrency: 1})
		for range 10 {
			mustAllow(t, s).Pass()
		}
		p := &script{}
		require.NoError(t, s.Tune(func(c *shedder.Config) { c.Policy = p }))
		requireAccount(t, s.State(s.Now()))
		require.Empty(t, p.told)
	})
}

func TestOnlyThePolicyThatAdmittedWorkHearsThatItWasTakenBack(t *testing.T) {
	first, second := &script{}, &script{}
	s := newShedder(t, shedder.Config{Policy: first})
	var early, late shedder.Request
	s.Decide(&early)
	require.NoError(t, s.Tune(func(c *shedder.Config) { c.Policy = second }))
	s.Decide(&late)
	s.Undo(&early)
	require.Zero(t, second.undone, "it has not admitted that")
	s.Undo(&late)
	require.Equal(t, 1, second.undone)
	require.Zero(t, first.undone, "it may serve another shedder by now")
	st := s.State(0)
	require.EqualValues(t, 2, st.Undone)
	requireAccount(t, st)
}
