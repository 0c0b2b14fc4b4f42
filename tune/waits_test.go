package tune_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/retry"
	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/api"
)

const (
	reverting = `,"lease":"5s","on_expiry":"revert"`
	keeping   = `,"lease":"5s"`
	forGood   = ""
)

// waitsAfter returns the retry policy of a stage, and the history, long after writes that are a second apart:
// settings and terms by turns.
func waitsAfter(t *testing.T, own retry.Policy, writes ...string) (p retry.Policy, told []string) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t)
		s, err := b.Stage("send", bus.StageConfig{Retry: own})
		require.NoError(t, err)
		a := newAPI(t, b, tune.Options{})
		for ; len(writes) > 0; writes = writes[2:] {
			answer := do(a, "PATCH", "/v1/stages/send", write("ann", writes[0], writes[1]))
			require.Equal(t, 200, answer.Code, answer.Body)
			time.Sleep(time.Second)
		}
		time.Sleep(time.Hour)
		p, told = s.Config().Retry, story(t, a)
	})
	return p, told
}

func TestTheWaitsOfRetriesAreBackWhenTheirLastLeaseHasEnded(t *testing.T) {
	for _, c := range []struct {
		own    retry.Policy
		leases []string
	}{
		{retry.Policy{}, []string{`{"retry_kind":"exponential"}`, `{"retry_base":"5s"}`}},
		{retry.Policy{}, []string{`{"retry_kind":"exponential"}`, `{"retry_base":"5s"}`, `{"retry_cap":"9s"}`, `{"retry_jitter":"full"}`}},
		{retry.Policy{}, []string{`{"retry_kind":"exponential","retry_cap":"50ms"}`, `{"retry_kind":"exponential","retry_cap":"1s"}`}},
		{retry.Policy{Kind: retry.Constant}, []string{`{"retry_kind":"exponential"}`}},
		{retry.Policy{Kind: retry.Constant}, []string{`{"retry_kind":"exponential"}`, `{"retry_factor":null}`}},
		{retry.Policy{Kind: retry.Constant, Cap: time.Second}, []string{`{"retry_cap":"1m"}`, `{"retry_base":"30s"}`}},
		{retry.Policy{Kind: retry.Constant, Cap: time.Millisecond}, []string{`{"retry_kind":"immediate","retry_cap":"0s"}`}},
	} {
		var writes []string
		for _, l := range c.leases {
			writes = append(writes, l, reverting)
		}
		got, told := waitsAfter(t, c.own, writes...)
		require.Equal(t, c.own.WithDefaults(), got, told)
	}
}

func TestTheEndOfALeaseLeavesTheWaitsThatOthersHaveChosen(t *testing.T) {
	for _, c := range []struct {
		want   retry.Policy
		writes []string
	}{
		{ // named after its lease could not go back
			retry.Policy{Kind: retry.Constant},
			[]string{
				`{"retry_kind":"exponential"}`, `,"lease":"2s","on_expiry":"revert"`, `{"retry_base":"5s"}`, reverting,
				`{"batch":2}`, forGood, `{"retry_kind":"constant","retry_factor":0}`, forGood,
			},
		},
		{
			retry.Policy{Kind: retry.Exponential, Base: 5 * time.Second},
			[]string{`{"retry_kind":"exponential"}`, reverting, `{"retry_base":"5s"}`, keeping, `{"retry_cap":"9s"}`, reverting},
		},
		{ // the base came with a kind that stays
			retry.Policy{Kind: retry.Constant, Base: 50 * time.Millisecond, Cap: time.Second},
			[]string{
				`{"retry_kind":"constant","retry_base":"1s"}`, `,"lease":"1s","on_expiry":"revert"`, `{"batch":2}`, forGood,
				`{"retry_kind":"constant","retry_cap":"50ms"}`, forGood, `{"retry_cap":"1s"}`, forGood, `{"retry_jitter":"full"}`, reverting,
			},
		},
	} {
		got, told := waitsAfter(t, retry.Policy{}, c.writes...)
		require.Equal(t, c.want.WithDefaults(), got, told)
	}
}

// A kind brings its defaults and takes them away, but not from under their owner.
func TestAKindLeavesTheWaitsOfAnotherOwnerAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t)
		a := newAPI(t, b, tune.Options{})
		s, _ := b.Lookup("parse")
		const path = "/v1/stages/parse"
		require.Equal(t, 200, do(a, "PATCH", path, write("bob", `{"retry_kind":"exponential"}`, "")).Code)
		require.Equal(t, 200, do(a, "PATCH", path, write("ann", `{"retry_base":"100ms"}`, `,"hold":"1h"`)).Code)
		p := problemOf(t, do(a, "PATCH", path, write("bob", `{"retry_kind":"immediate"}`, "")), 409, api.Owned)
		require.Contains(t, p.Detail, `retry_base is owned by "ann"`)
		require.Equal(t, 100*time.Millisecond, s.Config().Retry.Base)
		require.Equal(t, 200, do(a, "PATCH", path, write("bob", `{"retry_kind":"constant"}`, "")).Code, "the base stays")
		require.Equal(t, 200, do(a, "PATCH", path, write("ann", `{"retry_kind":"immediate"}`, "")).Code)
	})
}
