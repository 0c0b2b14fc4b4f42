package shedder_test

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/internal/memtest"
	"github.com/sedabus/seda/shedder"
)

// A sender may come from a header, which net/http lets have a megabyte. The senders of one overload stay until the next.
func TestAdaptiveTakesLittleMemoryForLongSenders(t *testing.T) {
	const senders = 1000
	a, now := warmed(t, 16, 5*ms, 100)
	long := strings.Repeat("x", 64<<10)
	before := memtest.Live()
	for i := range 3 * senders {
		now += 10 * time.Microsecond
		r := ask(now, 16, 1000)
		r.Sender = long + strconv.Itoa(i%senders)
		a.Admit(r)
		a.Done(done(now, 5*ms, r.Load))
	}
	require.Less(t, memtest.Live()-before, int64(senders*1000))
	require.Len(t, a.Senders(), senders)
}

func TestAdaptiveDecidesAlikeForLongAndShortSenders(t *testing.T) {
	decide := func(pad string) (rules []shedder.Rule) {
		a, now := warmed(t, 16, 5*ms, 100)
		names := []string{pad + "a", pad + "a", pad + "a", pad + "a", pad + "b"}
		var r *shedder.Request
		for i := range 20_000 {
			now += 50 * time.Microsecond
			r = ask(now, 16, min(1000, max(a.Bound()-1, 1000-i)))
			r.Sender = names[i%len(names)]
			v := a.Admit(r)
			if rules = append(rules, v.Rule); v.Action == shedder.Admit && i%3 == 0 {
				a.Undo(r)
			}
			if i%6 == 0 {
				a.Done(done(now, 5*ms, r.Load))
			}
		}
		require.Zero(t, testing.AllocsPerRun(100, func() { a.Admit(r); a.Undo(r) }))
		return rules
	}
	short := decide("")
	require.Contains(t, short, shedder.RuleFair)
	for _, n := range []int{255, 256, 1000} {
		require.Equal(t, short, decide(strings.Repeat("x", n)), n)
	}
}
