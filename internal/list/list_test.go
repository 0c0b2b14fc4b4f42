package list_test

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/internal/invariant"
	"github.com/sedabus/seda/internal/list"
)

type member struct{ link list.Link[member] }

func TestListIsLikeASlice(t *testing.T) {
	var (
		members [6]member
		l       list.List[member]
		model   []*member
	)
	rnd := rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		m := &members[rnd.IntN(len(members))]
		i := slices.Index(model, m)
		require.Equal(t, i >= 0, m.link.Listed())
		if i < 0 {
			l.Push(m, &m.link)
			model = append(model, m)
		} else {
			l.Remove(&m.link)
			model = slices.Delete(model, i, i+1)
			require.Nil(t, m.link.Next())
		}

		require.True(t, l.Intact())
		require.Equal(t, len(model), l.Len())
		at, last := l.Front(), (*member)(nil)
		for _, want := range model {
			require.Same(t, want, at)
			at, last = at.link.Next(), at
		}
		require.Nil(t, at)
		require.Same(t, last, l.Back())
	}
}

func TestAListWithAnOverwrittenLinkIsNotIntact(t *testing.T) {
	for broken := range 3 {
		var members [3]member
		var l list.List[member]
		for i := range members {
			l.Push(&members[i], &members[i].link)
		}
		members[broken] = member{}
		require.False(t, l.Intact(), "member %d", broken)
	}
}

func TestAllocsOfPushAndRemove(t *testing.T) {
	var l list.List[member]
	m := new(member)
	require.Zero(t, testing.AllocsPerRun(100, func() {
		l.Push(m, &m.link)
		l.Remove(&m.link)
	}))
}

func TestAssertionBuildNoticesMisuse(t *testing.T) {
	if !invariant.Enabled {
		t.Skip("needs -tags invariants")
	}
	var l, other list.List[member]
	in, out := new(member), new(member)
	l.Push(in, &in.link)
	require.Panics(t, func() { other.Push(in, &in.link) })
	require.Panics(t, func() { other.Remove(&in.link) })
	require.Panics(t, func() { l.Remove(&out.link) })
}
